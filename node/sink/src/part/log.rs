//! The format of a checksum log. A line is the XXH3 of its JSON in 16 hexadecimal digits, a space, and that JSON. Each line names
//! the hash of the one before, and repeats the part's state, so that readers can start anywhere. A core.

use std::{
    collections::BTreeMap,
    path::{Component, Path},
};

use bytes::Bytes;
use dolomedes_netproto::wire::v1::{FileRange, PartHead};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::base::{Base, KEPT};

/// The log's name in the directory of a part.
pub const LOG: &str = "checksums";
/// Where a writer notes the length of the log after each sync. Without it, lost lines would look like those that a crash has kept
/// from being written, and damaged results would get new checksums.
pub(crate) const LOG_LENGTH: &str = "sinks/checksums.length";
/// What the names of output files begin with.
pub const OUT: &str = "out/";
/// The one listed file that is no output.
pub(crate) const SKIP_LOG: &str = "sinks/skipped.jsonl";
/// Bounds the search for the end of a line.
pub(super) const MAX_LINE_BYTES: u64 = 4 << 20;

/// Whether `file` may be read or written for another node.
pub(super) fn is_shared(file: &str) -> bool {
    let is_plain = Path::new(file).components().all(|part| matches!(part, Component::Normal(_)));
    is_plain && (file == LOG || file == SKIP_LOG || file.starts_with(OUT) || file.starts_with(KEPT))
}

/// A range of a file. In JSON Lines it ends with a line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The path below the part's directory.
    pub file: String,
    /// Where it begins.
    pub at: u64,
    /// Its length.
    pub bytes: u64,
    crc: u32,
}

impl Block {
    /// Describes `data`, which begins at byte `at` of `file`.
    pub fn of(file: &str, at: u64, data: &[u8]) -> Self {
        Self { file: file.to_owned(), at, bytes: data.len() as u64, crc: crc32fast::hash(data) }
    }

    /// Whether this is its content.
    pub fn matches(&self, data: &[u8]) -> bool {
        data.len() as u64 == self.bytes && crc32fast::hash(data) == self.crc
    }

    /// Appends the block that follows it in its file.
    pub fn extend(&mut self, next: &Self) {
        let mut hasher = crc32fast::Hasher::new_with_initial_len(self.crc, self.bytes);
        hasher.combine(&crc32fast::Hasher::new_with_initial_len(next.crc, next.bytes));
        self.crc = hasher.finalize();
        self.bytes += next.bytes;
    }

    /// Where it is.
    pub fn range(&self) -> FileRange {
        FileRange { file: self.file.clone(), offset: self.at, bytes: self.bytes }
    }
}

/// A sequence number, and the number of records in pages.jsonl up to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Point(pub u64, pub u64);

/// What the log covers up to a line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    /// The committed offset of the default files.
    pub files: Point,
    /// See [`PartHead`].
    pub written: u64,
    pub cut: Point,
    /// The committed offset of each `--sink`.
    pub sinks: BTreeMap<String, u64>,
    /// The number of the WARC file that is being written.
    pub warc: u32,
    /// The listed bytes of the files that can grow.
    pub lengths: BTreeMap<String, u64>,
    /// From cluster version 5.
    #[serde(default, skip_serializing_if = "Base::is_empty")]
    pub base: Base,
}

#[derive(Serialize, Deserialize)]
struct Line {
    after: u64,
    sequence: u64,
    blocks: Vec<Block>,
    state: State,
}

/// A verified line.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    /// With its line feed.
    pub line: Bytes,
    /// The position after it.
    pub head: PartHead,
    /// What it adds.
    pub blocks: Vec<Block>,
    /// They hold no later record.
    pub sequence: u64,
    pub(crate) after: u64,
    pub(crate) state: State,
}

impl Entry {
    /// The entry that follows `previous`.
    pub(crate) fn new(
        previous: PartHead,
        sequence: u64,
        blocks: Vec<Block>,
        state: State,
    ) -> serde_json::Result<Self> {
        let content = Line { after: previous.hash, sequence, blocks, state };
        let json = serde_json::to_string(&content)?;
        let hash = xxh3_64(json.as_bytes());
        Ok(Self::of(content, hash, previous.bytes, format!("{hash:016x} {json}\n").into()))
    }

    /// The first line of `text`, which is at `offset` in the log. `None` if it is damaged or incomplete.
    pub fn parse(text: &Bytes, offset: u64) -> Option<Self> {
        let end = memchr::memchr(b'\n', text)?;
        let (digits, json) = text[..end].split_at_checked(17)?;
        let hash = xxh3_64(json);
        if digits != format!("{hash:016x} ").as_bytes() {
            return None;
        }
        Some(Self::of(serde_json::from_slice(json).ok()?, hash, offset, text.slice(..=end)))
    }

    /// The last intact line of `text`.
    pub(super) fn last_in(text: &Bytes, offset: u64) -> Option<Self> {
        // A new copy has a hole before the start of its log.
        let first = text.iter().take_while(|byte| **byte == 0).count();
        let mut starts = memchr::memrchr_iter(b'\n', text).map(|at| at + 1).chain([first]);
        starts.find_map(|start| Self::parse(&text.slice(start..), offset + start as u64))
    }

    fn of(Line { after, sequence, blocks, state }: Line, hash: u64, offset: u64, line: Bytes) -> Self {
        let head = PartHead {
            bytes: offset + line.len() as u64,
            hash,
            sequence: state.files.0,
            records: state.files.1,
            written: state.written,
            cut: state.cut.0,
            cut_records: state.cut.1,
        };
        Self { line, head, blocks, sequence, after, state }
    }

    /// Where its line begins.
    pub fn offset(&self) -> u64 {
        self.head.bytes - self.line.len() as u64
    }

    /// The size of its blocks.
    pub fn data_bytes(&self) -> u64 {
        self.blocks.iter().map(|block| block.bytes).sum()
    }
}
