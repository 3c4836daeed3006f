//! Append-only output files that resume at a committed offset, and helpers for durable file operations.

#![expect(clippy::disallowed_methods, reason = "files that an offset or the ledger records")]

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{FileExt, MetadataExt as _},
    path::{Path, PathBuf},
};

use dolomedes_storage::file::{replace_via, sync_parent};

use super::committed::{Committed, CommittedFile};
use crate::{
    record::Payload,
    sink::{Ledger, LedgerEntry, Result, SinkError, Stamp},
};

/// Bytes collected before they are written.
const BUFFER: usize = 256 << 10;
/// The number of bytes before the committed offset that are verified when a file is reopened.
pub(crate) const TAIL: u64 = 4096;

/// An append-only file with a buffer. Dropping it loses the buffer, as a crash does.
#[derive(Debug)]
pub(crate) struct Output {
    path: PathBuf,
    file: File,
    buffer: Vec<u8>,
    bytes: u64,
}

impl Output {
    /// Creates a file. It must not exist, unless it is empty and `adopt_empty` is set.
    pub(crate) fn create(path: &Path, adopt_empty: bool) -> Result<Self> {
        refuse_foreign(path, adopt_empty)?;
        let file = open(path, true)?;
        Ok(Self::new(path, file, 0))
    }

    /// Opens a file below `out` and truncates it to its committed length.
    pub(crate) fn resume(out: &Path, expected: &CommittedFile, committed: &Committed) -> Result<Self> {
        // A new file is listed in the offset before it is created.
        let (output, found) = Self::check(out, expected, committed, expected.bytes == 0)?;
        if found > expected.bytes {
            let path = &output.path;
            tracing::info!(file = %path.display(), bytes = found - expected.bytes, "truncated to the committed offset");
            output.file.set_len(expected.bytes).map_err(|source| SinkError::io("truncate", path, source))?;
        }
        Ok(output)
    }

    /// Whether the file below `out` matches its committed state.
    pub(crate) fn matches(out: &Path, expected: &CommittedFile, committed: &Committed) -> bool {
        Self::check(out, expected, committed, false).is_ok()
    }

    fn check(
        out: &Path,
        expected: &CommittedFile,
        committed: &Committed,
        create: bool,
    ) -> Result<(Self, u64)> {
        let path = out.join(&expected.name);
        let file = match open(&path, create) {
            Err(SinkError::Storage(dolomedes_storage::Error::Io { source, .. }))
                if source.kind() == io::ErrorKind::NotFound =>
            {
                return Err(SinkError::Missing {
                    path,
                    delivered: committed.seq,
                    written_to: committed.out.clone().into(),
                });
            }
            other => other?,
        };
        let found =
            file.metadata().map_err(|source| SinkError::io("read the metadata of", &path, source))?.len();
        if found < expected.bytes {
            return Err(SinkError::Shortened { path, found, expected: expected.bytes });
        }
        // An empty file has no checksum to identify it.
        if expected.bytes == 0 && found > 0 && Path::new(&committed.out) != out {
            return Err(SinkError::Foreign { path });
        }
        let output = Self::new(&path, file, expected.bytes);
        if output.tail_crc()? != expected.tail_crc {
            return Err(SinkError::Changed { path, expected: expected.bytes });
        }
        Ok((output, found))
    }

    fn new(path: &Path, file: File, bytes: u64) -> Self {
        Self { path: path.to_path_buf(), file, buffer: Vec::with_capacity(BUFFER), bytes }
    }

    /// Bytes of the file, buffered ones included.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<()> {
        self.bytes += bytes.len() as u64;
        if self.buffer.len() + bytes.len() > BUFFER {
            self.flush()?;
        }
        if bytes.len() >= BUFFER {
            return self.write_out(bytes);
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    pub(crate) fn sync(&mut self) -> Result<()> {
        self.flush()?;
        self.file.sync_data().map_err(|source| SinkError::io("sync", &self.path, source))?;
        self.check_intact()
    }

    /// Writes to an open file still succeed after it is deleted, replaced or truncated. Moving it is harmless.
    fn check_intact(&self) -> Result<()> {
        let found = self
            .file
            .metadata()
            .map_err(|source| SinkError::io("read the metadata of", &self.path, source))?;
        let fate = match found.nlink() {
            0 => "deleted or replaced",
            _ if found.len() != self.bytes => "modified",
            _ => return Ok(()),
        };
        let cause = format!("it was {fate} while the crawl was writing it; start over with --fresh");
        Err(SinkError::io("write to", &self.path, io::Error::other(cause)))
    }

    /// The file's entry in a committed offset. Call it after [`sync`](Self::sync).
    pub(crate) fn committed_file(&self, name: String) -> Result<CommittedFile> {
        Ok(CommittedFile { name, bytes: self.bytes, tail_crc: self.tail_crc()? })
    }

    fn flush(&mut self) -> Result<()> {
        let buffer = std::mem::take(&mut self.buffer);
        self.write_out(&buffer)?;
        self.buffer = buffer;
        self.buffer.clear();
        Ok(())
    }

    fn write_out(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write_all(bytes).map_err(|source| SinkError::io("write to", &self.path, source))
    }

    fn tail_crc(&self) -> Result<u32> {
        let from = self.bytes.saturating_sub(TAIL);
        let mut tail = vec![0; (self.bytes - from) as usize];
        self.file
            .read_exact_at(&mut tail, from)
            .map_err(|source| SinkError::io("read back", &self.path, source))?;
        Ok(crc32fast::hash(&tail))
    }
}

fn open(path: &Path, create: bool) -> Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).append(true).create(create);
    options.open(path).map_err(|source| SinkError::io("open for writing", path, source))
}

