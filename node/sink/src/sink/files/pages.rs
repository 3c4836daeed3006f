//! OUT/pages.jsonl: one line of JSON per record. Records are serialized before they enter the spool.

use std::path::Path;

use dolomedes_storage::file::sync_dir;

use super::{
    append::Output,
    committed::{Committed, CommittedFile, CommittedOffsets},
};
use crate::{
    sink::{OutDir, Record, Result, Sink},
    totals::Totals,
};

pub(crate) const NAME: &str = "jsonl";
pub(crate) const FILE: &str = "pages.jsonl";

/// The sink of pages.jsonl.
#[derive(Debug)]
pub struct JsonLines {
    out: OutDir,
    offsets: CommittedOffsets,
    file: Output,
    delivered: u64,
    totals: Totals,
}

impl JsonLines {
    /// Lets the next [`open`](Self::open) begin a new file, if the crawl's own OUT has lost the old one. Returns whether it has.
    pub fn restart_if_rotated(out: &Path, sinks: &Path) -> Result<bool> {
        let offsets = CommittedOffsets::open(sinks)?;
        let committed = offsets.load_active(NAME)?.filter(|it| it.files.iter().any(|file| file.bytes > 0));
        let Some(mut committed) = committed.filter(|_| out.is_dir()) else { return Ok(false) };
        let out = OutDir::lock(out)?;
        if out.has_records() || !out.was_claimed_by(&offsets)? {
            return Ok(false);
        }
        committed.files = vec![CommittedFile { name: FILE.to_owned(), ..CommittedFile::default() }];
        committed.out = out.path().display().to_string();
        offsets.store(NAME, &committed).map(|()| true)
    }

    /// Creates OUT/pages.jsonl, or truncates it to its committed offset.
    ///
    /// # Errors
    /// [`Foreign`](crate::sink::SinkError::Foreign) if the file exists without a committed offset. Also fails if the file
    /// does not match its offset, or if OUT has another owner or writer.
    pub fn open(out: &Path, offsets: &CommittedOffsets) -> Result<Self> {
        let out = OutDir::lock(out)?;
        out.check_crawl(offsets)?;
        crate::sink::ownership::adopt::adopt_files(offsets, out.path())?;
        let (file, delivered, totals) = match offsets.load(NAME)? {
            Some(committed) if !committed.files.is_empty() => (
                Output::resume(out.path(), &committed.files[0], &committed)?,
                committed.seq,
                committed.totals,
            ),
            _ => {
                let file = Output::create(&out.path().join(FILE), true)?;
                sync_dir(out.path())?;
                (file, offsets.start(), Totals::default())
            }
        };
        out.claim_for_crawl(offsets)?;
        let mut sink = Self { out, offsets: offsets.clone(), file, delivered, totals };
        sink.sync(delivered)?;
        Ok(sink)
    }
}

impl Sink for JsonLines {
    fn name(&self) -> &'static str {
        NAME
    }

    fn delivered_upto(&self) -> u64 {
        self.delivered
    }

    fn write(&mut self, record: &Record) -> Result<()> {
        let Some(line) = &record.page else { return Ok(()) };
        self.file.append(line)?;
        self.totals.count(record.envelope.class);
        self.file.append(b"\n")
    }

    fn sync(&mut self, upto: u64) -> Result<()> {
        self.file.sync()?;
        let seq = upto.max(self.delivered);
        let files = vec![self.file.committed_file(FILE.to_owned())?];
        let committed = Committed {
            seq,
            out: self.out.path().display().to_string(),
            number: 1,
            files,
            totals: self.totals,
        };
        self.offsets.store(NAME, &committed)?;
        self.delivered = seq;
        Ok(())
    }

    /// Fails if the file has been deleted since its last record.
    fn finish(&mut self) -> Result<()> {
        self.file.sync()
    }

    fn totals(&self) -> Option<Totals> {
        Some(self.totals)
    }
}
