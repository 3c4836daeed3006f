//! Stage 7: completes a URL's record, makes it durable exactly once, and hands it to the sinks.
//!
//! [`Pipeline`] and [`recovery`] are pure cores. They are public so that the simulators run the same code as a real crawl.

pub(crate) mod bodies;
mod completions;
pub(crate) mod deliver;
mod disposition;
pub(crate) mod downloads;
mod finished;
pub(crate) mod finisher;
#[cfg(test)]
mod finisher_tests;
mod outbox;
mod pipeline;
pub(crate) mod record;
pub mod recovery;
mod tally;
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
