//! The record of the cluster's certificate authority, which is opaque here. It has a table of its own, because clients can
//! write every checkpoint and registry key.

use dolomedes_storage::{Result, engine::Family};

use super::{apply::ApplyContext, limits, records::Checkpoint, tables::Table};
use crate::command::{Refusal, Reply, SetAuthority};

impl ApplyContext<'_, '_> {
    pub(super) fn set_authority(&mut self, SetAuthority { expect, value }: &SetAuthority) -> Result<Reply> {
        let Some(cluster) = self.cluster()? else { return Ok(Reply::Refused(Refusal::NoCluster)) };
        if value.len() > limits::CHECKPOINT_BYTES {
            let (found, most) = (value.len(), limits::CHECKPOINT_BYTES);
            let reason = format!("the CA record has {found} bytes, at most {most} are allowed");
            return Ok(Reply::Refused(Refusal::Invalid(reason)));
        }
        let row = self.tables.keyed(Table::Authority, &cluster.id.to_be_bytes());
        let found = self.store.rows.get(Family::State, &row)?.map(Checkpoint::decode).transpose()?;
        let version = found.map_or(0, |found| found.version);
        if version != *expect {
            return Ok(Reply::Checkpoint { written: false, version });
        }
        let version = version.saturating_add(1);
        let next = Checkpoint { version, oldest: version, at: self.now, value: value.clone() };
        self.store.rows.put(Family::State, row, next.encode());
        Ok(Reply::Checkpoint { written: true, version })
    }
}
