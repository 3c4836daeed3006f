//! Deletes a node's files of deleted jobs. A job counts as deleted when a linearizable listing of its group lacks it, so a
//! node that was down needs no tombstone.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use dolomedes_raft::{command::QueueId, timer};

use super::Supervisor;
use crate::{
    jobs::{PREFIX, Part},
    results::{PartDir, copies, directories::parts_where},
};

const INTERVAL: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

impl Supervisor {
    /// Stops the crawls of a group's jobs that no longer exist, and forgets those that have ended.
    pub(super) fn forget_deleted(&self, group: u32, existing: &BTreeSet<QueueId>) {
        self.jobs.settings.retain(|(of, queue)| of != group || existing.contains(&queue));
        self.table.lock().retain(|Part { job: (of, queue), .. }, entry| {
            if *of != group || existing.contains(queue) {
                return true;
            }
            let Some(working) = &entry.working else { return false };
            working.stop.cancel();
            !working.task.is_finished()
        });
    }
}

/// Runs until the node stops.
pub(super) async fn run(supervisor: Arc<Supervisor>) {
    let mut pause = INTERVAL;
    while supervisor.jobs.stopping.run_until_cancelled(timer::next_tick(pause)).await.is_some() {
        pause = INTERVAL;
        if let Err(error) = sweep(&supervisor).await {
            tracing::error!(%error, dir = %supervisor.store.dir.display(), "cannot remove the files of deleted jobs");
            pause = RETRY_INTERVAL;
        }
    }
}

/// The directories whose parts have no entry. Blocks.
fn unused_directories(supervisor: &Supervisor) -> io::Result<Vec<PartDir>> {
    let mut unused = parts_where(&supervisor.store.dir, supervisor.node.number(), |part| {
        !supervisor.table.lock().contains_key(&part)
    })?;
    let has_no_job = |part: Part| supervisor.table.lock().range(Part::all_of(part.job)).next().is_none();
    unused.extend(parts_where(&supervisor.store.dir.join(copies::DIR), 0, has_no_job)?);
    Ok(unused)
}

async fn sweep(supervisor: &Arc<Supervisor>) -> io::Result<()> {
    // Directories first: the job of each one was then created before the listings below.
    let listing = supervisor.clone();
    let unused = tokio::task::spawn_blocking(move || unused_directories(&listing)).await??;
    let groups: BTreeSet<u32> = unused.iter().map(|found| found.part.job.0).collect();
    let mut result = Ok(());
    for group in groups {
        let Ok(existing) = supervisor.node.queues(group, PREFIX).await else { continue };
        for PartDir { part: Part { job: (of, queue), .. }, path, .. } in &unused {
            if *of == group && existing.iter().all(|job| job.id != *queue) {
                tracing::info!(dir = %path.display(), "removing the files of a deleted job");
                #[expect(clippy::disallowed_methods, reason = "files of a claimed data directory")]
                let removed = tokio::fs::remove_dir_all(path).await;
                result = result.and(removed);
            }
        }
    }
    result
}
