//! The data directory: its lock, identity and layout.
//!
//! It contains `LOCK` (with the running process's pid), `IDENTITY`, `FLOOR` ([`crate::watermark`]), `db`, `snapshots`,
//! `spool` and `sinks`, `UNFINISHED` during a restore, and `PART` until a restored part has joined its cluster.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{ErrorKind, Read, Write},
    path::{Path, PathBuf},
};

use crate::{
    codec::{Decoder, Encoder},
    error::{Error, Result},
    file, layout,
};

pub(crate) const MAGIC: &[u8; 8] = b"DOLOMEID";
/// The file with the number of the last group, if the cluster has added any.
pub const GROUPS_FILE: &str = "GROUPS";

/// The format version of the directory, its rows and the identity file. Format 1 predates the first release and is not
/// supported.
const FORMAT: u32 = 2;
const PART: &str = "PART";
/// A larger identity file is garbage, not worth reading.
const MAX_IDENTITY_BYTES: u64 = 4096;

/// The owner of a data directory. Written once, before the node first participates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: u128,
    /// The node's UUID, generated at random for each new directory, so that a replaced disk is a new node.
    pub node_uuid: u128,
    /// The node's number in the cluster. Never reused for another directory.
    pub node_id: u64,
    /// The format of the release that created the directory.
    pub created_format: u32,
}

impl Identity {
    /// An identity created by this release. The caller generates `cluster` and `node_uuid`.
    pub fn new(cluster: u128, node_uuid: u128, node_id: u64) -> Self {
        Self { cluster, node_uuid, node_id, created_format: FORMAT }
    }

    fn encode(&self, format: u32) -> Vec<u8> {
        let mut encoder = Encoder::default();
        encoder.raw(MAGIC).uint(format.into());
        encoder.u128(self.cluster).u128(self.node_uuid).uint(self.node_id).uint(self.created_format.into());
        let mut bytes = encoder.finish();
        let checksum = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes
    }

    fn decode(path: &Path, bytes: &[u8]) -> Result<Self> {
        let place = format!("`{}`", path.display());
        // In every format the file begins with the magic and ends with the checksum of all before.
        let sound = bytes.split_last_chunk::<4>().filter(|(body, sum)| {
            body.starts_with(MAGIC) && crc32fast::hash(body) == u32::from_le_bytes(**sum)
        });
        let Some((body, _)) = sound else {
            return Err(Error::corrupt(place, "it is not an identity file, or its checksum does not match"));
        };
        let mut decoder = Decoder::new("IDENTITY", &body[MAGIC.len()..]);
        let found = decoder.uint32()?;
        if found != FORMAT {
            return Err(Error::UnknownFormat { place, found, known: FORMAT });
        }
        let identity = Self {
            cluster: decoder.u128()?,
            node_uuid: decoder.u128()?,
            node_id: decoder.uint()?,
            created_format: decoder.uint32()?,
        };
        decoder.finish()?;
        Ok(identity)
    }
}

/// A data directory in use by this process, until dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    identity: Option<Identity>,
    /// The open file holds the lock, which the kernel releases when the process exits.
    _lock: File,
}