/// Fails if `path` exists, unless it is an empty file and `allow_empty` is set.
pub(crate) fn refuse_foreign(path: &Path, allow_empty: bool) -> Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(source) => Err(SinkError::io("read the metadata of", path, source)),
        Ok(found) if allow_empty && found.is_file() && found.len() == 0 => Ok(()),
        Ok(_) => Err(SinkError::Foreign { path: path.to_path_buf() }),
    }
}

/// Creates the directory `out` if needed, and returns its absolute path.
pub(crate) fn open_out(out: &Path) -> Result<PathBuf> {
    create_dir(out)?;
    fs::canonicalize(out).map_err(|source| SinkError::io("resolve", out, source))
}

/// Creates the directory `dir` if needed, durably.
pub(crate) fn create_dir(dir: &Path) -> Result<()> {
    dolomedes_storage::file::create_dirs(dir)
        .map_err(|source| SinkError::io("create the directory", dir, source))
}

/// Replaces the file at `path` atomically and durably.
pub(crate) fn replace(path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> Result<()> {
    replace_via(path, &path.with_added_extension("dolomedes-new"), write)?;
    Ok(())
}

/// Creates the directories that lead to the file `name` below `out`, durably.
pub(crate) fn create_parents(out: &Path, name: &str) -> Result<()> {
    out.join(name).parent().map_or(Ok(()), create_dir)
}

/// Removes a file that an offset or the ledger records as ours, if it exists.
pub(crate) fn remove(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(SinkError::io("remove", path, error)),
        _ => Ok(()),
    }
}

/// Records the file `name` below `out` in the ledger, and writes it.
pub(crate) fn publish(out: &Path, name: &str, sink: &str, bytes: &[u8]) -> Result<()> {
    let path = out.join(name);
    let stamp = Stamp::of(bytes);
    if path.exists() && !Ledger::load(out)?.may_write(name, stamp) {
        return Err(SinkError::Foreign { path });
    }
    create_dir(out)?;
    Ledger::record(out, &[LedgerEntry { name: name.to_owned(), stamp: Some(stamp) }])?;
    write_whole(out, name, sink, Payload::Inline(bytes))
}

/// Writes a file that is named after its content, unless it exists. Such a file is never replaced or removed.
pub(crate) fn publish_once(out: &Path, name: &str, sink: &str, content: Payload<'_>) -> Result<()> {
    let path = out.join(name);
    let Ok(found) = path.metadata() else { return write_whole(out, name, sink, content) };
    if found.len() != content.len() {
        tracing::warn!(file = %path.display(), "kept a download that has been modified");
    }
    Ok(())
}

/// Writes the file `name` below `out` atomically and durably. It is staged directly in `out` under the name of `sink`,
/// where a reader of the target directory cannot see it.
fn write_whole(out: &Path, name: &str, sink: &str, content: Payload<'_>) -> Result<()> {
    create_parents(out, name)?;
    let (path, staged) = (out.join(name), out.join(format!(".dolomedes-{sink}")));
    let write = || -> io::Result<()> {
        let mut file = File::create(&staged)?;
        match content {
            Payload::Inline(bytes) => file.write_all(bytes)?,
            Payload::Attached(_) => {
                io::copy(&mut io::BufReader::with_capacity(BUFFER, content.reader()?), &mut file)?;
            }
        }
        file.sync_all()?;
        fs::rename(&staged, &path)
    };
    write().map_err(|source| SinkError::io("write", &path, source))?;
    Ok(sync_parent(&path)?)
}

/// All files in `dir` and its subdirectories; none if it does not exist.
pub fn files_below(dir: &Path) -> Result<Vec<PathBuf>> {
    let failed = |source| SinkError::io("list the directory", dir, source);
    let mut files = Vec::new();
    if !dir.is_dir() {
        return Ok(files);
    }
    for entry in fs::read_dir(dir).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if entry.file_type().map_err(failed)?.is_dir() {
            files.extend(files_below(&entry.path())?);
        } else {
            files.push(entry.path());
        }
    }
    Ok(files)
}
