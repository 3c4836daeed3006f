//! Types for queue commands: rules, messages, leases, results, grants and counters.

use bytes::Bytes;

use super::{Consumer, Fence, LogTime, MessageId};

/// A queue's rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueConfig {
    /// Number of failed attempts after which a message is a dead letter. At least 1.
    pub max_attempts: u32,
    /// Number of lost leases after which a message becomes a dead letter, since it may be crashing its consumers. At least 1.
    pub max_lost: u32,
    /// Maximum number of ready, delayed and leased messages. Further puts get [`PutStatus::Full`].
    pub capacity: u64,
    /// How long a key is held after its lease is lost, and the initial value of each key's delay.
    pub key_delay_ms: u64,
    /// Messages of one key that may be leased at once; 0: as many as
    /// [`LEASED_PER_KEY`](crate::machine::limits::LEASED_PER_KEY).
    pub key_concurrency: u64,
    /// How long completed messages are kept for inspection, at least; 0: not at all.
    pub retention_ms: u64,
    /// The queue's budget of units ([`Outcome::Done`]). Once it is used up, no more leases are granted.
    pub unit_budget: Option<u64>,
    /// The queue's budget of bytes. Once it is reached, no more leases are granted; leased messages may still exceed it.
    pub byte_budget: Option<u64>,
    /// Units that one key may charge. A key at its budget is exhausted: its ready messages count as dead with reason
    /// `budget` until the budget is raised.
    pub key_unit_budget: Option<u64>,
    /// Bytes that one key may charge, likewise.
    pub key_byte_budget: Option<u64>,
    /// Whether the queue finishes once no message is ready, delayed or leased, as a crawl's does.
    pub finishes: bool,
    /// The rules of a user's queue, which a crawl's frontier cannot use. A retry holds its key, so that no later message
    /// overtakes it. A lost lease counts as an attempt, and after one, a message has its last attempt in a claim of its own.
    pub is_strict: bool,
}

/// See [`Command::MakeStrict`](super::Command::MakeStrict).
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct MakeStrict {
    /// The queue.
    #[prost(uint64, tag = "1")]
    pub queue: u64,
}

impl MakeStrict {
    /// The cluster version that has it.
    pub const SINCE: u32 = 7;
}

/// The queue's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum QueueState {
    /// Grants claims.
    Running,
    /// Grants no claims until resumed.
    Paused,
    /// Grants no claims, permanently.
    Cancelled,
    /// Nothing is ready, delayed or leased.
    Finished,
    /// A budget of the queue is used up and nothing is leased; messages may remain.
    BudgetReached,
}

/// A message to add.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewMessage {
    /// The unit of exclusion and pacing (a host key), 1 to 512 bytes.
    pub key: Bytes,
    /// 0 to 9; 9 is served first.
    pub priority: u8,
    /// Delay in milliseconds from log time.
    pub delay_ms: u64,
    /// Identity for deduplication, kept for the life of the queue.
    pub fingerprint: Option<u128>,
    /// Opaque data, at most 64 KiB.
    pub payload: Bytes,
}

/// The state of the messages to delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PurgeFrom {
    /// Ready messages.
    Ready,
    /// Delayed messages.
    Delayed,
    /// Dead letters.
    Dead,
    /// Retained completed messages. They still count as done.
    Done,
}

/// An opaque cursor that continues a [`Command::Replay`](super::Command::Replay) or
/// [`Command::Purge`](super::Command::Purge) in the next entry.
pub type SweepCursor = Bytes;

/// The cursor of a [`Command::Recall`](super::Command::Recall), which scans completed messages in order of completion,
/// then dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RequeueFrom {
    /// At this completed message.
    Done {
        /// Log time of its completion.
        at: LogTime,
        /// The message.
        id: MessageId,
    },
    /// At this dead letter.
    Dead {
        /// The message.
        id: MessageId,
    },
}

impl Default for RequeueFrom {
    fn default() -> Self {
        Self::Done { at: 0, id: MessageId { index: 0, ordinal: 0 } }
    }
}

/// The outcome of putting a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PutStatus {
    /// Ready or delayed now.
    Accepted,
    /// Its fingerprint was accepted before.
    Duplicate,
    /// The queue is full. The fingerprint was not recorded.
    Full,
    /// Key, priority or payload are out of bounds.
    Invalid,
}

/// Requests more messages for a key that is already leased.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRefill {
    /// The lease.
    pub lease: LeaseRef,
    /// Maximum number of messages.
    pub messages: u32,
}

/// Names a lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseRef {
    /// The leased key.
    pub key: Bytes,
    /// The fencing token.
    pub fence: Fence,
}

/// Results under one lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completion {
    /// The lease.
    pub lease: LeaseRef,
    /// One result per message.
    pub results: Vec<MessageResult>,
    /// An update of the key's politeness delay and host state.
    pub pace: Option<PolitenessUpdate>,
    /// Release the key once all its leased messages have results, now or in a later completion. A refill cancels this.
    pub release: bool,
}

