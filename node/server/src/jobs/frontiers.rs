//! A *frontier* is a queue with the URLs of a job: the job's own queue `NAME`, or each of its shards `NAME#GROUP`.

use std::{fmt, ops::Deref, sync::Arc, time::Duration};

use dolomedes_raft::{
    cluster::ClusterNode,
    command::shards::{Action, Query, SEPARATOR, shard_name},
    group::SubmitError,
    machine::read::QueueInfo,
    shards::coordinate,
};
use tokio::time::timeout;

use super::{Catalog, JobId, PREFIX};

/// Rounds that bring a change to all shards and their state back to the head.
const SETTLING_ROUNDS: usize = 3;
/// How long a call waits for that.
const SETTLING_TIMEOUT: Duration = Duration::from_secs(4);

/// The job of a shard `NAME#GROUP`. Any other name is returned unchanged.
pub fn job_of(name: &str) -> &str {
    name.split(SEPARATOR).next().unwrap_or(name)
}

/// The name of a job or of one of its shards, as in directories and on the wire. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FrontierName {
    text: Arc<str>,
    job_len: usize,
    shard: Option<u32>,
}

impl FrontierName {
    pub(crate) fn new(text: &str) -> Self {
        let shard = text.split_once(SEPARATOR).and_then(|(_, group)| group.parse().ok());
        Self { text: text.into(), job_len: job_of(text).len(), shard }
    }

    pub(crate) fn of_queue(info: &QueueInfo) -> Self {
        Self::new(info.name.trim_prefix(PREFIX))
    }

    pub(crate) fn job(&self) -> &str {
        &self.text[..self.job_len]
    }

    /// The name of the job's own queue.
    pub(crate) fn job_queue(&self) -> String {
        format!("{PREFIX}{}", self.job())
    }

    /// The group of a shard.
    pub(crate) fn shard(&self) -> Option<u32> {
        self.shard
    }

    pub(crate) fn is_shard(&self) -> bool {
        self.shard.is_some()
    }

    /// Whether this is `wanted`, or one of its shards.
    pub(crate) fn belongs_to(&self, wanted: &str) -> bool {
        *self.text == *wanted || self.job() == wanted
    }
}

impl Deref for FrontierName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for FrontierName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The frontiers of one job.
pub(crate) struct Frontiers {
    /// The job's own queue, which has the totals.
    pub info: QueueInfo,
    /// That queue, or the shards that have been created.
    pub all: Vec<(FrontierName, JobId)>,
}

impl Catalog {
    /// Needs only the job's own group. `None` if there is no such job.
    pub(crate) async fn frontiers(&self, job: &str) -> Result<Option<Frontiers>, SubmitError> {
        let queue = format!("{PREFIX}{job}");
        let group = self.node.group_of(&queue);
        let Some((info, _)) = self.node.queue(group, &queue).await? else { return Ok(None) };
        if !info.is_head() {
            let all = vec![(FrontierName::new(job), (group, info.id))];
            return Ok(Some(Frontiers { info, all }));
        }
        let Some(head) = self.node.shard_report(group, Query::of(queue)).await?.head else { return Ok(None) };
        let mut all = Vec::new();
        for entry in head.state.ledger.iter().filter(|entry| entry.summary.queue > 0) {
            all.push((FrontierName::new(&shard_name(job, entry.group)), (entry.group, entry.summary.queue)));
        }
        Ok(Some(Frontiers { info, all }))
    }
}

/// Brings a change of the head `queue` to its shards at once. Its coordinator does so anyway, and reaches those that are down.
pub(crate) async fn settle(node: &ClusterNode, queue: &str) {
    let rounds = async {
        for _ in 0..SETTLING_ROUNDS {
            if coordinate(node, node.group_of(queue), queue).await == Some(true) {
                return;
            }
        }
    };
    let _ = timeout(node.extend(SETTLING_TIMEOUT), rounds).await;
}

/// Keeps the head `queue` from counting as finished until its shards were checked again. Call it after giving a shard work.
pub(crate) async fn reopen(node: &ClusterNode, queue: &str) -> Result<(), SubmitError> {
    let group = node.group_of(queue);
    let Some(head) = node.shard_report(group, Query::of(queue)).await?.head else { return Ok(()) };
    node.submit(group, Action::Reopen(()).to_command(queue, head.id)).await.map(drop)
}
