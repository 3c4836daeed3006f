//! A queue in shards. Its *head* has the settings, the budgets and the totals, but no messages. Each *shard* is a queue in a
//! group of its own, and is numbered like that group. `dolomedes_raft::shards` sends these commands.

use std::collections::BTreeMap;

use bytes::Bytes;
use dolomedes_storage::codec::{Decoder, Encoder};

use super::{
    Command, Counters, NewMessage, QueueConfig, QueueId, SLOTS,
    rounds::{Fingerprint, Schedule},
};
use crate::codec::{decode_config, encode_config};

/// The most shards of one queue.
pub const MAX_SHARDS: u32 = 64;
/// What precedes the group in a shard's name.
pub const SEPARATOR: char = '#';
/// Only these queues can have shards. Any other name may contain the separator.
pub const PREFIX: &str = "job/";

/// The name of the shard of `head` in `group`.
pub fn shard_name(head: &str, group: u32) -> String {
    format!("{head}{SEPARATOR}{group}")
}

/// The inverse of [`shard_name`], for the name of a queue.
pub fn split_name(queue: &str) -> Option<(&str, u32)> {
    let (head, group) = queue.split_once(SEPARATOR).filter(|_| queue.starts_with(PREFIX))?;
    Some((head, group.parse().ok()?))
}

/// The slot of a key such as `https://www.example.com:8443`. Scheme, port and `www.` do not count, so that the usual redirects
/// stay in their shard. This can never change.
pub fn slot_of(key: &[u8]) -> u32 {
    let authority = key.rsplit(|byte| *byte == b'/').next().unwrap_or(key);
    let port = authority.iter().rposition(|byte| !byte.is_ascii_digit()).filter(|at| authority[*at] == b':');
    let name = &authority[..port.unwrap_or(authority.len())];
    let name = name.trim_prefix(b"www.");
    (xxhash_rust::xxh3::xxh3_64(name) % SLOTS as u64) as u32
}

/// The one of a queue's shards that has `slot`.
pub fn owner(groups: &[u32], slot: u32) -> u32 {
    groups.get(slot as usize % groups.len().max(1)).copied().unwrap_or_default()
}

/// A command for a head or a shard. Each is safe to repeat.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ShardCommand {
    /// The name of the queue that applies it.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The head's id, which tells it from an earlier queue of the same name.
    #[prost(uint64, tag = "2")]
    pub head: QueueId,
    /// What to do.
    #[prost(oneof = "Action", tags = "3, 4, 5, 6, 7, 8, 9, 10, 11")]
    pub action: Option<Action>,
}

/// See [`ShardCommand`]. The reply is [`Reply::Done`](super::Reply::Done) or a refusal, unless another is named.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Action {
    /// Creates a head from the groups, rules, spec and schedule. → [`Reply::Queue`](super::Reply::Queue)
    #[prost(message, boxed, tag = "3")]
    Create(Box<Settings>),
    /// Replaces a head's ledger and ending, unless it has changed since it was read.
    #[prost(message, tag = "4")]
    Record(Head),
    /// Tells a head that a shard has got work from outside.
    #[prost(message, tag = "5")]
    Reopen(()),
    /// Creates or updates a shard, unless it has a later revision.
    #[prost(message, boxed, tag = "6")]
    Configure(Box<Settings>),
    /// Tells a shard that it has its initial messages. Until then it is busy, and takes no deliveries.
    #[prost(message, tag = "7")]
    Seeded(()),
    /// Applies batches from another shard's outbox, each once. → [`Reply::Redriven`](super::Reply::Redriven), with the number of
    /// new messages
    #[prost(message, tag = "8")]
    Deliver(Delivery),
    /// Deletes batches from a shard's outbox.
    #[prost(message, tag = "9")]
    Acknowledge(Acknowledged),
    /// Ends a shard that is not busy, if [`Summary::changes`] still has this value.
    #[prost(uint64, tag = "10")]
    End(u64),
    /// Moves a queue's sequence numbers past any that were used after its backup.
    #[prost(message, tag = "11")]
    Restored(()),
}

