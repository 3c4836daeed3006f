//! Reconciliation: when a pass over a job's pages ends, one crawler compares their [inventories](super::inventory) with the
//! [item keys](super::item_keys). A queue does not finish while it has visits that are not reconciled.
//!
//! Inventories are in the queue of their page, which may be a shard. The keys, the lease and the [`Conclusion`] are in the
//! job's own queue. Each command is safe to repeat.

use bytes::Bytes;

use super::{
    Command, QueueId,
    inventory::{History, Reach},
    item_keys::{ClaimItems, KeyEdits, KeyRow},
    rounds::Fingerprint,
    shards::Amount,
    shortfalls::Account,
};

/// How long [`Step::Lease`] keeps other workers out.
pub const LEASE_MS: u64 = 10_000;

/// A command of this module.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Reconcile {
    /// The queue that applies it.
    #[prost(uint64, tag = "1")]
    pub queue: QueueId,
    /// What to do.
    #[prost(oneof = "Step", tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11")]
    pub step: Option<Step>,
}

/// See [`Reconcile`]. The reply is [`Reply::Done`](super::Reply::Done), unless another is named.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Step {
    /// Claims the keys of a page. → [`KeyVerdicts`](super::item_keys::KeyVerdicts)
    #[prost(message, tag = "2")]
    Claim(ClaimItems),
    /// Takes or renews the lease for a worker. It is refused while another has it.
    #[prost(uint64, tag = "3")]
    Lease(u64),
    /// Changes keys. → [`KeyVerdicts`](super::item_keys::KeyVerdicts)
    #[prost(message, tag = "4")]
    EditKeys(KeyEdits),
    /// Changes pages. → [`Reply::Redriven`](super::Reply::Redriven), with the number that were made ready
    #[prost(message, tag = "5")]
    EditPages(PageEdits),
    /// Stores the result.
    #[prost(message, tag = "6")]
    Conclude(Conclusion),
    /// Says that the queue is reconciled up to this value of [`Backlog::visits`].
    #[prost(uint64, tag = "7")]
    Finish(u64),
    /// Asks for a reconciliation without new visits.
    #[prost(message, tag = "8")]
    Request(()),
    /// Makes the queue's grants carry what claims and inventories need.
    #[prost(message, tag = "9")]
    Enable(()),
    /// Ends the lease of this worker.
    #[prost(uint64, tag = "10")]
    Release(u64),
    /// Makes the messages ready that this round has deferred, and that nothing has put since. Only after [`Status::has_deferred`].
    #[prost(uint64, tag = "11")]
    Sweep(u64),
}

impl Step {
    /// The command to submit.
    pub fn to_command(self, queue: QueueId) -> Command {
        Command::Reconcile(Reconcile { queue, step: Some(self) })
    }
}

/// See [`Step::EditPages`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PageEdits {
    /// At most [`MAX_CLAIMS`](super::item_keys::MAX_CLAIMS).
    #[prost(message, repeated, tag = "1")]
    pub edits: Vec<PageEdit>,
}

/// An entry of [`PageEdits`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct PageEdit {
    /// The fingerprint of its message.
    #[prost(message, required, tag = "1")]
    pub page: Fingerprint,
    /// What its next grants say.
    #[prost(enumeration = "Reach", tag = "2")]
    pub reach: i32,
    /// Whether to visit it again in this round.
    #[prost(bool, tag = "3")]
    pub repeat: bool,
    /// The rounds that leave it out after its last visit. Its shortfalls end too.
    #[prost(uint32, tag = "4")]
    pub rests: u32,
}

/// The result of a reconciliation. It stands until the next.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Conclusion {
    /// A part of the job's account.
    #[prost(message, required, tag = "1")]
    pub shortfalls: Account,
    /// Opaque data for the next one.
    #[prost(bytes = "bytes", tag = "2")]
    pub baseline: Bytes,
}

