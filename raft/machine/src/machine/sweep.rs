//! Cursors for scans of a queue that span several entries. Each reply returns a cursor for the next command.

use dolomedes_storage::codec::{DecodeError, Decoder, Encoder};

use super::limits;
use crate::command::{LogTime, Refusal, Reply, SweepCursor};

/// The version of the cursor encoding.
const VERSION: u8 = 1;

/// The progress of a scan across commands.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Sweep {
    /// Log time of its first command.
    pub(super) began: LogTime,
    /// The key suffix of the last scanned row, if any.
    pub(super) last: Option<Vec<u8>>,
}

impl Sweep {
    /// Resumes from a cursor, or starts a sweep. Rejects a malformed cursor.
    pub(super) fn resume(cursor: Option<&SweepCursor>, now: LogTime) -> Result<Self, Reply> {
        let Some(cursor) = cursor else { return Ok(Self { began: now, last: None }) };
        Self::decode(cursor).map_err(|_| {
            let why = "a replay or purge goes on from where the last reply said, which this is not";
            Reply::Refused(Refusal::Invalid(why.to_owned()))
        })
    }

    fn decode(cursor: &[u8]) -> Result<Self, DecodeError> {
        let mut from = Decoder::new("sweep cursor", cursor);
        if from.u8()? != VERSION || cursor.len() > limits::SWEEP_CURSOR_BYTES {
            return Err(from.error("unknown cursor version"));
        }
        let sweep = Self { began: from.uint()?, last: from.option(|from| Ok(from.bytes()?.to_vec()))? };
        from.finish()?;
        Ok(sweep)
    }

    /// Encodes the cursor.
    pub(super) fn cursor(&self) -> SweepCursor {
        let mut to = Encoder::versioned(VERSION);
        to.uint(self.began).option(self.last.as_ref(), |to, last| _ = to.bytes(last));
        to.finish().into()
    }
}