impl Action {
    /// The command to submit.
    pub fn to_command(self, name: &str, head: QueueId) -> Command {
        let command = ShardCommand { name: name.to_owned(), head, action: Some(self) };
        Command::Shards(command)
    }
}

/// A part of a queue's budgets. `u64::MAX` stands for no limit.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
#[expect(missing_docs, reason = "as in `Counters`")]
pub struct Amount {
    #[prost(uint64, tag = "1")]
    pub units: u64,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
}

/// What a shard copies from its head.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Settings {
    /// The groups of all shards, in the order of their slots.
    #[prost(uint32, repeated, tag = "1")]
    pub groups: Vec<u32>,
    /// See [`Head::revision`].
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// See [`Head::spec_revision`].
    #[prost(uint64, tag = "3")]
    pub spec_revision: u64,
    /// The encoded rules of the queue.
    #[prost(bytes = "bytes", tag = "4")]
    pub config: Bytes,
    /// Left out for a shard that has it.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub spec: Option<Bytes>,
    /// Whether the head is paused.
    #[prost(bool, tag = "6")]
    pub is_paused: bool,
    /// Whether the head is cancelled.
    #[prost(bool, tag = "7")]
    pub is_cancelled: bool,
    /// Only the head starts rounds, so that all shards count them alike.
    #[prost(uint64, tag = "8")]
    pub round: u64,
    /// How many of the rounds were refreshes.
    #[prost(uint64, tag = "9")]
    pub refreshes: u64,
    /// The schedule of the rounds.
    #[prost(message, optional, tag = "10")]
    pub schedule: Option<Schedule>,
    /// Replaces the budgets of the rules.
    #[prost(message, required, tag = "11")]
    pub grant: Amount,
}

impl Settings {
    /// The settings of a new head.
    pub fn new(
        groups: Vec<u32>,
        config: &QueueConfig,
        spec: Option<Bytes>,
        schedule: Option<Schedule>,
    ) -> Self {
        let mut encoded = Encoder::with_capacity(64);
        encode_config(&mut encoded, config);
        Self { groups, config: encoded.finish().into(), spec, schedule, ..Self::default() }
    }

    /// The rules of the whole queue.
    pub fn rules(&self) -> Option<QueueConfig> {
        decode_config(&mut Decoder::new("rules of a shard", &self.config)).ok()
    }
}

/// Whether a shard has work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Phase {
    /// It has messages to grant, complete or forward, or expects some.
    Busy = 0,
    /// It has none.
    Empty = 1,
    /// Only its grant keeps it from being busy.
    Starved = 2,
}

/// The state of a head.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Head {
    /// In the order of the slots.
    #[prost(message, repeated, tag = "1")]
    pub ledger: Vec<LedgerEntry>,
    /// Rises whenever the [`Settings`] of some shard change.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// The revision that last changed the spec.
    #[prost(uint64, tag = "3")]
    pub spec_revision: u64,
    /// Rises with each [`Action::Record`].
    #[prost(uint64, tag = "4")]
    pub records: u64,
    /// Rises with each [`Action::Reopen`].
    #[prost(uint64, tag = "5")]
    pub reopenings: u64,
    /// How the whole queue has ended; [`Phase::Busy`] if it has not.
    #[prost(enumeration = "Phase", tag = "6")]
    pub ending: i32,
}

impl Head {
    /// The groups of the shards, in the order of their slots.
    pub fn groups(&self) -> Vec<u32> {
        self.ledger.iter().map(|entry| entry.group).collect()
    }

    /// The sum of a number over the shards.
    pub fn total(&self, of: impl Fn(&Summary) -> u64) -> u64 {
        self.ledger.iter().map(|entry| of(&entry.summary)).fold(0, u64::saturating_add)
    }

    /// The sums of the shards' counters.
    pub fn counters(&self) -> Counters {
        let mut sums = Counters::default();
        self.ledger.iter().for_each(|entry| entry.summary.add_to(&mut sums));
        sums
    }

    /// Makes the shards copy the settings again.
    pub(crate) fn revise(&mut self) {
        self.revision = self.revision.saturating_add(1);
        self.set_ending(Phase::Busy);
    }
}

