//! OUT/items.jsonl and OUT/skipped.jsonl: lines that belong to a page, committed by the page's sequence number.

use std::path::{Path, PathBuf};

use super::{
    Result, Sink,
    committed::{Committed, CommittedOffsets},
    output::{Output, open_out, sync_dir},
};
use crate::record::{Envelope, SKIPPED_FILE};

/// A file with any number of lines for each record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinesFile {
    /// items.jsonl.
    Items,
    /// skipped.jsonl.
    Skipped,
}

impl LinesFile {
    /// The name of its offset.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Items => "items",
            Self::Skipped => "skipped",
        }
    }

    fn file(self) -> &'static str {
        match self {
            Self::Items => dolomedes_items::FILE,
            Self::Skipped => SKIPPED_FILE,
        }
    }

    /// Whether an earlier run of this crawl wrote it.
    pub fn was_used(self, offsets: &CommittedOffsets) -> Result<bool> {
        Ok(offsets.load(self.name())?.is_some())
    }
}

/// The sink of a [`LinesFile`]. Open it after [`super::JsonLines`], which locks the directory.
#[derive(Debug)]
pub struct Lines {
    kind: LinesFile,
    out: PathBuf,
    offsets: CommittedOffsets,
    file: Output,
    delivered: u64,
}

impl Lines {
    /// Creates the file, or truncates it to its committed offset.
    pub fn open(kind: LinesFile, out: &Path, offsets: &CommittedOffsets) -> Result<Self> {
        let out = open_out(out)?;
        let (file, delivered) = match offsets.load(kind.name())? {
            Some(committed) if !committed.files.is_empty() => {
                (Output::resume(&out, &committed.files[0], &committed)?, committed.seq)
            }
            _ => (Output::create(&out.join(kind.file()), true)?, offsets.start()),
        };
        sync_dir(&out)?;
        let mut sink = Self { kind, out, offsets: offsets.clone(), file, delivered };
        sink.sync(delivered)?;
        Ok(sink)
    }

    fn append(&mut self, kind: LinesFile, lines: &[u8]) -> Result<u64> {
        let lines = if kind == self.kind { lines } else { &[] };
        self.file.append(lines)?;
        Ok(lines.len() as u64)
    }
}

impl Sink for Lines {
    fn name(&self) -> &'static str {
        self.kind.name()
    }

    fn delivered_upto(&self) -> u64 {
        self.delivered
    }

    fn write(&mut self, _: u64, _: &Envelope) -> Result<u64> {
        Ok(0)
    }

    fn write_items(&mut self, lines: &[u8]) -> Result<u64> {
        self.append(LinesFile::Items, lines)
    }

    fn write_skipped(&mut self, lines: &[u8]) -> Result<u64> {
        self.append(LinesFile::Skipped, lines)
    }

    fn sync(&mut self, upto: u64) -> Result<()> {
        self.file.sync()?;
        let (seq, files) =
            (upto.max(self.delivered), vec![self.file.committed_file(self.kind.file().to_owned())?]);
        self.offsets.store(
            self.kind.name(),
            &Committed { seq, out: self.out.display().to_string(), files, ..Committed::default() },
        )?;
        self.delivered = seq;
        Ok(())
    }

    /// Fails if the file has been deleted since its last record.
    fn finish(&mut self) -> Result<()> {
        self.file.sync()
    }
}
