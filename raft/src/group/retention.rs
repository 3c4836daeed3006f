//! The log compaction policy, based on bytes rather than entries. [`super::snapshot`] builds the snapshots.

use std::time::Duration;

use dolomedes_storage::log::LogStore;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use super::{Consensus, FollowerMetrics, GroupMetrics, GroupOptions, status};

/// Interval between checks of the log size.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Time before a snapshot is requested again. A request is refused while too many older snapshots are being sent, and
/// ignored during a build.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Warn after this long without a snapshot.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A follower that is silent for this long does not delay a purge.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The lowest match index among responsive followers. One that installs a snapshot needs the entries after it, or it would
/// need snapshots indefinitely.
pub(super) fn least_matched(metrics: &GroupMetrics) -> Option<u64> {
    let responsive = metrics.followers.values().filter(|follower| follower.responds());
    responsive.map(|follower| follower.matched.unwrap_or(0)).min()
}

impl FollowerMetrics {
    pub(super) fn responds(&self) -> bool {
        self.answered.is_some_and(|answered| answered < FOLLOWER_TIMEOUT)
    }
}

/// Keeps the log within its bounds until the group stops.
pub(super) async fn keep_bounded(raft: Consensus, log: LogStore, options: GroupOptions) {
    let limit = options.snapshot_log_bytes.saturating_add(options.keep_log_bytes);
    // The latest snapshot and the time when a newer one was first requested.
    let mut wanted = None;
    loop {
        crate::timer::next_tick(CHECK_INTERVAL).await;
        if log.held_bytes() <= limit {
            continue;
        }
        let (before, applied, matched, purged) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let purged = metrics.purged.map_or(0, |purged| purged.index);
            (metrics.snapshot, metrics.last_applied, least_matched(&status::metrics(&metrics)), purged)
        };
        let Some(mut upto) = log.purgeable(options.keep_log_bytes) else { continue };
        if log.held_bytes() <= options.catch_up_log_bytes {
            upto = upto.min(matched.unwrap_or(upto));
        }
        if upto <= purged {
            continue;
        }
        let (newest, since) = *wanted.get_or_insert_with(|| (before, Instant::now()));
        if newest < applied {
            if raft.trigger().snapshot().await.is_err() {
                return;
            }
            let wait = raft.wait(Some(RETRY_INTERVAL));
            if wait.metrics(|metrics| metrics.snapshot > newest, "a newer snapshot").await.is_err() {
                if since.elapsed() > TIMEOUT {
                    tracing::warn!(
                        bytes = log.held_bytes(),
                        "cannot build a snapshot; the log keeps growing"
                    );
                    wanted = None;
                }
                continue;
            }
        }
        wanted = None;
        if raft.trigger().purge_log(upto).await.is_err() {
            return;
        }
    }
}
