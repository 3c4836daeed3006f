//! Operations on streams, with the semantics of Redis 7. A stream is a log of entries with rising ids. Each of its consumer
//! groups has a position in it, and a list of the entries that are delivered but not yet acknowledged.

#![expect(missing_docs, reason = "most fields are the arguments of Redis's commands, under the same names")]

mod outcome;

use std::fmt;

use bytes::Bytes;
use dolomedes_storage::codec::{DecodeError, Decoder, Encoder};

pub use self::outcome::{ConsumerInfo, Entry, Fault, GroupInfo, Outcome, Outcomes, Pending, Stream};

/// The group that holds all streams, so that a transaction can span any of them.
pub const GROUP: u32 = 1;
/// The cluster version that has streams.
pub const SINCE: u32 = 7;
/// Bytes of the names and values of an entry.
pub const ENTRY_BYTES: usize = 1 << 20;
/// Bytes of a stream's key.
pub const KEY_BYTES: usize = 1_024;
/// Bytes of the name of a group or a consumer.
pub const NAME_BYTES: usize = 255;
/// Readers wait for a bucket of keys, so that nobody has to know which keys they want.
pub const BUCKETS: u32 = 4_096;

/// The bucket of a key.
pub fn bucket(key: &[u8]) -> u32 {
    (xxhash_rust::xxh3::xxh3_64(key) % u64::from(BUCKETS)) as u32
}

/// The id of an entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Id {
    #[prost(uint64, tag = "1")]
    pub ms: u64,
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
}

impl Id {
    pub const MIN: Self = Self { ms: 0, sequence: 0 };
    pub const MAX: Self = Self { ms: u64::MAX, sequence: u64::MAX };

    pub fn next(self) -> Option<Self> {
        u128::from(self).checked_add(1).map(Self::from)
    }

    /// This id and all that follow it.
    pub fn onwards(self) -> impl Iterator<Item = Self> {
        (u128::from(self)..=u128::MAX).map(Self::from)
    }

    pub fn previous(self) -> Option<Self> {
        u128::from(self).checked_sub(1).map(Self::from)
    }
}

impl From<Id> for u128 {
    fn from(id: Id) -> Self {
        Self::from(id.ms) << 64 | Self::from(id.sequence)
    }
}

impl From<u128> for Id {
    fn from(number: u128) -> Self {
        Self { ms: (number >> 64) as u64, sequence: number as u64 }
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.sequence)
    }
}

/// Joins the names and values of an entry, which alternate.
pub fn encode_fields<T: AsRef<[u8]>>(parts: &[T]) -> Bytes {
    let mut to = Encoder::with_capacity(parts.iter().map(|part| part.as_ref().len() + 3).sum::<usize>() + 3);
    to.list(parts, |to, part| _ = to.bytes(part.as_ref()));
    to.finish().into()
}

/// Undoes [`encode_fields`].
pub fn decode_fields(fields: &Bytes) -> Result<Vec<Bytes>, DecodeError> {
    Decoder::new("stream entry", fields).list(|from| Ok(fields.slice_ref(from.bytes()?)))
}

/// Operations that are applied in order, for as long as the reply has room. → [`Outcomes`] for the first of them
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Batch {
    /// The leader's clock, for new ids. Log time would lag after an outage.
    #[prost(uint64, tag = "1")]
    pub wall_ms: u64,
    #[prost(message, repeated, tag = "2")]
    pub ops: Vec<Op>,
}

/// One operation on one stream.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Op {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// Optional, because prost compares a plain field with the empty string, and with AVX-512 that costs more than all the rest.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub group: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub consumer: Option<Bytes>,
    /// It is atomic with the operation before it.
    #[prost(bool, tag = "4")]
    pub is_joined: bool,
    /// The number of following operations that are skipped if this one fails.
    #[prost(uint32, tag = "5")]
    pub guards: u32,
    #[prost(
        oneof = "Action",
        tags = "6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29"
    )]
    pub action: Option<Action>,
}

