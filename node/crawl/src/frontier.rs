//! A crawl's access to its queue, which is in the Raft group of an embedded node or in one of a cluster's groups.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use bytes::Bytes;
use dolomedes_netproto::backoff::Backoff;
use dolomedes_raft::{
    cluster::{ClusterNode, META},
    command::{
        Claimed, Command, QueueId, Reply,
        reconcile::{Survey, Surveyed},
        repeat::Repeat,
        shards::{Action, Query, owner, shard_name, slot_of, split_name},
        shortfalls::{SetShortfall, Shortfall},
    },
    group::{Group, SubmitError},
    machine::read::{QueueInfo, State},
    shards::Groups as _,
};
use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_128;

use crate::{model::job::JOB, politeness::shared::SharedHosts};

/// The delays between attempts to reach a cluster's leader.
const BACKOFF: Backoff = Backoff::from_millis(20, 500);

/// The least pause after a background poll that took this long.
///
/// Every open job polls. At a fixed rate, a cluster that falls behind would have more jobs open, and so fall further behind.
pub(crate) fn pause_after_poll(took: Duration) -> Duration {
    took.min(Duration::from_secs(1)) * 5
}

/// The outcome of a command.
pub(crate) type Answer = Result<Reply, SubmitError>;

/// Whether a command may wait for its group's next log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Urgency {
    Now,
    Later,
}

/// A handle for commands and reads on a job's queue. Cheap to clone.
#[derive(Clone)]
pub enum Frontier {
    /// In this process.
    Embedded(Group),
    /// In a cluster.
    Cluster(Shared),
}

/// A job's queue in a cluster.
#[derive(Clone)]
pub struct Shared {
    /// The local node.
    pub node: Arc<ClusterNode>,
    /// The group that stores the queue.
    pub group: u32,
    /// The queue's name.
    pub name: String,
    /// Cancelled at shutdown, to stop waiting for a leader.
    pub closing: CancellationToken,
    /// Present if the queue is a shard.
    pub shard: Option<Arc<ShardOf>>,
    /// Present if the job shares the limits of its hosts with other jobs.
    pub hosts: Option<SharedHosts>,
    /// The node's zone, for the records. Empty if it has none.
    pub zone: Arc<str>,
    /// Present for a run.
    pub items: Option<ReadItems>,
}

/// Collects the item lines of the job with this name from all nodes.
pub type ReadItems = Arc<
    dyn Fn(
            String,
        )
            -> futures_util::future::BoxFuture<'static, anyhow::Result<dolomedes_sink::sink::heal::ItemLines>>
        + Send
        + Sync,
>;

/// The job that a shard belongs to.
#[derive(Debug)]
pub struct ShardOf {
    /// The group and id of the job's own queue.
    pub head: (u32, QueueId),
    /// The groups of all shards, in the order of their slots.
    pub groups: Vec<u32>,
}

impl ShardOf {
    /// How many of a cluster's nodes crawl each shard: two, or more if some would otherwise be idle.
    pub fn crawlers(&self, nodes: usize) -> usize {
        nodes.div_ceil(self.groups.len().max(1)).max(2).min(nodes)
    }
}

impl Frontier {
    /// Submits a command. In a cluster, it is retried until its outcome is known or the node shuts down. Puts are
    /// idempotent by fingerprint and results by sequence number, and a repeated renewal or attach is harmless. A claim
    /// with an unknown outcome is not retried, because that would orphan the leases of the first attempt.
    ///
    /// # Errors
    /// [`SubmitError::Unknown`] only for claims.
    pub async fn submit(&self, command: Command) -> Result<Reply, SubmitError> {
        self.submit_with(Urgency::Now, command).await
    }

    pub(crate) async fn submit_with(&self, urgency: Urgency, command: Command) -> Answer {
        let shared = match self {
            Self::Embedded(group) => {
                return match empty_claim(group, &command) {
                    Some(claimed) => Ok(Reply::Claimed(claimed)),
                    None => group.submit(command).await,
                };
            }
            Self::Cluster(shared) => shared,
        };
        let idempotent = !matches!(command, Command::Claim { .. });
        let (node, group) = (&shared.node, shared.group);
        // Only a job with shards spreads its commands so thinly over groups that each would get an entry of its own.
        if urgency == Urgency::Later && shared.shard.is_some() {
            return shared.with_retries(idempotent, || node.submit_later(group, command.clone())).await;
        }
        shared.with_retries(idempotent, || node.submit(group, command.clone())).await
    }

