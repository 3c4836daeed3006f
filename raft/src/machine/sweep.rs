//! Where a command goes on that goes through the messages of a queue and is too much for one entry. The place is told to
//! whoever sends the commands, and comes back with the next one.

use dolomedes_storage::codec::{DecodeError, Decoder, Encoder};

use super::limits;
use crate::command::{LogTime, Refusal, Reply, SweepCursor};

/// The version of a place's bytes.
const VERSION: u8 = 1;

/// One row of commands that go on from each other, as far as it has come.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Sweep {
    /// Log time of its first command.
    pub(super) began: LogTime,
    /// What ends the row of the message that was looked at last; `None`: none was.
    pub(super) last: Option<Vec<u8>>,
}

impl Sweep {
    /// Goes on from `place`, or begins; refused if `place` is none.
    pub(super) fn resume(place: Option<&SweepCursor>, now: LogTime) -> Result<Self, Reply> {
        let Some(place) = place else { return Ok(Self { began: now, last: None }) };
        Self::decode(place).map_err(|_| {
            let why = "a replay or purge goes on from where the last reply said, which this is not";
            Reply::Refused(Refusal::Invalid(why.to_owned()))
        })
    }

    fn decode(place: &[u8]) -> Result<Self, DecodeError> {
        let mut from = Decoder::new("place in a queue", place);
        if from.u8()? != VERSION || place.len() > limits::SWEEP_CURSOR_BYTES {
            return Err(from.error("this is not such a place"));
        }
        let sweep = Self { began: from.uint()?, last: from.option(|from| Ok(from.bytes()?.to_vec()))? };
        from.finish()?;
        Ok(sweep)
    }

    /// Where to go on.
    pub(super) fn place(&self) -> SweepCursor {
        let mut to = Encoder::versioned(VERSION);
        to.uint(self.began).option(self.last.as_ref(), |to, last| _ = to.bytes(last));
        to.finish().into()
    }
}
