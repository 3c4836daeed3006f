//! A write-back cache of decoded records. Its contents and order never affect the rows that are written.

use std::{cmp::Reverse, collections::HashMap, hash::Hash};

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};

use super::{limits, records::Record, rows::Rows};
use crate::command::QueueId;

/// The most recently used records that an eviction keeps, in addition to those of leased keys.
const RECENT: usize = 8_192;
/// Maximum records that an eviction keeps because their keys are leased.
const MAX_LEASED: usize = limits::LEASES_PER_QUEUE as usize;

/// The cache key of a record.
pub(super) trait Name: Clone + Hash + Eq {
    /// A copy that does not keep the log entry's buffer alive.
    fn detached(&self) -> Self {
        self.clone()
    }
}

impl Name for () {}

impl Name for u64 {}

impl Name for u128 {}

impl Name for (QueueId, Bytes) {
    fn detached(&self) -> Self {
        (self.0, Bytes::copy_from_slice(&self.1))
    }
}

/// Records of one kind. Slots move only in [`Self::flush`], so their indexes are stable during a chunk.
pub(super) struct Cache<K, R> {
    slots: Vec<Slot<K, R>>,
    index: HashMap<K, usize>,
    /// Slots to write back. May include some that were deleted since.
    dirty: Vec<usize>,
    /// The slot of the previous lookup, which the next one often repeats.
    last: usize,
    /// The number of flushes so far: the clock for recency.
    chunk: u64,
    /// The size above which a flush evicts.
    limit: usize,
}

struct Slot<K, R> {
    name: K,
    row: Box<[u8]>,
    /// `None` if the row does not exist.
    record: Option<R>,
    dirty: bool,
    used: u64,
}

impl<K, R> Default for Cache<K, R> {
    fn default() -> Self {
        Self {
            slots: Vec::new(),
            index: HashMap::new(),
            dirty: Vec::new(),
            last: 0,
            chunk: 0,
            limit: 2 * RECENT,
        }
    }
}

impl<K: Name, R: Record> Cache<K, R> {
    /// Returns the record for reading.
    pub(super) fn peek(
        &mut self,
        rows: &Rows<'_>,
        name: K,
        row: impl FnOnce(&K) -> Vec<u8>,
    ) -> Result<Option<&R>> {
        let at = self.load(rows, &name, row)?;
        Ok(self.slots[at].record.as_ref())
    }

    /// Returns the record for writing.
    pub(super) fn get(
        &mut self,
        rows: &Rows<'_>,
        name: K,
        row: impl FnOnce(&K) -> Vec<u8>,
    ) -> Result<Option<&mut R>> {
        let at = self.load(rows, &name, row)?;
        Ok(self.mark_dirty(at).as_mut())
    }

    /// Returns the record for writing, after creating it with `new` if necessary.
    pub(super) fn get_or(
        &mut self,
        rows: &Rows<'_>,
        name: K,
        row: impl FnOnce(&K) -> Vec<u8>,
        new: impl FnOnce() -> R,
    ) -> Result<&mut R> {
        let at = self.load(rows, &name, row)?;
        Ok(self.mark_dirty(at).get_or_insert_with(new))
    }

    /// Discards records without writing them. The caller must delete their rows.
    pub(super) fn forget(&mut self, gone: impl Fn(&K) -> bool) {
        for slot in self.slots.iter_mut().filter(|slot| gone(&slot.name)) {
            slot.record = None;
        }
    }

    /// Deletes a record that has been looked up in this chunk, and its row.
    pub(super) fn delete(&mut self, rows: &mut Rows<'_>, name: &K) {
        if let Some(&at) = self.index.get(name) {
            self.slots[at].record = None;
            rows.delete(Family::State, self.slots[at].row.to_vec());
        }
    }

    /// Writes the changed records to `rows`, then evicts if the cache is too large.
    pub(super) fn flush(&mut self, rows: &mut Rows<'_>) {
        for at in self.dirty.drain(..) {
            let slot = &mut self.slots[at];
            slot.dirty = false;
            match &slot.record {
                Some(record) if record.is_void() => rows.delete(Family::State, slot.row.to_vec()),
                Some(record) => rows.put(Family::State, slot.row.to_vec(), record.encode()),
                None => {}
            }
        }
        self.chunk += 1;
        if self.slots.len() > self.limit {
            self.evict();
        }
    }

    /// A broad crawl visits its leased keys in turn, which is the worst case for eviction by recency alone.
    fn evict(&mut self) {
        let is_leased = |slot: &Slot<K, R>| slot.record.as_ref().is_some_and(R::is_leased);
        let keep = self.slots.iter().filter(|slot| is_leased(slot)).count().min(MAX_LEASED) + RECENT;
        if keep < self.slots.len() {
            self.slots.select_nth_unstable_by_key(keep, |slot| Reverse((is_leased(slot), slot.used)));
            self.slots.truncate(keep);
            self.index = self.slots.iter().map(|slot| slot.name.clone()).zip(0..).collect();
        }
        // The headroom is proportional, so that eviction takes amortised constant time per record.
        self.limit = keep + RECENT.max(keep / 4);
        self.slots.shrink_to(2 * self.limit);
    }

    fn mark_dirty(&mut self, at: usize) -> &mut Option<R> {
        let slot = &mut self.slots[at];
        if !slot.dirty {
            slot.dirty = true;
            self.dirty.push(at);
        }
        &mut slot.record
    }

    fn load(&mut self, rows: &Rows<'_>, name: &K, row: impl FnOnce(&K) -> Vec<u8>) -> Result<usize> {
        let last = self.slots.get(self.last).is_some_and(|slot| slot.name == *name).then_some(self.last);
        self.last = match last.or_else(|| self.index.get(name).copied()) {
            Some(at) => at,
            None => {
                let row = row(name).into_boxed_slice();
                let record = rows.get(Family::State, &row)?.map(|bytes| R::decode(&bytes)).transpose()?;
                let (name, at) = (name.detached(), self.slots.len());
                self.index.insert(name.clone(), at);
                self.slots.push(Slot { name, row, record, dirty: false, used: 0 });
                at
            }
        };
        self.slots[self.last].used = self.chunk;
        Ok(self.last)
    }
}

#[cfg(test)]
mod tests {
    use dolomedes_storage::{
        engine::{Durability, Engine},
        memory::MemoryEngine,
    };

    use super::*;
    use crate::{
        command::Consumer,
        machine::records::{Key, Lease},
    };

    #[test]
    fn eviction_keeps_leased_and_recent_records_and_loses_no_write() {
        let (engine, mut cache) = (MemoryEngine::new(), Cache::<u64, Key>::default());
        let row = |name: &u64| name.to_be_bytes().to_vec();
        let consumer = Consumer { node: 1, epoch: 1 };
        let lease = Lease { consumer, fence: 1, expires_at: 1, used_at: 0, release: false };
        let key = |name| Key { lease: (name < 20_000).then_some(lease), ..Key::new(name) };
        for first in (0..60_000).step_by(1_000) {
            let mut rows = Rows::new(&engine);
            for name in first..first + 1_000 {
                cache.get_or(&rows, name, row, || key(name)).unwrap();
            }
            cache.flush(&mut rows);
            engine.write(rows.into_batch(), Durability::Synced).unwrap();
            assert!(cache.slots.len() <= 20_000 + 2 * RECENT);
        }
        assert!((0..20_000).chain(52_000..60_000).all(|name| cache.index.contains_key(&name)));
        for name in 0..60_000 {
            assert_eq!(cache.peek(&Rows::new(&engine), name, row).unwrap(), Some(&key(name)));
        }
    }
}