/// What a head knows of one shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LedgerEntry {
    /// The shard's group.
    #[prost(uint32, tag = "1")]
    pub group: u32,
    /// Its budgets in the current revision.
    #[prost(message, required, tag = "2")]
    pub grant: Amount,
    /// The most that it can charge in a round, under this grant or an earlier one.
    #[prost(message, required, tag = "3")]
    pub reserved: Amount,
    /// Its last report.
    #[prost(message, required, tag = "4")]
    pub summary: Summary,
    /// It did not answer the last request for a report.
    #[prost(bool, tag = "5")]
    pub is_unavailable: bool,
}

/// A shard's report of its state.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Summary {
    /// The id of its queue; 0 before it exists.
    #[prost(uint64, tag = "1")]
    pub queue: QueueId,
    /// The id of its head.
    #[prost(uint64, tag = "2")]
    pub head: QueueId,
    /// The revision of its settings.
    #[prost(uint64, tag = "3")]
    pub revision: u64,
    /// The revision of its spec.
    #[prost(uint64, tag = "4")]
    pub spec_revision: u64,
    /// Whether it has work.
    #[prost(enumeration = "Phase", tag = "5")]
    pub phase: i32,
    /// How often its phase has changed.
    #[prost(uint64, tag = "6")]
    pub changes: u64,
    #[prost(uint64, repeated, tag = "7")]
    pub(crate) counts: Vec<u64>,
    #[prost(uint64, tag = "8")]
    pub(crate) waiting_keys: u64,
    #[prost(uint64, tag = "9")]
    pub(crate) leased_keys: u64,
    #[prost(uint64, tag = "10")]
    pub(crate) exhausted_keys: u64,
    /// What it has charged in its current round.
    #[prost(message, required, tag = "11")]
    pub spent: Amount,
    #[prost(uint64, tag = "12")]
    pub(crate) past_results: u64,
    #[prost(uint64, tag = "13")]
    pub(crate) round: u64,
    #[prost(uint64, tag = "14")]
    pub(crate) refreshes: u64,
    /// The size of its outbox.
    #[prost(uint64, tag = "15")]
    pub outbox_bytes: u64,
    /// Whether it could lease a message now if it had a grant.
    #[prost(bool, tag = "16")]
    pub is_due: bool,
}

/// In the stored order.
pub fn fields(counters: &mut Counters) -> [&mut u64; 13] {
    let Counters {
        accepted,
        duplicates,
        ready,
        delayed,
        leased,
        done,
        dead,
        retries,
        lost,
        units,
        bytes,
        keys,
        purged,
    } = counters;
    [accepted, duplicates, ready, delayed, leased, done, dead, retries, lost, units, bytes, keys, purged]
}

impl Summary {
    /// The shard's counters.
    pub fn counters(&self) -> Counters {
        let mut counters = Counters::default();
        self.add_to(&mut counters);
        counters
    }

    fn add_to(&self, sums: &mut Counters) {
        fields(sums).into_iter().zip(&self.counts).for_each(|(sum, count)| *sum = sum.saturating_add(*count));
    }
}

/// A message for another shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Forwarded {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(uint32, tag = "2")]
    priority: u32,
    #[prost(uint64, tag = "3")]
    delay_ms: u64,
    #[prost(message, optional, tag = "4")]
    fingerprint: Option<Fingerprint>,
    #[prost(bytes = "bytes", tag = "5")]
    payload: Bytes,
}

impl From<&NewMessage> for Forwarded {
    fn from(message: &NewMessage) -> Self {
        let NewMessage { key, priority, delay_ms, fingerprint, payload } = message.clone();
        Self { key, priority: priority.into(), delay_ms, fingerprint: fingerprint.map(Into::into), payload }
    }
}

impl From<&Forwarded> for NewMessage {
    fn from(message: &Forwarded) -> Self {
        let Forwarded { key, priority, delay_ms, fingerprint, payload } = message.clone();
        let priority = u8::try_from(priority).unwrap_or(u8::MAX);
        Self { key, priority, delay_ms, fingerprint: fingerprint.map(Into::into), payload }
    }
}

