//! SimHash over word triples, and groups of hashes that are close to each other. A core.

use std::collections::{HashMap, VecDeque};

use xxhash_rust::xxh3::xxh3_64;

/// Hashes that differ in at most this many bits are near-duplicates. The customary 3 misses half of the short pages.
const MAX_DISTANCE: u32 = 6;
/// Two such hashes agree in one of this many blocks of bits.
const BLOCKS: u32 = MAX_DISTANCE + 1;
const BLOCK_BITS: u32 = u64::BITS / BLOCKS;
/// Groups that a hash is compared with per block. It bounds the time; the oldest groups drop out.
const MAX_CANDIDATES: usize = 512;
/// Shorter texts are too alike by chance.
const MIN_WORDS: usize = 20;

/// Scripts without spaces count each character as a word.
fn words(text: &str) -> impl Iterator<Item = &str> {
    let is_unspaced = |c: char| matches!(c, '\u{e00}'..='\u{eff}' | '\u{3040}'..='\u{9fff}');
    text.split(|c: char| !c.is_alphanumeric()).flat_map(move |word| word.split_inclusive(is_unspaced))
}

/// `None` for a short text.
pub(super) fn of(text: &str) -> Option<u64> {
    let words: Vec<u64> = words(&text.to_lowercase()).map(|word| xxh3_64(word.as_bytes())).collect();
    if words.len() < MIN_WORDS {
        return None;
    }
    let triple =
        |it: &[u64]| xxh3_64(&it.iter().fold(0_u64, |hash, word| hash.rotate_left(21) ^ word).to_le_bytes());
    // A phrase that repeats, as in a long list, must not outweigh the rest.
    let mut triples: Vec<u64> = words.windows(3).map(triple).collect();
    triples.sort_unstable();
    triples.dedup();
    let is_set = |bit: &u32| 2 * triples.iter().filter(|hash| *hash >> bit & 1 == 1).count() > triples.len();
    Some((0..u64::BITS).filter(is_set).fold(0, |hash, bit| hash | 1 << bit))
}

/// Assigns each hash to the first earlier one of its host that is close enough.
#[derive(Default)]
pub(super) struct Leaders(HashMap<(u64, u32, u64), VecDeque<u64>>);

impl Leaders {
    pub(super) fn leader(&mut self, host: u64, hash: u64) -> u64 {
        let keys =
            (0..BLOCKS).map(|block| (host, block, hash >> (block * BLOCK_BITS) & ((1 << BLOCK_BITS) - 1)));
        let mut candidates = keys.clone().filter_map(|key| self.0.get(&key)).flatten();
        if let Some(leader) = candidates.find(|leader| (*leader ^ hash).count_ones() <= MAX_DISTANCE) {
            return *leader;
        }
        for key in keys {
            let bucket = self.0.entry(key).or_default();
            bucket.truncate(MAX_CANDIDATES - 1);
            bucket.push_front(hash);
        }
        hash
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(seed: u64, word: impl Fn(u32) -> String) -> String {
        let mut random = fastrand::Rng::with_seed(seed);
        (0..1_500).map(|_| word(random.u32(..2_000))).collect()
    }

    #[test]
    fn an_edited_text_joins_its_original_and_no_other() {
        let spaced = |n| format!("w{n} ");
        let unspaced = |n| char::from_u32(0x4e00 + n).unwrap().to_string();
        for word in [spaced, unspaced] {
            let mut leaders = Leaders::default();
            let originals: Vec<u64> = (0..20).map(|seed| of(&text(seed, word)).unwrap()).collect();
            assert!(originals.iter().all(|hash| leaders.leader(1, *hash) == *hash));
            for (seed, original) in (0..).zip(originals) {
                let edited = of(&format!("Updated today: {}", text(seed, word).to_uppercase())).unwrap();
                assert_eq!((leaders.leader(1, edited), leaders.leader(2, edited)), (original, edited));
            }
        }
        assert_eq!(of("too short"), None);
    }
}
