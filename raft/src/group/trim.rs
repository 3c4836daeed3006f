//! Snapshots and log purges on request, for a group that is too quiet to reach the bounds of [`super::retention`].

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;

use super::{Consensus, Group, retention::least_matched};
use crate::command::Command;

/// Log that is kept for followers.
const KEEP_BYTES: u64 = 256 << 10;
/// Longer than the minute after which an idle leader writes an entry.
const TIMEOUT: Duration = Duration::from_secs(90);

impl Group {
    /// Takes a snapshot and purges nearly all of the log that the responding followers have. Best effort.
    pub(crate) async fn trim_log(&self) {
        let raft = &self.inner.raft;
        let Some(purgeable) = self.inner.log.purgeable(KEEP_BYTES) else { return };
        let metrics = self.metrics();
        let upto =
            purgeable.min(metrics.applied.unwrap_or(0)).min(least_matched(&metrics).unwrap_or(u64::MAX));
        if upto > 0
            && snapshot_at(raft, upto, TIMEOUT).await.is_some()
            && raft.trigger().purge_log(upto).await.is_ok()
        {
            let wait = raft.wait(Some(TIMEOUT));
            let _ = wait.metrics(|now| now.purged.is_some_and(|id| id.index >= upto), "the purge").await;
        }
    }

    /// Replaces the snapshot, if there is one. That takes a newer log entry, for which a follower has to wait.
    pub(crate) async fn renew_snapshot(&self) {
        let Some(current) = snapshot_index(&self.inner.raft).filter(|_| !self.is_discarded()) else { return };
        if self.metrics().leads {
            let _ = self.submit(Command::Tick).await;
        }
        snapshot_at(&self.inner.raft, current + 1, TIMEOUT).await;
    }
}

fn snapshot_index(raft: &Consensus) -> Option<u64> {
    raft.metrics().borrow_watched().snapshot.map(|id| id.index)
}

/// Returns once a snapshot covers `index`, or `None` after a timeout.
pub(super) async fn snapshot_at(raft: &Consensus, index: u64, timeout: Duration) -> Option<()> {
    if snapshot_index(raft) >= Some(index) {
        return Some(());
    }
    let wait = raft.wait(Some(timeout));
    wait.metrics(|now| now.last_applied.is_some_and(|id| id.index >= index), "the entry").await.ok()?;
    raft.trigger().snapshot().await.ok()?;
    wait.metrics(|now| now.snapshot.is_some_and(|id| id.index >= index), "the snapshot").await.ok().map(drop)
}
