//! What is done with the disk at present, counted: one that hangs ends nothing of what has begun.

use std::sync::atomic::{AtomicU64, Ordering};

/// Writes and syncs of a database.
#[derive(Debug, Default)]
pub struct WriteStats {
    begun: AtomicU64,
    ended: AtomicU64,
}

impl WriteStats {
    pub(super) fn during<T>(&self, work: impl FnOnce() -> T) -> T {
        self.begun.fetch_add(1, Ordering::Relaxed);
        let done = work();
        self.ended.fetch_add(1, Ordering::Relaxed);
        done
    }

    /// How many have ended, and whether there is one that has not.
    pub fn look(&self) -> (u64, bool) {
        let ended = self.ended.load(Ordering::Relaxed);
        (ended, self.begun.load(Ordering::Relaxed) != ended)
    }
}