impl DataDir {
    /// Locks the directory, creating it if necessary.
    ///
    /// # Errors
    /// [`Error::InUse`] if another process holds it, [`Error::UnknownFormat`] if a newer release wrote it,
    /// [`Error::Corrupt`] if its identity is corrupt, or missing although it has data.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self> {
        let path = path.into();
        crate::private::create_dir(&path).map_err(|error| Error::io("create", &path, error))?;
        let lock = lock(&path)?;
        let mut dir = Self { path, identity: None, _lock: lock };
        dir.identity = read_identity(&dir.path)?;
        dir.create_folders()?;
        Ok(dir)
    }

    fn folders(&self) -> [PathBuf; 4] {
        layout::FOLDERS.map(|name| self.path.join(name))
    }

    fn create_folders(&self) -> Result<()> {
        for folder in self.folders() {
            crate::private::create_dir(&folder).map_err(|error| Error::io("create", &folder, error))?;
        }
        file::sync_dir(&self.path)
    }

    /// Locks an unowned directory to create a node in it. Until [`complete`](Self::complete) it cannot be opened, even after
    /// a crash; calling this again starts over.
    ///
    /// # Errors
    /// As for [`open`](Self::open); if it belongs to a node; [`Error::Occupied`] if foreign files are in the way.
    pub fn begin(path: impl Into<PathBuf>) -> Result<Self> {
        let path = path.into();
        crate::private::create_dir(&path).map_err(|error| Error::io("create", &path, error))?;
        if !layout::is_claimed(&path) {
            check_vacant(&path)?;
        }
        let lock = lock(&path)?;
        if !is_unfinished(&path)
            && let Some(own) = read_identity(&path)?
        {
            return Err(taken(&path, own));
        }
        let dir = Self { path, identity: None, _lock: lock };
        if !is_unfinished(&dir.path) {
            check_vacant(&dir.path)?;
        }
        file::replace(&unfinished_file(&dir.path), b"a node is being made here\n")?;
        // The folders were empty when the first attempt began.
        for folder in dir.folders().into_iter().filter(|folder| folder.exists()) {
            fs::remove_dir_all(&folder).map_err(|error| Error::io("remove", &folder, error))?;
        }
        dir.remove_files()?;
        dir.create_folders()?;
        Ok(dir)
    }

    /// Finishes [`begin`](Self::begin) by assigning the identity. Durable on return. The contents must already be durable.
    pub fn complete(mut self, identity: Identity) -> Result<()> {
        self.set_identity(identity)?;
        remove_file(&unfinished_file(&self.path))?;
        file::sync_dir(&self.path)
    }

    /// As [`complete`](Self::complete), for data that gets its identity by joining a cluster. `description` is stored in
    /// [`part_file`](Self::part_file).
    pub fn complete_part(self, description: &[u8]) -> Result<()> {
        file::replace(&self.part_file(), description)?;
        remove_file(&unfinished_file(&self.path))?;
        file::sync_dir(&self.path)
    }

    /// The file that exists while the directory holds a part of a snapshot that no cluster has accepted yet.
    pub fn part_file(&self) -> PathBuf {
        self.path.join(PART)
    }

    /// Removes the [`part_file`](Self::part_file). Durable on return.
    pub fn accept_part(&self) -> Result<()> {
        remove_file(&self.part_file())?;
        file::sync_dir(&self.path)
    }

    /// Deletes a node's files under `path`, in any state, and leaves other files. `before` is first called with the
    /// directory of committed offsets. The identity is deleted last, so that a partly cleared directory is rejected;
    /// clearing again finishes the work.
    ///
    /// # Errors
    /// [`Error::InUse`] as for [`open`](Self::open), a failed deletion, or the error of `before`.
    pub fn clear(path: impl Into<PathBuf>, before: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
        let path = path.into();
        if !path.exists() {
            return Ok(());
        }
        let dir = Self { _lock: lock(&path)?, path, identity: None };
        layout::check_database(&dir.path)?;
        if dir.sinks().is_dir() {
            before(&dir.sinks())?;
        }
        layout::clear_folders(&dir.path)?;
        dir.remove_files()?;
        remove_file(&unfinished_file(&dir.path))?;
        file::sync_dir(&dir.path)
    }

    /// Deletes the files beside the folders, the identity last.
    fn remove_files(&self) -> Result<()> {
        remove_file(&self.part_file())?;
        remove_file(&self.path.join(GROUPS_FILE))?;
        remove_file(&self.floor())?;
        remove_file(&self.identity_file())?;
        file::sync_dir(&self.path)
    }

    /// Reads a directory's identity without locking it, for clients of the running node.
    ///
    /// # Errors
    /// As [`open`](Self::open), but never [`Error::InUse`].
    pub fn look(path: &Path) -> Result<Option<Identity>> {
        read_identity(path)
    }

    /// The directory's identity, or `None` if it is new.
    pub fn identity(&self) -> Option<Identity> {
        self.identity
    }

    /// Assigns a new directory to the given node. Durable on return. Call it after [`Watermark::create`] and before the
    /// engine is first opened: from then on a missing identity means corruption.
    ///
    /// [`Watermark::create`]: crate::watermark::Watermark::create
    pub fn set_identity(&mut self, identity: Identity) -> Result<()> {
        if let Some(own) = self.identity.filter(|own| *own != identity) {
            return Err(taken(&self.path, own));
        }
        file::replace(&self.identity_file(), &identity.encode(FORMAT))?;
        self.identity = Some(identity);
        Ok(())
    }

    /// The directory itself.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Where the engine keeps its files.
    pub fn db(&self) -> PathBuf {
        self.path.join("db")
    }

    /// Where snapshots are made and received.
    pub fn snapshots(&self) -> PathBuf {
        self.path.join("snapshots")
    }

    /// Where records wait for the sinks.
    pub fn spool(&self) -> PathBuf {
        self.path.join("spool")
    }

    /// The directory of the sinks' committed offsets.
    pub fn sinks(&self) -> PathBuf {
        self.path.join("sinks")
    }

    /// The file for [`crate::watermark::Watermark`].
    pub fn floor(&self) -> PathBuf {
        self.path.join("FLOOR")
    }

    fn identity_file(&self) -> PathBuf {
        identity_file(&self.path)
    }
}

