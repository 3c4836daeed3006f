//! The last versions of the pages that share one checkpoint. A core.

use bytes::Bytes;

const MAX_PAGES: usize = 64;
/// A crawl's documents may be read again after a later one has fetched the same pages.
const MAX_VERSIONS: usize = 4;
const MAX_TEXT_BYTES: usize = 128 << 10;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Memory {
    #[prost(message, repeated, tag = "1")]
    pages: Vec<Page>,
    /// Whether a page has had to make room.
    #[prost(bool, tag = "2")]
    has_forgotten: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Page {
    #[prost(fixed64, tag = "1")]
    key: u64,
    /// The oldest first.
    #[prost(message, repeated, tag = "2")]
    versions: Vec<Version>,
    /// Whether there have been earlier ones, as far as is known.
    #[prost(bool, tag = "3")]
    has_forgotten: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Version {
    /// When it was fetched, in Unix milliseconds.
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    /// That of its Markdown. `None` if the site did not have the page.
    #[prost(fixed64, optional, tag = "2")]
    pub digest: Option<u64>,
    /// That Markdown, compressed, if a diff was wanted and there is room.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub text: Option<Bytes>,
}

/// What came before a version.
#[derive(Debug, PartialEq)]
pub(super) enum Previous {
    Nothing,
    Forgotten,
    Version(Version),
}

impl Memory {
    /// Adds a version of a page. The same one may be added again, and then gets the same answer.
    pub(super) fn add(&mut self, key: u64, version: Version) -> Previous {
        let at = self.pages.iter().position(|page| page.key == key).unwrap_or_else(|| {
            self.pages.push(Page { key, versions: Vec::new(), has_forgotten: self.has_forgotten });
            self.pages.len() - 1
        });
        let previous = self.pages[at].add(version);
        self.make_room();
        previous
    }

    fn make_room(&mut self) {
        self.pages.sort_by_key(|page| std::cmp::Reverse(page.versions.last().map(|version| version.at_ms)));
        self.has_forgotten |= self.pages.len() > MAX_PAGES;
        self.pages.truncate(MAX_PAGES);

        let mut room = MAX_TEXT_BYTES;
        for age in 0..MAX_VERSIONS {
            for version in self.pages.iter_mut().filter_map(|page| page.versions.iter_mut().nth_back(age)) {
                match room.checked_sub(version.text.as_ref().map_or(0, Bytes::len)) {
                    Some(left) => room = left,
                    None => version.text = None,
                }
            }
        }
    }
}

impl Page {
    fn add(&mut self, version: Version) -> Previous {
        let at = self.versions.partition_point(|known| known.at_ms < version.at_ms);
        let previous = match at.checked_sub(1) {
            Some(before) => Previous::Version(self.versions[before].clone()),
            None if self.has_forgotten => Previous::Forgotten,
            None => Previous::Nothing,
        };

        if self.versions.get(at).is_none_or(|known| known.at_ms != version.at_ms) {
            // A text is needed for the diff to the next version, and there is none if that is the same.
            if let Some(before) =
                self.versions[..at].last_mut().filter(|before| before.digest == version.digest)
            {
                before.text = None;
            }
            self.versions.insert(at, version);
        }
        if self.versions.len() > MAX_VERSIONS {
            self.versions.remove(0);
            self.has_forgotten = true;
        }
        previous
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    fn version(at_ms: u64, bytes: usize) -> Version {
        Version { at_ms, digest: Some(at_ms), text: Some(vec![0; bytes].into()) }
    }

    #[test]
    fn a_version_is_compared_with_the_one_before_it_however_often_it_is_read() {
        let mut memory = Memory::default();
        let before = |at_ms| Previous::Version(version(at_ms, 1));
        for (at_ms, expected) in [
            (10, Previous::Nothing),
            (30, before(10)),
            (10, Previous::Nothing),
            (30, before(10)),
            (20, before(10)),
            (40, before(30)),
            (50, before(40)),
            (20, Previous::Forgotten),
            (30, before(20)),
        ] {
            assert_eq!(memory.add(1, version(at_ms, 1)), expected, "{at_ms}");
        }
    }

    #[test]
    fn it_stays_small_and_never_calls_a_forgotten_page_new() {
        let mut memory = Memory::default();
        for key in 0..640 {
            memory.add(key, version(key, key as usize * 300));
        }
        assert!(memory.encoded_len() < MAX_TEXT_BYTES + 4_096);
        assert_eq!(memory.add(0, version(1_000, 1)), Previous::Forgotten);
    }
}
