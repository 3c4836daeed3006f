//! Group fsync. One thread syncs the engine once for the pending writes of all groups, then completes them in submission
//! order. A slower disk gives larger batches.
//!
//! Callers write without syncing, then submit a completion.

use std::{
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, mpsc},
    thread::JoinHandle,
};

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::{
    engine::Engine,
    error::{Error, Result},
};

/// Called once, when all earlier writes are durable or the sync has failed.
pub type Completion = Box<dyn FnOnce(Result<(), Error>) + Send>;

/// How many completions may wait before [`LogSync::submit`] blocks its caller.
const MAX_PENDING: usize = 16_384;

struct Pending {
    done: Completion,
    /// An error that affects only this completion.
    refused: Option<Error>,
}

#[derive(Default)]
struct Queue {
    pending: Vec<Pending>,
    /// The first failure of a write or a sync. Sticky: after it nothing is ever reported as durable.
    failed: Option<Error>,
    closed: bool,
}

struct Shared {
    engine: Arc<dyn Engine>,
    queue: Mutex<Queue>,
    /// Something is pending, or the queue was closed.
    filled: Condvar,
    /// The queue was taken.
    emptied: Condvar,
}

impl Shared {
    fn fail(&self, error: &Error) {
        self.queue.lock().failed.get_or_insert_with(|| error.clone());
    }

    fn run(&self) {
        loop {
            let mut queue = self.queue.lock();
            while queue.pending.is_empty() {
                if queue.closed {
                    return;
                }
                self.filled.wait(&mut queue);
            }
            self.complete(queue);
        }
    }

    /// Syncs once, then runs the completions that were already pending.
    fn complete(&self, mut queue: MutexGuard<'_, Queue>) {
        let (batch, failed) = (mem::take(&mut queue.pending), queue.failed.clone());
        drop(queue);
        self.emptied.notify_all();
        // Never retry a failed sync: the kernel may have dropped the dirty pages and would report success.
        let mut outcome = match failed {
            Some(error) => Err(error),
            None => catch_unwind(AssertUnwindSafe(|| self.engine.sync()))
                .unwrap_or_else(|_| Err(Error::Engine("the engine panicked in a sync".into()))),
        };
        if let Err(error) = &outcome {
            self.fail(error);
        }
        for Pending { done, refused } in batch {
            let result = match refused {
                Some(error) => Err(error),
                None => outcome.clone(),
            };
            if catch_unwind(AssertUnwindSafe(|| done(result))).is_err() {
                let error = Error::Engine("a completion of the log panicked".into());
                self.fail(&error);
                outcome = Err(error);
            }
        }
    }
}

impl Shared {
    fn new(engine: Arc<dyn Engine>) -> Arc<Self> {
        let (filled, emptied) = (Condvar::new(), Condvar::new());
        Arc::new(Self { engine, queue: Mutex::default(), filled, emptied })
    }
}

/// The sync thread of a node. Ends, after completing what is pending, when the last handle is dropped.
pub struct LogSync {
    shared: Arc<Shared>,
    /// `None` if the owner calls [`step`](Self::step).
    thread: Option<JoinHandle<()>>,
}

impl LogSync {
    /// Starts no thread: only [`step`](Self::step) and [`wait`](Self::wait) make writes durable. For simulations, which
    /// control the disk's latency.
    pub fn stepped(engine: Arc<dyn Engine>) -> Arc<Self> {
        Arc::new(Self { shared: Shared::new(engine), thread: None })
    }

    /// Runs one iteration of the sync thread: one sync, then all completions that waited for it.
    pub fn step(&self) {
        let queue = self.shared.queue.lock();
        if !queue.pending.is_empty() {
            self.shared.complete(queue);
        }
    }

    /// Starts the thread for `engine`.
    pub fn start(engine: Arc<dyn Engine>) -> Result<Arc<Self>> {
        let shared = Shared::new(engine);
        let thread = std::thread::Builder::new()
            .name("log-sync".into())
            .spawn({
                let shared = shared.clone();
                move || shared.run()
            })
            .map_err(|error| Error::Engine(format!("cannot start the log-sync thread: {error}")))?;
        Ok(Arc::new(Self { shared, thread: Some(thread) }))
    }

    /// Calls `done` once everything written so far is durable, after all completions submitted earlier. It runs on the
    /// sync thread: it must not block, and must not submit and wait. Blocks while too many are waiting already.
    pub fn submit(&self, done: Completion) {
        self.wait_for_room();
        self.push(done, None);
    }

    /// Returns when everything written so far is durable. Not to be called from a [`Completion`].
    pub fn wait(&self) -> Result<()> {
        let (sender, receiver) = mpsc::sync_channel(1);
        self.submit(Box::new(move |result| {
            // The receiver lives until the result arrives.
            let _ = sender.send(result);
        }));
        if self.thread.is_none() {
            self.step();
        }
        receiver.recv().unwrap_or_else(|_| Err(Error::Engine("the log-sync thread has ended".into())))
    }

    /// The first failure, after which no write is reported as durable. The process must exit.
    pub fn failure(&self) -> Option<Error> {
        self.shared.queue.lock().failed.clone()
    }

    pub(super) fn engine(&self) -> &Arc<dyn Engine> {
        &self.shared.engine
    }

    /// Blocks while the limit on pending completions is reached. Separate from [`push`](Self::push), so that a caller can
    /// wait without holding a lock that a completion may need.
    pub(super) fn wait_for_room(&self) {
        let mut queue = self.shared.queue.lock();
        if self.thread.is_none() && queue.pending.len() >= MAX_PENDING {
            return self.shared.complete(queue);
        }
        while queue.pending.len() >= MAX_PENDING {
            self.shared.emptied.wait(&mut queue);
        }
    }

    /// Queues `done`; with `refused` it gets that error in its turn.
    pub(super) fn push(&self, done: Completion, refused: Option<Error>) {
        let mut queue = self.shared.queue.lock();
        queue.pending.push(Pending { done, refused });
        // With more than one pending the thread is awake already, or has been told to wake.
        if queue.pending.len() == 1 {
            self.shared.filled.notify_one();
        }
    }

    /// Records that a write failed: from here on nothing is known to be durable.
    pub(super) fn fail(&self, error: &Error) {
        self.shared.fail(error);
    }
}

impl Drop for LogSync {
    fn drop(&mut self) {
        self.shared.queue.lock().closed = true;
        self.shared.filled.notify_one();
        if let Some(thread) = self.thread.take()
            // A completion may own the last handle; the thread cannot wait for itself.
            && thread.thread().id() != std::thread::current().id()
        {
            // The thread catches the panics of completions; a panic of its own has been printed already.
            let _ = thread.join();
        }
    }
}
