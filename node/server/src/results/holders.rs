//! Which node holds each [`Part`]. That is its origin, unless a checkpoint under the job's name says otherwise.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use dolomedes_raft::{
    cluster::META,
    command::{Command, QueueId, Reply},
    machine::read::State,
};

use super::Store;
use crate::jobs::{PREFIX, Part};

/// The checkpoint of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Holder {
    pub node: u64,
    /// The checkpoint's version.
    pub version: u64,
}

fn prefix(job: &str, queue: QueueId) -> String {
    format!("{PREFIX}{job}/holder.{queue}.")
}

fn checkpoint(job: &str, part: Part) -> String {
    format!("{}{}", prefix(job, part.job.1), part.origin)
}

fn parse(value: &[u8]) -> Option<u64> {
    std::str::from_utf8(value).ok()?.parse().ok()
}

/// The checkpoints of a job's parts in group 0, by origin.
pub(crate) fn recorded(
    state: &State<'_>,
    job: &str,
    queue: QueueId,
) -> dolomedes_storage::Result<BTreeMap<u64, Holder>> {
    let prefix = prefix(job, queue);
    let found = state.checkpoints(&prefix, None, usize::MAX)?.into_iter().filter_map(|(name, info)| {
        let origin = name.strip_prefix(&prefix)?.parse().ok()?;
        Some((origin, Holder { node: parse(&info.value)?, version: info.version }))
    });
    Ok(found.collect())
}

/// The origins of the parts that `node` holds.
pub(crate) fn held_by(recorded: &BTreeMap<u64, Holder>, node: u64) -> Vec<u64> {
    let listed = recorded.iter().filter(|(_, holder)| holder.node == node).map(|(origin, _)| *origin);
    listed.chain((!recorded.contains_key(&node)).then_some(node)).collect()
}

impl Store {
    /// Waits for a leader.
    pub(crate) async fn holder(&self, job: &str, part: Part) -> anyhow::Result<u64> {
        let name = checkpoint(job, part);
        match self.jobs.frontier(META, String::new()).checkpoint(&name).await? {
            None => Ok(part.origin),
            Some(value) => parse(&value).with_context(|| {
                format!("the checkpoint `{name}` was overwritten; set it to the ID of the node that holds these records")
            }),
        }
    }

    /// Writes the part's checkpoint if its version is `expect`. Returns the version that it has afterwards.
    pub(super) async fn set_holder(
        &self,
        job: &str,
        part: Part,
        node: u64,
        expect: Option<u64>,
    ) -> anyhow::Result<u64> {
        let (name, value) = (checkpoint(job, part), Some(node.to_string().into()));
        let command = Command::SetCheckpoint { name, expect, value, keep: 0, guard: None };
        match self.jobs.frontier(META, String::new()).submit(command).await? {
            Reply::Checkpoint { version, .. } => Ok(version),
            other => bail!("cannot record the holder of the records of node {}: {other:?}", part.origin),
        }
    }

    /// Keeps a hand-over that started from `from` and is not complete from ever completing.
    pub(super) async fn fence(&self, job: &str, part: Part, from: Holder) -> anyhow::Result<()> {
        self.set_holder(job, part, from.node, Some(from.version)).await.map(drop)
    }

    /// Whether the part stays with `node`. Another may have all its files, and be about to become the holder. For the leader of
    /// group 0.
    pub(super) async fn end_hand_over(&self, job: &str, part: Part, node: u64) -> anyhow::Result<bool> {
        let Some(holder) = self.recorded_holders(job, part.job.1).await?.remove(&part.origin) else {
            return Ok(true);
        };
        self.fence(job, part, holder).await?;
        Ok(self.holder(job, part).await? == node)
    }

    /// [`recorded`] from the local replica. For the leader of group 0.
    pub(crate) async fn recorded_holders(
        &self,
        job: &str,
        queue: QueueId,
    ) -> anyhow::Result<BTreeMap<u64, Holder>> {
        let (meta, job) = (self.node.group(META).context("this node is stopping")?, job.to_owned());
        let read = move || {
            meta.view(|reader, generation| recorded(&State::new(reader, META, generation), &job, queue))
        };
        Ok(tokio::task::spawn_blocking(read).await??)
    }
}
