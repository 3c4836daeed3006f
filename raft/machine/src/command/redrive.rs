//! Requeues dead letters from a given one on, so that a search can reach those behind the first million.

use bytes::Bytes;

use super::{Command, MessageId, QueueId};

/// As [`Command::Redrive`], with the same reply.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RedriveFrom {
    #[prost(uint64, tag = "1")]
    pub(crate) queue: QueueId,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(crate) key: Option<Bytes>,
    #[prost(string, optional, tag = "3")]
    pub(crate) reason: Option<String>,
    #[prost(uint32, tag = "4")]
    pub(crate) limit: u32,
    #[prost(uint64, tag = "5")]
    index: u64,
    #[prost(uint32, tag = "6")]
    ordinal: u32,
}

impl RedriveFrom {
    /// Starts at the letter `from`.
    pub fn command(
        queue: QueueId,
        key: Option<Bytes>,
        reason: Option<String>,
        limit: u32,
        from: Option<MessageId>,
    ) -> Command {
        let Some(MessageId { index, ordinal }) = from else {
            return Command::Redrive { queue, key, reason, limit };
        };
        Command::RedriveFrom(Self { queue, key, reason, limit, index, ordinal })
    }

    pub(crate) fn first(&self) -> MessageId {
        MessageId { index: self.index, ordinal: self.ordinal }
    }
}