/// The result of one message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageResult {
    /// The message, leased under this completion's fencing token.
    pub id: MessageId,
    /// The attempt number from the grant, or 0 for any. It keeps a duplicate result from completing a later delivery under
    /// the same lease.
    pub attempt: u32,
    /// The outcome of processing a message.
    pub outcome: Outcome,
    /// The sequence number of this result's record, which increases without gaps; 0 if there is no record. The consumer's
    /// receipt holds the last decided number and the rejected ones.
    pub sequence: u64,
}

/// The outcome of processing a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Completed, charging budgets.
    Done {
        /// Units (pages).
        units: u32,
        /// Bytes.
        bytes: u64,
    },
    /// Try again. Counts as a failed attempt unless `free`; after the last one the message is dead with `reason`.
    Retry {
        /// Delay in milliseconds from log time.
        after_ms: u64,
        /// A short, stable reason code.
        reason: String,
        /// The message was not attempted (shutdown, or a hold on the host), so this is not a failure.
        free: bool,
    },
    /// Make it a dead letter.
    Dead {
        /// A short, stable reason code.
        reason: String,
        /// Units to charge.
        units: u32,
        /// Bytes to charge.
        bytes: u64,
    },
}

/// An update of the key's politeness delay and host state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolitenessUpdate {
    /// Time until the key can be leased again, from log time. Never shortens an earlier hold.
    pub hold_ms: u64,
    /// Minimum delay between two uses of the key. The key is also held this long after a lost lease.
    pub delay_ms: u64,
    /// Host state for the next owner (robots rules, circuit breaker), at most 64 KiB. `None` keeps the old state.
    pub note: Option<Bytes>,
}

/// The grant of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claimed {
    /// New leases, then those that got more messages. Leases without any message are left out.
    pub grants: Vec<Grant>,
    /// The queue's state, which distinguishes a temporarily empty queue from a finished one.
    pub state: QueueState,
    /// Time until a key or delayed message is due or a lease expires; 0 if more is due now. Ignores work blocked by a
    /// budget. `None` if nothing is pending or the queue grants no claims.
    pub next_due_ms: Option<u64>,
}

/// Messages of one key under one lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The lease.
    pub lease: LeaseRef,
    /// When the lease ends, as a duration from this entry's log time.
    pub ttl_ms: u64,
    /// Time until the key may be used, from this entry's log time; 0 for keys that were due.
    pub hold_ms: u64,
    /// The key's delay.
    pub delay_ms: u64,
    /// The previous owner's host state. Only set for a new lease.
    pub note: Option<Bytes>,
    /// The messages, in the order to work on them.
    pub messages: Vec<Message>,
    /// The number of ready messages that the key still has.
    pub ready_left: u64,
}

/// A leased message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Its identity.
    pub id: MessageId,
    /// 1 for the first delivery, then 2, 3 …
    pub attempt: u32,
    /// How many of the earlier deliveries failed; after [`QueueConfig::max_attempts`] of them it is a dead letter.
    pub failures: u32,
    /// How many of the earlier deliveries ended with a lost lease; see [`QueueConfig::max_lost`].
    pub lost: u32,
    /// 0 to 9.
    pub priority: u8,
    /// The payload.
    pub payload: Bytes,
}

/// The verdict on a completion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompletionVerdict {
    /// For each result, whether it was accepted. If the lease is lost, only repeated verdicts can be true.
    pub accepted: Vec<bool>,
    /// Per result: whether the message is a dead letter now (given up, or its last attempt failed).
    pub dead: Vec<bool>,
    /// Whether the key was released.
    pub released: bool,
    /// Whether the lease is still held.
    pub stands: bool,
    /// Messages of the key that are ready.
    pub ready_left: u64,
}

/// Answer to [`Command::Attach`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attached {
    /// The new incarnation.
    pub consumer: Consumer,
    /// Every result with a sequence number up to this one was decided.
    pub judged_upto: u64,
    /// The rejected sequence numbers above `released_upto`, ascending.
    pub refused: Vec<u64>,
    /// Leases that were ended.
    pub leases_ended: u64,
}

/// A queue's counters. At every log index `accepted = ready + delayed + leased + done + dead + purged`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Messages ever accepted.
    pub accepted: u64,
    /// Puts that were duplicates.
    pub duplicates: u64,
    /// Ready now.
    pub ready: u64,
    /// Delayed messages.
    pub delayed: u64,
    /// Leased messages.
    pub leased: u64,
    /// Completed.
    pub done: u64,
    /// Dead letters.
    pub dead: u64,
    /// Retries granted after a failed attempt.
    pub retries: u64,
    /// Leases that were lost.
    pub lost: u64,
    /// Units charged.
    pub units: u64,
    /// Bytes charged.
    pub bytes: u64,
    /// Keys known.
    pub keys: u64,
    /// Deleted by [`Command::Purge`](super::Command::Purge).
    pub purged: u64,
}