/// What a queue has for the next reconciliation.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Backlog {
    /// Rises with each visit that has an inventory.
    #[prost(uint64, tag = "1")]
    pub visits: u64,
    /// The log time of the first that is not reconciled.
    #[prost(uint64, optional, tag = "2")]
    pub since: Option<u64>,
    /// The last batch of `gone` lines whose record was accepted here. Its completion has an empty key, and this as its fence.
    #[prost(uint64, tag = "3")]
    pub last_batch: u64,
    /// The value of `visits` when such records may have been lost with a node, until they are written again.
    #[prost(uint64, optional, tag = "4")]
    pub lost_at: Option<u64>,
}

/// A read of one queue.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Survey {
    /// What to read beside the [`Status`].
    #[prost(enumeration = "Rows", tag = "1")]
    pub rows: i32,
    /// The last page or key of the previous read.
    #[prost(message, optional, tag = "2")]
    pub after: Option<Fingerprint>,
}

/// See [`Survey`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
#[expect(missing_docs, reason = "as in `Surveyed`")]
pub enum Rows {
    None = 0,
    Pages = 1,
    Keys = 2,
    Baseline = 3,
}

/// The answer to a [`Survey`]. A list is empty at its end.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Surveyed {
    /// The queue's state.
    #[prost(message, required, tag = "1")]
    pub status: Status,
    /// By fingerprint.
    #[prost(message, repeated, tag = "2")]
    pub pages: Vec<PageEntry>,
    /// By hash.
    #[prost(message, repeated, tag = "3")]
    pub keys: Vec<KeyEntry>,
    /// See [`Conclusion::baseline`].
    #[prost(bytes = "bytes", tag = "4")]
    pub baseline: Bytes,
    /// With the baseline: the workers whose records were all lost since the last reconciliation.
    #[prost(uint64, repeated, tag = "5")]
    pub lost_workers: Vec<u64>,
}

/// What decides whether a pass has ended.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Status {
    /// The queue's id.
    #[prost(uint64, tag = "1")]
    pub queue: QueueId,
    /// The log time of its group.
    #[prost(uint64, tag = "2")]
    pub now: u64,
    /// Its round.
    #[prost(uint64, tag = "3")]
    pub round: u64,
    /// Its visits.
    #[prost(message, required, tag = "4")]
    pub backlog: Backlog,
    /// Whether it has messages to grant, complete or forward.
    #[prost(bool, tag = "5")]
    pub is_busy: bool,
    /// Whether only its budget keeps it from being busy.
    #[prost(bool, tag = "6")]
    pub is_starved: bool,
    /// Whether messages are left out because their key has used up its budget. Only read with the baseline.
    #[prost(bool, tag = "7")]
    pub is_over_key_budget: bool,
    /// What it has charged in this round.
    #[prost(message, required, tag = "8")]
    pub spent: Amount,
    /// When its schedule next makes a message ready.
    #[prost(uint64, optional, tag = "9")]
    pub next_due: Option<u64>,
    /// The messages that it has ended in all rounds.
    #[prost(uint64, optional, tag = "10")]
    pub results: Option<u64>,
    /// Whether its round still needs [`Step::Sweep`].
    #[prost(bool, tag = "11")]
    pub has_deferred: bool,
}

/// A message that has ended at least once, or is dependent.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PageEntry {
    /// Its fingerprint.
    #[prost(message, required, tag = "1")]
    pub page: Fingerprint,
    /// See [`Recurring::dependent`](super::rounds::Recurring::dependent).
    #[prost(bool, tag = "2")]
    pub is_dependent: bool,
    /// As last set.
    #[prost(enumeration = "Reach", tag = "3")]
    pub reach: i32,
    /// `None` unless its last visit had an inventory.
    #[prost(message, optional, tag = "4")]
    pub history: Option<History>,
}

/// An item key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyEntry {
    /// Its hash, which is the item's id.
    #[prost(message, required, tag = "1")]
    pub key: Fingerprint,
    /// Its state.
    #[prost(message, required, tag = "2")]
    pub row: KeyRow,
}
