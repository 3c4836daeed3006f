//! Results in a cluster below version 4, where each part is on one node only.

use std::time::Duration;

use anyhow::{Context as _, bail};
use dolomedes_raft::command::QueueState;
use tokio::{task::spawn_blocking, time::Instant};

use super::{
    PartDir, Store,
    cursor::part_key,
    export::Input,
    holders,
    reader::Readable,
    requeue::{fence, tail},
};
use crate::jobs::{Frontiers, PREFIX, Part, election::despite_election};

/// How long a reader waits for this node's last records.
const WRITING_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The parts of a job that this node holds.
pub(super) async fn readable(
    store: &Store,
    frontiers: &Frontiers,
    has_stopped: bool,
) -> anyhow::Result<Vec<Readable>> {
    let mut found = store.directories().await?;
    found.retain(|found| frontiers.all.iter().any(|(_, job)| *job == found.part.job));
    found.sort_by_key(|found| store.is_own(found.part));

    let holder = store.node.number();
    let mut held = Vec::new();
    for PartDir { job, part, path } in found {
        if store.holder(&job, part).await? != holder {
            continue;
        }
        if has_stopped {
            written(store, &job, part).await.context("some of the job's records are not written yet")?;
        }
        let input = spawn_blocking(move || Input::open(vec![path])).await??;
        let may_be_short = matches!(&input, Input::Checked(reader) if reader.head.sequence == 0);
        held.push(Readable {
            holder,
            key: part_key(part.origin, job.shard()),
            input,
            gap: None,
            may_be_short,
        });
    }
    Ok(held)
}

/// Waits until this node has written the last records of a part.
async fn written(store: &Store, job: &str, part: Part) -> anyhow::Result<()> {
    let deadline = Instant::now() + WRITING_TIMEOUT;
    loop {
        let cause = match store.writers.state(part) {
            Some(writer) if writer.has_written_all => return Ok(()),
            Some(writer) if !writer.trouble.is_empty() => writer.trouble,
            None if !store.place(job, part).exists() => return Ok(()),
            Some(_) | None => "the last records are still being written".to_owned(),
        };
        if Instant::now() > deadline {
            bail!(cause);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Requeues the pages of all parts that `node` holds.
pub(super) async fn requeue(store: &Store, node: u64) -> anyhow::Result<u64> {
    store.node.update_groups().await.map_err(anyhow::Error::msg)?;
    let mut requeued = 0;
    for group in store.node.queue_groups() {
        let found = despite_election(|| store.node.queues(group, PREFIX)).await;
        let found = found.with_context(|| format!("cannot list the jobs of group {group}"))?;
        // A cancelled job fetches nothing more. Its counters stay, so that an export can tell what is missing.
        for info in found.iter().filter(|info| info.state != QueueState::Cancelled) {
            let name = info.name.trim_start_matches(PREFIX);
            for origin in holders::held_by(&store.recorded_holders(name, info.id).await?, node) {
                let part = Part { job: (group, info.id), origin };
                if store.end_hand_over(name, part, node).await? && fence(store, part).await? > 0 {
                    requeued += tail(store, name, part, 0, 0).await?;
                }
            }
        }
    }
    Ok(requeued)
}
