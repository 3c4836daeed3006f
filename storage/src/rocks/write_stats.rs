//! Counts started and finished disk operations, to detect a stalled disk.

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

    /// Returns the number of finished operations, and whether one is in progress.
    pub fn look(&self) -> (u64, bool) {
        let ended = self.ended.load(Ordering::Relaxed);
        (ended, self.begun.load(Ordering::Relaxed) != ended)
    }
}
