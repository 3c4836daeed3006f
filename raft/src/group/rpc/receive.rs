//! Receives a snapshot, one at a time per group. Each chunk is verified and stored as a file, so a transfer can resume
//! after a crash or a leader change.
//!
//! Layout: `<snapshots>/r<group>-<term>-<index>/<number>` holds a checksum and the chunk.

use std::{
    fs,
    path::{Path, PathBuf},
};

use dolomedes_storage::{Error, Result};

use super::{
    super::{
        chunks::{self, ChunkCursor},
        snapshot::SnapshotData,
        types::SnapshotMeta,
    },
    wire::Chunk,
};

/// A partly received snapshot.
pub(super) struct Transfer {
    pub(super) meta: SnapshotMeta,
    dir: PathBuf,
    pub(super) next: u64,
    pub(super) after: Option<ChunkCursor>,
}

impl Transfer {
    /// Starts or resumes a transfer, and removes the chunks of other snapshots. Blocks.
    pub(super) fn begin(root: &Path, group: u32, meta: SnapshotMeta) -> Result<Self> {
        let name = match meta.last_log_id {
            Some(last) => format!("r{group}-{}-{}", last.leader_id.term, last.index),
            None => format!("r{group}-none"),
        };
        remove_chunks(root, group, Some(&name))?;
        let dir = root.join(name);
        fs::create_dir_all(&dir).map_err(|error| Error::io("create directory", &dir, error))?;
        let mut transfer = Self { meta, dir, next: 0, after: None };
        while let Some(place) = transfer.found()? {
            transfer.after = Some(place);
            transfer.next += 1;
        }
        Ok(transfer)
    }

    /// The cursor after the next chunk, if that chunk is stored and intact.
    fn found(&self) -> Result<Option<ChunkCursor>> {
        let path = path(&self.dir, self.next);
        match read(&path) {
            Ok(rows) => Ok(self.check(&rows).ok()),
            Err(Error::Corrupt { .. }) => Ok(None),
            Err(_) if !path.exists() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Checks that `rows` follow the received ones, and returns the new cursor.
    fn check(&self, rows: &[u8]) -> std::result::Result<ChunkCursor, String> {
        let (family, rows) = chunks::decode(rows).map_err(|error| error.to_string())?;
        let (Some((first, _)), Some((last, _))) = (rows.first(), rows.last()) else {
            return Err("a chunk is empty".to_owned());
        };
        let follows = self.after.as_ref().is_none_or(|(before, key)| (*before, &key[..]) < (family, first));
        if !follows {
            return Err("a chunk is out of order".to_owned());
        }
        Ok((family, last.clone().into()))
    }

    /// Stores a chunk if it is the next one. Blocks.
    ///
    /// # Errors
    /// If it is corrupt or cannot be written.
    pub(super) fn take(&mut self, chunk: &Chunk) -> std::result::Result<(), String> {
        if chunk.number != self.next {
            return Ok(());
        }
        if crc32fast::hash(&chunk.rows) != chunk.checksum {
            return Err("the checksum of a chunk does not match".to_owned());
        }
        let place = self.check(&chunk.rows)?;
        let (aside, path) = (self.dir.join("new"), path(&self.dir, self.next));
        let bytes = [&chunk.checksum.to_le_bytes()[..], &chunk.rows].concat();
        fs::write(&aside, bytes)
            .and_then(|()| fs::rename(&aside, &path))
            .map_err(|error| Error::io("write", &path, error).to_string())?;
        self.after = Some(place);
        self.next += 1;
        Ok(())
    }

    /// Whether it is the snapshot that ends with entry `last`.
    pub(super) fn covers(&self, last: u64) -> bool {
        self.meta.last_log_id.is_some_and(|id| id.index == last)
    }

    /// The complete snapshot. Its files are removed when the last handle is dropped.
    pub(super) fn finished(self) -> (SnapshotMeta, SnapshotData) {
        (self.meta, SnapshotData::received(self.dir, self.next))
    }
}

/// Removes the chunks that were received for `group`, except for those in the directory `keep`. Blocks.
pub(super) fn remove_chunks(root: &Path, group: u32, keep: Option<&str>) -> Result<()> {
    fs::create_dir_all(root).map_err(|error| Error::io("create directory", root, error))?;
    let prefix = format!("r{group}-");
    for entry in fs::read_dir(root).map_err(|error| Error::io("list", root, error))? {
        let entry = entry.map_err(|error| Error::io("list", root, error))?;
        let found = entry.file_name();
        if found.to_str().is_some_and(|found| found.starts_with(&prefix) && Some(found) != keep) {
            fs::remove_dir_all(entry.path()).map_err(|error| Error::io("remove", entry.path(), error))?;
        }
    }
    Ok(())
}

fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(number.to_string())
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let bytes = fs::read(path).map_err(|error| Error::io("read", path, error))?;
    let damaged = |why: &str| Error::corrupt(path.display().to_string(), why.to_owned());
    let (sum, rows) = bytes.split_first_chunk::<4>().ok_or_else(|| damaged("it is too short"))?;
    if u32::from_le_bytes(*sum) != crc32fast::hash(rows) {
        return Err(damaged("the checksum does not match"));
    }
    Ok(rows.to_vec())
}

/// Reads chunk `number` from `dir`.
pub(in crate::group) fn read_chunk(dir: &Path, number: u64) -> Result<Vec<u8>> {
    read(&path(dir, number))
}
