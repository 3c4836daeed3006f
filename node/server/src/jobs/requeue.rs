//! Requeues pages whose records are lost with a removed node.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};
use dolomedes_raft::{
    cluster::{META, Restore},
    command::{Command, QueueId, QueueState, Reply, RequeueFrom, shards::split_name},
};

use super::{Jobs, Part, holders, shards, spec, worker};

/// Maximum number of messages requeued per command.
const BATCH_SIZE: u32 = 4_096;

/// Requeues every page, in all jobs, whose record `node` holds and remote sinks lack. Returns their number.
/// Safe to repeat. For the leader of group 0.
pub async fn requeue(jobs: &Jobs, node: u64) -> anyhow::Result<u64> {
    jobs.node.update_groups().await.map_err(anyhow::Error::msg)?;
    let (mut requeued, mut heads) = (0, BTreeSet::new());
    for group in jobs.node.queue_groups() {
        let found = jobs.node.queues(group, spec::PREFIX).await;
        let found = found.with_context(|| format!("cannot list the jobs of group {group}"))?;
        // A cancelled job fetches nothing more. Its counters stay, so that an export can tell what is missing.
        for info in found.iter().filter(|info| info.state != QueueState::Cancelled) {
            let name = info.name.trim_start_matches(spec::PREFIX);
            let recorded = jobs.recorded_holders(name, info.id).await?;
            for origin in holders::held_by(&recorded, node) {
                let part = Part { job: (group, info.id), origin };
                if let Some(holder) = recorded.get(&origin) {
                    // Another node may have a complete copy, and be about to become the holder.
                    jobs.fence(name, part, *holder).await?;
                    if jobs.holder(name, part).await? != node {
                        continue;
                    }
                }
                requeued += requeue_job(jobs, group, &info.name, info.id, origin).await?;
                heads.extend(split_name(&info.name).map(|(head, _)| head.to_owned()));
            }
        }
    }
    for head in heads {
        shards::reopen(&jobs.node, &head).await.with_context(|| format!("cannot reach `{head}`"))?;
        shards::settle(&jobs.node, &head).await;
    }
    Ok(requeued)
}

async fn requeue_job(jobs: &Jobs, group: u32, name: &str, queue: QueueId, node: u64) -> anyhow::Result<u64> {
    let frontier = jobs.frontier(group, name.to_owned());
    let worker = worker(node, (group, queue));
    if frontier.judged_upto(worker).await?.is_none() {
        return Ok(0);
    }
    // Fences out any later completion from the node, even its first.
    let attached = match frontier.submit(Command::Attach { node: worker }).await? {
        Reply::Attached(attached) => attached,
        other => bail!("cannot fence node {node} out of `{name}`: {other:?}"),
    };
    if attached.judged_upto == 0 {
        return Ok(0);
    }
    let (mut requeued, mut next) = (0, Some(RequeueFrom::default()));
    while let Some(from) = next {
        match frontier.submit(Command::Recall { queue, worker, from, limit: BATCH_SIZE }).await? {
            Reply::Recalled { moved, next: on } => {
                requeued += moved;
                next = on;
            }
            other => bail!("cannot requeue the pages of `{name}` from node {node}: {other:?}"),
        }
    }
    Ok(requeued)
}

/// Requeues the pages of all nodes in a snapshot being restored, because it does not contain their records.
pub fn requeue_restored(restored: &mut Restore) -> anyhow::Result<u64> {
    let nodes = restored.old_nodes()?;
    let mut requeued = 0;
    for group in restored.queue_groups() {
        for info in restored.read(group, |state| state.queues_named(spec::PREFIX, usize::MAX))? {
            let name = info.name.trim_start_matches(spec::PREFIX);
            let recorded = restored.read(META, |state| holders::recorded(state, name, info.id))?;
            let origins = nodes.iter().flat_map(|node| holders::held_by(&recorded, *node));
            for node in origins.filter(|_| info.state != QueueState::Cancelled) {
                let worker = worker(node, (group, info.id));
                let known = restored.read(group, |state| state.consumer(worker))?;
                if known.is_none_or(|known| known.judged_upto == 0) {
                    continue;
                }
                let mut next = Some(RequeueFrom::default());
                while let Some(from) = next {
                    let recall = Command::Recall { queue: info.id, worker, from, limit: BATCH_SIZE };
                    match restored.apply(group, recall)? {
                        Reply::Recalled { moved, next: on } => {
                            requeued += moved;
                            next = on;
                        }
                        other => {
                            bail!("cannot requeue the pages of `{}` from node {node}: {other:?}", info.name)
                        }
                    }
                }
            }
        }
    }
    Ok(requeued)
}