    /// Submits commands that are applied in this order, and returns an answer for each. In an embedded queue they share a log entry.
    pub(crate) async fn submit_in_order(&self, urgency: Urgency, commands: Vec<Command>) -> Vec<Answer> {
        if let Self::Embedded(group) = self {
            return group.submit_together(commands).await;
        }
        let mut answers: Vec<Answer> = Vec::with_capacity(commands.len());
        for command in commands {
            let has_failed = answers.last().is_some_and(Result::is_err);
            answers.push(if has_failed {
                Err(SubmitError::Closed)
            } else {
                self.submit_with(urgency, command).await
            });
        }
        answers
    }

    /// Submits commands that do not depend on each other, in few log entries.
    pub(crate) async fn submit_all(&self, commands: Vec<Command>) -> Vec<Answer> {
        match self {
            Self::Embedded(group) => group.submit_together(commands).await,
            Self::Cluster(_) => join_all(commands.into_iter().map(|command| self.submit(command))).await,
        }
    }

    /// The approximate number of nodes that work on the job.
    pub(crate) fn crawlers(&self) -> usize {
        match self {
            Self::Embedded(_) => 1,
            Self::Cluster(Shared { node, shard, .. }) => {
                let nodes = node.members().len();
                shard.as_ref().map_or(nodes, |shard| shard.crawlers(nodes))
            }
        }
    }

    /// Tells the other nodes of the job how many slots this one has free.
    pub(crate) fn offer_slots(&self, slots: u32) {
        if let Self::Cluster(shared) = self {
            shared.node.offer_slots(&shared.name, slots);
        }
    }

    /// Theirs: the sum, and the most on one node.
    pub(crate) fn free_slots(&self) -> (u32, u32) {
        let Self::Cluster(shared) = self else { return (0, 0) };
        shared.node.free_slots(&shared.name)
    }

    pub(crate) fn shared_hosts(&self) -> Option<&SharedHosts> {
        let Self::Cluster(shared) = self else { return None };
        shared.hosts.as_ref()
    }

    /// Submits a claim that follows an empty one. The local replica may know that this one is empty too.
    pub(crate) async fn poll_claim(&self, urgency: Urgency, claim: Command) -> Result<Reply, SubmitError> {
        if let Self::Cluster(shared) = self
            && let Some(claimed) = shared.node.poll_claim(shared.group, &claim).await
        {
            return Ok(Reply::Claimed(claimed));
        }
        self.submit_with(urgency, claim).await
    }

    fn shard(&self) -> Option<(&Shared, &ShardOf)> {
        let Self::Cluster(shared) = self else { return None };
        Some((shared, shared.shard.as_deref()?))
    }

    /// Whether a host is in this queue, and not in another shard.
    pub(crate) fn has_host(&self, key: &[u8]) -> bool {
        self.shard().is_none_or(|(shared, shard)| owner(&shard.groups, slot_of(key)) == shared.group)
    }

    /// Tells a shard that it has its seeds.
    pub(crate) async fn end_seeding(&self) -> anyhow::Result<()> {
        let Some((shared, shard)) = self.shard() else { return Ok(()) };
        let reply = self.submit(Action::Seeded(()).to_command(&shared.name, shard.head.1)).await?;
        anyhow::ensure!(reply == Reply::Done, "the job no longer exists");
        Ok(())
    }

    /// The job's own queue and its id. `queue` is the id of this one.
    pub(crate) fn head(&self, queue: QueueId) -> (Self, QueueId) {
        let Some((shared, &ShardOf { head: (group, queue), .. })) = self.shard() else {
            return (self.clone(), queue);
        };
        (
            Self::Cluster(Shared {
                group,
                name: shared.head_name().to_owned(),
                shard: None,
                ..shared.clone()
            }),
            queue,
        )
    }

    /// All queues that have pages of the job.
    pub(crate) fn with_siblings(&self) -> Vec<Self> {
        let Some((shared, shard)) = self.shard() else { return vec![self.clone()] };
        let sibling = |&group: &u32| {
            Self::Cluster(Shared { group, name: shard_name(shared.head_name(), group), ..shared.clone() })
        };
        shard.groups.iter().map(sibling).collect()
    }

