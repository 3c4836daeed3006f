//! A Bloom filter in front of the exact set of fingerprints ([`Family::Seen`]). A negative answer saves a read; a positive
//! one is always checked against the set. The filter exists only in memory. [`SeenFilter::rebuild`] refills it in small
//! steps after a start, and until then every lookup is positive.

use std::{
    ops::ControlFlow,
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use dolomedes_storage::{
    Result,
    engine::{Family, Reader},
};
use fastbloom::AtomicBloomFilter;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::tables::Tables;
use crate::command::QueueId;

/// Capacity of the filter's first part, in fingerprints. Each further part holds four times as many.
const FIRST_CAPACITY: u64 = 1 << 20;

/// Parts of the filter: 1, 4, 16, 64 Mi fingerprints in about 102 MiB. Beyond these the last one gets fuller and saves
/// fewer reads.
const PARTS: usize = 4;

/// The false positive rate of each part at its capacity.
const FALSE_POSITIVES: f64 = 0.01;

/// Fixed, so that measurements are repeatable. Stored data never depends on it.
const SEED: u128 = 0x646f_6c6f_6d65_6465_7320_7365_656e_0001;

/// A Bloom filter of fingerprints, shared by the state machine and the task that runs [`rebuild`](Self::rebuild).
pub struct SeenFilter {
    pub(super) tables: Tables,
    parts: [OnceLock<Part>; PARTS],
    /// Whether every row of the exact set is in the filter.
    complete: AtomicBool,
}

struct Part {
    bits: AtomicBloomFilter,
    held: AtomicU64,
}

impl SeenFilter {
    pub(super) fn new(tables: Tables) -> Self {
        Self { tables, parts: Default::default(), complete: AtomicBool::new(false) }
    }

    /// Whether the filter contains all rows. Until then every lookup is positive.
    pub fn is_complete(&self) -> bool {
        self.complete.load(Ordering::Acquire)
    }

    /// Adds up to `rows` stored fingerprints from `cursor`, which is empty at first. Returns the next cursor, or `None` when
    /// complete. `reader` may be the live engine, since the state machine adds its own writes. Run it in the background
    /// after creating the machine; it affects only speed.
    pub fn rebuild(&self, reader: &dyn Reader, cursor: &[u8], rows: usize) -> Result<Option<Vec<u8>>> {
        let (first, to) = self.tables.all_seen();
        let from = if cursor.is_empty() { &first[..] } else { cursor };
        let (mut left, mut last, mut damage) = (rows.max(1), None, None);
        reader.scan(Family::Seen, from, &to, &mut |key, _| {
            match Tables::read_seen(key) {
                Ok((queue, fingerprint)) => self.insert(queue, fingerprint),
                Err(error) => {
                    damage = Some(error);
                    return ControlFlow::Break(());
                }
            }
            left -= 1;
            if left > 0 {
                return ControlFlow::Continue(());
            }
            last = Some(key.to_vec());
            ControlFlow::Break(())
        })?;
        if let Some(error) = damage {
            return Err(error.into());
        }
        Ok(match last {
            Some(mut key) => {
                key.push(0);
                Some(key)
            }
            None => {
                self.complete.store(true, Ordering::Release);
                None
            }
        })
    }

    pub(super) fn may_contain(&self, queue: QueueId, fingerprint: u128) -> bool {
        let hash = hash(queue, fingerprint);
        !self.is_complete()
            || self.parts.iter().map_while(OnceLock::get).any(|part| part.bits.contains_hash(hash))
    }

    pub(super) fn insert(&self, queue: QueueId, fingerprint: u128) {
        let hash = hash(queue, fingerprint);
        let mut capacity = FIRST_CAPACITY;
        for (at, part) in self.parts.iter().enumerate() {
            let part = part.get_or_init(|| Part::new(capacity));
            if at + 1 == PARTS || part.held.load(Ordering::Relaxed) < capacity {
                if !part.bits.insert_hash(hash) {
                    part.held.fetch_add(1, Ordering::Relaxed);
                }
                return;
            }
            capacity = capacity.saturating_mul(4);
        }
    }
}

impl Part {
    fn new(capacity: u64) -> Self {
        let items = usize::try_from(capacity).unwrap_or(usize::MAX);
        let bits = AtomicBloomFilter::with_false_pos(FALSE_POSITIVES).seed(&SEED).expected_items(items);
        Self { bits, held: AtomicU64::new(0) }
    }
}

fn hash(queue: QueueId, fingerprint: u128) -> u64 {
    xxh3_64_with_seed(&fingerprint.to_le_bytes(), queue)
}
