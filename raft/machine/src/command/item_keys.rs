//! Item keys: in each round of a queue, a key belongs to the first message that claims it. A claim is safe to repeat.

use bytes::Bytes;
use prost::Message as _;

use super::{Reply, inventory::Attempt, rounds::Fingerprint};

/// The claims in one command, and the size of a digest.
pub const MAX_CLAIMS: usize = 1_000;
/// See [`MAX_CLAIMS`].
pub const MAX_DIGEST_BYTES: usize = 768;

/// Claims and releases keys in a cluster of version 3. → [`KeyVerdicts`]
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
    /// The `version` of the line to write.
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// See [`KeyRow::turn`].
    #[prost(uint32, tag = "4")]
    pub turn: u32,
    /// If the claim is denied, the digest of the item that has the key. Present only on request.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub kept: Option<Bytes>,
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

/// Claims the keys of one page.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ClaimItems {
    /// The fingerprint of its message.
    #[prost(message, required, tag = "1")]
    pub page: Fingerprint,
    /// The round of its visit.
    #[prost(uint64, tag = "2")]
    pub round: u64,
    /// The attempt that will write the lines.
    #[prost(message, required, tag = "3")]
    pub attempt: Attempt,
    /// The page is not known to be linked, so it takes no key from one that is.
    #[prost(bool, tag = "4")]
    pub is_weak: bool,
    /// The page's last record was lost, so its items are new.
    #[prost(bool, tag = "5")]
    pub follows_loss: bool,
    /// The page's URL.
    #[prost(string, tag = "6")]
    pub url: String,
    /// Each key once.
    #[prost(message, repeated, tag = "7")]
    pub claims: Vec<ItemClaim>,
    /// The worker that will have the record.
    #[prost(fixed64, tag = "8")]
    pub worker: u64,
    /// Asks for [`KeyVerdict::kept`].
    #[prost(bool, tag = "9")]
    pub wants_kept: bool,
}

/// An entry of [`ClaimItems`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ItemClaim {
    /// The item's id.
    #[prost(message, required, tag = "1")]
    pub key: Fingerprint,
    /// Opaque data for the next round. `None` reports an item that the page has lost, and leaves the decision to reconciliation.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub digest: Option<Bytes>,
    /// For its `gone` line.
    #[prost(message, required, tag = "3")]
    pub label: Label,
}

/// What the `gone` line of an item says.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Label {
    /// The name of its rule.
    #[prost(string, tag = "1")]
    pub rule: String,
    /// The version of the rules.
    #[prost(string, tag = "2")]
    pub rules_version: String,
    /// Its key fields as a JSON object, or empty. For an item without a key, its position.
    #[prost(string, tag = "3")]
    pub key: String,
    /// For an item without a key, the `version` of the visit that missed it. Only such a visit gives it a row.
    #[prost(uint64, optional, tag = "4")]
    pub missed_in: Option<u64>,
}

/// The stored state of a key. Cluster version 3 has the first four fields.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyRow {
    /// The page that has it.
    #[prost(message, required, tag = "1")]
    pub owner: Fingerprint,
    /// The round of the last claim.
    #[prost(uint64, tag = "2")]
    pub round: u64,
    /// That of the item in the output. `None` if it is gone, and empty if it is unknown.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub digest: Option<Bytes>,
    /// Kept so that a repeated claim gets the same verdict.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub previous: Option<Bytes>,
    /// From the last claim.
    #[prost(message, optional, tag = "5")]
    pub label: Option<Label>,
    /// See [`ClaimItems::url`].
    #[prost(string, tag = "6")]
    pub url: String,
    /// Rises with each claim, to at least its log time. So it also rises after a restore, and after the row was deleted.
    #[prost(uint64, tag = "7")]
    pub version: u64,
    /// The owner's attempt that has claimed it.
    #[prost(message, optional, tag = "8")]
    pub claimed_in: Option<Attempt>,
    /// Where `digest` last changed.
    #[prost(message, optional, tag = "9")]
    pub writer: Option<Writer>,
    /// See [`ClaimItems::is_weak`].
    #[prost(bool, tag = "10")]
    pub is_weak: bool,
    /// How often `digest` has changed after the first claim of this round.
    #[prost(uint32, tag = "11")]
    pub turn: u32,
    /// The log time at which reconciliation first found it on no page.
    #[prost(uint64, optional, tag = "12")]
    pub missing_since: Option<u64>,
    /// The `version` of its `gone` line.
    #[prost(uint64, optional, tag = "13")]
    pub gone_in: Option<u64>,
    /// The batch with that line, until its record is known to be accepted.
    #[prost(uint64, optional, tag = "14")]
    pub batch: Option<u64>,
}

/// The attempt that has to write a change.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
#[expect(missing_docs, reason = "as in `ClaimItems`")]
pub struct Writer {
    #[prost(message, required, tag = "1")]
    pub page: Fingerprint,
    #[prost(message, required, tag = "2")]
    pub attempt: Attempt,
    #[prost(fixed64, tag = "3")]
    pub worker: u64,
}

/// The decisions of a reconciliation.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyEdits {
    /// At most [`MAX_CLAIMS`].
    #[prost(message, repeated, tag = "1")]
    pub edits: Vec<KeyEdit>,
}

/// An entry of [`KeyEdits`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct KeyEdit {
    /// The item's id.
    #[prost(message, required, tag = "1")]
    pub key: Fingerprint,
    /// The edit is denied unless this is still [`KeyRow::version`].
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// What to do.
    #[prost(oneof = "Edit", tags = "3, 4, 5, 6, 7, 8")]
    pub edit: Option<Edit>,
}

/// See [`KeyEdit`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Oneof)]
pub enum Edit {
    /// Gives the key to this page.
    #[prost(message, tag = "3")]
    Assign(Fingerprint),
    /// The same, and makes the next claim write the item, because its last change has no record.
    #[prost(message, tag = "4")]
    Rewrite(Fingerprint),
    /// Sets [`KeyRow::missing_since`].
    #[prost(message, tag = "5")]
    Missing(()),
    /// Marks the item as gone, with a line in this batch.
    #[prost(uint64, tag = "6")]
    Gone(u64),
    /// Says that this line was accepted.
    #[prost(message, tag = "7")]
    Written(()),
    /// Deletes the row.
    #[prost(message, tag = "8")]
    Delete(()),
}
