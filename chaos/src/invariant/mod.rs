//! Invariants for the numbered promises in `docs/guarantees.md`. They observe commands, replies, requests and records, and
//! never rely on the crawler's own reports.

pub mod attempts;
pub mod counters;
pub mod politeness;
pub(crate) mod promise;
pub mod records;
pub mod repeats;
pub mod replay;

use std::{any::Any, fmt};

use dolomedes_raft::{
    command::{Entry, Reply},
    machine::read::QueueInfo,
};

/// A promise that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The promise's stable identifier, such as `8: one holder`. `Display` shows its title instead.
    pub promise: &'static str,
    /// The evidence.
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", promise::title(self.promise), self.text)
    }
}

/// The message of a panic.
pub fn text_of_panic(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
    text.unwrap_or_else(|| "it panicked".to_owned())
}

pub(crate) fn violation(promise: &'static str, text: String) -> Violation {
    Violation { promise, text }
}

/// The invariants that watch the log being applied.
#[derive(Debug, Default)]
pub struct Checks {
    /// Counters add up.
    pub counters: counters::Counters,
    /// Attempts count up by one.
    pub attempts: attempts::Attempts,
    /// Requests are repeated only for what was in flight.
    pub repeats: repeats::Repeats,
    /// Replay is deterministic.
    pub replay: replay::Replay,
}

impl Checks {
    /// Checks an applied or replayed entry. Returns whether it was applied for the first time.
    pub fn applied(
        &mut self,
        index: u64,
        entry: &Entry,
        replies: &[Reply],
        queues: &[QueueInfo],
    ) -> Result<bool, Violation> {
        for queue in queues {
            self.counters.at_entry(index, queue)?;
        }
        if !self.replay.is_new(index, entry, replies)? {
            return Ok(false);
        }
        for (command, reply) in entry.commands.iter().zip(replies) {
            self.repeats.applied(command, reply)?;
            self.attempts.applied(command, reply)?;
        }
        Ok(true)
    }
}
