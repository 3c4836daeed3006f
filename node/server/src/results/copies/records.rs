//! The record of each part: a checkpoint under its job's name, which holds a [`v1::PartRecord`].

use std::collections::BTreeMap;

use dolomedes_netproto::wire::v1;
use dolomedes_raft::{
    cluster::META,
    command::{Command, QueueId},
    machine::read::State,
};
use prost::Message as _;

use crate::{jobs::PREFIX, results::Store};

fn prefix(job: &str, queue: QueueId) -> String {
    format!("{PREFIX}{job}/copies.{queue}.")
}

fn name(id: &v1::PartId) -> String {
    format!("{}{}", prefix(&id.job, id.queue), id.origin)
}

/// The records of a job or shard with their versions, by origin.
pub(crate) fn of_job(
    state: &State<'_>,
    job: &str,
    queue: QueueId,
) -> dolomedes_storage::Result<BTreeMap<u64, (v1::PartRecord, u64)>> {
    let mut records = BTreeMap::new();
    for (key, checkpoint) in state.checkpoints(&prefix(job, queue), None, usize::MAX)? {
        if let Some((id, record)) = decode(&key, &checkpoint.value) {
            records.insert(id.origin, (record, checkpoint.version));
        }
    }
    Ok(records)
}

/// `None` if the checkpoint is something else.
pub(crate) fn decode(key: &str, value: &[u8]) -> Option<(v1::PartId, v1::PartRecord)> {
    let record = v1::PartRecord::decode(value).ok()?;
    Some((record.id.clone().filter(|id| name(id) == key)?, record))
}

/// Writes or removes a record, if it has the version `expect`.
pub(crate) fn set(id: &v1::PartId, record: Option<&v1::PartRecord>, expect: Option<u64>) -> Command {
    let value = record.map(|record| record.encode_to_vec().into());
    Command::SetCheckpoint { name: name(id), expect, value, keep: 0, guard: None }
}

impl Store {
    /// Waits for a leader.
    pub(crate) async fn part_record(&self, id: &v1::PartId) -> anyhow::Result<Option<v1::PartRecord>> {
        let name = name(id);
        let value = self.jobs.frontier(META, String::new()).checkpoint(&name).await?;
        Ok(value.and_then(|value| decode(&name, &value)).map(|(_, record)| record))
    }
}