/// What an [`Op`] does, and which fields of its [`Outcome`] it sets.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Action {
    /// → `id`, and as `Trim`
    #[prost(message, tag = "6")]
    Add(Add),
    /// → `count`
    #[prost(message, tag = "7")]
    Trim(Trim),
    /// Deletes entries. → `count`
    #[prost(message, tag = "8")]
    Remove(Ids),
    /// Deletes the stream. → `count`
    #[prost(message, tag = "9")]
    Delete(()),
    /// → `count`, and the last id that was added as `id`
    #[prost(message, tag = "10")]
    Length(()),
    /// → `entries`
    #[prost(message, tag = "11")]
    Range(Range),
    /// Gives the consumer entries that the group has not had. → `entries`
    #[prost(message, tag = "12")]
    Deliver(Deliver),
    /// Gives the consumer its own pending entries again. → `entries`
    #[prost(message, tag = "13")]
    Redeliver(Range),
    /// → `count`
    #[prost(message, tag = "14")]
    Acknowledge(Ids),
    /// → `entries`
    #[prost(message, tag = "15")]
    Claim(Box<Claim>),
    /// → `entries`, the deleted ones in `ids`, and where to go on in `id`
    #[prost(message, tag = "16")]
    AutoClaim(AutoClaim),
    #[prost(message, tag = "17")]
    CreateGroup(Position),
    #[prost(message, tag = "18")]
    MoveGroup(Position),
    /// → `count`
    #[prost(message, tag = "19")]
    DeleteGroup(()),
    /// Fails unless the group exists.
    #[prost(message, tag = "20")]
    CheckGroup(()),
    /// → `count`
    #[prost(message, tag = "21")]
    CreateConsumer(()),
    /// → its pending entries as `count`
    #[prost(message, tag = "22")]
    DeleteConsumer(()),
    /// → `pending`
    #[prost(message, tag = "23")]
    ListPending(ListPending),
    /// → the group with its consumers in `groups`, and its first and last pending entries in `ids`
    #[prost(message, tag = "24")]
    DescribeGroup(()),
    /// → `stream` and `groups`
    #[prost(message, tag = "25")]
    ListGroups(()),
    /// → `stream`, and the first and last `entries`
    #[prost(message, tag = "26")]
    Describe(()),
    /// → `stream`, `entries` and `groups`, with this many entries in each list
    #[prost(uint64, tag = "27")]
    DescribeFully(u64),
    /// Has no key. → `keys`, and the next cursor or 0 as `count`
    #[prost(message, tag = "28")]
    Scan(Scan),
    /// The key names a mark. → its value before in `keys`
    #[prost(message, tag = "29")]
    Mark(Mark),
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Add {
    /// From [`encode_fields`].
    #[prost(bytes = "bytes", tag = "1")]
    pub fields: Bytes,
    /// The parts of the id that the caller has chosen.
    #[prost(uint64, optional, tag = "2")]
    pub ms: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    pub sequence: Option<u64>,
    #[prost(bool, tag = "4")]
    pub must_exist: bool,
    #[prost(message, optional, boxed, tag = "5")]
    pub trim: Option<Box<Trim>>,
    /// The fields of further entries. They get the following ids, as far as there are any.
    #[prost(bytes = "bytes", repeated, tag = "6")]
    pub more: Vec<Bytes>,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Trim {
    /// It applies unless there is a `min_id`.
    #[prost(uint64, tag = "1")]
    pub max_length: u64,
    #[prost(message, optional, tag = "2")]
    pub min_id: Option<Id>,
    #[prost(bool, tag = "3")]
    pub is_approximate: bool,
    /// The most entries to remove.
    #[prost(uint64, optional, tag = "4")]
    pub limit: Option<u64>,
    /// It is never cut short, however long it holds up its group.
    #[prost(bool, tag = "5")]
    pub is_atomic: bool,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Ids {
    #[prost(message, repeated, tag = "1")]
    pub ids: Vec<Id>,
}

/// At most `count` entries from `low` to `high`, which are included.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Range {
    #[prost(message, required, tag = "1")]
    pub low: Id,
    #[prost(message, required, tag = "2")]
    pub high: Id,
    #[prost(uint64, tag = "3")]
    pub count: u64,
    #[prost(bool, tag = "4")]
    pub is_reverse: bool,
}

impl Range {
    /// The first entries.
    pub fn first(count: u64) -> Self {
        Self { low: Id::MIN, high: Id::MAX, count, is_reverse: false }
    }

    /// The first entries after `id`.
    pub fn after(id: Id, count: u64) -> Self {
        id.next().map_or(Self::first(0), |low| Self { low, ..Self::first(count) })
    }

    fn resume(&mut self, at: Id, found: usize) {
        self.count = self.count.saturating_sub(found as u64);
        *(if self.is_reverse { &mut self.high } else { &mut self.low }) = at;
    }
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Deliver {
    #[prost(uint64, tag = "1")]
    pub count: u64,
    #[prost(bool, tag = "2")]
    pub no_ack: bool,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Claim {
    #[prost(message, repeated, tag = "1")]
    pub ids: Vec<Id>,
    #[prost(uint64, tag = "2")]
    pub min_idle_ms: u64,
    #[prost(uint64, tag = "3")]
    pub idle_ms: u64,
    /// The time of delivery in Unix milliseconds, in place of `idle_ms`.
    #[prost(uint64, optional, tag = "4")]
    pub time_ms: Option<u64>,
    #[prost(uint64, optional, tag = "5")]
    pub deliveries: Option<u64>,
    #[prost(bool, tag = "6")]
    pub force: bool,
    #[prost(bool, tag = "7")]
    pub just_id: bool,
    #[prost(message, required, tag = "8")]
    pub last_id: Id,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct AutoClaim {
    #[prost(message, required, tag = "1")]
    pub start: Id,
    #[prost(uint64, tag = "2")]
    pub min_idle_ms: u64,
    #[prost(uint64, tag = "3")]
    pub count: u64,
    #[prost(bool, tag = "4")]
    pub just_id: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Position {
    /// `None` is the end of the stream.
    #[prost(message, optional, tag = "1")]
    pub after: Option<Id>,
    #[prost(uint64, optional, tag = "2")]
    pub entries_read: Option<u64>,
    #[prost(bool, tag = "3")]
    pub creates_stream: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ListPending {
    #[prost(message, required, tag = "1")]
    pub range: Range,
    #[prost(uint64, tag = "2")]
    pub min_idle_ms: u64,
    #[prost(bool, tag = "3")]
    pub of_consumer: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Scan {
    #[prost(uint64, tag = "1")]
    pub cursor: u64,
    #[prost(uint64, tag = "2")]
    pub count: u64,
}

/// A compare-and-set of a small value, in which a producer keeps its place together with its entries. A missing mark is empty.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Mark {
    #[prost(bytes = "bytes", tag = "1")]
    pub expect: Bytes,
    /// `None` only reads it.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub set: Option<Bytes>,
}

impl Op {
    pub fn new(key: Bytes, action: Action) -> Self {
        Self { key, action: Some(action), ..Self::default() }
    }

    /// Whether it needs a log entry.
    pub fn writes(&self) -> bool {
        use Action::*;
        !matches!(
            self.action,
            Some(
                Length(())
                    | Range(_)
                    | CheckGroup(())
                    | ListPending(_)
                    | DescribeGroup(())
                    | ListGroups(())
                    | Describe(())
                    | DescribeFully(_)
                    | Scan(_)
                    | Mark(self::Mark { set: None, .. })
            )
        )
    }

    /// The operation that does what this one has left undone, if its `outcome` was cut short.
    pub fn rest(&self, outcome: &Outcome) -> Option<Self> {
        let at = outcome.cut_at?;
        let mut action = self.action.clone()?;
        if let Action::Add(add) = action {
            action = Action::Trim(*add.trim?);
        }

        let found = outcome.entries.len();
        match &mut action {
            Action::Trim(trim) => trim.limit = trim.limit.map(|limit| limit.saturating_sub(outcome.count)),
            Action::Range(range) | Action::Redeliver(range) => range.resume(at, found),
            Action::ListPending(list) => list.range.resume(at, outcome.pending.len()),
            Action::Deliver(deliver) => deliver.count = deliver.count.saturating_sub(found as u64),
            Action::Claim(claim) => _ = claim.ids.drain(..claim.ids.len().min(outcome.count as usize)),
            _ => {}
        }
        Some(Self { action: Some(action), is_joined: false, guards: 0, ..self.clone() })
    }
}
