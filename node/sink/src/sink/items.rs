//! OUT/items.jsonl: the items that were extracted from each page, committed by the page's sequence number.

use std::path::{Path, PathBuf};

use super::{
    Result, Sink,
    committed::{Committed, CommittedOffsets},
    output::{Output, open_out, sync_dir},
};
use crate::{items::FILE, record::Envelope};

pub(super) const NAME: &str = "items";

/// The sink of items.jsonl. Open it after [`super::JsonLines`], which locks the directory.
#[derive(Debug)]
pub struct Items {
    out: PathBuf,
    offsets: CommittedOffsets,
    file: Output,
    delivered: u64,
}

impl Items {
    /// Whether an earlier run of this crawl wrote items.
    pub fn was_used(offsets: &CommittedOffsets) -> Result<bool> {
        Ok(offsets.load(NAME)?.is_some())
    }

    /// Creates the file, or truncates it to its committed offset.
    pub fn open(out: &Path, offsets: &CommittedOffsets) -> Result<Self> {
        let out = open_out(out)?;
        let (file, delivered) = match offsets.load(NAME)? {
            Some(committed) if !committed.files.is_empty() => {
                (Output::resume(&out, &committed.files[0], &committed)?, committed.seq)
            }
            _ => (Output::create(&out.join(FILE), true)?, offsets.start()),
        };
        sync_dir(&out)?;
        let mut sink = Self { out, offsets: offsets.clone(), file, delivered };
        sink.sync(delivered)?;
        Ok(sink)
    }
}

impl Sink for Items {
    fn name(&self) -> &'static str {
        NAME
    }

    fn delivered_upto(&self) -> u64 {
        self.delivered
    }

    fn write(&mut self, _: u64, _: &Envelope) -> Result<u64> {
        Ok(0)
    }

    fn write_items(&mut self, lines: &[u8]) -> Result<u64> {
        self.file.append(lines)?;
        Ok(lines.len() as u64)
    }

    fn sync(&mut self, upto: u64) -> Result<()> {
        self.file.sync()?;
        let (seq, files) = (upto.max(self.delivered), vec![self.file.committed_file(FILE.to_owned())?]);
        self.offsets.store(
            NAME,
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