fn identity_file(dir: &Path) -> PathBuf {
    dir.join("IDENTITY")
}

fn taken(dir: &Path, own: Identity) -> Error {
    Error::Engine(format!(
        "`{}` belongs to node {} already; use another --data-dir",
        dir.display(),
        own.node_id
    ))
}

/// The marker that exists while a node is being created.
fn unfinished_file(dir: &Path) -> PathBuf {
    dir.join("UNFINISHED")
}

fn is_unfinished(dir: &Path) -> bool {
    unfinished_file(dir).exists()
}

fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Error::io("remove", path, error)),
        _ => Ok(()),
    }
}

fn read_identity(dir: &Path) -> Result<Option<Identity>> {
    if is_unfinished(dir) {
        return Err(Error::corrupt(
            format!("`{}`", dir.display()),
            "the restore of a snapshot into it was interrupted",
        ));
    }
    let path = identity_file(dir);
    let mut bytes = Vec::new();
    match File::open(&path).and_then(|file| file.take(MAX_IDENTITY_BYTES).read_to_end(&mut bytes)) {
        Ok(_) => Identity::decode(&path, &bytes).map(Some),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            if holds_files(&dir.join("db"))? && !dir.join(PART).exists() {
                return Err(Error::corrupt(
                    format!("`{}`", dir.display()),
                    "it holds data, but its IDENTITY file is missing",
                ));
            }
            Ok(None)
        }
        Err(error) => Err(Error::io("read", path, error)),
    }
}

fn check_vacant(dir: &Path) -> Result<()> {
    for folder in layout::FOLDERS.map(|name| dir.join(name)) {
        if holds_files(&folder)? {
            return Err(Error::Occupied { path: folder });
        }
    }
    Ok(())
}

fn holds_files(dir: &Path) -> Result<bool> {
    match fs::read_dir(dir) {
        Ok(mut entries) => Ok(entries.next().is_some()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Error::io("list", dir, error)),
    }
}

fn lock(dir: &Path) -> Result<File> {
    layout::claim(dir)?;
    let path = dir.join("LOCK");
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(|error| Error::io("open", &path, error))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut text = String::new();
            // The pid is only for the error message, and may not be written yet.
            let _ = file.take(16).read_to_string(&mut text);
            return Err(Error::InUse { path: dir.to_owned(), pid: text.trim().parse().ok() });
        }
        Err(TryLockError::Error(error)) => return Err(Error::io("lock", path, error)),
    }
    file.set_len(0)
        .and_then(|()| writeln!(file, "{}", std::process::id()))
        .map_err(|error| Error::io("write", &path, error))?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_format_is_refused() {
        for format in [FORMAT - 1, FORMAT + 1] {
            let temporary = tempfile::tempdir().unwrap();
            let identity = Identity::new(1, 2, 3);
            fs::write(temporary.path().join("IDENTITY"), identity.encode(format)).unwrap();
            let error = DataDir::open(temporary.path()).unwrap_err();
            std::assert_matches!(error, Error::UnknownFormat { found, known: FORMAT, .. } if found == format,
                "{error}"
            );
        }
    }
}
