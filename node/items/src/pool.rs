//! The process-wide CPU pool for extraction: one thread per core, started on first use. It bounds the document trees in
//! memory and keeps parsing off the threads that serve the network.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, LazyLock, mpsc},
    thread,
};

use dolomedes_rules::{EXTRACTION_THREAD, STACK_BYTES};
use parking_lot::Mutex;
use tokio::sync::oneshot;

type Task = Box<dyn FnOnce() + Send>;

static POOL: LazyLock<mpsc::Sender<Task>> = LazyLock::new(|| {
    let (sender, tasks) = mpsc::channel::<Task>();
    let tasks = Arc::new(Mutex::new(tasks));
    for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
        let tasks = tasks.clone();
        let next = move || tasks.lock().recv().ok();
        // A panic in a parser costs one page's items, which the caller reports.
        let work = || std::iter::from_fn(next).for_each(|task| _ = catch_unwind(AssertUnwindSafe(task)));
        if let Err(error) =
            thread::Builder::new().name(EXTRACTION_THREAD.into()).stack_size(STACK_BYTES).spawn(work)
        {
            tracing::error!(%error, "cannot start an extraction thread");
        }
    }
    sender
});

/// Queues `work`. The receiver fails if the work did not complete.
pub fn submit<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> oneshot::Receiver<T> {
    let (result, receiver) = oneshot::channel();
    let _ = POOL.send(Box::new(move || {
        if !result.is_closed() {
            let _ = result.send(work());
        }
    }));
    receiver
}
