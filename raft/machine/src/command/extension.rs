//! The extension point for commands added after cluster version 2. [`Command`] is frozen, so they are variants of
//! [`Extension`].
//!
//! The released `submit` functions take a [`Command`], so an extension reaches them in a *carrier*: a [`Command::Once`] nested in
//! another. No API request and no released encoding yields a nested `Once`, so a client cannot forge one. They unpack it into an
//! [`Operation`](super::Operation). In log entries and forwarded requests, extensions have a command tag of their own. A binary that does not know the extension, or one of its fields, fails to decode it: a leader
//! rejects the forwarded request, and a replica stops instead of diverging.

use bytes::Bytes;
use prost::Message;

use super::{
    Command, Refusal, filtered_put, item_keys, placement, reconcile, redrive, repeat, requeue, rounds,
    shards, shortfalls, skip,
};

/// Declares each extension once: its message, its number in the log, and the cluster version that introduced it.
macro_rules! extensions {
    ($($(#[doc $($doc:tt)*])* $name:ident($message:ty) = $number:literal, since $since:expr $(, only in $cfg:ident)?;)*) => {
        /// A command added after cluster version 2. Each variant holds a prost message, and is answered with a released
        /// [`Reply`](super::Reply).
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Extension { $($(#[doc $($doc)*])* $(#[cfg($cfg)])? $name($message),)* }

        impl Extension {
            /// The cluster version that introduced this command.
            pub fn since(&self) -> u32 {
                match self { $($(#[cfg($cfg)])? Self::$name(_) => $since,)* }
            }

            /// The size of its encoding.
            #[doc(hidden)]
            pub fn body_len(&self) -> usize {
                match self { $($(#[cfg($cfg)])? Self::$name(message) => message.encoded_len(),)* }
            }

            pub(crate) fn encode(&self) -> EncodedExtension {
                let (number, body) = match self { $($(#[cfg($cfg)])? Self::$name(it) => ($number, it.encode_to_vec()),)* };
                EncodedExtension { number, body: body.into() }
            }
        }

        impl EncodedExtension {
            fn decode_known_fields(&self) -> Option<Extension> {
                match self.number {
                    $($(#[cfg($cfg)])? $number => Message::decode(self.body.clone()).ok().map(Extension::$name),)*
                    _ => None,
                }
            }
        }
    };
}

// A number is never given to another extension.
extensions! {
    /// Replaces the record of the cluster's certificate authority in group 0. → [`Reply::Checkpoint`](super::Reply::Checkpoint)
    SetAuthority(SetAuthority) = 1, since 3;
    #[doc(hidden)] SetRounds(rounds::SetRounds) = 2, since rounds::SINCE;
    #[doc(hidden)] CompleteVisits(rounds::CompleteVisits) = 3, since rounds::SINCE;
    #[doc(hidden)] Adopt(rounds::Adopt) = 4, since rounds::SINCE;
    #[doc(hidden)] ClaimKeys(item_keys::ClaimKeys) = 5, since rounds::SINCE;
    #[doc(hidden)] FilteredPut(filtered_put::FilteredPut) = 6, since filtered_put::SINCE;
    #[doc(hidden)] SetPlacement(placement::SetPlacement) = 7, since placement::SINCE;
    #[doc(hidden)] Shards(shards::ShardCommand) = 8, since shards::SINCE;
    #[doc(hidden)] SetShortfall(shortfalls::SetShortfall) = 9, since shortfalls::SINCE;
    #[doc(hidden)] Reconcile(reconcile::Reconcile) = 10, since reconcile::SINCE;
    #[doc(hidden)] RequeueTail(requeue::RequeueTail) = 11, since requeue::SINCE;
    #[doc(hidden)] RedriveFrom(redrive::RedriveFrom) = 12, since redrive::SINCE;
    #[doc(hidden)] Repeat(repeat::Repeat) = 13, since repeat::SINCE;
    #[doc(hidden)] SkipNumbers(skip::SkipNumbers) = 14, since skip::SINCE;
    /// Writes the checkpoint with this name.
    Example(String) = 0, since 3, only in test;
}

/// The arguments of [`Extension::SetAuthority`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SetAuthority {
    #[prost(uint64, tag = "1")]
    pub(crate) expect: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) value: Bytes,
}

impl SetAuthority {
    /// Writes `value` if the record's revision is `expect`, which is 0 before the first write. The value is copied into
    /// snapshots, so it must hold no secret.
    pub fn new(expect: u64, value: Bytes) -> Self {
        Self { expect, value }
    }
}

impl Extension {
    /// The command to submit, alone or inside a [`Command::Once`]. Pass `ClusterNode::cluster_version`, or
    /// `MAX_CLUSTER_VERSION` on an embedded node.
    ///
    /// # Errors
    /// If `cluster_version` is below [`Self::since`], because some replica could not apply the command.
    pub fn to_command(&self, cluster_version: u32) -> Result<Command, Refusal> {
        let since = self.since();
        if cluster_version < since {
            return Err(Refusal::Invalid(format!(
                "this command needs cluster version {since}, but the cluster is at version {cluster_version}; upgrade every node"
            )));
        }
        Ok(self.encode().into_carrier())
    }

    /// The extension that `command` carries, if any.
    pub(crate) fn of(command: &Command) -> Option<Self> {
        EncodedExtension::of(command)?.decode()
    }
}

/// An extension as it is stored and sent.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EncodedExtension {
    /// Identifies the variant of [`Extension`].
    pub(crate) number: u32,
    /// The variant's prost message.
    pub(crate) body: Bytes,
}

impl EncodedExtension {
    /// The contents of `command`, if it is a carrier.
    pub(crate) fn of(command: &Command) -> Option<Self> {
        if let Command::Once { client: 0, sequence: 0, command } = command
            && let Command::Once { client: 0, sequence: 0, command } = &**command
            && let Command::SetCheckpoint { keep: number, value: Some(body), .. } = &**command
        {
            return Some(Self { number: *number, body: body.clone() });
        }
        None
    }

    pub(crate) fn into_carrier(self) -> Command {
        let once = |command| Command::Once { client: 0, sequence: 0, command: Box::new(command) };
        once(once(Command::SetCheckpoint {
            name: String::new(),
            expect: None,
            value: Some(self.body),
            keep: self.number,
            guard: None,
        }))
    }

    /// `None` if this binary does not know the extension or one of its fields.
    pub(crate) fn decode(&self) -> Option<Extension> {
        let extension = self.decode_known_fields();
        // prost skips unknown fields, which would let replicas of different releases apply different commands.
        extension.filter(|extension: &Extension| extension.encode() == *self)
    }
}

#[cfg(test)]
mod tests {
    use dolomedes_storage::memory::MemoryEngine;

    use super::*;
    use crate::{
        codec::{decode_entry, encode_entry},
        command::{Entry, Operation, Reply},
        machine::{Machine, Overlay},
    };

    const CLIENT: u128 = 9;

    fn example(name: &str) -> Command {
        Extension::Example(name.to_owned()).to_command(3).unwrap()
    }

    fn once(client: u128, sequence: u64, command: Command) -> Command {
        Command::Once { client, sequence, command: Box::new(command) }
    }

    fn encode(commands: &[Command]) -> Bytes {
        encode_entry(&Entry { stamp: 0, commands: commands.to_vec() }).into()
    }

    /// Applies `commands` as one entry that has passed through the log.
    fn apply(commands: &[Command]) -> Vec<Reply> {
        let engine = MemoryEngine::new();
        let entry = decode_entry(encode(commands)).unwrap();
        Machine::new(1, 0).apply(&mut Overlay::new(&engine), 1, &entry).unwrap()
    }

    #[test]
    fn an_extension_needs_its_cluster_version() {
        for (version, allowed) in [(1, false), (2, false), (3, true), (4, true)] {
            assert_eq!(Extension::Example("a".to_owned()).to_command(version).is_ok(), allowed);
        }
    }

    #[test]
    fn extensions_round_trip_under_their_own_tag() {
        assert_eq!(encode(&[example("a")])[..], [1, 0, 1, 44, 0, 3, 0x0a, 1, b'a']);
        let commands = [example("a"), Command::Tick, once(CLIENT, 1, example("b")), once(0, 0, example("c"))];
        assert_eq!(decode_entry(encode(&commands)).unwrap().commands, commands);
    }

    #[test]
    fn an_unknown_extension_or_field_fails_to_decode() {
        let unknown_number: &[u8] = &[1, 0, 1, 44, 127, 3, 0x0a, 1, b'a'];
        let unknown_field = &[1, 0, 1, 44, 0, 5, 0x0a, 1, b'a', 0x10, 1];
        let truncated_body = &[1, 0, 1, 44, 0, 2, 0x0a, 1];
        for bytes in [unknown_number, unknown_field, truncated_body] {
            let error = decode_entry(Bytes::copy_from_slice(bytes)).unwrap_err().to_string();
            assert!(error.contains("unknown extension"), "{error}");
        }
    }

    #[test]
    fn extensions_are_applied_in_order_and_deduplicated() {
        let request = once(CLIENT, 1, example("b"));
        let open = Command::OpenClient { client: CLIENT };
        let replies = apply(&[open, example("a"), example("a"), request.clone(), request, example("b")]);
        let versions = replies[1..].iter().map(|reply| match reply {
            Reply::Checkpoint { version, .. } => *version,
            reply => panic!("{reply:?}"),
        });
        assert_eq!(versions.collect::<Vec<_>>(), [1, 2, 1, 1, 2]);
    }

    #[test]
    fn lookalikes_are_refused_without_stopping_the_replica() {
        let Command::Once { command: single_once, .. } = example("a") else { panic!("not a carrier") };
        let Command::Once { command: checkpoint, .. } = *single_once.clone() else { panic!("not a carrier") };
        let unknown = || EncodedExtension { number: 127, body: Bytes::new() }.into_carrier();
        let nested = once(CLIENT, 2, once(CLIENT, 3, example("a")));
        for command in [*checkpoint, *single_once, unknown(), once(CLIENT, 1, unknown()), nested] {
            let replies = apply(&[Command::OpenClient { client: CLIENT }, command]);
            std::assert_matches!(replies[1], Reply::Refused(Refusal::Invalid(_)), "{replies:?}");
        }
    }

    #[test]
    fn a_carrier_is_unpacked_once() {
        let extension = Extension::Example("a".to_owned());
        assert_eq!(extension.body_len(), extension.encode().body.len());
        for command in [example("a"), once(CLIENT, 1, example("a"))] {
            let operation = Operation::from(command.clone());
            assert_eq!(*operation.inner(), Operation::Extension(extension.clone()));
            assert_eq!(Command::from(operation), command);
        }
    }
}
