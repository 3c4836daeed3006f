//! Visits messages again in their round, because a later finding has put their results in doubt.
//!
//! `--traps off` uses this command, which spares the frontier from storing skipped links.

use super::{QueueId, rounds::Fingerprint};

/// The messages that one command names, and those that it finds by a kind.
pub const MAX_MESSAGES: usize = 1_000;

/// Safe to repeat. → [`Reply::Redriven`](super::Reply::Redriven), with the number of messages that it has handled
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Repeat {
    /// A queue with rounds.
    #[prost(uint64, tag = "1")]
    pub queue: QueueId,
    /// Those that have ended are made ready, with [`is_repeat`](super::rounds::Recurring::is_repeat).
    #[prost(message, repeated, tag = "2")]
    pub messages: Vec<Fingerprint>,
    /// The messages with this kind in the account lose that entry, and get a [`links_only`](super::rounds::Recurring::links_only) copy.
    #[prost(string, optional, tag = "3")]
    pub links_of_kind: Option<String>,
}
