//! Stage 4: makes results durable, exactly once, and hands them to the sinks.
//!
//! [`Pipeline`] and [`recovery`] are pure cores. They are public so that the simulators run the same code as a real crawl.

mod completions;
pub(super) mod deliver;
mod finished;
pub(super) mod finisher;
#[cfg(test)]
mod finisher_tests;
pub(super) mod known;
mod outbox;
mod pipeline;
pub mod recovery;
#[cfg(test)]
mod tests;

use dolomedes_raft::command::Reply;

pub use self::{
    finished::{Finished, Recorded, SpoolRecord},
    pipeline::{CommittedBatch, Effect, Pipeline},
};

/// The frontier refused a command, or sent a reply that does not match it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ReplyError(String);

impl From<Reply> for ReplyError {
    fn from(reply: Reply) -> Self {
        Self(match reply {
            Reply::Refused(refusal) => refusal.to_string(),
            other => format!("unexpected reply {other:?}"),
        })
    }
}
