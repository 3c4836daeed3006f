//! Scheduled snapshots. The leader of group 0 takes one when the newest, from any source, is older than the
//! interval. While the results cannot be saved, it reports that and saves the rest.

use std::{sync::Arc, time::Duration};

use dolomedes_netproto::wire::v1;
use dolomedes_options::clock::wall_ms;
use dolomedes_raft::cluster::META;
use tokio::time::timeout;

use super::{Manifest, Results, SnapshotStore, Snapshotter, Source, retention::MAX_CLOCK_SKEW_MS, save};
use crate::{health::problems::SNAPSHOT, results::Store};

/// Maximum time until a new schedule or a deleted snapshot is noticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// The delay after a failed snapshot.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// What a node knows about its schedule.
#[derive(Clone, Default)]
pub(super) struct Observed {
    every: Duration,
    /// When the newest snapshot in the store was taken.
    newest_ms: Option<u64>,
    /// Why the last attempt failed. Only the leader makes one.
    error: Option<String>,
}

impl Snapshotter {
    /// The age of the newest snapshot and the last failure. Empty without a schedule.
    pub(crate) fn schedule_report(&self) -> v1::ProblemReport {
        let observed = self.schedule.lock().clone();
        let Some(Observed { every, newest_ms, error }) = observed else {
            return v1::ProblemReport::default();
        };
        let nodes = vec![self.node().number()];
        let problem =
            error.map(|cause| v1::Problem { kind: SNAPSHOT.to_owned(), cause, nodes, ..Default::default() });
        let schedule = v1::SnapshotSchedule {
            every_ms: u64::try_from(every.as_millis()).unwrap_or(u64::MAX),
            age_ms: newest_ms.map(|at| wall_ms().saturating_sub(at)),
        };
        v1::ProblemReport { problems: problem.into_iter().collect(), snapshots: Some(schedule) }
    }

    fn observe(&self, change: impl FnOnce(&mut Observed)) {
        change(self.schedule.lock().get_or_insert_default());
    }
}

/// Where and when a node saves snapshots.
pub struct Schedule {
    /// Where they go.
    pub store: SnapshotStore,
    /// The interval between two.
    pub every: Duration,
    /// How many stay.
    pub keep: usize,
    /// The results of the jobs, unless they are left out.
    pub results: Option<Arc<Store>>,
}

/// Takes snapshots for as long as the node runs.
pub async fn run(snapshotter: Snapshotter, schedule: Schedule) {
    let every = schedule.every;
    let Some(meta) = snapshotter.node().group(META) else { return };
    let mut status = meta.watch();
    snapshotter.observe(|observed| observed.every = every);
    // Keeps the interval even if this node cannot read its own manifests back.
    let mut saved = None;
    loop {
        if !status.borrow().leads {
            // Voters watch the store too, so that a leader without a schedule is noticed.
            snapshotter.observe(|observed| observed.error = None);
            let _ = list(&snapshotter, &schedule.store, saved.as_ref()).await;
            let leading = timeout(every.min(CHECK_INTERVAL), async {
                status.wait_for(|status| status.leads).await.is_ok()
            });
            if leading.await == Ok(false) {
                return;
            }
            continue;
        }
        let taken = next(&snapshotter, &schedule, &mut saved).await.map_err(|error| format!("{error:#}"));
        snapshotter.observe(|observed| observed.error = taken.clone().err());
        let pause = taken.unwrap_or_else(|error| {
            tracing::error!(error, "cannot save the scheduled snapshot; retrying");
            RETRY_DELAY.min(every)
        });
        tokio::time::sleep(pause).await;
    }
}

/// This cluster's snapshots in the store. Publishes the time of the newest. `saved` is the last that this node has written.
async fn list(
    snapshotter: &Snapshotter,
    store: &SnapshotStore,
    saved: Option<&Manifest>,
) -> anyhow::Result<Vec<Manifest>> {
    let cluster = format!("{:032x}", snapshotter.node().cluster());
    let found = store.find().await?;
    let is_unreadable = found.last().is_some_and(|newest| matches!(newest.manifest, Some(Err(_))));
    let mut own = Vec::from_iter(found.into_iter().filter_map(|found| found.manifest?.ok()));
    own.retain(|manifest| manifest.cluster == cluster);
    let newest_ms = newest_of(own.iter().map(|manifest| manifest.taken_at_ms), wall_ms());
    snapshotter.observe(|observed| observed.newest_ms = newest_ms);
    if is_unreadable {
        own.extend(saved.cloned());
    }
    Ok(own)
}

/// Takes a snapshot if one is due. Returns the time until the next check.
async fn next(
    snapshotter: &Snapshotter,
    schedule: &Schedule,
    saved: &mut Option<Manifest>,
) -> anyhow::Result<Duration> {
    let known = list(snapshotter, &schedule.store, saved.as_ref()).await?;
    let due = |needs_results: bool| {
        let sufficient = known.iter().filter(|manifest| manifest.has_results() || !needs_results);
        due_in(sufficient.map(|manifest| manifest.taken_at_ms), wall_ms(), schedule.every)
    };
    let wait = due(schedule.results.is_some());
    if !wait.is_zero() {
        return Ok(wait.min(CHECK_INTERVAL));
    }

    match take(snapshotter, schedule, schedule.results.as_ref()).await {
        Ok(manifest) => *saved = Some(manifest),
        Err(error) => {
            // Queues and jobs must not go without a backup because one node's results are unavailable.
            if schedule.results.is_some()
                && due(false).is_zero()
                && let Ok(manifest) = take(snapshotter, schedule, None).await
            {
                *saved = Some(manifest);
            }
            return Err(error);
        }
    }
    Ok(schedule.every.min(CHECK_INTERVAL))
}

async fn take(
    snapshotter: &Snapshotter,
    schedule: &Schedule,
    results: Option<&Arc<Store>>,
) -> anyhow::Result<Manifest> {
    let results = match results {
        Some(store) => Some(Results::list_with(&store.copies(), |_| {}).await?),
        None => None,
    };
    let parts =
        snapshotter.take(Source::Cluster).await.map_err(|status| anyhow::anyhow!("{}", status.message()))?;
    let saved = save(&schedule.store, parts, Some(schedule.keep), results).await?;

    snapshotter.observe(|observed| observed.newest_ms = Some(saved.manifest.taken_at_ms));
    tracing::info!(
        name = saved.name,
        bytes = saved.manifest.bytes(),
        results = saved.manifest.has_results(),
        removed = saved.removed,
        "saved a snapshot"
    );
    Ok(saved.manifest)
}

/// Times in the future come from a wrong clock and are ignored.
fn newest_of(at: impl Iterator<Item = u64>, now_ms: u64) -> Option<u64> {
    at.filter(|at| *at <= now_ms.saturating_add(MAX_CLOCK_SKEW_MS)).max()
}

/// The time until the next snapshot, given the times `at` of the existing ones.
fn due_in(at: impl Iterator<Item = u64>, now_ms: u64, every: Duration) -> Duration {
    let Some(newest_ms) = newest_of(at, now_ms) else { return Duration::ZERO };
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
