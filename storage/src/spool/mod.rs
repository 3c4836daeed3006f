//! The spool: a write-ahead log that keeps records until they are delivered. It is a directory of segment files.
//! Records are opaque, numbered from 1 without gaps, and deleted only when released.
//!
//! One thread appends ([`Spool`]) while others read and release ([`SpoolReader`]). All calls block on the disk. After a
//! failed write or sync, appends and syncs fail until the spool is reopened, because the state on disk is unknown.

mod attachment;
mod reader;
mod recovery;
mod segment;
#[cfg(test)]
mod tests;

use std::{
    collections::VecDeque,
    fmt,
    fs::{self, File, OpenOptions},
    hash::{BuildHasher, Hasher, RandomState},
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

pub use attachment::NewAttachment;
use reader::{Shared, Span, State, file_name};
pub use reader::{SpoolEntry, SpoolHold, SpoolReader};
use segment::{HEADER, Header, RECORD_HEADER};

use crate::{Error, Result, file::sync_dir};

/// Sizes of a spool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpoolOptions {
    /// A segment is closed when the next record would make it longer than this. Default 64 MiB.
    pub segment_bytes: u64,
    /// The total size at which the spool [is full](Spool::is_full). Default 1 GiB.
    pub max_bytes: u64,
    /// Appended bytes collected in memory between writes. Default 256 KiB, which stays in the CPU cache.
    pub buffer_bytes: usize,
}

impl Default for SpoolOptions {
    fn default() -> Self {
        Self { segment_bytes: 64 << 20, max_bytes: 1 << 30, buffer_bytes: 256 << 10 }
    }
}

/// The result of recovery by [`Spool::open`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The oldest readable record, or `last_seq + 1` if there is none.
    pub first_seq: u64,
    /// The newest record, or 0 if there never was one.
    pub last_seq: u64,
    /// Bytes of a torn last write that were cut off. None of them had been synced.
    pub cut_bytes: u64,
}

/// The file that the spool appends to. Tests implement it to inject disk failures.
pub trait SegmentFile: Send {
    /// Appends all of `bytes`.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Returns when all appended bytes are on stable storage.
    fn sync(&mut self) -> io::Result<()>;
}

impl SegmentFile for File {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }
}

/// Wraps each segment that is opened for appending.
pub type Wrap = Box<dyn Fn(File) -> Box<dyn SegmentFile> + Send>;

/// The writer of a spool. The data directory's lock ensures that there is only one.
pub struct Spool {
    shared: Arc<Shared>,
    options: SpoolOptions,
    wrap: Wrap,
    file: Box<dyn SegmentFile>,
    header: Header,
    /// The size of the current segment, including buffered bytes.
    segment_bytes: u64,
    buffer: Vec<u8>,
    next: u64,
    synced: u64,
    failed: bool,
}

impl fmt::Debug for Spool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spool")
            .field("dir", &self.shared.dir)
            .field("next", &self.next)
            .field("synced", &self.synced)
            .field("failed", &self.failed)
            .finish_non_exhaustive()
    }
}

impl Spool {
    /// Opens or creates the spool in `dir`. Verifies every record, truncates a torn write in the last segment, and
    /// syncs the rest.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a synced record is damaged: one in an older segment, or one that a later record lists as
    /// synced. [`Error::UnknownFormat`] for segments of a newer release.
    pub fn open(dir: &Path, options: SpoolOptions) -> Result<(Self, Recovered)> {
        Self::open_with(dir, options, Box::new(|file| Box::new(file)))
    }

