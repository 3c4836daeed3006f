//! The account of what a job's result lacks. The state machine counts shortfalls by kind, and knows nothing else about them.
//!
//! Those of a message come with its [`Visit`](super::rounds::Visit), and stand until its next one. A dependent message may never
//! be visited again, so its shortfalls also end with the round.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::rounds::Fingerprint;

/// The shortfalls of one visit.
pub const MAX_PER_VISIT: usize = 16;
/// The encoded size of one shortfall.
pub const MAX_BYTES: usize = 16 << 10;

/// How the kind of an omission begins: the crawler has guessed that a link is not wanted, or the site does not offer the page.
pub const NOT_FOLLOWED: &str = "not_followed:";
/// See [`NOT_FOLLOWED`].
pub const NOT_OFFERED: &str = "not_offered:";
/// Precedes the state and the name of a site that falls short. Such an entry only says where other shortfalls are.
pub const OF_SITE: &str = "site:";

/// Something that is missing from the result.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, prost::Message)]
pub struct Shortfall {
    /// A stable name for the root cause.
    #[prost(string, tag = "1")]
    pub kind: String,
    /// Empty if it does not belong to one URL.
    #[prost(string, tag = "2")]
    pub url: String,
    /// What went wrong.
    #[prost(string, tag = "3")]
    pub cause: String,
    /// What the user can do about it.
    #[prost(string, tag = "4")]
    pub remedy: String,
    /// Whether the URL is a dead letter, so that a redrive tries it again.
    #[prost(bool, tag = "5")]
    pub retryable: bool,
}

impl Shortfall {
    /// Whether it makes the result incomplete.
    pub fn is_loss(&self) -> bool {
        ![NOT_FOLLOWED, NOT_OFFERED, OF_SITE].iter().any(|prefix| self.kind.starts_with(prefix))
    }
}

/// Records a shortfall that belongs to no visit, for the current round. Safe to repeat. → [`Reply::Done`](super::Reply::Done)
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SetShortfall {
    /// The queue.
    #[prost(uint64, tag = "1")]
    pub queue: u64,
    /// Tells it from others of its kind.
    #[prost(message, required, tag = "2")]
    pub subject: Fingerprint,
    /// The shortfall.
    #[prost(message, required, tag = "3")]
    pub shortfall: Shortfall,
    /// Removes it instead.
    #[prost(bool, tag = "4")]
    pub clear: bool,
}

/// The shortfalls of one kind.
#[derive(Clone, PartialEq, Eq, Serialize, prost::Message)]
pub struct Total {
    /// How many there are.
    #[prost(uint64, tag = "1")]
    pub count: u64,
    /// One of them.
    #[prost(message, required, tag = "2")]
    #[serde(flatten)]
    pub example: Shortfall,
}

/// All shortfalls of a queue or job.
#[derive(Clone, PartialEq, Eq, Serialize, prost::Message)]
#[serde(transparent)]
pub struct Account {
    /// The largest first.
    #[prost(message, repeated, tag = "1")]
    pub totals: Vec<Total>,
}

impl Account {
    /// Adds `count` shortfalls of the kind of `example`.
    pub fn add(&mut self, count: u64, example: Shortfall) {
        match self.totals.iter_mut().find(|total| total.example.kind == example.kind) {
            Some(total) => total.count = total.count.saturating_add(count),
            None => self.totals.push(Total { count, example }),
        }
        self.totals.sort_by_key(|total| Reverse(total.count));
    }

    /// The number of shortfalls.
    pub fn count(&self) -> u64 {
        self.totals.iter().fold(0, |sum, total| sum.saturating_add(total.count))
    }
}