/// An entry of an outbox.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Batch {
    /// Rises with each batch from one shard to another.
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// The sender's round. The receiver waits until it has reached it.
    #[prost(uint64, tag = "2")]
    pub(crate) round: u64,
    #[prost(message, repeated, tag = "3")]
    pub(crate) messages: Vec<Forwarded>,
    /// A dependent message that gains a reference.
    #[prost(message, optional, tag = "4")]
    pub(crate) retained: Option<Fingerprint>,
    /// One that loses a reference.
    #[prost(message, optional, tag = "5")]
    pub(crate) released: Option<Fingerprint>,
}

/// The oldest batches of one shard for another.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Delivery {
    /// The sender.
    #[prost(uint32, tag = "1")]
    pub from: u32,
    /// In order.
    #[prost(message, repeated, tag = "2")]
    pub batches: Vec<Batch>,
}

/// See [`Action::Acknowledge`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Acknowledged {
    /// For each receiver, the last batch that it has applied.
    #[prost(btree_map = "uint32, uint64", tag = "1")]
    pub upto: BTreeMap<u32, u64>,
}

/// A read of a head or a shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Query {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Whether a head's settings include the spec.
    #[prost(bool, tag = "2")]
    pub with_spec: bool,
    /// A message to look for among those that have ended.
    #[prost(message, optional, tag = "3")]
    pub find: Option<Fingerprint>,
    /// Whether to read the queue's shortfalls.
    #[prost(bool, tag = "4")]
    pub with_account: bool,
    /// A read for reconciliation, in place of all others.
    #[prost(message, optional, tag = "5")]
    pub survey: Option<super::reconcile::Survey>,
}

impl Query {
    /// Asks for nothing optional.
    pub fn of(name: impl Into<String>) -> Self {
        Self { name: name.into(), ..Self::default() }
    }
}

/// The answer to a [`Query`]. It is empty for any other kind of queue, and if there is none.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Report {
    /// Present for a head.
    #[prost(message, optional, tag = "1")]
    pub head: Option<HeadReport>,
    /// Present for a shard.
    #[prost(message, optional, tag = "2")]
    pub shard: Option<Summary>,
    /// The payload of [`Query::find`].
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub found: Option<Bytes>,
    /// The groups of all shards, in the order of their slots.
    #[prost(uint32, repeated, tag = "4")]
    pub groups: Vec<u32>,
    /// See [`Query::with_account`]. Any kind of queue has one. That of a head does not include its shards'.
    #[prost(message, optional, tag = "5")]
    pub account: Option<super::shortfalls::Account>,
    /// See [`Query::survey`].
    #[prost(message, optional, tag = "6")]
    pub surveyed: Option<super::reconcile::Surveyed>,
}

/// See [`Report`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct HeadReport {
    /// The head's id.
    #[prost(uint64, tag = "1")]
    pub id: QueueId,
    /// Its state.
    #[prost(message, required, tag = "2")]
    pub state: Head,
    /// Without a grant.
    #[prost(message, required, tag = "3")]
    pub settings: Settings,
    /// Its next command starts a scheduled round.
    #[prost(bool, tag = "4")]
    pub is_round_due: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_has_one_slot_however_it_is_reached() {
        let slot = |key: &str| slot_of(key.as_bytes());
        for key in ["http://example.com", "https://www.example.com", "https://example.com:8443"] {
            assert_eq!(slot(key), slot("example.com"), "{key}");
        }
        assert_eq!(slot("http://[::1]:80"), slot("https://[::1]"));
        assert_ne!(slot("http://10.0.0.1"), slot("http://10.0.0.2"));
        assert_ne!(slot("http://shop.example.com"), slot("http://example.com"));
    }

    #[test]
    fn only_a_job_has_shards() {
        assert_eq!(split_name(&shard_name("job/a", 7)), Some(("job/a", 7)));
        for name in ["job/a", "mail#7", "job/a#", "job/a#b"] {
            assert_eq!(split_name(name), None, "{name}");
        }
    }
}
