//! Gives an output directory one writer and one owner.
//!
//! The writer holds a file lock. The owner is a random id, stored in both the output directory and the data directory,
//! so either can be moved. Ownership ends when `pages.jsonl` is removed. Directories from 0.1.0 have no id; there the
//! content of `pages.jsonl` decides.

use std::{
    fs::{self, File, TryLockError},
    hash::{BuildHasher as _, RandomState},
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    path::{Path, PathBuf},
};

use dolomedes_storage::spool::{Spool, SpoolOptions};
use serde::{Deserialize, Serialize};

use crate::record::Envelope;
use crate::sink::{
    CommittedOffsets, Result, SinkError,
    files::{
        append::{Output, open_out, remove, replace},
        committed::Committed,
        pages,
    },
    warc,
};

const LOCK_FILE: &str = ".dolomedes-lock";
pub(crate) const OWNER_FILE: &str = ".dolomedes-owner";
/// The crawl's id, next to its committed offsets.
pub(crate) const ID_FILE: &str = "owner";
/// The id that all exports share, so that `--replace` can replace an earlier one.
const EXPORT_ID: &str = "export";
/// The `job` field in the records of `dolomedes crawl`.
const EMBEDDED_JOB: &str = "crawl";
/// Bytes read at a time when looking for the first record.
const READ_BYTES: usize = 1 << 20;

/// The content of the owner file, as JSON.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Owner {
    id: String,
    /// For error messages.
    description: String,
}

/// An output directory, locked against other writers until dropped.
#[derive(Debug)]
pub struct OutDir {
    path: PathBuf,
    owner: Option<Owner>,
    _lock: File,
}

