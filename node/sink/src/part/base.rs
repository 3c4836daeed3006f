//! What retention has left of a part. Bytes never move, so cursors and copies stay valid. A core.
//!
//! Each file of lines has a *floor*, below which only its *kept lines* count. They are in files of one block each,
//! `kept/GENERATION/FILE/END`. A kept line begins with the offset at which it ended in its file and a space, and END is the last of those.

use dolomedes_netproto::wire::v1::PartHead;
use serde::{Deserialize, Serialize};

use super::Block;

pub(crate) const KEPT: &str = "kept/";
pub(crate) const PAGES: &str = "out/pages.jsonl";
/// The files that have a floor.
pub(crate) const FILES: [&str; 3] = [PAGES, "out/items.jsonl", "out/gone.jsonl"];

pub(crate) fn index_of(file: &str) -> Option<usize> {
    FILES.iter().position(|known| *known == file)
}

/// A position in the log, with the hash of the line before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position(pub u64, pub u64);

impl Position {
    pub(crate) fn of(head: PartHead) -> Self {
        Self(head.bytes, head.hash)
    }

    pub(crate) fn head(self) -> PartHead {
        PartHead { bytes: self.0, hash: self.1, ..PartHead::default() }
    }
}

/// The result of the last retention. The default has removed nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// No earlier line of the log lists anything that still counts.
    pub(crate) start: Position,
    /// Where the log lists the kept lines. Its offset is their generation.
    pub(crate) kept: Position,
    /// The position after the last line that lists a block below a floor. A copy that is further behind is made anew.
    pub(crate) dropped_upto: u64,
    pub(crate) floors: [u64; 3],
    /// In each file, the end of the last `gone` line that has been removed.
    #[serde(default)]
    pub(crate) gone_ends: [u64; 3],
    /// The lines of pages.jsonl that have been removed.
    pub removed: u64,
    /// They were all older than this.
    pub cutoff_ms: u64,
    /// From cluster version 6.
    #[serde(default, skip_serializing_if = "Archives::is_empty")]
    pub(crate) archives: Archives,
}

/// The numbers of the WARC files that have been removed, as ranges. Every line of the log repeats them, so they are few.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Archives([(u32, u32); 16]);

impl Archives {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The number of a WARC file or its index.
    pub(crate) fn number_of(file: &str) -> Option<u32> {
        let name = file.strip_prefix("out/warc/")?;
        let stem = name.strip_suffix(".warc.gz").or_else(|| name.strip_suffix(".cdxj"))?;
        stem.rsplit_once('-')?.1.parse().ok()
    }

    pub(crate) fn contains(&self, file: &str) -> bool {
        Self::number_of(file)
            .is_some_and(|number| self.0.iter().any(|(first, end)| (*first..*end).contains(&number)))
    }

    /// Returns false if there is no room for it.
    pub(crate) fn insert(&mut self, number: u32) -> bool {
        let mut new = (number, number.saturating_add(1));
        for range in self.0.iter_mut().filter(|range| range.0 < range.1) {
            if range.0 <= new.1 && new.0 <= range.1 {
                new = (new.0.min(range.0), new.1.max(range.1));
                *range = (0, 0);
            }
        }
        let Some(free) = self.0.iter_mut().find(|range| range.0 >= range.1) else { return false };
        *free = new;
        true
    }
}

impl Base {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Where the log begins.
    pub fn start(&self) -> PartHead {
        self.start.head()
    }

    /// 0 for a file without one.
    pub fn floor(&self, file: &str) -> u64 {
        index_of(file).map_or(0, |index| self.floors[index])
    }

    /// The end of the last `gone` line that has been removed, or 0.
    pub fn removed_gone_upto(&self, file: &str) -> u64 {
        index_of(file).map_or(0, |index| self.gone_ends[index])
    }

    /// Whether a block no longer counts.
    pub fn drops(&self, block: &Block) -> bool {
        match block.file.strip_prefix(KEPT) {
            Some(name) => {
                name.split('/').next().and_then(|generation| generation.parse().ok()) < Some(self.kept.0)
            }
            None => block.at < self.floor(&block.file) || self.archives.contains(&block.file),
        }
    }

    pub(crate) fn kept_name(&self, file: &str, end: u64) -> String {
        format!("{KEPT}{}/{file}/{end}", self.kept.0)
    }

    /// For a block of its kept lines: their file, and the end of the last.
    pub fn kept_in<'b>(&self, block: &'b Block) -> Option<(&'b str, u64)> {
        let (generation, name) = block.file.strip_prefix(KEPT)?.split_once('/')?;
        let (file, end) = name.rsplit_once('/').filter(|_| generation.parse() == Ok(self.kept.0))?;
        Some((file, end.parse().ok()?))
    }
}

/// The lines with their line feeds. Searching for those is several times as fast as `split_inclusive`.
pub fn split_lines(mut data: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let end = memchr::memchr(b'\n', data).map_or(data.len(), |at| at + 1);
        data.split_off(..end).filter(|line| !line.is_empty())
    })
}

/// Takes the offset off a kept line. Any other line has none.
pub fn split_kept(line: &[u8]) -> (Option<u64>, &[u8]) {
    let (digits, rest) = line.split_at(line.iter().take_while(|byte| byte.is_ascii_digit()).count());
    match String::from_utf8_lossy(digits).parse() {
        Ok(end) => (Some(end), rest.trim_ascii_start()),
        Err(_) => (None, line),
    }
}
