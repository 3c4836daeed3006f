//! Rounds: a queue whose messages come due again after they are completed, as the URLs of a recrawl do.
//!
//! [`SetRounds`] enables them. From then on a message stays in the queue when it ends, and a row under its fingerprint holds
//! what its last visit found. Only in such a queue does the state machine read [`Recurring`] payloads.

use bytes::Bytes;
use prost::Message as _;

use super::{
    Command, Counters, Entry,
    inventory::{Inventory, Reach},
    reconcile::Backlog,
    shortfalls::Shortfall,
};
use crate::codec::{decode_entry, encode_entry};

/// The first byte of a [`Recurring`] payload.
const MARKER: u8 = 3;

/// A message's fingerprint.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Fingerprint {
    #[prost(fixed64, tag = "1")]
    high: u64,
    #[prost(fixed64, tag = "2")]
    low: u64,
}

impl From<u128> for Fingerprint {
    fn from(value: u128) -> Self {
        Self { high: (value >> 64) as u64, low: value as u64 }
    }
}

impl From<Fingerprint> for u128 {
    fn from(value: Fingerprint) -> Self {
        Self::from(value.high) << 64 | Self::from(value.low)
    }
}

/// A payload with what the state machine and the consumer tell each other about it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Recurring {
    /// The producer's payload.
    #[prost(bytes = "bytes", tag = "1")]
    pub payload: Bytes,
    /// Set by the state machine. `None` until the first visit of a message that was put with a plain payload.
    #[prost(message, optional, tag = "2")]
    pub fingerprint: Option<Fingerprint>,
    /// The message whose memory this one shares.
    #[prost(message, optional, tag = "3")]
    pub subject: Option<Fingerprint>,
    /// In a put: the message has no schedule of its own. It runs when it is put, once per round, and is deleted when no
    /// [`Visit::leads_to`] names it any more. A put without this flag makes it independent.
    #[prost(bool, tag = "4")]
    pub dependent: bool,
    /// In a grant, the round of the visit. A dependent put passes it on.
    #[prost(uint64, tag = "5")]
    pub round: u64,
    /// In a put: the payload replaces one of a higher rank. 0 for none. A plain payload counts as rank 1.
    #[prost(uint32, tag = "6")]
    pub rank: u32,
    /// In a put: when the message's subject last changed, in milliseconds since 1970. A newer time makes it due. A grant
    /// has the newest such time if a put had `reports_modified`.
    #[prost(uint64, tag = "7")]
    pub modified_ms: u64,
    /// In a grant: [`Visit::memory`] of the last visit.
    #[prost(bytes = "bytes", tag = "8")]
    pub memory: Bytes,
    /// In a grant: the message came due, and was not just put.
    #[prost(bool, tag = "9")]
    pub scheduled: bool,
    /// In a grant: [`Rounds::refreshes`].
    #[prost(uint64, tag = "10")]
    pub refreshes: u64,
    /// The record of the last visit was lost, so the message is granted without its memory.
    #[prost(bool, tag = "11")]
    pub lost: bool,
    /// In a grant: nothing leads to this dependent message any more, so this visit is its last.
    #[prost(bool, tag = "12")]
    pub last: bool,
    /// Its own priority, while it has a lower one.
    #[prost(uint32, optional, tag = "13")]
    pub priority: Option<u32>,
    /// In a grant: a temporary copy of a message that was visited in this round under a higher rank. The consumer only repeats
    /// the puts of that visit, and the copy is deleted when it ends.
    #[prost(bool, tag = "14")]
    pub links_only: bool,
    /// In a grant: its log time. This and the next three fields are set only in a queue that is reconciled.
    #[prost(uint64, tag = "15")]
    pub now: u64,
    /// In a grant: the log time at which the last visit ended.
    #[prost(uint64, tag = "16")]
    pub ended_at: u64,
    /// In a grant: what reconciliation has found.
    #[prost(enumeration = "Reach", tag = "17")]
    pub reach: i32,
    /// In a grant: this is a further visit in the round, because the result of the last is in doubt.
    #[prost(bool, tag = "18")]
    pub is_repeat: bool,
    /// See `modified_ms`.
    #[prost(bool, tag = "19")]
    pub reports_modified: bool,
    /// The payload may exceed the usual limit.
    #[prost(bool, tag = "20")]
    pub is_large: bool,
}

impl Recurring {
    /// Whether a payload is marked as one.
    pub fn is_one(payload: &[u8]) -> bool {
        payload.first() == Some(&MARKER)
    }

    /// `None` for a plain payload.
    pub fn of(payload: &Bytes) -> Option<Self> {
        Self::is_one(payload).then(|| Self::decode(payload.slice(1..)).ok()).flatten()
    }

