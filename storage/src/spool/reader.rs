//! Reads and releases spool records while another thread appends. Only synced bytes are read, so a reader never sees a
//! partial write.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;

use super::{
    attachment::{self, Kept},
    segment::{self, HEADER, RECORD_HEADER},
};
use crate::{Error, Result};

/// A record read back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpoolEntry {
    /// Its sequence number.
    pub seq: u64,
    /// Its body. Shares a buffer with its neighbours; copy it to keep it for long.
    pub body: Bytes,
}

/// The synced part of a segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) first: u64,
    pub(super) salt: u32,
    pub(super) bytes: u64,
}

/// The state that the writer shares with the readers.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) dir: PathBuf,
    pub(super) state: Mutex<State>,
    /// Held while segments are deleted, which must happen in order.
    deleting: Mutex<()>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// Ascending, without gaps; the last one is being appended to.
    pub(super) segments: VecDeque<Span>,
    /// Ascending.
    pub(super) attachments: VecDeque<Kept>,
    pub(super) synced_upto: u64,
    pub(super) last_seq: u64,
    /// Bytes of all segments, written or still buffered, and of the attachments.
    pub(super) total_bytes: u64,
    /// The lowest of `requested` and `holds`.
    pub(super) released_upto: u64,
    pub(super) requested: u64,
    /// The position of each [`SpoolHold`].
    pub(super) holds: Vec<u64>,
}

impl Shared {
    pub(super) fn new(dir: &Path, state: State) -> Arc<Self> {
        Arc::new(Self { dir: dir.to_path_buf(), state: Mutex::new(state), deleting: Mutex::default() })
    }

    pub(super) fn path(&self, first: u64) -> PathBuf {
        self.dir.join(file_name(first))
    }

    pub(super) fn is_full(&self, max_bytes: u64) -> bool {
        let state = self.state.lock();
        state.released_upto < state.last_seq && state.total_bytes >= max_bytes
    }

    pub(super) fn release(&self, upto: u64) -> Result<()> {
        let _deleting = self.deleting.lock();
        while let Some(path) = self.take_released(upto) {
            tracing::debug!(file = %path.display(), "released from the spool");
            remove(&path).map_err(|source| Error::io("remove", &path, source))?;
            // One by one and in order, so that a crash leaves no gap between the segments that remain.
            crate::file::sync_dir(&self.dir)?;
        }
        Ok(())
    }

    /// Forgets the oldest attachment or segment that nobody needs, and returns its path.
    fn take_released(&self, upto: u64) -> Option<PathBuf> {
        let mut state = self.state.lock();
        state.requested = state.requested.max(upto.min(state.last_seq));
        let allowed = state.holds.iter().copied().fold(state.requested, u64::min);
        let released = state.released_upto.max(allowed);
        state.released_upto = released;
        let (path, bytes) = if let Some(kept) = state.attachments.pop_front_if(|kept| kept.seq <= released) {
            (attachment::path(&self.dir, kept.seq), kept.bytes)
        } else if state.segments.get(1)?.first <= released.saturating_add(1) {
            let oldest = state.segments.pop_front()?;
            (self.path(oldest.first), oldest.bytes)
        } else {
            return None;
        };
        state.total_bytes = state.total_bytes.saturating_sub(bytes);
        Some(path)
    }
}

/// The kernel frees a file when its last handle closes, which takes tens of milliseconds for a segment. Another thread
/// waits for that.
fn remove(path: &Path) -> io::Result<()> {
    const LARGE_BYTES: u64 = 16 << 20;
    let large = File::open(path).ok().filter(|file| file.metadata().is_ok_and(|it| it.len() >= LARGE_BYTES));
    fs::remove_file(path)?;
    if let Some(file) = large {
        // If no thread can start, the file is closed here.
        let _ = std::thread::Builder::new().name("spool-close".into()).spawn(move || drop(file));
    }
    Ok(())
}

/// Keeps the records above a position from being deleted, for a consumer with its own offset. It lasts as long as the
/// spool is open, even if it is dropped.
#[derive(Debug)]
pub struct SpoolHold {
    pub(super) shared: Arc<Shared>,
    pub(super) index: usize,
}

impl SpoolHold {
    /// Moves the position to `upto`, and deletes the released segments that no other hold keeps.
    pub fn release(&mut self, upto: u64) -> Result<()> {
        self.shared.state.lock().holds[self.index] = upto;
        self.shared.release(upto)
    }
}

/// Reads records. One is made by [`Spool::reader`](super::Spool::reader); it stays valid while the spool is
/// appended to from another thread.
#[derive(Debug)]
pub struct SpoolReader {
    shared: Arc<Shared>,
    cursor: Option<Cursor>,
}

/// The position of the next record.
#[derive(Debug)]
struct Cursor {
    file: File,
    path: PathBuf,
    span: Span,
    next: u64,
    offset: u64,
    /// Bytes from `offset` on that have been loaded but not returned.
    ahead: Bytes,
}