    /// A read for reconciliation. `None` if the queue does not exist.
    pub async fn survey(&self, survey: Survey) -> anyhow::Result<Option<Surveyed>> {
        let query = |name: &str| Query { survey: Some(survey), ..Query::of(name) };
        let report = match self {
            Self::Embedded(group) => {
                // A scan consists of many reads, none of which waits.
                tokio::task::yield_now().await;
                group.view(|reader, generation| {
                    State::new(reader, group.number(), generation).shard_report(&query(JOB), group.now())
                })?
            }
            Self::Cluster(shared) => {
                shared
                    .with_retries(true, || shared.node.shard_report(shared.group, query(&shared.name)))
                    .await?
            }
        };
        Ok(report.surveyed)
    }

    /// The same from the local replica, if that is fresh. `None` for an embedded queue, whose reads are cheap.
    pub(crate) async fn poll_survey(&self) -> Option<Surveyed> {
        let Self::Cluster(shared) = self else { return None };
        let query = Query { survey: Some(Survey::default()), ..Query::of(&shared.name) };
        shared.node.recent_report(shared.group, query).await?.surveyed
    }

    /// This node's number in its cluster.
    pub(crate) fn node(&self) -> Option<u64> {
        let Self::Cluster(shared) = self else { return None };
        Some(shared.node.number())
    }

    /// The number of pages that are visited again. `None` if the frontier is closed.
    pub(crate) async fn repeat(&self, pages: Repeat) -> Option<u64> {
        let Ok(Reply::Redriven(count)) = self.submit(Command::Repeat(pages)).await else { return None };
        Some(count)
    }

    /// Records or, with `clear`, removes a shortfall that has no record to be committed with.
    pub(crate) async fn set_shortfall(
        &self,
        queue: QueueId,
        subject: &str,
        shortfall: Shortfall,
        clear: bool,
    ) {
        let subject = xxh3_128(subject.as_bytes()).into();
        let set = Command::SetShortfall(SetShortfall { queue, subject, shortfall, clear });
        // It fails only if the frontier is closed, which ends the run.
        let _ = self.submit(set).await;
    }

    /// The state and counters of the job's queue.
    pub(crate) async fn info(&self, queue: QueueId) -> anyhow::Result<QueueInfo> {
        Ok(self.described(queue).await?.0)
    }

    /// As [`Self::info`], with the job's spec.
    pub async fn described(&self, queue: QueueId) -> anyhow::Result<(QueueInfo, Bytes)> {
        let found = match self {
            Self::Embedded(group) => {
                let number = group.number();
                group.view(|reader, generation| {
                    let state = State::new(reader, number, generation);
                    Ok(state.queue(queue)?.zip(state.spec(queue)?))
                })?
            }
            Self::Cluster(shared) => {
                shared.with_retries(true, || shared.node.queue(shared.group, &shared.name)).await?
            }
        };
        found.filter(|(info, _)| info.id == queue).context("the job no longer exists")
    }

    /// As [`Self::described`], but in a cluster it can be a heartbeat old.
    pub async fn poll_described(&self, queue: QueueId) -> anyhow::Result<(QueueInfo, Bytes)> {
        let Self::Cluster(shared) = self else { return self.described(queue).await };
        let found = shared.with_retries(true, || shared.node.poll_queue(shared.group, &shared.name)).await?;
        found.filter(|(info, _)| info.id == queue).context("the job no longer exists")
    }

    /// As [`Self::checkpoint`], but in a cluster it can be a heartbeat old.
    pub(crate) async fn poll_checkpoint(&self, name: &str) -> Result<Option<Bytes>, SubmitError> {
        let Self::Cluster(shared) = self else { return self.checkpoint(name).await };
        shared.with_retries(true, || shared.node.poll_checkpoint(name)).await
    }

    /// See [`Group::fresh_index`]. `None` for an embedded queue, whose reads are cheap.
    pub(crate) fn fresh_index(&self) -> Option<u64> {
        let Self::Cluster(shared) = self else { return None };
        shared.node.group(shared.group)?.fresh_index()
    }

