//! OUT/items.jsonl, OUT/gone.jsonl and OUT/skipped.jsonl: lines that belong to a record, committed by its sequence number.

use std::path::{Path, PathBuf};

use dolomedes_storage::file::sync_dir;

use super::{
    append::{Output, open_out},
    committed::{Committed, CommittedOffsets},
};
use crate::{
    record::SKIPPED_FILE,
    sink::{Record, Result, Sink},
};

/// A file with any number of lines for each record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinesFile {
    /// items.jsonl.
    Items,
    /// skipped.jsonl.
    Skipped,
    /// gone.jsonl.
    Gone,
}

impl LinesFile {
    /// The name of its offset.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Items => "items",
            Self::Skipped => "skipped",
            Self::Gone => "gone",
        }
    }

    fn file(self) -> &'static str {
        match self {
            Self::Items => dolomedes_results::ITEMS_FILE,
            Self::Skipped => SKIPPED_FILE,
            Self::Gone => dolomedes_results::GONE_FILE,
        }
    }

    /// Whether an earlier run of this crawl wrote it.
    pub fn was_used(self, offsets: &CommittedOffsets) -> Result<bool> {
        Ok(offsets.load(self.name())?.is_some())
    }
}

/// The sink of a [`LinesFile`]. Open it after [`crate::sink::JsonLines`], which locks the directory.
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
        Self::open_at(kind, out, offsets, offsets.start())
    }

    /// A new file begins after the record `start`.
    fn open_at(kind: LinesFile, out: &Path, offsets: &CommittedOffsets, start: u64) -> Result<Self> {
        let out = open_out(out)?;
        let (file, delivered) = match offsets.load(kind.name())? {
            Some(committed) if !committed.files.is_empty() => {
                (Output::resume(&out, &committed.files[0], &committed)?, committed.seq)
            }
            _ => (Output::create(&out.join(kind.file()), true)?, start),
        };
        sync_dir(&out)?;
        let mut sink = Self { kind, out, offsets: offsets.clone(), file, delivered };
        sink.sync(delivered)?;
        Ok(sink)
    }
}

impl Sink for Lines {
    fn name(&self) -> &'static str {
        self.kind.name()
    }

    fn delivered_upto(&self) -> u64 {
        self.delivered
    }

    fn write(&mut self, record: &Record) -> Result<()> {
        self.file.append(match self.kind {
            LinesFile::Items => &record.items,
            LinesFile::Skipped => &record.skipped,
            LinesFile::Gone => &record.gone,
        })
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

/// The sink of gone.jsonl, which is created with its first line. It must be synced before [`crate::sink::JsonLines`].
#[derive(Debug)]
pub struct GoneLines {
    out: PathBuf,
    offsets: CommittedOffsets,
    lines: Option<Lines>,
    /// Its offset while there is no file.
    delivered: u64,
}

impl GoneLines {
    /// `delivered` is the offset of pages.jsonl.
    pub fn open(out: &Path, offsets: &CommittedOffsets, delivered: u64) -> Result<Self> {
        let lines = LinesFile::Gone
            .was_used(offsets)?
            .then(|| Lines::open(LinesFile::Gone, out, offsets))
            .transpose()?;
        Ok(Self { out: out.to_owned(), offsets: offsets.clone(), lines, delivered })
    }
}

impl Sink for GoneLines {
    fn name(&self) -> &'static str {
        LinesFile::Gone.name()
    }

    fn delivered_upto(&self) -> u64 {
        self.lines.as_ref().map_or(self.delivered, Lines::delivered_upto)
    }

    fn write(&mut self, record: &Record) -> Result<()> {
        if self.lines.is_none() && !record.gone.is_empty() {
            self.lines = Some(Lines::open_at(LinesFile::Gone, &self.out, &self.offsets, self.delivered)?);
        }
        self.lines.as_mut().map_or(Ok(()), |lines| lines.write(record))
    }

    fn sync(&mut self, upto: u64) -> Result<()> {
        self.delivered = self.delivered.max(upto);
        self.lines.as_mut().map_or(Ok(()), |lines| lines.sync(upto))
    }

    fn finish(&mut self) -> Result<()> {
        self.lines.as_mut().map_or(Ok(()), Lines::finish)
    }
}