    /// As [`open`](Self::open), but appends through `wrap`.
    pub fn open_with(dir: &Path, options: SpoolOptions, wrap: Wrap) -> Result<(Self, Recovered)> {
        // The last segment cannot be released, so it must be smaller than a full spool.
        let segment_bytes = options.segment_bytes.min(options.max_bytes / 4).max(1);
        let options = SpoolOptions { segment_bytes, ..options };
        crate::file::create_dirs(dir).map_err(|source| Error::io("create the directory", dir, source))?;
        let mut state = State::default();
        let mut cut_bytes = 0;
        let firsts = list_segments(dir)?;
        for (at, &first) in firsts.iter().enumerate() {
            let path = dir.join(file_name(first));
            let is_last = at + 1 == firsts.len();
            if at > 0 && first != state.last_seq + 1 {
                return Err(Error::corrupt(
                    format!("the spool `{}`", dir.display()),
                    format!("records {} to {} are missing", state.last_seq + 1, first.saturating_sub(1)),
                ));
            }
            let checked = if is_last {
                recovery::recover_last(&path, first)?
            } else {
                recovery::check_closed(&path, first)?
            };
            state.last_seq = checked.last;
            state.total_bytes += checked.span.bytes;
            state.segments.push_back(checked.span);
            cut_bytes = checked.cut;
        }
        let (file, span) = match state.segments.back().copied() {
            Some(span) => (reopen(&dir.join(file_name(span.first)))?, span),
            None => {
                let (file, span) = create_segment(dir, 1)?;
                state.segments = VecDeque::from([span]);
                state.total_bytes = span.bytes;
                (file, span)
            }
        };
        state.attachments = attachment::recover(dir, state.last_seq)?;
        state.total_bytes += state.attachments.iter().map(|kept| kept.bytes).sum::<u64>();
        state.synced_upto = state.last_seq;
        let recovered = Recovered {
            first_seq: state.segments.front().map_or(1, |span| span.first),
            last_seq: state.last_seq,
            cut_bytes,
        };
        state.released_upto = recovered.first_seq.saturating_sub(1);
        let spool = Self {
            options,
            file: wrap(file),
            wrap,
            header: Header { first: span.first, salt: span.salt },
            segment_bytes: span.bytes,
            buffer: Vec::with_capacity(options.buffer_bytes),
            next: recovered.last_seq + 1,
            synced: recovered.last_seq,
            failed: false,
            shared: Shared::new(dir, state),
        };
        Ok((spool, recovered))
    }

    /// Appends a record and returns its sequence number. It is durable after the next [`sync`](Self::sync) only.
    ///
    /// # Errors
    /// As for [`sync`](Self::sync); also for a body above 512 MiB, which leaves the spool as it was.
    pub fn append(&mut self, body: &[u8]) -> Result<u64> {
        self.check_usable()?;
        if body.len() > segment::MAX_BODY {
            let source = io::Error::new(io::ErrorKind::InvalidInput, "the record exceeds 512 MiB");
            return Err(Error::io("append to the spool", &self.shared.dir, source));
        }
        let size = (RECORD_HEADER + body.len()) as u64;
        if self.segment_bytes > HEADER as u64 && self.segment_bytes + size > self.options.segment_bytes {
            self.rotate()?;
        }
        let seq = self.next;
        segment::push_record(&mut self.buffer, self.header.salt, seq, self.synced, body);
        self.next += 1;
        self.segment_bytes += size;
        {
            let mut state = self.shared.state.lock();
            state.total_bytes += size;
            state.last_seq = seq;
        }
        if self.buffer.len() >= self.options.buffer_bytes {
            self.flush()?;
        }
        Ok(seq)
    }

    /// Makes `file` the attachment of the record that is appended next. It counts towards the spool's size.
    pub fn attach(&mut self, file: &NewAttachment) -> Result<()> {
        self.check_usable()?;
        let dir = &self.shared.dir;
        let bytes = file.keep(dir, self.next).map_err(|source| Error::io("add a file to", dir, source))?;
        sync_dir(dir)?;
        let mut state = self.shared.state.lock();
        state.attachments.push_back(attachment::Kept { seq: self.next, bytes });
        state.total_bytes += bytes;
        Ok(())
    }

    /// Returns when every appended record is on stable storage (one `fdatasync`; none if there is nothing to do), with
    /// the sequence number of the newest.
    ///
    /// # Errors
    /// [`Error::Full`] or [`Error::Io`]. The spool is unusable then and must be opened again: the kernel may have dropped
    /// what it failed to write, so nothing is retried. Records synced before are safe.
    pub fn sync(&mut self) -> Result<u64> {
        self.check_usable()?;
        if self.synced < self.last_seq() {
            self.flush()?;
            if let Err(source) = self.file.sync() {
                self.drop_unsynced();
                return Err(self.fail("sync the segment", source));
            }
            self.synced = self.last_seq();
            let mut state = self.shared.state.lock();
            state.synced_upto = self.synced;
            if let Some(span) = state.segments.back_mut() {
                span.bytes = self.segment_bytes;
            }
        }
        Ok(self.synced)
    }

    /// The newest record's sequence number; 0 before the first.
    pub fn last_seq(&self) -> u64 {
        self.next - 1
    }

    /// The newest sequence number on stable storage.
    pub fn synced_upto(&self) -> u64 {
        self.synced
    }