    /// A checkpoint of the cluster, or of the embedded node.
    pub async fn checkpoint(&self, name: &str) -> Result<Option<Bytes>, SubmitError> {
        match self {
            Self::Embedded(group) => {
                let found = group.view(|reader, generation| {
                    State::new(reader, group.number(), generation).checkpoint(name)
                });
                Ok(found.map_err(|_| SubmitError::Closed)?.map(|checkpoint| checkpoint.value))
            }
            Self::Cluster(shared) => shared.with_retries(true, || shared.node.checkpoint(name)).await,
        }
    }

    /// The same with its version, which is 0 if there is none.
    pub(crate) async fn versioned_checkpoint(&self, name: &str) -> Result<(u64, Bytes), SubmitError> {
        let found = match self {
            Self::Embedded(group) => {
                let found = group.view(|reader, generation| {
                    State::new(reader, group.number(), generation).checkpoint(name)
                });
                found
                    .map_err(|_| SubmitError::Closed)?
                    .map(|checkpoint| (checkpoint.version, checkpoint.value))
            }
            Self::Cluster(shared) => {
                shared.with_retries(true, || shared.node.versioned_checkpoint(name)).await?
            }
        };
        Ok(found.unwrap_or_default())
    }

    /// Writes a checkpoint that has no other writer.
    pub(crate) async fn set_checkpoint(&self, name: &str, value: Bytes) -> Result<(), SubmitError> {
        if let Some(version) = self.swap_checkpoint(name, 0, Some(value.clone())).await? {
            self.swap_checkpoint(name, version, Some(value)).await?;
        }
        Ok(())
    }

    /// Whether every node that may reconcile the job also publishes it.
    pub(crate) fn has_audits(&self) -> bool {
        let Self::Cluster(shared) = self else { return true };
        shared.node.cluster_version() >= dolomedes_raft::version::SITES_VERSION
    }

    /// Writes or removes a checkpoint if it has this `version`, which is 0 for none. Otherwise returns its version.
    pub(crate) async fn swap_checkpoint(
        &self,
        name: &str,
        version: u64,
        value: Option<Bytes>,
    ) -> Result<Option<u64>, SubmitError> {
        let set = Command::SetCheckpoint {
            name: name.to_owned(),
            expect: Some(version),
            value,
            keep: 1,
            guard: None,
        };
        let reply = match self {
            Self::Embedded(group) => group.submit(set).await?,
            Self::Cluster(shared) => {
                shared.with_retries(true, || shared.node.submit(META, set.clone())).await?
            }
        };
        match reply {
            Reply::Checkpoint { written, version } => Ok((!written).then_some(version)),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// The sequence number of the worker's last accepted or rejected record; `None` for an unknown worker.
    pub async fn judged_upto(&self, worker: u64) -> anyhow::Result<Option<u64>> {
        let found = match self {
            Self::Embedded(group) => {
                let number = group.number();
                group.view(|reader, generation| State::new(reader, number, generation).consumer(worker))?
            }
            Self::Cluster(shared) => {
                shared.with_retries(true, || shared.node.consumer(shared.group, worker)).await?
            }
        };
        Ok(found.map(|consumer| consumer.judged_upto))
    }
}

/// The reply to `command`, if it is a claim that would change nothing and so needs no log entry.
fn empty_claim(group: &Group, command: &Command) -> Option<Claimed> {
    if !matches!(command, Command::Claim { more, .. } if more.is_empty()) {
        return None;
    }
    let read = group.view(|reader, generation| {
        State::new(reader, group.number(), generation).at(group.now()).empty_claim(command)
    });
    read.ok()?
}

impl Shared {
    fn head_name(&self) -> &str {
        split_name(&self.name).map_or(&self.name, |(head, _)| head)
    }

    pub(crate) async fn with_retries<T, F: Future<Output = Result<T, SubmitError>>>(
        &self,
        idempotent: bool,
        ask: impl Fn() -> F,
    ) -> Result<T, SubmitError> {
        let mut backoff = BACKOFF;
        loop {
            let answer = tokio::select! {
                answer = ask() => answer,
                () = self.closing.cancelled() => return Err(SubmitError::Closed),
            };
            match answer {
                Err(SubmitError::NotLeader { .. } | SubmitError::Overloaded) => {}
                Err(SubmitError::Unknown) if idempotent => {}
                known => return known,
            }
            tokio::select! {
                () = tokio::time::sleep(backoff.next_delay()) => {}
                () = self.closing.cancelled() => return Err(SubmitError::Closed),
            }
        }
    }
}
