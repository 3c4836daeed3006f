//! Requeues the messages of a worker whose earlier records have survived in a copy.

use super::{Command, MessageId, QueueId, RequeueFrom};

/// As [`Command::Recall`], with the same reply.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RequeueTail {
    #[prost(uint64, tag = "1")]
    pub(crate) queue: QueueId,
    #[prost(uint64, tag = "2")]
    pub(crate) worker: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) kept_upto: u64,
    #[prost(uint32, tag = "4")]
    pub(crate) limit: u32,
    #[prost(uint64, optional, tag = "5")]
    done_at: Option<u64>,
    #[prost(uint64, tag = "6")]
    index: u64,
    #[prost(uint32, tag = "7")]
    ordinal: u32,
}

impl RequeueTail {
    /// Spares the results up to the sequence number `kept_upto`.
    pub fn command(queue: QueueId, worker: u64, kept_upto: u64, from: RequeueFrom, limit: u32) -> Command {
        if kept_upto == 0 {
            return Command::Recall { queue, worker, from, limit };
        }
        let (done_at, MessageId { index, ordinal }) = match from {
            RequeueFrom::Done { at, id } => (Some(at), id),
            RequeueFrom::Dead { id } => (None, id),
        };
        Command::RequeueTail(Self { queue, worker, kept_upto, limit, done_at, index, ordinal })
    }

    pub(crate) fn cursor(&self) -> RequeueFrom {
        let id = MessageId { index: self.index, ordinal: self.ordinal };
        self.done_at.map_or(RequeueFrom::Dead { id }, |at| RequeueFrom::Done { at, id })
    }
}