    /// Whether the spool has reached its size limit and has unreleased records. Appends still succeed: the caller stops
    /// taking new work, so only work in flight exceeds the limit.
    pub fn is_full(&self) -> bool {
        self.shared.is_full(self.options.max_bytes)
    }

    /// Creates a reader.
    pub fn reader(&self) -> SpoolReader {
        SpoolReader::new(Arc::clone(&self.shared))
    }

    /// Deletes the segments that hold only records up to `upto`.
    pub fn release(&mut self, upto: u64) -> Result<()> {
        self.shared.release(upto)
    }

    /// As [`release`](Self::release), but also deletes the last segment if all its records are released.
    pub fn trim(&mut self, upto: u64) -> Result<()> {
        if upto >= self.last_seq() && self.segment_bytes > HEADER as u64 {
            self.rotate()?;
        }
        self.release(upto)
    }

    /// Keeps the records above `upto` until the hold has released them too.
    pub fn hold(&self, upto: u64) -> SpoolHold {
        let mut state = self.shared.state.lock();
        state.holds.push(upto);
        SpoolHold { shared: Arc::clone(&self.shared), index: state.holds.len() - 1 }
    }

    fn check_usable(&self) -> Result<()> {
        if self.failed {
            let source = io::Error::other("an earlier write failed; restart to recover");
            return Err(Error::io("use the spool", &self.shared.dir, source));
        }
        Ok(())
    }

    fn fail(&mut self, action: &'static str, source: io::Error) -> Error {
        self.failed = true;
        Error::io(action, self.shared.path(self.header.first), source)
    }

    /// Cuts off what a failed sync did not write, if the disk still allows it. Once those pages leave the cache, reading them
    /// can fail until the next reboot.
    fn drop_unsynced(&self) {
        let Some(synced) = self.shared.state.lock().segments.back().copied() else { return };
        if let Ok(file) = reopen(&self.shared.path(synced.first)) {
            let _ = file.set_len(synced.bytes);
        }
    }

    fn flush(&mut self) -> Result<()> {
        if let Err(source) = self.file.append(&self.buffer) {
            return Err(self.fail("write to the segment", source));
        }
        self.buffer.clear();
        // One huge record should not keep its memory for ever.
        self.buffer.shrink_to(self.options.buffer_bytes.saturating_mul(4));
        Ok(())
    }

    fn rotate(&mut self) -> Result<()> {
        // Synced first: only the last segment may have a torn end.
        self.sync()?;
        match create_segment(&self.shared.dir, self.next) {
            Ok((file, span)) => {
                self.file = (self.wrap)(file);
                self.header = Header { first: span.first, salt: span.salt };
                self.segment_bytes = span.bytes;
                let mut state = self.shared.state.lock();
                state.total_bytes += span.bytes;
                state.segments.push_back(span);
                Ok(())
            }
            Err(error) => {
                self.failed = true;
                Err(error)
            }
        }
    }
}

fn reopen(path: &Path) -> Result<File> {
    OpenOptions::new().append(true).open(path).map_err(|source| Error::io("open the segment", path, source))
}

/// Creates an empty segment. It is renamed once its header is durable, so that no segment has a torn header.
fn create_segment(dir: &Path, first: u64) -> Result<(File, Span)> {
    let path = dir.join(file_name(first));
    let temporary = temporary_path(&path);
    let salt = RandomState::new().build_hasher().finish() as u32;
    let write = |file: &mut File| file.write_all(&Header { first, salt }.encode());
    let file = crate::file::replace_via(&path, &temporary, write)?;
    Ok((file, Span { first, salt, bytes: HEADER as u64 }))
}

fn temporary_path(path: &Path) -> PathBuf {
    path.with_extension("spool-new")
}

/// The first sequence number of each segment in `dir`, ascending. Removes temporary files left by a crash.
fn list_segments(dir: &Path) -> Result<Vec<u64>> {
    let list = || -> io::Result<Vec<u64>> {
        let mut firsts = Vec::new();
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            let Some(name) = path.file_name().and_then(|name| name.to_str()) else { continue };
            if name.ends_with(".spool-new") {
                fs::remove_file(&path)?;
            } else if let Some(first) = name.strip_suffix(".spool").and_then(|stem| stem.parse().ok())
                && name == file_name(first)
            {
                firsts.push(first);
            }
        }
        firsts.sort_unstable();
        Ok(firsts)
    };
    list().map_err(|source| Error::io("list the directory", dir, source))
}
