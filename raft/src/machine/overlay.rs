//! What `apply` reads and writes over a chunk of entries: rows as bytes ([`Rows`]), and beside them the records that
//! nearly every command touches, in decoded form; these become rows once, at the end, and stay known to the next chunk.

use std::{
    collections::{HashMap, hash_map::Entry},
    hash::Hash,
};

use bytes::Bytes;
use dolomedes_storage::{
    Result,
    engine::{Batch, Family, Reader},
};

use super::{
    records::{Clock, Facts, Key, Leased, Queue, Receipts, Record},
    rows::Rows,
};
use crate::command::QueueId;

/// Records of one kind that are kept from one chunk to the next at most. With more, all are read again.
const KEPT: usize = 8_192;

/// The records that earlier chunks have touched, as their rows say them. Only the machine's own writes keep them true: to be
/// thrown away when rows change in any other way.
#[derive(Default)]
pub struct Records {
    clock: Cache<(), Clock>,
    queues: Cache<QueueId, Queue>,
    keys: Cache<(QueueId, Bytes), Key>,
    leased: Cache<(QueueId, Bytes), Leased>,
    receipts: Cache<u64, Receipts>,
    facts: Cache<(), Facts>,
}

/// Reads through its own writes to a [`Reader`]; at the end all writes are one [`Batch`]. Nobody else may write the
/// machine's rows while it lives. Its memory grows with what the applied entries touch: cut the log into chunks.
pub struct Overlay<'a> {
    pub(super) rows: Rows<'a>,
    pub(super) clock: Cache<(), Clock>,
    pub(super) queues: Cache<QueueId, Queue>,
    pub(super) keys: Cache<(QueueId, Bytes), Key>,
    pub(super) leased: Cache<(QueueId, Bytes), Leased>,
    pub(super) receipts: Cache<u64, Receipts>,
    pub(super) facts: Cache<(), Facts>,
    /// A queue was made, removed, or given other rules.
    pub(super) queues_changed: bool,
}

impl<'a> Overlay<'a> {
    /// A view of `reader` without any writes.
    pub fn new(reader: &'a dyn Reader) -> Self {
        Self::resume(reader, Records::default())
    }

    /// A view of `reader` without any writes, which knows `records` of it.
    pub fn resume(reader: &'a dyn Reader, records: Records) -> Self {
        let Records { clock, queues, keys, leased, receipts, facts } = records;
        let rows = Rows::new(reader);
        Self { rows, clock, queues, keys, leased, receipts, facts, queues_changed: false }
    }

    /// Whether a queue was made, removed, or given other rules.
    pub fn queues_changed(&self) -> bool {
        self.queues_changed
    }

    /// About the bytes that the writes take so far.
    pub fn written(&self) -> usize {
        self.rows.written()
    }

    /// All writes, to be made in one step.
    pub fn into_batch(self) -> Batch {
        self.finish().0
    }

    /// All writes, to be made in one step, and the records for whoever goes on behind them.
    pub fn finish(self) -> (Batch, Records) {
        let Self { mut rows, mut clock, mut queues, mut keys, mut leased, mut receipts, mut facts, .. } =
            self;
        clock.flush(&mut rows);
        queues.flush(&mut rows);
        keys.flush(&mut rows);
        leased.flush(&mut rows);
        receipts.flush(&mut rows);
        facts.flush(&mut rows);
        (rows.into_batch(), Records { clock, queues, keys, leased, receipts, facts })
    }
}

/// What names a record.
pub(super) trait Name: Clone + Hash + Eq {
    /// The same name in memory of its own, so that keeping it keeps nothing else.
    fn detached(&self) -> Self {
        self.clone()
    }
}

impl Name for () {}

impl Name for u64 {}

impl Name for (QueueId, Bytes) {
    fn detached(&self) -> Self {
        (self.0, Bytes::copy_from_slice(&self.1))
    }
}

/// Decoded records by what names them. Looked up only: its order never shows.
pub(super) struct Cache<K, R> {
    slots: HashMap<K, Slot<R>>,
    /// Those whose rows are out of date, and maybe some that were forgotten.
    changed: Vec<K>,
}

struct Slot<R> {
    row: Vec<u8>,
    record: Option<R>,
    changed: bool,
}

impl<K, R> Default for Cache<K, R> {
    fn default() -> Self {
        Self { slots: HashMap::new(), changed: Vec::new() }
    }
}

impl<K: Name, R: Record> Cache<K, R> {
    /// The record, for reading.
    pub(super) fn look(
        &mut self,
        rows: &Rows<'_>,
        name: K,
        row: impl FnOnce(&K) -> Vec<u8>,
    ) -> Result<Option<&R>> {
        Ok(slot(&mut self.slots, rows, &name, row)?.record.as_ref())
    }

    /// The record, for changing.
    pub(super) fn get(
        &mut self,
        rows: &Rows<'_>,
        name: K,
        row: impl FnOnce(&K) -> Vec<u8>,
    ) -> Result<Option<&mut R>> {
        let slot = slot(&mut self.slots, rows, &name, row)?;
        if slot.record.is_some() && !slot.changed {
            slot.changed = true;
            self.changed.push(name);
        }
        Ok(slot.record.as_mut())
    }

    /// The record, for changing; made by `new` where there is none.
    pub(super) fn get_or(
        &mut self,
        rows: &Rows<'_>,
        name: K,
        row: impl FnOnce(&K) -> Vec<u8>,
        new: impl FnOnce() -> R,
    ) -> Result<&mut R> {
        let slot = slot(&mut self.slots, rows, &name, row)?;
        if !slot.changed {
            slot.changed = true;
            self.changed.push(name);
        }
        Ok(slot.record.get_or_insert_with(new))
    }

    /// Forgets records without writing them; their rows are removed by the caller.
    pub(super) fn forget(&mut self, gone: impl Fn(&K) -> bool) {
        self.slots.retain(|name, _| !gone(name));
    }

    /// Deletes a record that has been looked up, and its row.
    pub(super) fn delete(&mut self, rows: &mut Rows<'_>, name: &K) {
        if let Some(slot) = self.slots.remove(name) {
            rows.delete(Family::State, slot.row);
        }
    }

    fn flush(&mut self, rows: &mut Rows<'_>) {
        for name in self.changed.drain(..) {
            if let Some(slot) = self.slots.get_mut(&name).filter(|slot| slot.changed) {
                slot.changed = false;
                match &slot.record {
                    Some(record) if record.is_void() => rows.delete(Family::State, slot.row.clone()),
                    Some(record) => rows.put(Family::State, slot.row.clone(), record.encode()),
                    None => {}
                }
            }
        }
        if self.slots.len() > KEPT {
            self.slots.clear();
        }
    }
}

fn slot<'s, K: Name, R: Record>(
    slots: &'s mut HashMap<K, Slot<R>>,
    rows: &Rows<'_>,
    name: &K,
    row: impl FnOnce(&K) -> Vec<u8>,
) -> Result<&'s mut Slot<R>> {
    let name = if slots.contains_key(name) { name.clone() } else { name.detached() };
    Ok(match slots.entry(name) {
        Entry::Occupied(slot) => slot.into_mut(),
        Entry::Vacant(slot) => {
            let row = row(slot.key());
            let record = rows.get(Family::State, &row)?.map(|bytes| R::decode(&bytes)).transpose()?;
            slot.insert(Slot { row, record, changed: false })
        }
    })
}
