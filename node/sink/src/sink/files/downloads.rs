//! OUT/files: downloads. A file's name says what is in it, so writing one again does no harm, and there is no committed offset.

use std::path::{Path, PathBuf};

use super::append::publish_once;
use crate::sink::{Record, Result, Sink};

const NAME: &str = "downloads";

/// The sink of those files. It must precede [`crate::sink::JsonLines`], whose offset it relies on.
#[derive(Debug)]
pub struct Downloads {
    out: PathBuf,
    delivered: u64,
}

impl Downloads {
    /// For the records after `delivered`.
    pub fn new(out: &Path, delivered: u64) -> Self {
        Self { out: out.to_owned(), delivered }
    }
}

impl Sink for Downloads {
    fn name(&self) -> &'static str {
        NAME
    }

    fn delivered_upto(&self) -> u64 {
        self.delivered
    }

    fn write(&mut self, record: &Record) -> Result<()> {
        let Some((path, content)) = record.download() else { return Ok(()) };
        publish_once(&self.out, path, NAME, content)
    }

    fn sync(&mut self, upto: u64) -> Result<()> {
        self.delivered = self.delivered.max(upto);
        Ok(())
    }
}
