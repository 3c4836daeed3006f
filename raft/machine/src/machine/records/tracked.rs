//! The row of a message in a queue with rounds.

use bytes::Bytes;
use dolomedes_storage::{Error, Result};
use prost::Message as _;

use super::{VERSION, open};
use crate::command::{MessageId, rounds::Fingerprint};

const WHAT: &str = "tracked message";

/// What is known about a message. The message itself is in one of the message tables. It has ended exactly if it is among the
/// dead letters, or the completed messages at `ended_at`, so commands that requeue it need not touch this row.
#[derive(Clone, PartialEq, prost::Message)]
pub(in crate::machine) struct Tracked {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint32, tag = "2")]
    pub ordinal: u32,
    #[prost(uint64, tag = "3")]
    pub ended_at: u64,
    /// Its time in [`Table::Due`](crate::machine::tables::Table::Due).
    #[prost(uint64, optional, tag = "4")]
    pub due: Option<u64>,
    #[prost(uint64, tag = "5")]
    pub interval_ms: u64,
    /// The round of its latest visit.
    #[prost(uint64, tag = "6")]
    pub round: u64,
    #[prost(bool, tag = "7")]
    pub dependent: bool,
    /// For a dependent message, how many others lead to it.
    #[prost(uint64, tag = "8")]
    pub references: u64,
    /// It has lost its last reference, and is deleted when it next ends.
    #[prost(bool, tag = "9")]
    pub retiring: bool,
    #[prost(message, optional, tag = "10")]
    pub leads_to: Option<Fingerprint>,
    #[prost(bool, tag = "11")]
    pub has_content: bool,
    #[prost(bytes = "bytes", tag = "12")]
    pub memory: Bytes,
    #[prost(uint32, tag = "13")]
    pub rank: u32,
    /// A payload of a lower rank that was put while the message was queued.
    #[prost(bytes = "bytes", optional, tag = "14")]
    pub better: Option<Bytes>,
    #[prost(uint64, tag = "15")]
    pub modified_ms: u64,
    #[prost(bool, tag = "16")]
    pub has_links: bool,
    /// The shard of `leads_to`, if that is another.
    #[prost(uint32, optional, tag = "17")]
    pub leads_to_shard: Option<u32>,
    /// The kinds of its last visit's shortfalls.
    #[prost(string, repeated, tag = "18")]
    pub shortfalls: Vec<String>,
    /// The [period](crate::machine::shortfalls) of their rows.
    #[prost(uint64, tag = "19")]
    pub period: u64,
    /// A [`Reach`](crate::command::inventory::Reach).
    #[prost(int32, tag = "20")]
    pub reach: i32,
    /// Reconciliation has made it ready.
    #[prost(bool, tag = "21")]
    pub is_repeat: bool,
    /// The values of `leads_to` and its shard before a detour. That target still has its reference.
    #[prost(message, optional, tag = "22")]
    pub former: Option<Fingerprint>,
    #[prost(uint32, optional, tag = "23")]
    pub former_shard: Option<u32>,
    /// Whether its grants have `modified_ms`.
    #[prost(bool, tag = "24")]
    pub reports_modified: bool,
    /// That of its last [`Visit`](crate::command::rounds::Visit).
    #[prost(uint64, optional, tag = "25")]
    pub unchanged_since: Option<u64>,
    /// See [`PageEdit::rests`](crate::command::reconcile::PageEdit::rests). Its next visit resets it.
    #[prost(uint32, tag = "26")]
    pub rests: u32,
    /// That of its last [`Visit`](crate::command::rounds::Visit).
    #[prost(bool, tag = "27")]
    pub waits_for_put: bool,
}

impl Tracked {
    pub(in crate::machine) fn new(id: MessageId, round: u64) -> Self {
        Self { index: id.index, ordinal: id.ordinal, round, ..Self::default() }
    }

    pub(in crate::machine) fn id(&self) -> MessageId {
        MessageId { index: self.index, ordinal: self.ordinal }
    }

    /// The message that this one leads to, and its shard if that is another.
    pub(in crate::machine) fn target(&self) -> Option<(Fingerprint, Option<u32>)> {
        Some((self.leads_to?, self.leads_to_shard))
    }

    /// Stores the target from before a detour, and returns the last such.
    pub(in crate::machine) fn replace_former(
        &mut self,
        target: Option<(Fingerprint, Option<u32>)>,
    ) -> Option<(Fingerprint, Option<u32>)> {
        let last = self.former.map(|former| (former, self.former_shard));
        self.former = target.map(|(fingerprint, _)| fingerprint);
        self.former_shard = target.and_then(|(_, shard)| shard);
        last
    }

    pub(in crate::machine) fn to_row(&self) -> Vec<u8> {
        let mut row = Vec::with_capacity(1 + self.encoded_len());
        row.push(VERSION);
        self.encode_raw(&mut row);
        row
    }

    pub(in crate::machine) fn from_row(row: Vec<u8>) -> Result<Self> {
        open(WHAT, &row)?;
        Self::decode(Bytes::from(row).slice(1..)).map_err(|error| Error::corrupt(WHAT, error.to_string()))
    }
}
