//! The rows of streams.

use dolomedes_storage::{Error, Result, codec::key::KeyBuilder, engine::Family};
use prost::Message;

use super::{STEP, Streams};
use crate::machine::{
    records::{VERSION, open},
    tables::{Table, under},
};

/// Up to this many rows are deleted one by one, because many deleted ranges slow every read.
const FEW_ROWS: usize = 32;

pub(in crate::machine) fn decode<M: Message + Default>(value: &[u8]) -> Result<M> {
    const WHAT: &str = "stream record";
    open(WHAT, value)?;
    M::decode(&value[1..]).map_err(|error| Error::corrupt(WHAT, error.to_string()))
}

impl Streams<'_, '_> {
    /// Streams are ordered by a hash, because clients want a number as the cursor of a scan. JavaScript keeps 53 bits of it.
    pub(super) fn stream_row(&self, key: &[u8]) -> Vec<u8> {
        let place = xxhash_rust::xxh3::xxh3_64(key) >> 12 | 1;
        self.tables.start(Table::Stream).u64(place).bytes(key).build()
    }

    /// The start of the rows that the open stream has in `table`.
    pub(super) fn row(&self, table: Table) -> KeyBuilder {
        self.tables.start(table).u64(self.open.state.number)
    }

    pub(super) fn load<M: Message + Default>(&self, row: &[u8]) -> Result<Option<M>> {
        self.rows.get(Family::State, row)?.map(|value| decode(&value)).transpose()
    }

    pub(super) fn save(&mut self, row: Vec<u8>, record: &impl Message) {
        self.rows.put(Family::State, row, [&[VERSION], &record.encode_to_vec()[..]].concat());
    }

    /// A new number for a stream or a group.
    pub(super) fn take_number(&mut self) -> Result<u64> {
        let row = self.tables.single(Table::StreamNumber);
        let number = self.load::<u64>(&row)?.unwrap_or(0) + 1;
        self.save(row, &number);
        Ok(number)
    }

    /// Deletes the rows that start with `prefix`.
    pub(super) fn clear(&mut self, prefix: KeyBuilder) -> Result<()> {
        let (from, to) = under(prefix.build());
        let mut found = Vec::new();
        self.rows.visit(Family::State, (&from, &to), super::Order::Ascending, |row, _| {
            found.push(row.to_vec());
            Ok(found.len() <= FEW_ROWS)
        })?;
        self.spent += STEP * found.len();

        if found.len() > FEW_ROWS {
            self.rows.delete_range(Family::State, (from, to));
            return Ok(());
        }
        for row in found {
            self.rows.delete(Family::State, row);
        }
        Ok(())
    }
}