    /// As [`Self::of`], but wraps a plain payload.
    pub fn wrap(payload: &Bytes) -> Self {
        Self::of(payload).unwrap_or_else(|| Self { payload: payload.clone(), ..Self::default() })
    }

    /// The inverse of [`Self::of`].
    pub fn to_payload(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(1 + self.encoded_len());
        bytes.push(MARKER);
        self.encode_raw(&mut bytes);
        bytes.into()
    }
}

/// The bounds of the time between two visits of a message. Budgets start again every `min_ms`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Schedule {
    /// At least 1.
    #[prost(uint64, tag = "1")]
    pub min_ms: u64,
    /// At least `min_ms`.
    #[prost(uint64, tag = "2")]
    pub max_ms: u64,
}

impl Schedule {
    /// The interval within the bounds that is nearest to `wanted_ms`.
    pub fn bound(&self, wanted_ms: u64) -> u64 {
        wanted_ms.min(self.max_ms).max(self.min_ms)
    }
}

/// Enables rounds and replaces the schedule. Safe to repeat without `refresh`. → [`Reply::Done`](super::Reply::Done)
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SetRounds {
    /// The queue.
    #[prost(uint64, tag = "1")]
    pub queue: u64,
    /// Without one, only `refresh` makes messages due.
    #[prost(message, optional, tag = "2")]
    pub schedule: Option<Schedule>,
    /// Starts a round in which every independent message is due.
    #[prost(bool, tag = "3")]
    pub refresh: bool,
    /// When rounds are first enabled: the messages that have ended so far do not recur, because others replace them. No round
    /// starts until the last [`Adopt`].
    #[prost(bool, tag = "4")]
    pub replace_ended: bool,
    /// Does nothing if rounds are enabled already.
    #[prost(bool, tag = "5")]
    pub if_new: bool,
}

/// Adds completed messages for work from before rounds were enabled. → [`Reply::Done`](super::Reply::Done)
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Adopt {
    /// The queue.
    #[prost(uint64, tag = "1")]
    pub queue: u64,
    /// Those whose fingerprint has a row are skipped.
    #[prost(message, repeated, tag = "2")]
    pub messages: Vec<Adopted>,
    /// No more will follow.
    #[prost(bool, tag = "3")]
    pub last: bool,
}

/// A message of [`Adopt`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Adopted {
    /// Its key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// 0 to 9.
    #[prost(uint32, tag = "2")]
    pub priority: u32,
    /// Its payload, fingerprint, memory and whether it is dependent.
    #[prost(message, required, tag = "3")]
    pub message: Recurring,
}

/// What the result with a sequence number found.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Visit {
    /// The result's sequence number.
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// The fingerprint of a message whose payload has none.
    #[prost(message, required, tag = "2")]
    pub fingerprint: Fingerprint,
    /// Opaque data for the next visit, at most 64 KiB. `None` keeps the last.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub memory: Option<Bytes>,
    /// Whether the next two fields are known. They are not after a failure.
    #[prost(bool, tag = "4")]
    pub answered: bool,
    /// The message that this one has put as dependent.
    #[prost(message, optional, tag = "5")]
    pub leads_to: Option<Fingerprint>,
    /// If the message is dependent, it gets a last visit before it is deleted.
    #[prost(bool, tag = "6")]
    pub has_content: bool,
    /// The wanted time until the next visit; see [`Schedule::bound`].
    #[prost(uint64, tag = "7")]
    pub interval_ms: u64,
    /// See [`Recurring::rank`].
    #[prost(uint32, tag = "8")]
    pub rank: u32,
    /// Whether it was granted as [`Recurring::last`].
    #[prost(bool, tag = "9")]
    pub last: bool,
    /// Whether its puts depend on its rank; see [`Recurring::links_only`].
    #[prost(bool, tag = "10")]
    pub has_links: bool,
    /// The [slot](super::shards::slot_of) of `leads_to`, which may be in another shard.
    #[prost(uint32, optional, tag = "11")]
    pub leads_to_slot: Option<u32>,
    /// They replace those of the last visit.
    #[prost(message, repeated, tag = "12")]
    pub shortfalls: Vec<Shortfall>,
    /// What the page holds, for reconciliation.
    #[prost(message, optional, tag = "13")]
    pub inventory: Option<Inventory>,
    /// From the same version: `leads_to` may be an outage, so the former target keeps its reference until the next answer.
    #[prost(bool, tag = "14")]
    pub is_detour: bool,
    /// From the same version: the visit has assumed that nothing changed after this time. A later [`Recurring::modified_ms`]
    /// in its round repeats it.
    #[prost(uint64, optional, tag = "15")]
    pub unchanged_since: Option<u64>,
    /// A refresh without a schedule defers the message until it is put again, or until [`Step::Sweep`](super::reconcile::Step::Sweep).
    #[prost(bool, tag = "16")]
    pub waits_for_put: bool,
}

