//! Compares texts whatever their case, punctuation and spacing.

use xxhash_rust::xxh3::xxh3_64;

/// Bytes of a name that are compared.
const MAX_NAME: usize = 400;

/// The letters and digits of a text, in lower case.
pub(crate) fn letters(text: &str) -> String {
    let mut letters = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_ascii_alphanumeric() {
            letters.push(c.to_ascii_lowercase());
        } else if !c.is_ascii() && c.is_alphanumeric() {
            letters.extend(c.to_lowercase());
        }
    }
    letters
}

/// The distinct words of a name. In a script without spaces, each character is one.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Words(Vec<u64>);

impl Words {
    pub(crate) fn of(text: &str) -> Self {
        let text = text[..text.floor_char_boundary(MAX_NAME)].to_lowercase();
        let is_unspaced = |c: char| matches!(c, '\u{e00}'..='\u{e7f}' | '\u{3040}'..='\u{9fff}');
        let mut hashes = Vec::new();
        for part in text.split(|c: char| !c.is_alphanumeric()) {
            hashes.extend(part.split_inclusive(is_unspaced).map(|word| xxh3_64(word.as_bytes())));
        }
        hashes.sort_unstable();
        hashes.dedup();
        Self(hashes)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    fn shared(&self, other: &Self) -> usize {
        self.0.iter().filter(|word| other.0.binary_search(word).is_ok()).count()
    }

    /// The Dice coefficient: 1 for the same words, and 0 if none is shared.
    pub(crate) fn likeness(&self, other: &Self) -> f32 {
        2.0 * self.shared(other) as f32 / (self.len() + other.len()).max(1) as f32
    }

    /// Whether it has words, and `other` has them all.
    pub(crate) fn are_in(&self, other: &Self) -> bool {
        self.len() > 0 && self.shared(other) == self.len()
    }
}
