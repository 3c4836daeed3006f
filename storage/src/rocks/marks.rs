//! Marks in the write-ahead log, which number its records and say how many were synced. They let [`super::recovery`] tell
//! damage from an interrupted write. A mark is *log data* at the start of a batch, which RocksDB stores but never applies.
//!
//! Older releases skip a mark, so it needs no cluster version.

use std::{
    hash::{BuildHasher, Hasher, RandomState},
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;

const VERSION: u8 = 1;
const MARK_BYTES: u8 = 21;
/// The sequence number and the count that begin a batch in RocksDB's format.
const BATCH_HEADER: usize = 12;
/// RocksDB's `kTypeLogData`.
const LOG_DATA: u8 = 3;

/// The mark of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Mark {
    /// Random for each opening of the database, so that stored values cannot pose as records.
    pub(super) salt: u32,
    /// Counts the records since then, from 1.
    pub(super) number: u64,
    /// The records up to this number were on stable storage when this one was written.
    pub(super) synced: u64,
}

impl Mark {
    pub(super) fn encode(self) -> Vec<u8> {
        [&[VERSION][..], &self.salt.to_le_bytes(), &self.number.to_le_bytes(), &self.synced.to_le_bytes()]
            .concat()
    }

    /// Reads the mark at the start of a record. Those of release 0.1.0 have none.
    pub(super) fn of_record(record: &[u8]) -> Option<Self> {
        let rest = record.get(BATCH_HEADER..)?.strip_prefix(&[LOG_DATA, MARK_BYTES, VERSION])?;
        let (salt, rest) = rest.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        Some(Self {
            salt: u32::from_le_bytes(*salt),
            number: u64::from_le_bytes(*number),
            synced: u64::from_le_bytes(*rest.first_chunk()?),
        })
    }
}

/// Hands out the marks of an open database.
pub(super) struct Marks {
    salt: u32,
    /// Held during a write, so that records reach the log one by one and in the order of their numbers.
    writing: Mutex<()>,
    written: AtomicU64,
    synced: AtomicU64,
}

impl Marks {
    pub(super) fn new() -> Self {
        Self {
            salt: RandomState::new().build_hasher().finish() as u32,
            writing: Mutex::new(()),
            written: AtomicU64::new(0),
            synced: AtomicU64::new(0),
        }
    }

    /// Calls `write` to add one record with the next mark, and returns the record's number.
    pub(super) fn write<E>(&self, write: impl FnOnce(Mark) -> Result<(), E>) -> Result<u64, E> {
        let _writing = self.writing.lock();
        let number = self.written() + 1;
        write(Mark { salt: self.salt, number, synced: self.synced.load(Ordering::Acquire) })?;
        self.written.store(number, Ordering::Release);
        Ok(number)
    }

    /// The number of the last record that a sync which starts now is sure to cover.
    pub(super) fn written(&self) -> u64 {
        self.written.load(Ordering::Acquire)
    }

    /// Notes that the records up to `number` are on stable storage.
    pub(super) fn on_synced(&self, number: u64) {
        self.synced.fetch_max(number, Ordering::AcqRel);
    }
}
