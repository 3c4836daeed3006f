//! OUT/pages.jsonl: one line of JSON per record. The lines were made when the records went into the spool.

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
    marks: CommittedOffsets,
    file: Output,
    delivered: u64,
    totals: Totals,
}

impl JsonLines {
    /// Opens OUT/pages.jsonl, made if need be, and cuts it back to the sink's mark.
    ///
    /// # Errors
    /// [`Foreign`](super::SinkError::Foreign) if there is one already and no mark; otherwise if it is not as the mark says,
    /// or if OUT has another owner or writer.
    pub fn open(out: &Path, marks: &CommittedOffsets) -> Result<Self> {
        let out = OutDir::lock(out)?;
        out.check_crawl(marks)?;
        let (file, delivered, totals) = match marks.load(NAME)? {
            Some(mark) if !mark.files.is_empty() => {
                (Output::resume(out.path(), &mark.files[0], &mark)?, mark.seq, mark.totals)
            }
            _ => {
                let file = Output::create(&out.path().join(FILE), true)?;
                sync_dir(out.path())?;
                (file, marks.start(), Totals::default())
            }
        };
        out.claim_for_crawl(marks)?;
        let mut sink = Self { out, marks: marks.clone(), file, delivered, totals };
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
        let files = vec![self.file.marked(FILE.to_owned())?];
        let mark = Committed {
            seq,
            out: self.out.path().display().to_string(),
            number: 1,
            files,
            totals: self.totals,
        };
        self.marks.store(NAME, &mark)?;
        self.delivered = seq;
        Ok(())
    }

    fn totals(&self) -> Option<Totals> {
        Some(self.totals)
    }
}
