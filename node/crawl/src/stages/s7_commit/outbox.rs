//! Splits links into `Put` commands and keeps each link until the frontier has it.

use std::collections::VecDeque;

use dolomedes_raft::command::{NewMessage, PutStatus, Reply};

use super::ReplyError;
use crate::model::known;

/// The maximum number of links in one `Put`.
const MAX_MESSAGES: usize = 4_096;
/// The maximum size of the keys and payloads in one `Put`, well below the limit of a command.
const MAX_BYTES: usize = 512 << 10;
/// The delay before a full frontier or spool is tried again.
pub(super) const FULL_RETRY_MS: u64 = 250;

/// Links to enqueue, one `Put` at a time.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    messages: VecDeque<NewMessage>,
    /// How many messages at the front await a reply.
    in_flight: usize,
}

/// The result of one `Put`.
pub(super) struct PutOutcome {
    /// How many links were new.
    pub accepted: u64,
    /// Whether the frontier is full, so that the next `Put` should wait [`FULL_RETRY_MS`].
    pub is_full: bool,
}

impl Outbox {
    pub(super) fn new(messages: Vec<NewMessage>) -> Self {
        Self { messages: messages.into(), in_flight: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.messages.len() > self.in_flight
    }

    /// The messages of the next `Put`, unless one is in flight.
    pub(super) fn poll(&mut self) -> Option<Vec<NewMessage>> {
        if self.in_flight > 0 || self.is_empty() {
            return None;
        }
        let mut bytes = 0;
        let fitting = self.messages.iter().take(MAX_MESSAGES).take_while(|message| {
            bytes += message.payload.len() + message.key.len();
            bytes <= MAX_BYTES
        });
        self.in_flight = fitting.count().max(1);
        Some(self.messages.range(..self.in_flight).cloned().collect())
    }

    /// The messages of all `Put`s, for a frontier that is never full.
    pub(super) fn into_puts(mut self) -> impl Iterator<Item = Vec<NewMessage>> {
        std::iter::from_fn(move || {
            let messages = self.poll()?;
            self.messages.drain(..std::mem::take(&mut self.in_flight));
            Some(messages)
        })
    }

    /// Handles the reply to the `Put` in flight. `on_known` gets each fingerprint that the frontier now has.
    pub(super) fn handle(&mut self, reply: Reply, on_known: impl Fn(u128)) -> Result<PutOutcome, ReplyError> {
        let statuses = match reply {
            Reply::Put(statuses) if statuses.len() == self.in_flight => statuses,
            other => return Err(other.into()),
        };
        let (mut accepted, mut retry) = (0, Vec::new());
        for (message, status) in self.messages.drain(..std::mem::take(&mut self.in_flight)).zip(statuses) {
            match status {
                PutStatus::Accepted | PutStatus::Duplicate => {
                    accepted += u64::from(status == PutStatus::Accepted);
                    if let Some(entry) = known::entry_of(&message) {
                        on_known(entry);
                        message.fingerprint.filter(|own| *own != entry).into_iter().for_each(&on_known);
                    }
                }
                PutStatus::Full => retry.push(message),
                PutStatus::Invalid => {
                    tracing::warn!(key = ?message.key, "skipped a link that exceeds the frontier's size limits");
                }
            }
        }
        let is_full = !retry.is_empty();
        retry.into_iter().rev().for_each(|message| self.messages.push_front(message));
        Ok(PutOutcome { accepted, is_full })
    }
}
