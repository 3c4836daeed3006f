//! Applies `job update` on a node by stopping the job's crawl, which then starts again with the new options.

use std::{convert::Infallible, time::Duration};

use dolomedes_crawl::crawl::Frontier;
use dolomedes_options::JobOptions;
use dolomedes_raft::command::QueueId;
use tokio_util::sync::CancellationToken;

use super::{Spec, runner::Run};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Runs a job until it ends, is stopped or has its options changed.
pub(super) async fn work_until_updated(run: Run, queue: QueueId) -> anyhow::Result<()> {
    let (frontier, stop) = (run.frontier.clone(), run.stop.clone());
    // Read before the crawl does, so that no update falls in between.
    let initial = options(&frontier, queue).await?;
    tokio::select! {
        ended = Box::pin(run.work(queue)) => ended,
        never = stop_on_change(&frontier, queue, &initial, &stop) => match never {},
    }
}

async fn stop_on_change(
    frontier: &Frontier,
    queue: QueueId,
    initial: &JobOptions,
    stop: &CancellationToken,
) -> Infallible {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if options(frontier, queue).await.is_ok_and(|current| current != *initial) {
            stop.cancel();
        }
    }
}

async fn options(frontier: &Frontier, queue: QueueId) -> anyhow::Result<JobOptions> {
    Ok(Spec::read(&frontier.described(queue).await?.1)?.options)
}
