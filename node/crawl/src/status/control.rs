//! Lets the dashboard steer an embedded crawl. Cluster jobs are steered through their replicated state instead,
//! except for how their shards share a node.

use std::{
    fmt,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use dolomedes_raft::{command::QueueId, group::Group};
use parking_lot::Mutex;

#[derive(Default)]
pub struct Control {
    /// Not stored, so that running the command again always crawls.
    paused: AtomicBool,
    requeued: AtomicBool,
    /// See [`Self::set_portion`].
    portion: Mutex<Option<(f64, usize)>>,
    frontier: Mutex<Option<(Group, QueueId)>>,
}

/// Withdraws the frontier when dropped, so that its storage can close.
pub(crate) struct Attached<'a>(&'a Control);

impl Control {
    pub(crate) fn attach(&self, group: Group, queue: QueueId) -> Attached<'_> {
        *self.frontier.lock() = Some((group, queue));
        Attached(self)
    }

    /// The crawl's queue, while it is open.
    pub fn frontier(&self) -> Option<(Group, QueueId)> {
        self.frontier.lock().clone()
    }

    /// A paused crawl starts no requests and keeps its leases.
    pub fn set_paused(&self, paused: bool) {
        self.paused.store(paused, Relaxed);
    }

    pub fn is_paused(&self) -> bool {
        self.paused.load(Relaxed)
    }

    /// Tells the crawl loop that there are URLs that it did not queue itself.
    pub fn set_requeued(&self) {
        self.requeued.store(true, Relaxed);
    }

    pub(crate) fn take_requeued(&self) -> bool {
        self.requeued.swap(false, Relaxed)
    }

    /// Limits the crawl of a shard to one request, and a fraction of the `--concurrency` that is left when it and the `others` on
    /// this node each have one.
    pub fn set_portion(&self, fraction: f64, others: usize) {
        *self.portion.lock() = Some((fraction, others));
    }

    pub(crate) fn portion(&self) -> Option<(f64, usize)> {
        *self.portion.lock()
    }
}

impl Drop for Attached<'_> {
    fn drop(&mut self) {
        *self.0.frontier.lock() = None;
    }
}

impl fmt::Debug for Control {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Control").field("paused", &self.paused).finish_non_exhaustive()
    }
}
