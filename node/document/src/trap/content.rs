//! What counts as the content of an HTML page: its text with all numbers, its media, and the data in its scripts, apart from
//! what is *volatile*. Two fetches of one URL show what that is. Link targets never count, because a trap's differ on every page.

use std::collections::HashMap;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::visible::{MEDIA, Part, is_named, visible};

/// The places of one page that are compared, and those of one host that may be volatile.
const MAX_PLACES: usize = 8_192;
const MAX_VOLATILE: usize = 64;

/// A place that more parts of a page share, such as a table's cells, is content even if one of them changes.
const MAX_VOLATILE_PARTS: u32 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    LinkText,
    Media,
    Script,
}

/// A run of letters and digits.
pub(super) struct Word<'a> {
    pub text: &'a str,
    pub kind: Kind,
    /// Whether it is a part of a figure such as `3.5`.
    pub is_joined: bool,
    /// Counts the texts, media and scripts of the page.
    pub part: u32,
    /// Where it stands, in terms that hold on other pages too: behind which tag, and behind which tag and word.
    places: [u64; 2],
}

fn words<'a>(html: &'a str, mut each: impl FnMut(Word<'a>)) {
    let mut last_tag = "";
    let mut is_in_link = false;
    let mut part = 0;
    visible(html, |found| {
        let (kind, tag, text) = match found {
            Part::Tag(tag) if is_named(tag, &MEDIA) => (Kind::Media, "media", tag),
            // A picture may be the background of any element.
            Part::Tag(tag) if tag.len() > 16 && tag.contains("url(") => (Kind::Media, "media", tag),
            Part::Tag(tag) => {
                is_in_link = is_named(tag, &["a"]) || is_in_link && !is_named(tag, &["/a"]);
                last_tag = tag;
                return;
            }
            Part::Script(code) => (Kind::Script, "script", code),
            Part::Text(text) if is_in_link => (Kind::LinkText, "a", text),
            Part::Text(text) => (Kind::Text, last_tag, text),
        };
        part += 1;
        let tag = xxh3_64(tag.as_bytes());
        let mut place = !tag;
        for chunk in text.split_ascii_whitespace() {
            let is_joined = chunk.trim_end_matches(['.', ',']).contains(['.', ',']);
            for text in chunk.split(|c: char| !c.is_alphanumeric()).filter(|text| !text.is_empty()) {
                each(Word { text, kind, is_joined, part, places: [tag, place] });
                if !has_digit(text) {
                    place = xxh3_64_with_seed(text.as_bytes(), tag);
                }
            }
        }
    });
}

fn has_digit(text: &str) -> bool {
    text.bytes().any(|byte| byte.is_ascii_digit())
}

/// What one fetch has at each place.
#[derive(Debug, Default)]
pub(super) struct Sample(HashMap<u64, Place>);

#[derive(Debug, Default)]
struct Place {
    hash: u64,
    parts: u32,
    last_part: u32,
}

impl Sample {
    pub(super) fn of(html: &str) -> Self {
        let mut sample = Self::default();
        words(html, |word| {
            let [tag, behind_word] = word.places;
            sample.add(behind_word, &word);
            // A whole text is volatile only if its wording is, like a quote of the day.
            if word.kind == Kind::Text && !has_digit(word.text) {
                sample.add(tag, &word);
            }
        });
        sample
    }

    fn add(&mut self, place: u64, word: &Word<'_>) {
        if self.0.len() < MAX_PLACES || self.0.contains_key(&place) {
            let place = self.0.entry(place).or_default();
            place.hash = xxh3_64_with_seed(word.text.as_bytes(), place.hash);
            place.parts += u32::from(place.last_part != word.part);
            place.last_part = word.part;
        }
    }
}

/// The volatile places of a host's pages.
#[derive(Clone, Debug, Default)]
pub(super) struct Volatile(Vec<u64>);

impl Volatile {
    /// Compares two fetches of one URL.
    pub(super) fn learn(&mut self, first: &Sample, second: &Sample) {
        let mut changed = Vec::new();
        let mut unchanged = 0;
        for (key, place) in &first.0 {
            match second.0.get(key) {
                Some(other) if other.hash == place.hash => unchanged += 1,
                Some(_) if place.parts <= MAX_VOLATILE_PARTS && !self.0.contains(key) => changed.push(*key),
                _ => {}
            }
        }
        // Otherwise the second is another page, such as an error.
        if unchanged >= first.0.len() / 2 && self.0.len() + changed.len() <= MAX_VOLATILE {
            self.0.extend(changed);
        }
    }

    /// Visits the words of a page's content.
    pub(super) fn content<'a>(&self, html: &'a str, mut each: impl FnMut(Word<'a>)) {
        words(html, |word| {
            if !word.places.iter().any(|place| self.0.contains(place)) {
                each(word);
            }
        });
    }
}
