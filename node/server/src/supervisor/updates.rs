//! Applies `job update` on a node by stopping the job's crawl, which then starts again with the new options.

use std::{
    convert::Infallible,
    sync::{Arc, OnceLock},
    time::Duration,
};

use dolomedes_crawl::crawl::{End, Frontier};
use dolomedes_raft::command::QueueId;
use tokio_util::sync::CancellationToken;

use super::{Supervisor, runner::Run};
use crate::jobs::{PREFIX, Spec};

/// For a node that the update did not reach.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The spec of a run, once it has read it.
pub(super) type RunOptions = Arc<OnceLock<Spec>>;

impl Supervisor {
    /// Stops the runs of a job that may have outdated options, so that they take no more URLs.
    pub(crate) async fn apply_update(&self, job: &str) {
        self.jobs.forget_settings(job);
        let queue = format!("{PREFIX}{job}");
        let Ok(Some((_, spec))) = self.node.queue(self.node.group_of(&queue), &queue).await else { return };
        let Ok(spec) = Spec::read(&spec) else { return };
        for entry in self.table.lock().values().filter(|entry| entry.name.job() == job) {
            if let Some(run) = &entry.working
                && run.options.get() != Some(&spec)
            {
                run.stop.cancel();
            }
        }
    }
}

/// Runs a job until it ends, is stopped or has its options changed.
pub(super) async fn work_until_updated(run: Run, queue: QueueId, used: RunOptions) -> anyhow::Result<End> {
    let (frontier, stop) = (run.frontier.clone(), run.stop.clone());
    // Read before the crawl does, so that no update falls in between.
    let initial = current(&frontier, queue).await?;
    let initial = used.get_or_init(|| initial);
    tokio::select! {
        ended = Box::pin(run.work(queue)) => ended,
        never = stop_on_change(&frontier, queue, initial, &stop) => match never {},
    }
}

async fn stop_on_change(
    frontier: &Frontier,
    queue: QueueId,
    initial: &Spec,
    stop: &CancellationToken,
) -> Infallible {
    let mut checked = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Ok((_, spec)) = frontier.poll_described(queue).await else { continue };
        if checked.as_ref() == Some(&spec) {
            continue;
        }
        if Spec::read(&spec).is_ok_and(|spec| spec == *initial) {
            checked = Some(spec);
        } else if current(frontier, queue).await.is_ok_and(|current| current != *initial) {
            // Only the leader's word counts, because the local replica may be older than the first read.
            stop.cancel();
        }
    }
}

async fn current(frontier: &Frontier, queue: QueueId) -> anyhow::Result<Spec> {
    Spec::read(&frontier.described(queue).await?.1)
}