impl SpoolReader {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, cursor: None }
    }

    /// The oldest readable sequence number, or [`synced_upto`](Self::synced_upto) + 1 if there is none.
    pub fn first_seq(&self) -> u64 {
        self.shared.state.lock().segments.front().map_or(1, |span| span.first)
    }

    /// The newest sequence number that is on stable storage, and so readable.
    pub fn synced_upto(&self) -> u64 {
        self.shared.state.lock().synced_upto
    }

    /// Where the [attachment](super::Spool::attach) of a record is, if it has one.
    pub fn attachment(&self, seq: u64) -> PathBuf {
        attachment::path(&self.shared.dir, seq)
    }

    /// The size of all segments and attachments in bytes.
    pub fn total_bytes(&self) -> u64 {
        self.shared.state.lock().total_bytes
    }

    /// Returns the synced records from `from` to `upto` in order, up to about `max_bytes`. The first record is returned
    /// whatever its size. Sequential calls are cheap.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a record is damaged or `from` was released already.
    pub fn read(&mut self, from: u64, upto: u64, max_bytes: usize) -> Result<Vec<SpoolEntry>> {
        let mut entries = Vec::new();
        let mut budget = max_bytes;
        loop {
            let next = entries.last().map_or(from, |entry: &SpoolEntry| entry.seq + 1);
            let upto = upto.min(self.synced_upto());
            if next > upto || (budget == 0 && !entries.is_empty()) {
                return Ok(entries);
            }
            self.seek(next)?;
            let Some(cursor) = &mut self.cursor else { return Ok(entries) };
            let used = cursor.read((from, upto), budget, &mut entries)?;
            if used == 0 && !entries.is_empty() {
                return Ok(entries);
            }
            budget = budget.saturating_sub(used);
        }
    }

    /// Moves the cursor to the segment of record `seq` and refreshes that segment's length.
    fn seek(&mut self, seq: u64) -> Result<()> {
        let span = {
            let state = self.shared.state.lock();
            let behind = state.segments.partition_point(|span| span.first <= seq);
            behind.checked_sub(1).and_then(|at| state.segments.get(at).copied())
        };
        let Some(span) = span else {
            return Err(Error::corrupt(
                format!("the spool `{}`", self.shared.dir.display()),
                format!("record {seq} is needed, but the oldest remaining record is {}", self.first_seq()),
            ));
        };
        match &mut self.cursor {
            Some(cursor) if cursor.span.first == span.first && cursor.next <= seq => cursor.span = span,
            cursor => {
                let path = self.shared.path(span.first);
                let file =
                    File::open(&path).map_err(|source| Error::io("open the segment", &path, source))?;
                *cursor = Some(Cursor {
                    file,
                    path,
                    span,
                    next: span.first,
                    offset: HEADER as u64,
                    ahead: Bytes::new(),
                });
            }
        }
        Ok(())
    }
}

impl Cursor {
    /// Adds the records from `from` to `upto` in one chunk to `entries`. Returns their size in bytes.
    fn read(
        &mut self,
        (from, upto): (u64, u64),
        budget: usize,
        entries: &mut Vec<SpoolEntry>,
    ) -> Result<usize> {
        let next_size = segment::record_size(&self.ahead).ok();
        if !entries.is_empty() && next_size.is_some_and(|size| size > budget) {
            return Ok(0);
        }
        if next_size.is_none_or(|size| size > self.ahead.len()) {
            self.ahead = self.load_chunk(budget.max(next_size.unwrap_or(0)))?.into();
        }
        let mut kept = 0;
        // The chunk may end within a record, which the next call then loads whole.
        while self.next <= upto
            && let Ok(size) = segment::record_size(&self.ahead)
            && size <= self.ahead.len()
            && (entries.is_empty() || kept + size <= budget)
        {
            segment::parse_record(&self.ahead, self.span.salt, self.next)
                .map_err(|detail| self.damaged(detail))?;
            if self.next >= from {
                kept += size;
                entries.push(SpoolEntry { seq: self.next, body: self.ahead.slice(RECORD_HEADER..size) });
            }
            self.ahead.advance(size);
            self.next += 1;
            self.offset += size as u64;
        }
        if self.ahead.is_empty() {
            // An empty slice would still keep the chunk in memory.
            self.ahead = Bytes::new();
        }
        Ok(kept)
    }

    /// Loads about `wanted` bytes, and at least one whole record.
    fn load_chunk(&self, wanted: usize) -> Result<Vec<u8>> {
        /// The smallest read that is worth a system call.
        const MIN_READ: usize = 16 << 10;
        let left = self.span.bytes.saturating_sub(self.offset);
        let chunk = self.load(left.min(wanted.max(MIN_READ) as u64) as usize)?;
        match segment::record_size(&chunk).map_err(|detail| self.damaged(detail))? {
            size if size <= chunk.len() => Ok(chunk),
            size if size as u64 <= left => self.load(size),
            _ => Err(self.damaged("a record is truncated")),
        }
    }

    /// Uses `read_to_end` because it does not zero the buffer first.
    fn load(&self, count: usize) -> Result<Vec<u8>> {
        let read = |mut file: &File| -> io::Result<Vec<u8>> {
            let mut chunk = Vec::with_capacity(count);
            file.seek(SeekFrom::Start(self.offset))?;
            file.take(count as u64).read_to_end(&mut chunk)?;
            if chunk.len() == count { Ok(chunk) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
        };
        read(&self.file).map_err(|source| Error::io("read the segment", &self.path, source))
    }

    fn damaged(&self, detail: &str) -> Error {
        Error::corrupt(
            format!("spool segment `{}` at byte {}", self.path.display(), self.offset),
            format!("record {}: {detail}", self.next),
        )
    }
}

/// The name of the segment whose first record has number `first`.
pub(super) fn file_name(first: u64) -> String {
    format!("{first:020}.spool")
}
