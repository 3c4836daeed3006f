//! Retention for the WARC files of a job's part. Its bytes never move, so only whole files go. The checksum log says which records
//! each file has the responses of. A core.

use std::collections::{BTreeMap, BTreeSet};

use crate::part::{
    Base, Entry,
    base::{Archives, PAGES},
};

/// A WARC file with its index.
#[derive(Default)]
struct Archive {
    /// It has only responses of records that end after the first of these offsets in pages.jsonl, and up to the second.
    records: (u64, Option<u64>),
    bytes: u64,
    /// The position after the last line of the log that lists it.
    listed_upto: u64,
}

/// The WARC files that a part still has.
#[derive(Default)]
pub(super) struct PartArchives {
    files: BTreeMap<u32, Archive>,
    /// Those whose last records pages.jsonl may not have yet.
    open: BTreeSet<u32>,
    sequence: u64,
    pages_bytes: u64,
    current: u32,
}

impl PartArchives {
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Takes the entries of the log in order.
    pub(super) fn add(&mut self, entry: &Entry) {
        for block in &entry.blocks {
            let Some(number) = Archives::number_of(&block.file) else { continue };
            let file = self
                .files
                .entry(number)
                .or_insert(Archive { records: (self.pages_bytes, None), ..Archive::default() });
            file.records.1 = None;
            file.bytes += block.bytes;
            file.listed_upto = entry.head.bytes;
            self.open.insert(number);
        }

        // The files agree only at the end of a commit, and after a crash at the end of the next.
        self.sequence = self.sequence.max(entry.sequence);
        self.current = entry.state.warc;
        if entry.head.sequence >= self.sequence {
            self.pages_bytes = entry.state.lengths.get(PAGES).copied().unwrap_or(self.pages_bytes);
            for number in std::mem::take(&mut self.open) {
                self.files.entry(number).or_default().records.1 = Some(self.pages_bytes);
            }
        }
    }

    /// Adds to `base` the finished files below its floor that have no `needed` record, and returns their size. `needed` are the
    /// sorted ends of lines, and `rotate_bytes` is `--warc-size`.
    pub(super) fn drop_unneeded(&self, base: &mut Base, needed: &[u64], rotate_bytes: u64) -> u64 {
        let mut bytes = 0;
        let mut lowest_kept = self.current;
        for (&number, file) in self.files.range(..self.current).rev() {
            let (from, to) = file.records;
            let first_needed = needed.get(needed.partition_point(|end| *end <= from));
            let is_outdated =
                to.is_some_and(|to| to <= base.floor(PAGES) && first_needed.is_none_or(|end| *end > to));
            // A full file was followed by another in the same run, whose revisits may refer to it.
            let is_continued = file.bytes >= rotate_bytes && lowest_kept == number + 1;
            if is_outdated && !is_continued && base.archives.insert(number) {
                bytes += file.bytes;
                base.dropped_upto = base.dropped_upto.max(file.listed_upto);
            } else {
                lowest_kept = number;
            }
        }
        bytes
    }
}
