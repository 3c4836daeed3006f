//! Follows the change feed of group 0 on its leader, for lock waiters and watches. One task reads it for all of them.
//!
//! Only the next waiter is woken, so the cost of a grant does not depend on their number. Waiters are queued in the state
//! machine, so their positions survive a leader change.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use dolomedes_raft::{
    cluster::{ClusterNode, META},
    command::{Change, Event, Fence, Revision, SessionId},
    group::Group,
    machine::read::{Events, Feed, State},
};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::{Semaphore, oneshot, watch};

use super::group::read_replica;

/// Events per read.
const BATCH_SIZE: usize = 1_024;
/// Delay after a failed read. The group itself reports storage failures.
const PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of cached events.
const TAIL_EVENTS: usize = 4_096;
/// Maximum size of the cached events, unless there is only one.
const TAIL_BYTES: usize = 4 << 20;
/// Watches that read from storage at once. An event can have many megabytes.
const READERS: usize = 4;

/// Waiters by session and lock. A repeated call replaces the earlier waiter.
type Waiting = HashMap<(SessionId, String), oneshot::Sender<Option<Fence>>>;

/// A registered lock waiter. Dropping it unregisters it.
pub(crate) struct Waiter<'a> {
    feeds: &'a Feeds,
    key: (SessionId, String),
    granted: oneshot::Receiver<Option<Fence>>,
}

/// A notification for a lock waiter.
pub(crate) enum LockEvent {
    /// The session was granted the lock, perhaps before this wait began.
    Granted(Fence),
    /// Events may have been missed, so the waiter must read the lock.
    Unknown,
    /// Another call of the same session waits for the lock now.
    Replaced,
}

impl Waiter<'_> {
    /// Waits for the next event.
    pub(crate) async fn news(&mut self) -> LockEvent {
        match (&mut self.granted).await {
            Ok(Some(fence)) => LockEvent::Granted(fence),
            Ok(None) => LockEvent::Unknown,
            Err(_) => LockEvent::Replaced,
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.granted.close();
        let mut waiting = self.feeds.waiting.lock();
        // Another call of the session may have taken it over.
        if waiting.get(&self.key).is_some_and(oneshot::Sender::is_closed) {
            waiting.remove(&self.key);
        }
    }
}

/// Distributes feed events to waiters and watches.
pub(crate) struct Feeds {
    /// One entry per waiting call, each bounded by its own timeout.
    waiting: Mutex<Waiting>,
    tail: Mutex<Tail>,
    /// The newest revision that this node has read.
    newest: watch::Sender<u64>,
    pub(super) readers: Semaphore,
}

/// The newest events, without gaps, so that current watches need no storage read.
#[derive(Default)]
struct Tail {
    events: VecDeque<Event>,
    bytes: usize,
    /// The revision after the last cached one.
    next: Revision,
}

impl Tail {
    fn push(&mut self, event: Event) {
        self.next = event.revision + 1;
        self.bytes += size(&event.change);
        self.events.push_back(event);
        while self.events.len() > TAIL_EVENTS || self.bytes > TAIL_BYTES && self.events.len() > 1 {
            let Some(oldest) = self.events.pop_front() else { return };
            self.bytes -= size(&oldest.change);
        }
    }

    fn since(&self, from: Revision, feed: &Feed, limit: usize) -> Option<(Vec<Event>, Revision)> {
        let first = self.next - self.events.len() as u64;
        let skip =
            usize::try_from(from.checked_sub(first)?).ok().filter(|skip| *skip <= self.events.len())?;
        let (mut found, mut next) = (Vec::new(), from);
        for event in self.events.range(skip..) {
            if found.len() == limit {
                break;
            }
            next = event.revision + 1;
            if feed.wants(&event.change) {
                found.push(event.clone());
            }
        }
        Some((found, next))
    }
}