impl OutDir {
    /// Creates the directory if needed and locks it.
    pub fn lock(out: &Path) -> Result<Self> {
        let path = open_out(out)?;
        let lock = File::options().append(true).create(true).open(path.join(LOCK_FILE));
        let lock = lock.map_err(|source| SinkError::io("write to the output directory", &path, source))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(refusal(&path, "another crawl or export is writing to it; choose another --out"));
            }
            // Some network file systems have no locks. The owner check still applies there.
            Err(TryLockError::Error(error)) => tracing::warn!(%error, "cannot lock the output directory"),
        }
        let unknown = || Owner { description: "another crawl".to_owned(), ..Owner::default() };
        let owner = read(&path.join(OWNER_FILE))?
            .filter(|_| path.join(pages::FILE).exists())
            .map(|text| serde_json::from_str(&text).unwrap_or_else(|_| unknown()));
        Ok(Self { path, owner, _lock: lock })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Refuses a directory that belongs to anyone but the crawl of `offsets`. Returns whether the directory is known to be
    /// this crawl's; if not, it has no owner, and any records in it are foreign.
    pub(crate) fn check_crawl(&self, offsets: &CommittedOffsets) -> Result<bool> {
        let id = read(&offsets.dir().join(ID_FILE))?;
        let owned = self.owner.as_ref().is_some_and(|owner| Some(&owner.id) == id.as_ref());
        let committed = offsets.load(pages::NAME)?.unwrap_or_default();
        let uncommitted = committed.files.first().is_some_and(|file| file.bytes == 0) && self.has_records();
        let wrote_it = if uncommitted {
            self.wrote_uncommitted(offsets, &committed)?.unwrap_or(owned)
        } else {
            committed
                .files
                .first()
                .is_some_and(|file| file.bytes > 0 && Output::matches(&self.path, file, &committed))
        };
        match &self.owner {
            _ if wrote_it => self.follow_move(offsets, &committed).map(|()| true),
            Some(owner) if !owned => Err(self.owned_by(&owner.description)),
            _ if uncommitted => Err(self.foreign()),
            Some(_) => self.follow_move(offsets, &committed).map(|()| true),
            None => Ok(false),
        }
    }

    /// Before its first commit a crawl has no checksum to recognize its file by, but every record that it wrote is still
    /// in its spool. `None` if the spool cannot be read.
    fn wrote_uncommitted(&self, offsets: &CommittedOffsets, committed: &Committed) -> Result<Option<bool>> {
        let line = self.first_line()?;
        // After a power failure, unsynced data can read as zeros.
        let start = line.split(|byte| matches!(byte, 0 | b'\n')).next().unwrap_or_default();
        if start.is_empty() {
            return Ok((self.owner.is_none() && Path::new(&committed.out) == self.path).then_some(true));
        }
        Ok(spool_has(&offsets.dir().with_file_name("spool"), start))
    }

    /// Updates the offsets after the directory was moved: a file with no committed bytes is only recognized by its
    /// path.
    fn follow_move(&self, offsets: &CommittedOffsets, pages: &Committed) -> Result<()> {
        let out = self.path.display().to_string();
        for name in [
            crate::sink::LinesFile::Items.name(),
            crate::sink::LinesFile::Gone.name(),
            crate::sink::LinesFile::Skipped.name(),
            warc::NAME,
            pages::NAME,
        ] {
            if let Some(committed) = offsets
                .load_active(name)?
                .filter(|committed| committed.out == pages.out && committed.out != out)
            {
                offsets.store(name, &Committed { out: out.clone(), ..committed })?;
            }
        }
        Ok(())
    }

    /// Records the crawl of `offsets` as the owner.
    pub(crate) fn claim_for_crawl(&self, offsets: &CommittedOffsets) -> Result<()> {
        let id_file = offsets.dir().join(ID_FILE);
        let id = match read(&id_file)? {
            Some(id) => id,
            None => {
                let id = format!("{:016x}", RandomState::new().hash_one(&id_file));
                replace(&id_file, |file| file.write_all(id.as_bytes()))?;
                id
            }
        };
        let data_dir = offsets.dir().parent().unwrap_or(offsets.dir());
        self.claim(id, format!("the crawl with the data directory `{}`", data_dir.display()))
    }

    /// Records an export of `job` as the owner. Refuses the directory of a crawl.
    pub fn claim_for_export(&self, job: &str) -> Result<()> {
        match &self.owner {
            Some(owner) if owner.id != EXPORT_ID => return Err(self.owned_by(&owner.description)),
            None if self.has_records() => {
                let first: serde_json::Value =
                    serde_json::from_slice(&self.first_line()?).unwrap_or_default();
                if first["job"] == EMBEDDED_JOB && job != EMBEDDED_JOB {
                    return Err(self.owned_by("a crawl"));
                }
            }
            _ => {}
        }
        self.claim(EXPORT_ID.to_owned(), format!("an export of the job `{job}`"))
    }

    fn claim(&self, id: String, description: String) -> Result<()> {
        let owner = Owner { id, description };
        if self.owner.as_ref() == Some(&owner) {
            return Ok(());
        }
        replace(&self.path.join(OWNER_FILE), |file| file.write_all(&serde_json::to_vec(&owner)?))
    }

    /// Ends the ownership of the crawl of `offsets`.
    pub(crate) fn release(self, offsets: &CommittedOffsets) -> Result<()> {
        remove(&self.path.join(OWNER_FILE))?;
        remove(&offsets.dir().join(ID_FILE))
    }

    /// Whether the directory names the crawl of `offsets` as its owner, even if its records are gone.
    pub(crate) fn was_claimed_by(&self, offsets: &CommittedOffsets) -> Result<bool> {
        let owner =
            read(&self.path.join(OWNER_FILE))?.and_then(|text| serde_json::from_str::<Owner>(&text).ok());
        Ok(owner.zip(read(&offsets.dir().join(ID_FILE))?).is_some_and(|(owner, id)| owner.id == id))
    }

    pub(crate) fn has_records(&self) -> bool {
        fs::metadata(self.path.join(pages::FILE)).is_ok_and(|file| file.is_file() && file.len() > 0)
    }

    pub(crate) fn foreign(&self) -> SinkError {
        SinkError::Foreign { path: self.path.join(pages::FILE) }
    }

    fn owned_by(&self, owner: &str) -> SinkError {
        let remedy = "choose another --out, or delete the directory if you no longer need it";
        refusal(&self.path, &format!("it belongs to {owner}; {remedy}"))
    }

    fn first_line(&self) -> Result<Vec<u8>> {
        let (path, mut line) = (self.path.join(pages::FILE), Vec::new());
        File::open(&path)
            .and_then(|file| BufReader::new(file.take(READ_BYTES as u64)).read_until(b'\n', &mut line))
            .map_err(|source| SinkError::io("read", &path, source))?;
        Ok(line)
    }
}

/// Whether the line of a record in the spool at `dir` begins with `start`.
fn spool_has(dir: &Path, start: &[u8]) -> Option<bool> {
    let (spool, _) = dir.is_dir().then(|| Spool::open(dir, SpoolOptions::default()))?.ok()?;
    let mut reader = spool.reader();
    let mut next = reader.first_seq();
    while next <= spool.last_seq() {
        let entries = reader.read(next, spool.last_seq(), READ_BYTES).ok()?;
        next = entries.last()?.seq + 1;
        for entry in entries {
            if Envelope::decode(&entry.body).ok()?.0.line.starts_with(start) {
                return Some(true);
            }
        }
    }
    Some(false)
}

/// Identifies the spool of the crawl of `offsets`. Has 48 bits, which any JSON reader keeps exact.
pub(crate) fn stream_id(offsets: &CommittedOffsets) -> Result<i64> {
    let path = offsets.dir().join(ID_FILE);
    let id = fs::read(&path).map_err(|source| SinkError::io("read", &path, source))?;
    Ok((xxhash_rust::xxh3::xxh3_64(&id) >> 16).cast_signed())
}

pub(crate) fn read(path: &Path) -> Result<Option<String>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy_owned(bytes))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(SinkError::io("read", path, source)),
    }
}

fn refusal(out: &Path, reason: &str) -> SinkError {
    SinkError::io("use the output directory", out, io::Error::other(reason))
}
