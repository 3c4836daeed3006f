//! A put from which the leader has removed the duplicates that it knows of.

use bytes::Bytes;

use super::{Command, Entry, NewMessage, PutStatus, QueueId};
use crate::codec::{decode_entry, encode_entry};

/// Has the effect and the reply of the whole [`Command::Put`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct FilteredPut {
    /// An entry with a put of the remaining messages.
    #[prost(bytes = "bytes", tag = "1")]
    put: Bytes,
    /// For each message of the whole put, whether it was removed.
    #[prost(bool, repeated, tag = "2")]
    pub(crate) removed: Vec<bool>,
}

impl FilteredPut {
    /// The command to submit. `removed` has one flag for each message.
    pub fn command(queue: QueueId, messages: Vec<NewMessage>, removed: Vec<bool>) -> Command {
        let kept = messages.into_iter().zip(&removed).filter(|(_, removed)| !**removed);
        let put = Command::Put { queue, messages: kept.map(|(message, _)| message).collect() };
        let put = encode_entry(&Entry { stamp: 0, commands: vec![put] }).into();
        Command::FilteredPut(Self { put, removed })
    }

    /// The queue and the remaining messages; `None` if they do not match the flags.
    pub(crate) fn remaining(&self) -> Option<(QueueId, Vec<NewMessage>)> {
        let Command::Put { queue, messages } = decode_entry(self.put.clone()).ok()?.commands.pop()? else {
            return None;
        };
        let kept = self.removed.iter().filter(|removed| !**removed).count();
        (messages.len() == kept).then_some((queue, messages))
    }

    /// The statuses of the whole put, from those of the remaining messages.
    pub(crate) fn statuses(&self, remaining: Vec<PutStatus>) -> Vec<PutStatus> {
        let mut remaining = remaining.into_iter();
        let status = |removed: &bool| if *removed { Some(PutStatus::Duplicate) } else { remaining.next() };
        self.removed.iter().filter_map(status).collect()
    }
}
