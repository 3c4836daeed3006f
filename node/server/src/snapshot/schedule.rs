//! Scheduled snapshots. The leader of group 0 takes one when the newest, from any source, is older than the
//! interval.

use std::time::Duration;

use dolomedes_raft::cluster::META;

use super::{SnapshotStore, Snapshotter, Source, retention::MAX_CLOCK_SKEW_MS, save};

/// Maximum time until a new schedule or a deleted snapshot is noticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// The delay after a failed snapshot.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// Takes snapshots for as long as the node runs.
pub async fn run(snapshotter: Snapshotter, store: SnapshotStore, every: Duration, keep: usize) {
    let Some(meta) = snapshotter.node().group(META) else { return };
    let mut status = meta.watch();
    // Keeps the interval even if this node cannot read its own manifests back.
    let mut saved_at = None;
    loop {
        if status.wait_for(|status| status.leads).await.is_err() {
            return;
        }
        let pause = match next(&snapshotter, &store, every, keep, &mut saved_at).await {
            Ok(pause) => pause,
            Err(error) => {
                tracing::error!(error = format!("{error:#}"), "cannot save the scheduled snapshot; retrying");
                RETRY_DELAY.min(every)
            }
        };
        tokio::time::sleep(pause).await;
    }
}

/// Takes a snapshot if one is due. Returns the time until the next check.
async fn next(
    snapshotter: &Snapshotter,
    store: &SnapshotStore,
    every: Duration,
    keep: usize,
    saved_at: &mut Option<u64>,
) -> anyhow::Result<Duration> {
    let cluster = format!("{:032x}", snapshotter.node().cluster());
    let found = store.find().await?;
    let own = found.iter().filter_map(|found| found.manifest.as_ref()?.as_ref().ok());
    let at = own.filter(|manifest| manifest.cluster == cluster).map(|manifest| manifest.taken_at_ms);
    let unreadable = found.last().is_some_and(|newest| matches!(newest.manifest, Some(Err(_))));
    let due = due_in(at.chain(saved_at.filter(|_| unreadable)), snapshotter.node().now_ms(), every);
    if !due.is_zero() {
        return Ok(due.min(CHECK_INTERVAL));
    }
    let parts =
        snapshotter.take(Source::Cluster).await.map_err(|status| anyhow::anyhow!("{}", status.message()))?;
    let saved = save(store, parts, Some(keep)).await?;
    *saved_at = Some(saved.manifest.taken_at_ms);
    tracing::info!(
        name = saved.name,
        bytes = saved.manifest.bytes(),
        removed = saved.removed,
        "saved a snapshot"
    );
    Ok(every.min(CHECK_INTERVAL))
}

/// The time until the next snapshot, given the times `at` of the existing ones. Times in the future come from
/// a wrong clock and are ignored.
fn due_in(at: impl Iterator<Item = u64>, now_ms: u64, every: Duration) -> Duration {
    let newest = at.filter(|at| *at <= now_ms.saturating_add(MAX_CLOCK_SKEW_MS)).max();
    let Some(newest_ms) = newest else { return Duration::ZERO };
    every.saturating_sub(Duration::from_millis(now_ms.saturating_sub(newest_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_snapshot_is_due_one_interval_after_the_newest() {
        const AHEAD: u64 = 9_001 + MAX_CLOCK_SKEW_MS;
        for (at, now, due) in [
            (&[][..], 9_000, 0),
            (&[9_000], 9_000, 5_000),
            (&[1, 5_000, 2], 9_000, 1_000),
            (&[1], 9_000, 0),
            // Small skew on another node's clock.
            (&[9_100], 9_000, 5_000),
            // A wrong clock.
            (&[AHEAD], 9_000, 0),
            (&[AHEAD, 5_000], 9_000, 1_000),
        ] {
            let found = due_in(at.iter().copied(), now, Duration::from_secs(5));
            assert_eq!(found, Duration::from_millis(due), "{at:?} {now}");
        }
    }
}
