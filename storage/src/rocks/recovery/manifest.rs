//! What recovery needs from a MANIFEST: which write-ahead logs are live, and whether its end may be cut off. A core.

use crate::{
    codec::{DecodeError, Decoder},
    engine::Family,
};

/// RocksDB starts a new database with this MANIFEST, and replaces it before the first write.
pub(super) const PROVISIONAL: u64 = 1;
/// The one that replaces it.
const FIRST: u64 = 5;

// The tags that can precede `OLDEST_LOG` in an edit (`VersionEdit::EncodeTo`).
const COMPARATOR: u64 = 1;
const LOG: u64 = 2;
const NEXT_FILE: u64 = 3;
const PREVIOUS_LOG: u64 = 9;
const MAX_FAMILY: u64 = 203;
const DATABASE_ID: u64 = 8193;
const OLDEST_LOG: u64 = 10;

/// The state after the intact edits of a MANIFEST.
pub(super) struct Manifest {
    number: u64,
    /// The write-ahead logs below this number are obsolete.
    pub(super) oldest_log: u64,
    /// The edits that give a family a new log number. Opening a database writes one for each, and syncs it before any write.
    family_edits: usize,
    next_file: u64,
}

impl Manifest {
    pub(super) fn new(number: u64) -> Self {
        Self { number, oldest_log: 0, family_edits: 0, next_file: 0 }
    }

    /// Takes the start of the next edit.
    pub(super) fn apply(&mut self, edit: &[u8]) {
        // An edit may end after any field.
        let _ = self.read_fields(Decoder::new("MANIFEST", edit));
    }

    fn read_fields(&mut self, mut edit: Decoder<'_>) -> Result<(), DecodeError> {
        let mut has_log = false;
        loop {
            match edit.uint()? {
                COMPARATOR | DATABASE_ID => _ = edit.bytes()?,
                PREVIOUS_LOG | MAX_FAMILY => _ = edit.uint()?,
                LOG => {
                    edit.uint()?;
                    has_log = true;
                }
                // The edits that only copy the previous MANIFEST have no next file number.
                NEXT_FILE => {
                    self.next_file = self.next_file.max(edit.uint()?);
                    self.family_edits += usize::from(has_log);
                }
                OLDEST_LOG => self.oldest_log = self.oldest_log.max(edit.uint()?),
                _ => return Ok(()),
            }
        }
    }

    /// Whether these edits and the `logs` still hold every write. If a lost edit had taken effect, RocksDB has deleted the
    /// log or the tables that it replaced. RocksDB itself notices only the tables.
    pub(super) fn is_sufficient(&self, logs: &[u64]) -> bool {
        self.has_all_families() && self.has_oldest_log(logs)
    }

    /// Whether a MANIFEST without a torn end was cut between two edits. Such a file is almost always sound, so this takes
    /// more evidence than to doubt [`Self::is_sufficient`].
    pub(super) fn has_lost_edits(&self, logs: &[u64]) -> bool {
        // `CURRENT` names a MANIFEST after its first edits are synced. Only the last of them counts the MANIFEST's own number.
        if self.next_file <= self.number {
            return true;
        }
        if self.number == FIRST && !self.has_all_families() {
            return true;
        }
        !logs.is_empty() && !self.has_oldest_log(logs)
    }

    fn has_oldest_log(&self, logs: &[u64]) -> bool {
        // The first log of an opening has no exact number here, but it is created before the MANIFEST.
        let oldest = self.oldest_log..=self.oldest_log.max(self.number);
        logs.iter().any(|log| oldest.contains(log))
    }

    fn has_all_families(&self) -> bool {
        // RocksDB's default family has such an edit too, except in a new database.
        self.family_edits >= Family::ALL.len() + usize::from(self.number != FIRST)
    }
}