/// The approximate size of a change.
pub(super) fn size(change: &Change) -> usize {
    64 + match change {
        Change::Set { key, value, .. } => key.len() + value.len(),
        Change::Deleted { key, .. } => key.len(),
        Change::Keys(changes) => changes.encoded_len(),
        Change::Granted { lock, .. } | Change::Released { lock, .. } => lock.len(),
        Change::Checkpoint { name, .. } => name.len(),
    }
}

impl Feeds {
    pub(crate) fn new() -> Arc<Self> {
        let (newest, readers) = (watch::Sender::new(0), Semaphore::new(READERS));
        Arc::new(Self { waiting: Mutex::default(), tail: Mutex::default(), newest, readers })
    }

    /// Up to `limit` events of `feed` from revision `from`, and the next revision. `None` on a cache miss.
    pub(crate) fn since(&self, from: Revision, feed: &Feed, limit: usize) -> Option<(Vec<Event>, Revision)> {
        self.tail.lock().since(from, feed, limit)
    }

    /// Waits for a session's grant of a lock.
    pub(crate) fn grant_of(&self, session: SessionId, lock: &str) -> Waiter<'_> {
        let (sender, granted) = oneshot::channel();
        let key = (session, lock.to_owned());
        self.waiting.lock().insert(key.clone(), sender);
        Waiter { feeds: self, key, granted }
    }

    /// Subscribes to the newest revision.
    pub(crate) fn newest(&self) -> watch::Receiver<u64> {
        self.newest.subscribe()
    }

    /// Follows the feed until the node shuts down.
    pub(crate) async fn run(self: Arc<Self>, node: Arc<ClusterNode>) {
        let Some(group) = node.group(META) else { return };
        let (mut status, mut applied) = (group.watch(), group.applied());
        loop {
            if status.wait_for(|status| status.leads).await.is_err() {
                return;
            }
            let mut next = match read_replica(&group, |state| state.revision()).await {
                Ok(revision) => revision + 1,
                Err(_) => {
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            self.begin(next);
            while status.borrow().leads {
                applied.borrow_and_update();
                let has_more;
                (next, has_more) = self.read_on(&group, next).await;
                if has_more {
                    continue;
                }
                tokio::select! {
                    changed = applied.changed() => if changed.is_err() { return },
                    led = status.wait_for(|status| !status.leads) => if led.is_err() { return },
                }
            }
            self.wake_all();
        }
    }

    /// Restarts at revision `next` and wakes all waiters, since events may have been missed.
    fn begin(&self, next: Revision) {
        *self.tail.lock() = Tail { next, ..Tail::default() };
        self.newest.send_replace(next.saturating_sub(1));
        self.wake_all();
    }

    /// Makes all lock waiters read their lock again.
    fn wake_all(&self) {
        for (_, sender) in self.waiting.lock().drain() {
            let _ = sender.send(None);
        }
    }

    /// Reads events from revision `from`. Returns the next revision, and whether that is there already.
    pub(crate) async fn read_on(&self, group: &Group, from: Revision) -> (Revision, bool) {
        // Not on the blocking pool: recent writes are in memory, so the thread switch would cost more than the read.
        let read = group.view(|reader, generation| {
            State::new(reader, group.number(), generation).events(from, &Feed::All, BATCH_SIZE)
        });
        match read {
            Ok(Events::Events { events, next, newest }) => {
                for event in events {
                    if let Change::Granted { lock, session, fence } = &event.change
                        && let Some(sender) = self.waiting.lock().remove(&(*session, lock.clone()))
                    {
                        let _ = sender.send(Some(*fence));
                    }
                    self.tail.lock().push(event);
                }
                if next > from {
                    self.newest.send_replace(next - 1);
                }
                (next, next <= newest)
            }
            Ok(Events::Compacted { oldest }) => {
                self.begin(oldest);
                (oldest, true)
            }
            Err(_) => {
                tokio::time::sleep(PAUSE).await;
                (from, false)
            }
        }
    }
}
