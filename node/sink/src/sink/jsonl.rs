//! OUT/pages.jsonl: one line of JSON per record. Records are serialized before they enter the spool.

use std::path::Path;

use super::{
    OutDir, Result, Sink,
    committed::{Committed, CommittedOffsets},
    output::{Output, sync_dir},
};
use crate::{record::Envelope, totals::Totals};

pub(super) const NAME: &str = "jsonl";
pub(super) const FILE: &str = "pages.jsonl";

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
    /// Creates OUT/pages.jsonl, or truncates it to its committed offset.
    ///
    /// # Errors
    /// [`Foreign`](super::SinkError::Foreign) if the file exists without a committed offset. Also fails if the file
    /// does not match its offset, or if OUT has another owner or writer.
    pub fn open(out: &Path, offsets: &CommittedOffsets) -> Result<Self> {
        let out = OutDir::lock(out)?;
        out.check_crawl(offsets)?;
        super::adopt::adopt_files(offsets, out.path())?;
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

    fn write(&mut self, _: u64, record: &Envelope) -> Result<u64> {
        self.file.append(&record.line)?;
        self.file.append(b"\n")?;
        self.totals.count(record.class);
        Ok(record.line.len() as u64 + 1)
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