/// A [`Command::Complete`] whose accepted results also store their visits. → [`Reply::Completed`](super::Reply::Completed)
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CompleteVisits {
    /// An entry with that one command.
    #[prost(bytes = "bytes", tag = "1")]
    complete: Bytes,
    /// By ascending sequence number.
    #[prost(message, repeated, tag = "2")]
    pub(crate) visits: Vec<Visit>,
}

impl CompleteVisits {
    /// The command to submit.
    pub fn command(complete: Command, visits: Vec<Visit>) -> Command {
        if visits.is_empty() {
            return complete;
        }
        let complete = encode_entry(&Entry { stamp: 0, commands: vec![complete] }).into();
        Command::CompleteVisits(Self { complete, visits })
    }

    pub(crate) fn complete(&self) -> Option<Command> {
        decode_entry(self.complete.clone()).ok()?.commands.pop()
    }
}

/// The state of a queue's rounds.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Rounds {
    /// The current round, from 0.
    #[prost(uint64, tag = "1")]
    pub round: u64,
    /// How many rounds [`SetRounds::refresh`] has started.
    #[prost(uint64, tag = "2")]
    pub refreshes: u64,
    /// See [`SetRounds::schedule`].
    #[prost(message, optional, tag = "3")]
    pub schedule: Option<Schedule>,
    /// Results that no longer count as done or dead, because their message came due again or was deleted.
    #[prost(uint64, tag = "4")]
    pub past_results: u64,
    /// The queue's charged units when the round began.
    #[prost(uint64, tag = "5")]
    pub units_before: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) bytes_before: u64,
    #[prost(uint64, tag = "7")]
    pub(crate) began: u64,
    /// A lower bound on the times in the table of due times; `None` if it is empty.
    #[prost(uint64, optional, tag = "8")]
    pub(crate) due_from: Option<u64>,
    /// Messages that are due by this time count as due now.
    #[prost(uint64, tag = "9")]
    pub(crate) horizon: u64,
    /// A pass over all messages that is under way.
    #[prost(message, optional, tag = "10")]
    pub pass: Option<Pass>,
    /// Until the last [`Adopt`]: how many completed messages it replaces.
    #[prost(uint64, optional, tag = "11")]
    pub to_replace: Option<u64>,
    /// Ended messages without a fingerprint are deleted instead of coming due.
    #[prost(bool, tag = "12")]
    pub(crate) drops_untracked: bool,
    /// Present once the queue is reconciled at all.
    #[prost(message, optional, tag = "13")]
    pub(crate) backlog: Option<Backlog>,
    /// When the pass began that has deferred messages, until the sweep.
    #[prost(uint64, optional, tag = "14")]
    pub(crate) deferred_at: Option<u64>,
}

impl Rounds {
    /// Whether a finished queue with these counters had pages, and its latest round has got none.
    pub fn reached_nothing(&self, counters: &Counters) -> bool {
        // In a round of `--every`, nothing may have been due.
        let was_all_due = self.round == self.refreshes;
        self.units_before > 0 && counters.units == self.units_before && (was_all_due || counters.dead > 0)
    }

    /// Whether it is time for the next scheduled round.
    pub(crate) fn is_next_due(&self, now: u64) -> bool {
        self.schedule.is_some_and(|schedule| now.saturating_sub(self.began) >= schedule.min_ms)
    }
}

/// The progress of a pass that gives each ended message its due time.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Pass {
    /// Whether that time is now.
    #[prost(bool, tag = "1")]
    pub(crate) refresh: bool,
    #[prost(uint64, tag = "2")]
    pub(crate) began: u64,
    /// How many tables are through.
    #[prost(uint32, tag = "3")]
    pub(crate) tables: u32,
    /// The key suffix of the last scanned row.
    #[prost(bytes = "vec", optional, tag = "4")]
    pub(crate) last: Option<Vec<u8>>,
    /// Whether it withdraws the ready dependent messages of earlier rounds. Without `refresh`, it does nothing else.
    #[prost(bool, tag = "5")]
    pub(crate) withdraws_leftovers: bool,
    /// Whether that applies only to the keys that have used up their own budget. The others are just slow.
    #[prost(bool, tag = "6")]
    pub(crate) only_exhausted: bool,
    /// Whether it takes the deferred messages, and no others.
    #[prost(bool, tag = "7")]
    pub(crate) is_sweep: bool,
}
