//! Files that belong to a record but are too large for it. Each is named after its record, and deleted when that is released.

use std::{
    collections::VecDeque,
    fs::{self, File},
    hash::{BuildHasher as _, RandomState},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use crate::{Error, Result};

const EXTENSION: &str = "attachment";
const NEW_EXTENSION: &str = "attachment-new";

/// A file that is being written for [`Spool::attach`](super::Spool::attach). Dropping it earlier deletes it.
#[derive(Debug)]
pub struct NewAttachment {
    file: File,
    path: PathBuf,
}

impl NewAttachment {
    /// Creates an empty file in the directory of an open spool.
    pub fn create(spool: &Path) -> io::Result<Self> {
        let path = spool.join(format!("{}.{NEW_EXTENSION}", RandomState::new().hash_one(())));
        Ok(Self { file: File::create_new(&path)?, path })
    }

    /// Adds bytes at its end.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    /// Opens it for reading.
    pub fn open(&self) -> io::Result<File> {
        File::open(&self.path)
    }

    /// Makes its content durable. Calling it early keeps the wait away from the spool's writer.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Gives it the name of record `seq`, and returns its size.
    pub(super) fn keep(&self, dir: &Path, seq: u64) -> io::Result<u64> {
        self.sync()?;
        fs::rename(&self.path, path(dir, seq))?;
        Ok(self.file.metadata()?.len())
    }
}

impl Drop for NewAttachment {
    fn drop(&mut self) {
        // It fails if the file was kept. Any other leftover goes when the spool is next opened.
        let _ = fs::remove_file(&self.path);
    }
}

/// An attachment in the spool.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kept {
    pub(super) seq: u64,
    pub(super) bytes: u64,
}

pub(super) fn path(dir: &Path, seq: u64) -> PathBuf {
    dir.join(format!("{seq:020}.{EXTENSION}"))
}

/// The attachments of the records up to `last_seq`, ascending. Removes those that a crash has left without a record.
pub(super) fn recover(dir: &Path, last_seq: u64) -> Result<VecDeque<Kept>> {
    let list = || -> io::Result<VecDeque<Kept>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let Some((stem, extension)) = name.to_str().and_then(|name| name.split_once('.')) else {
                continue;
            };
            let Ok(seq) = stem.parse() else { continue };
            match extension {
                EXTENSION if seq <= last_seq => found.push(Kept { seq, bytes: entry.metadata()?.len() }),
                EXTENSION | NEW_EXTENSION => fs::remove_file(entry.path())?,
                _ => {}
            }
        }
        found.sort_unstable_by_key(|kept| kept.seq);
        Ok(found.into())
    };
    list().map_err(|source| Error::io("list the directory", dir, source))
}
