//! A node-local cache of the frontier's seen set. Most links are duplicates, and the cache saves parsing them and looking them up.
//! It stores whole fingerprints, so it has false negatives after an eviction but no false positives. The seen set in the
//! state machine remains authoritative.

use dolomedes_raft::command::{NewMessage, rounds::Recurring};
use parking_lot::{Mutex, MutexGuard};

/// Entries per set. A full set evicts its last entry.
const WAYS: usize = 8;
/// Independently locked parts.
const SHARDS: usize = 64;
/// The initial number of sets in a shard.
const MIN_SETS: usize = 8;
/// Marks an unused entry.
const EMPTY: u128 = 0;

/// Fingerprints, roughly the most recently used first.
type Set = [u128; WAYS];

/// The entry for a fingerprint together with a small number, such as a rank. With 0, that is the fingerprint.
pub(crate) fn entry(fingerprint: u128, number: u32) -> u128 {
    fingerprint ^ u128::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
}

/// The entry that makes another put of this message pointless. `None` if the frontier must hear of it each time.
pub(crate) fn entry_of(message: &NewMessage) -> Option<u128> {
    match Recurring::of(&message.payload) {
        None => message.fingerprint,
        Some(hints) if hints.dependent || hints.modified_ms > 0 => None,
        Some(hints) => Some(entry(message.fingerprint?, hints.rank)),
    }
}

/// A bounded, set-associative table of fingerprints. It starts small, so that a small crawl's table fits in the CPU cache.
#[derive(Debug)]
pub(crate) struct KnownCache {
    shards: Vec<Mutex<Shard>>,
    max_sets: usize,
}

#[derive(Debug)]
struct Shard {
    /// The length is a power of two.
    sets: Vec<Set>,
    entries: usize,
}

impl KnownCache {
    /// A cache of at most `bytes` bytes (rounded down to a power of two, at least 64 KiB).
    pub(crate) fn with_bytes(bytes: usize) -> Self {
        let max_sets = 1 << (bytes / SHARDS / size_of::<Set>()).max(MIN_SETS).ilog2();
        Self { shards: (0..SHARDS).map(|_| Mutex::new(Shard::new(MIN_SETS))).collect(), max_sets }
    }

    fn shard(&self, fingerprint: u128) -> MutexGuard<'_, Shard> {
        self.shards[fingerprint as usize % SHARDS].lock()
    }

    /// Whether the frontier certainly has the fingerprint.
    pub(crate) fn contains(&self, fingerprint: u128) -> bool {
        fingerprint != EMPTY && self.shard(fingerprint).touch(fingerprint)
    }

    pub(crate) fn clear(&self) {
        for shard in 0..SHARDS {
            *self.shard(shard as u128) = Shard::new(MIN_SETS);
        }
    }

    /// Adds a fingerprint that the frontier has accepted or reported as a duplicate.
    pub(crate) fn insert(&self, fingerprint: u128) {
        let mut shard = self.shard(fingerprint);
        if fingerprint == EMPTY || shard.touch(fingerprint) {
            return;
        }
        if shard.sets.len() < self.max_sets && shard.entries >= shard.sets.len() * WAYS / 2 {
            shard.grow();
        }
        shard.push(fingerprint);
    }
}

impl Shard {
    fn new(sets: usize) -> Self {
        Self { sets: vec![[EMPTY; WAYS]; sets], entries: 0 }
    }

    fn set(&mut self, fingerprint: u128) -> &mut Set {
        let index = (fingerprint >> 64) as usize & (self.sets.len() - 1);
        &mut self.sets[index]
    }

    /// Returns whether the fingerprint is there. One in the back half of its set moves to the front; moving the others too would
    /// make most lookups writes.
    fn touch(&mut self, fingerprint: u128) -> bool {
        let set = self.set(fingerprint);
        let Some(way) = set.iter().position(|&entry| entry == fingerprint) else { return false };
        if way >= WAYS / 2 {
            set.copy_within(..way, 1);
            set[0] = fingerprint;
        }
        true
    }

    fn push(&mut self, fingerprint: u128) {
        let set = self.set(fingerprint);
        let evicted = set[WAYS - 1];
        set.copy_within(..WAYS - 1, 1);
        set[0] = fingerprint;
        self.entries += usize::from(evicted == EMPTY);
    }

    /// Splits each set in two, keeping the order of its entries.
    fn grow(&mut self) {
        let larger = Self::new(2 * self.sets.len());
        let old = std::mem::replace(self, larger);
        for &entry in old.sets.as_flattened().iter().rev().filter(|&&entry| entry != EMPTY) {
            self.push(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_exactly_and_evicts_the_least_recently_used() {
        let cache = KnownCache::with_bytes(64 << 10);
        let in_one_set = |n: usize| 7 + ((n as u128) << 100);
        assert!(!cache.contains(7));
        (0..WAYS).for_each(|n| cache.insert(in_one_set(n)));
        assert!(cache.contains(7));
        assert!(!cache.contains(7 + (1 << 127)));
        cache.insert(in_one_set(WAYS));
        for n in 0..=WAYS {
            assert_eq!(cache.contains(in_one_set(n)), n != 1, "{n}");
        }
    }

    #[test]
    fn grows_to_its_bound_without_losing_entries() {
        let cache = KnownCache::with_bytes(3 << 19);
        let in_one_shard = |n: u128| n << 64;
        (1..=1_024).for_each(|n| cache.insert(in_one_shard(n)));
        assert!((1..=1_024).all(|n| cache.contains(in_one_shard(n))));
        (1..=10_000).for_each(|n| cache.insert(in_one_shard(n)));
        assert_eq!(cache.shard(0).sets.len() * size_of::<Set>() * SHARDS, 1 << 20);
    }

    #[test]
    fn zero_is_never_known() {
        let cache = KnownCache::with_bytes(0);
        cache.insert(0);
        assert!(!cache.contains(0));
    }
}
