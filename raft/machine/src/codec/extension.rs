//! The commands whose arguments are a prost message, as those of every new command are. They share one tag, which is followed
//! by the command's number and its message.
//!
//! A binary that does not know the number, or one of the fields, fails to decode the command. So a leader rejects the forwarded
//! request, and a replica stops instead of diverging.

use bytes::Bytes;
use prost::Message;

use crate::command::Command;

macro_rules! extensions {
    ($($name:ident = $number:literal,)*) => {
        /// Matches each of these commands.
        macro_rules! extension {
            () => { $(Command::$name(_))|* };
        }
        pub(super) use extension;

        /// The number and the message of `command`, if it is one of these.
        pub(super) fn encode(command: &Command) -> Option<(u32, Vec<u8>)> {
            match command {
                $(Command::$name(message) => Some(($number, message.encode_to_vec())),)*
                _ => None,
            }
        }

        /// The length of that message.
        pub(super) fn message_len(command: &Command) -> usize {
            match command {
                $(Command::$name(message) => message.encoded_len(),)*
                _ => 0,
            }
        }

        fn decode_known_fields(number: u32, message: Bytes) -> Option<Command> {
            match number {
                $($number => Message::decode(message).ok().map(Command::$name),)*
                _ => None,
            }
        }
    };
}

// A number is never given to another command.
extensions! {
    SetAuthority = 1,
    SetRounds = 2,
    CompleteVisits = 3,
    Adopt = 4,
    ClaimKeys = 5,
    FilteredPut = 6,
    SetPlacement = 7,
    Shards = 8,
    SetShortfall = 9,
    Reconcile = 10,
    RequeueTail = 11,
    RedriveFrom = 12,
    Repeat = 13,
    SkipNumbers = 14,
    Streams = 15,
    Kv = 16,
    MakeStrict = 17,
}

/// `None` if this binary does not know the command or one of its fields.
pub(super) fn decode(number: u32, message: &Bytes) -> Option<Command> {
    let command = decode_known_fields(number, message.clone())?;
    // prost skips unknown fields, which would let replicas of different releases apply different commands.
    (encode(&command)?.1 == *message).then_some(command)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        codec::{decode_entry, encode_entry},
        command::{Entry, SetAuthority},
    };

    #[test]
    fn a_command_keeps_its_bytes_also_in_an_idempotent_request() {
        let set = Command::SetAuthority(SetAuthority { expect: 0, value: Bytes::from_static(b"a") });
        let encode = |commands: &[Command]| encode_entry(&Entry { stamp: 0, commands: commands.to_vec() });
        assert_eq!(encode(std::slice::from_ref(&set)), [1, 0, 1, 44, 1, 3, 0x12, 1, b'a']);

        let commands =
            [set.clone(), Command::Tick, Command::Once { client: 9, sequence: 1, command: Box::new(set) }];
        assert_eq!(decode_entry(encode(&commands).into()).unwrap().commands, commands);
    }

    #[test]
    fn an_unknown_command_or_field_fails_to_decode() {
        let unknown_number: &[u8] = &[1, 0, 1, 44, 127, 3, 0x12, 1, b'a'];
        let unknown_field = &[1, 0, 1, 44, 1, 5, 0x12, 1, b'a', 0x18, 1];
        let truncated_body = &[1, 0, 1, 44, 1, 2, 0x12, 1];
        for bytes in [unknown_number, unknown_field, truncated_body] {
            let error = decode_entry(Bytes::copy_from_slice(bytes)).unwrap_err().to_string();
            assert!(error.contains("unknown extension"), "{error}");
        }
    }
}
