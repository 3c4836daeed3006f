//! The skipped links that `why` searches, kept in the data directory. The file has no committed offset: a crash can repeat or
//! tear a line, and readers tolerate both.

use std::{
    fs::File,
    io::{self, BufWriter, Write as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use crate::{
    record::SKIPPED_FILE,
    sink::{CommittedOffsets, Record, Result, Sink, SinkError},
};

/// The sink of that file. It must precede [`crate::sink::JsonLines`], whose offset it relies on.
#[derive(Debug)]
pub struct SkipLog {
    path: PathBuf,
    file: BufWriter<File>,
    delivered: u64,
    is_synced: bool,
}

impl SkipLog {
    /// The file in the directory of committed offsets.
    pub fn path(offsets: &Path) -> PathBuf {
        offsets.join(SKIPPED_FILE)
    }

    /// Opens the file for the records after `delivered`.
    pub fn open(offsets: &CommittedOffsets, delivered: u64) -> Result<Self> {
        let path = Self::path(offsets.dir());
        let open = || -> io::Result<File> {
            let mut file = File::options().read(true).append(true).create(true).open(&path)?;
            let mut last = *b"\n";
            file.read_at(&mut last, file.metadata()?.len().saturating_sub(1))?;
            if last != *b"\n" {
                file.write_all(b"\n")?;
            }
            Ok(file)
        };
        let file = open().map_err(|source| SinkError::io("open", &path, source))?;
        Ok(Self { path, file: BufWriter::with_capacity(64 << 10, file), delivered, is_synced: true })
    }
}

impl Sink for SkipLog {
    fn name(&self) -> &'static str {
        "skip-log"
    }

    fn delivered_upto(&self) -> u64 {
        self.delivered
    }

    fn write(&mut self, record: &Record) -> Result<()> {
        self.is_synced &= record.skipped.is_empty();
        self.file.write_all(&record.skipped).map_err(|source| SinkError::io("write", &self.path, source))
    }

    fn sync(&mut self, upto: u64) -> Result<()> {
        if !std::mem::replace(&mut self.is_synced, true) {
            let synced = self.file.flush().and_then(|()| self.file.get_ref().sync_data());
            synced.map_err(|source| SinkError::io("write", &self.path, source))?;
        }
        self.delivered = self.delivered.max(upto);
        Ok(())
    }
}
