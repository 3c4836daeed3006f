//! The results of operations on streams.

use bytes::Bytes;

use super::Id;

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Outcomes {
    #[prost(message, repeated, tag = "1")]
    pub list: Vec<Outcome>,
}

/// Each [`Action`](super::Action) says which fields it sets.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Outcome {
    #[prost(enumeration = "Fault", tag = "1")]
    pub fault: i32,
    #[prost(uint64, tag = "2")]
    pub count: u64,
    #[prost(message, required, tag = "3")]
    pub id: Id,
    #[prost(message, repeated, tag = "4")]
    pub entries: Vec<Entry>,
    #[prost(message, repeated, tag = "5")]
    pub ids: Vec<Id>,
    #[prost(message, repeated, tag = "6")]
    pub pending: Vec<Pending>,
    #[prost(message, optional, boxed, tag = "7")]
    pub stream: Option<Box<Stream>>,
    #[prost(message, repeated, tag = "8")]
    pub groups: Vec<GroupInfo>,
    #[prost(bytes = "bytes", repeated, tag = "9")]
    pub keys: Vec<Bytes>,
    /// The batch has run out of room at this entry; see [`Op::rest`](super::Op::rest).
    #[prost(message, optional, tag = "10")]
    pub cut_at: Option<Id>,
}

impl Outcome {
    pub(crate) fn counted(count: impl Into<u64>) -> Self {
        Self { count: count.into(), ..Self::default() }
    }

    /// Adds the outcome of the [rest](super::Op::rest).
    pub fn extend(&mut self, rest: Self) {
        self.count += rest.count;
        self.entries.extend(rest.entries);
        self.pending.extend(rest.pending);
        self.cut_at = rest.cut_at;
    }
}

/// Why an operation has had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum Fault {
    None = 0,
    NoStream = 1,
    NoGroup = 2,
    GroupExists = 3,
    IdTooSmall = 4,
    IdsExhausted = 5,
    /// The description does not fit into a reply.
    TooLarge = 6,
    OtherMark = 7,
    /// An operation that guards it has failed.
    Skipped = 8,
}

impl From<Fault> for Outcome {
    fn from(fault: Fault) -> Self {
        Self { fault: fault.into(), ..Self::default() }
    }
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Entry {
    #[prost(message, required, tag = "1")]
    pub id: Id,
    /// For [`decode_fields`](super::decode_fields). `None` if the entry is deleted, or only its id was asked for.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub fields: Option<Bytes>,
}

/// The state of a stream, which is also its row.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Stream {
    /// It is in the keys of the stream's other rows, and never reused. 0: there is no such stream.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(uint64, tag = "2")]
    pub length: u64,
    /// The first entry, or [`Id::MIN`] without one.
    #[prost(message, required, tag = "3")]
    pub first: Id,
    /// The last entry that was added.
    #[prost(message, required, tag = "4")]
    pub last: Id,
    /// The greatest id that was deleted other than by trimming.
    #[prost(message, required, tag = "5")]
    pub max_deleted: Id,
    #[prost(uint64, tag = "6")]
    pub added: u64,
    #[prost(uint64, tag = "7")]
    pub groups: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GroupInfo {
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    #[prost(message, required, tag = "2")]
    pub last_delivered: Id,
    /// Both are unknown while entries are missing from the middle of the stream.
    #[prost(uint64, optional, tag = "3")]
    pub entries_read: Option<u64>,
    #[prost(uint64, optional, tag = "4")]
    pub lag: Option<u64>,
    #[prost(uint64, tag = "5")]
    pub pending_count: u64,
    #[prost(uint64, tag = "6")]
    pub consumer_count: u64,
    #[prost(message, repeated, tag = "7")]
    pub pending: Vec<Pending>,
    #[prost(message, repeated, tag = "8")]
    pub consumers: Vec<ConsumerInfo>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ConsumerInfo {
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    #[prost(uint64, tag = "2")]
    pub idle_ms: u64,
    #[prost(uint64, tag = "3")]
    pub pending_count: u64,
    #[prost(message, repeated, tag = "4")]
    pub pending: Vec<Pending>,
}

/// An entry that is delivered but not acknowledged.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Pending {
    #[prost(message, required, tag = "1")]
    pub id: Id,
    #[prost(bytes = "bytes", tag = "2")]
    pub consumer: Bytes,
    #[prost(uint64, tag = "3")]
    pub idle_ms: u64,
    #[prost(uint64, tag = "4")]
    pub deliveries: u64,
}
