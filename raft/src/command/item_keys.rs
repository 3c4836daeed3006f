//! Item keys: in each round of a queue, a key belongs to the first message that claims it. A claim is safe to repeat.

use bytes::Bytes;
use prost::Message as _;

use super::{Reply, rounds::Fingerprint};

/// The claims in one command, and the size of a digest.
pub const MAX_CLAIMS: usize = 1_000;
/// See [`MAX_CLAIMS`].
pub const MAX_DIGEST_BYTES: usize = 768;

/// Claims and releases keys. → [`KeyVerdicts`]
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ClaimKeys {
    /// The queue.
    #[prost(uint64, tag = "1")]
    pub queue: u64,
    /// The fingerprint of the message that is being processed.
    #[prost(message, optional, tag = "2")]
    pub owner: Option<Fingerprint>,
    /// The round of its visit.
    #[prost(uint64, tag = "3")]
    pub round: u64,
    /// Each key once.
    #[prost(message, repeated, tag = "4")]
    pub claims: Vec<KeyClaim>,
}

/// An entry of [`ClaimKeys`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyClaim {
    /// The key's hash.
    #[prost(message, required, tag = "1")]
    pub key: Fingerprint,
    /// Opaque data for the next round. `None` releases the key, which only its last owner can do.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub digest: Option<Bytes>,
}

/// The result of a [`KeyClaim`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyVerdict {
    /// False if the key belongs to another message.
    #[prost(bool, tag = "1")]
    pub granted: bool,
    /// The digest from the key's previous round, unless it is new or was released.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub previous: Option<Bytes>,
}

/// The reply to [`ClaimKeys`], in the cursor of a [`Reply::Replayed`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyVerdicts {
    /// One for each claim.
    #[prost(message, repeated, tag = "1")]
    pub verdicts: Vec<KeyVerdict>,
}

impl KeyVerdicts {
    /// `None` for any other reply.
    pub fn of(reply: &Reply) -> Option<Self> {
        let Reply::Replayed { next: Some(bytes), .. } = reply else { return None };
        Self::decode(bytes.clone()).ok()
    }

    pub(crate) fn to_reply(&self) -> Reply {
        Reply::Replayed { moved: 0, next: Some(self.encode_to_vec().into()) }
    }
}
