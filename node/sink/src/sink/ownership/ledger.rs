//! The record of the whole files that we have written below an output directory. Only a file that is in it, and has not changed
//! since, may be replaced or removed. The files that sinks append to are recorded in their committed offsets.
//!
//! `.dolomedes-files` has one JSON line for each file. The line is synced before the file gets its name.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufRead as _, BufReader, Write as _},
    os::unix::fs::FileExt as _,
    path::{Component, Path, PathBuf},
};

use dolomedes_storage::file::sync_dir;
use serde::{Deserialize, Serialize};

use crate::sink::{
    Result, SinkError,
    files::append::{TAIL, remove, replace},
};

const FILE: &str = ".dolomedes-files";

/// Recognizes a file's content, also after a move or a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    pub(crate) bytes: u64,
    pub(crate) tail_crc: u32,
}

impl Stamp {
    pub(crate) fn of(content: &[u8]) -> Self {
        let tail = &content[content.len().saturating_sub(TAIL as usize)..];
        Self { bytes: content.len() as u64, tail_crc: crc32fast::hash(tail) }
    }

    /// That of the file at `path`.
    pub fn read(path: &Path) -> Result<Self> {
        let read = || -> io::Result<Self> {
            let file = File::open(path)?;
            let bytes = file.metadata()?.len();
            let mut tail = vec![0; bytes.min(TAIL) as usize];
            file.read_exact_at(&mut tail, bytes.saturating_sub(TAIL))?;
            Ok(Self { bytes, ..Self::of(&tail) })
        };
        read().map_err(|source| SinkError::io("read", path, source))
    }
}

/// A line of the ledger.
#[derive(Debug, Serialize, Deserialize)]
pub struct LedgerEntry {
    /// The path below the output directory.
    pub name: String,
    /// `None` for a file that is yet to be filled.
    pub stamp: Option<Stamp>,
}

/// The ledger of one directory, as it was when it was read.
#[derive(Debug)]
pub struct Ledger {
    out: PathBuf,
    /// A crash can leave a file with the content of an earlier line, so all of them count.
    files: BTreeMap<String, Vec<Option<Stamp>>>,
}

impl Ledger {
    /// Adds entries durably. Several threads may do so at once.
    pub fn record(out: &Path, entries: &[LedgerEntry]) -> Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let path = out.join(FILE);
        let is_new = !path.exists();
        let append = || -> io::Result<()> {
            let mut file = File::options().append(true).create(true).open(&path)?;
            file.write_all(&encode(entries)?)?;
            file.sync_data()
        };
        append().map_err(|source| SinkError::io("write to", &path, source))?;
        if is_new {
            sync_dir(out)?;
        }
        Ok(())
    }

    /// Records existing files, which a release without a ledger wrote.
    pub fn adopt(out: &Path, names: Vec<String>) -> Result<()> {
        let mut entries = Vec::new();
        for name in names {
            entries.push(LedgerEntry { stamp: Some(Stamp::read(&out.join(&name))?), name });
        }
        Self::record(out, &entries)
    }

    /// Whether `out` has a ledger.
    pub fn exists(out: &Path) -> bool {
        out.join(FILE).exists()
    }

    /// Reads the entries whose files still exist.
    pub fn load(out: &Path) -> Result<Self> {
        let mut ledger = Self { out: out.to_owned(), files: BTreeMap::new() };
        let path = out.join(FILE);
        let failed = |source| SinkError::io("read", &path, source);
        if !path.exists() {
            return Ok(ledger);
        }
        for line in BufReader::new(File::open(&path).map_err(failed)?).split(b'\n') {
            // A line that a crash has torn names no file that exists.
            let Ok(LedgerEntry { name, stamp }) = serde_json::from_slice(&line.map_err(failed)?) else {
                continue;
            };
            let is_below = Path::new(&name).components().all(|part| matches!(part, Component::Normal(_)));
            if is_below && out.join(&name).is_file() {
                ledger.files.entry(name).or_default().push(stamp);
            }
        }
        Ok(ledger)
    }

    /// The recorded paths, including those of changed files.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.files.keys().map(String::as_str)
    }

    fn owns(&self, name: &str) -> bool {
        let Some(stamps) = self.files.get(name) else { return false };
        let found = Stamp::read(&self.out.join(name));
        found.is_ok_and(|found| stamps.contains(&None) || stamps.contains(&Some(found)))
    }

    /// Whether nothing would be lost by giving `name` the content of `new`.
    pub fn may_write(&self, name: &str, new: Stamp) -> bool {
        let path = self.out.join(name);
        path.symlink_metadata().is_err() || self.owns(name) || Stamp::read(&path).is_ok_and(|old| old == new)
    }

    /// Removes a file if it is ours, and returns whether it was.
    pub fn remove(&self, name: &str) -> Result<bool> {
        let path = self.out.join(name);
        let is_ours = self.owns(name);
        if is_ours {
            remove(&path)?;
        } else if self.files.contains_key(name) && path.exists() {
            tracing::warn!(file = %path.display(), "kept an outdated file, because it has been modified");
        }
        Ok(is_ours)
    }

    /// Forgets the files that are gone or changed. Nothing may be recorded meanwhile.
    pub fn compact(out: &Path) -> Result<()> {
        if !Self::exists(out) {
            return Ok(());
        }
        let ledger = Self::load(out)?;
        let mut entries = Vec::new();
        for name in ledger.names().filter(|name| ledger.owns(name)) {
            entries.push(LedgerEntry { name: name.to_owned(), stamp: Some(Stamp::read(&out.join(name))?) });
        }
        replace(&out.join(FILE), |file| file.write_all(&encode(&entries)?))
    }
}

/// Each entry starts a new line, in case the last one was torn.
fn encode(entries: &[LedgerEntry]) -> io::Result<Vec<u8>> {
    let mut lines = Vec::new();
    for entry in entries {
        lines.push(b'\n');
        serde_json::to_writer(&mut lines, entry)?;
    }
    Ok(lines)
}
