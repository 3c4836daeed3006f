//! Encoding of log entries ([`Entry`]) and replies. A released format is frozen: a change needs a new version byte, and old
//! versions stay readable. Row codecs are in [`crate::machine`].

use bytes::Bytes;
pub use dolomedes_storage::codec::DecodeError;
use dolomedes_storage::codec::{Decoder, Encoder};

mod command;
mod coordination;
mod extension;
mod queue;
mod reply;
mod weight;

use self::command::{decode_command, encode_command};
pub(crate) use self::coordination::{decode_desired_state, encode_desired_state};
pub use self::{
    coordination::{decode_kind, encode_kind},
    queue::{decode_config, decode_state, encode_config, encode_state},
    reply::{decode_reply, encode_reply},
    weight::weight,
};
use crate::command::{Command, Entry, TokenHash};

/// The newest version of an entry's bytes, and so far the only one.
const ENTRY_VERSION: u8 = 1;

/// The bytes of `entry`.
pub fn encode_entry(entry: &Entry) -> Vec<u8> {
    encode_commands(entry.stamp, &entry.commands)
}

/// The bytes of an entry with these parts.
pub fn encode_commands(stamp: u64, commands: &[Command]) -> Vec<u8> {
    let mut to = Encoder::with_capacity(16 + commands.iter().map(weight).sum::<usize>());
    to.u8(ENTRY_VERSION).uint(stamp);
    to.list(commands, encode_command);
    to.finish()
}

/// The entry that `bytes` hold. Its byte strings are slices of `bytes` (no copies), so they keep all of it in memory.
///
/// Any input is safe: garbage gives an error, and allocations stay proportional to the input.
pub fn decode_entry(bytes: Bytes) -> Result<Entry, DecodeError> {
    let mut from = Source { bytes: &bytes, decoder: Decoder::new("log entry", &bytes) };
    if from.decoder.u8()? != ENTRY_VERSION {
        return Err(from.decoder.error("unknown format version"));
    }
    let stamp = from.decoder.uint()?;
    let commands = from.list(decode_command)?;
    from.decoder.finish()?;
    Ok(Entry { stamp, commands })
}

/// A decoder together with the buffer it reads, to hand out slices of it.
struct Source<'a> {
    bytes: &'a Bytes,
    decoder: Decoder<'a>,
}

impl<'a> Source<'a> {
    fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let slice = self.decoder.bytes()?;
        Ok(self.bytes.slice_ref(slice))
    }

    fn string(&mut self) -> Result<String, DecodeError> {
        Ok(self.decoder.str()?.to_owned())
    }

    fn uint(&mut self) -> Result<u64, DecodeError> {
        self.decoder.uint()
    }

    fn hash(&mut self) -> Result<TokenHash, DecodeError> {
        let bytes = self.decoder.raw(size_of::<TokenHash>())?;
        bytes.try_into().map_err(|_| self.decoder.error("wrong hash length"))
    }

    fn option<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        Ok(if self.decoder.bool()? { Some(read(self)?) } else { None })
    }

    fn list<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let bytes = self.bytes;
        self.decoder.list(|decoder| {
            let mut item = Source { bytes, decoder: decoder.clone() };
            let value = read(&mut item)?;
            *decoder = item.decoder;
            Ok(value)
        })
    }
}
