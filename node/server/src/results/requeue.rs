//! Requeues pages whose records are lost with a removed node.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::{Context as _, bail};
use dolomedes_netproto::wire::v1;
use dolomedes_raft::{
    cluster::{META, Restore},
    command::{Command, QueueState, Reply, RequeueFrom, requeue::RequeueTail},
    group::Group,
};

use super::{Store, copies::records, holders};
use crate::jobs::{
    FrontierName, PREFIX, Part,
    election::despite_election,
    frontiers::{reopen, settle},
    worker,
};

/// Maximum number of messages requeued per command.
const BATCH_SIZE: u32 = 4_096;
/// How long a command waits for a leader.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Requeues every page, in all jobs, whose record only `node` has. Safe to repeat. For the leader of group 0, while it has the turn
/// of the copies. Returns the number of pages, which includes those of earlier calls.
pub(crate) async fn pages_of(store: &Arc<Store>, meta: &Group, node: u64) -> anyhow::Result<u64> {
    let copies = store.copies();
    copies.register(meta, node).await?;
    copies.end_parts(meta, node).await
}

/// Waits for a leader, and repeats the command until its outcome is known.
pub(super) async fn submit(store: &Store, group: u32, command: Command) -> anyhow::Result<Reply> {
    let reply = tokio::time::timeout(
        store.node.extend(TIMEOUT),
        store.jobs.frontier(group, String::new()).submit(command),
    )
    .await;
    Ok(reply.ok().with_context(|| format!("group {group} has no leader"))??)
}

/// Refuses any later completion from the part's writer, and returns its last sequence number.
pub(super) async fn fence(store: &Store, part: Part) -> anyhow::Result<u64> {
    let worker = worker(part.origin, part.job);
    if matches!(store.node.consumer(part.job.0, worker).await, Ok(None)) {
        return Ok(0);
    }
    match submit(store, part.job.0, Command::Attach { node: worker }).await? {
        Reply::Attached(attached) => Ok(attached.judged_upto),
        other => bail!("cannot fence out node {}: {other:?}", part.origin),
    }
}

/// Requeues the pages of the `missing` records that follow the sequence number `kept`, except those in remote sinks.
pub(super) async fn tail(
    store: &Store,
    job: &str,
    part: Part,
    kept: u64,
    missing: u64,
) -> anyhow::Result<u64> {
    let mut tail = Tail::new(part, kept, missing);
    while let Some(command) = tail.command() {
        tail.advance(submit(store, part.job.0, command).await?)?;
    }
    let name = FrontierName::new(job);
    if name.is_shard() {
        let head = name.job_queue();
        let reopened = despite_election(|| reopen(&store.node, &head)).await;
        reopened.with_context(|| format!("cannot reach `{head}`"))?;
        settle(&store.node, &head).await;
    }
    Ok(tail.requeued)
}

/// The commands that do so.
pub(crate) struct Tail {
    part: Part,
    kept: u64,
    missing: u64,
    next: Option<RequeueFrom>,
    requeued: u64,
}

impl Tail {
    fn new(part: Part, kept: u64, missing: u64) -> Self {
        Self { part, kept, missing, next: Some(RequeueFrom::default()), requeued: 0 }
    }

    /// Whether remote sinks have some of the records, whose pages are then not requeued.
    pub(crate) fn is_in_sinks(&self, restored: &mut Restore) -> anyhow::Result<bool> {
        let worker = worker(self.part.origin, self.part.job);
        Ok(restored.read(self.part.job.0, |state| state.delivered_upto(worker))? > self.kept)
    }

    fn command(&self) -> Option<Command> {
        let queue = self.part.job.1;
        let worker = worker(self.part.origin, self.part.job);
        if let Some(from) = self.next {
            return Some(RequeueTail::command(queue, worker, self.kept, from, BATCH_SIZE));
        }
        // Other nodes have visited some pages since, and have taken the lost changes for written. This moves no message, but has
        // the next reconciliation write the worker's items again.
        (self.kept > 0 && self.requeued < self.missing).then(|| Command::Recall {
            queue,
            worker,
            from: RequeueFrom::default(),
            limit: 0,
        })
    }

    fn advance(&mut self, reply: Reply) -> anyhow::Result<()> {
        let Reply::Recalled { moved, next } = reply else {
            bail!("cannot requeue the pages of node {}: {reply:?}", self.part.origin)
        };
        self.requeued += moved;
        match self.next {
            Some(_) => self.next = next,
            None => self.missing = 0,
        }
        Ok(())
    }
}

/// Requeues the pages of all nodes in a snapshot being restored, except those of the parts that it has `saved`.
pub(crate) fn restored(restored: &mut Restore, saved: &[v1::PartRecord]) -> anyhow::Result<u64> {
    let mut requeued = 0;
    for (_, mut tail) in missing_in(restored, saved)? {
        while let Some(command) = tail.command() {
            tail.advance(restored.apply(tail.part.job.0, command)?)?;
        }
        requeued += tail.requeued;
    }
    Ok(requeued)
}

/// The records that such a snapshot lacks, each with the name of their job or shard.
pub(crate) fn missing_in(
    restored: &mut Restore,
    saved: &[v1::PartRecord],
) -> anyhow::Result<Vec<(String, Tail)>> {
    let nodes = restored.old_nodes()?;
    let saved: std::collections::BTreeMap<Part, &v1::PartRecord> =
        saved.iter().filter_map(|record| Some((Part::of(record.id.as_ref()?), record))).collect();
    let mut tails = Vec::new();
    for group in restored.queue_groups() {
        for info in restored.read(group, |state| state.queues_named(PREFIX, usize::MAX))? {
            let name = info.name.trim_start_matches(PREFIX);
            let recorded = restored.read(META, |state| holders::recorded(state, name, info.id))?;
            let mut origins =
                BTreeSet::from_iter(nodes.iter().flat_map(|node| holders::held_by(&recorded, *node)));
            // The copies of a removed node's part were in the old cluster too.
            let ended = restored.read(META, |state| records::of_job(state, name, info.id))?;
            origins.extend(ended.into_keys());
            for origin in origins.into_iter().filter(|_| info.state != QueueState::Cancelled) {
                let part = Part { job: (group, info.id), origin };
                let record = saved.get(&part);
                let kept = record.and_then(|record| record.end).unwrap_or_default().sequence;
                let known = restored.read(group, |state| state.consumer(worker(origin, part.job)))?;
                let missing = known.map_or(0, |known| known.judged_upto.saturating_sub(kept));
                if missing > 0 && record.is_none_or(|record| record.needs_requeue) {
                    tails.push((name.to_owned(), Tail::new(part, kept, missing)));
                }
            }
        }
    }
    Ok(tails)
}
