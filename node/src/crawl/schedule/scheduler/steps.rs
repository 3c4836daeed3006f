//! The scheduler's outputs.

use std::sync::Arc;

use bytes::Bytes;
use dolomedes_raft::command::{LeaseRef, LeaseRefill, MessageId, Pace};
use url::Url;

use crate::{crawl::task::Task, robots::RobotsVerdict};

/// A leased host. Ids are never reused, so a late event cannot affect another host.
pub type HostId = u64;

/// A decoded frontier message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeasedTask {
    /// Its identity in the frontier.
    pub id: MessageId,
    /// Which delivery this is, from 1.
    pub attempt: u32,
    /// How many attempts have failed before.
    pub failures: u32,
    /// How many attempts ended in a crash, whatever its cause.
    pub lost: u32,
    /// What to do.
    pub task: Task,
    /// The task's URL, parsed.
    pub url: Url,
}

/// A request to make now.
#[derive(Debug)]
pub enum Start {
    /// Fetch the host's robots.txt, which is also the probe of its circuit breaker;
    /// tell [`HostScheduler::handle_sent`] when it goes out, and answer with
    /// [`HostScheduler::handle_robots`] or [`HostScheduler::handle_robots_given_up`].
    Robots {
        /// The host.
        host: HostId,
        /// Its key, scheme and authority.
        key: Bytes,
        /// What was known before.
        previous: Option<Arc<RobotsVerdict>>,
        /// How long to wait before following a redirect, in milliseconds.
        pause_ms: u64,
    },
    /// Fetch a URL that robots.txt allows; answer with [`HostScheduler::handle_result`].
    Fetch {
        /// The host.
        host: HostId,
        /// Its lease.
        lease: LeaseRef,
        /// The URL.
        work: LeasedTask,
        /// The host has a politeness delay, so [`HostScheduler::handle_sent`] must be called.
        paced: bool,
    },
    /// Settle a URL without a request: robots.txt forbids it, or its host is dead. Answer with
    /// [`HostScheduler::handle_result`].
    Settle {
        /// The host.
        host: HostId,
        /// Its lease.
        lease: LeaseRef,
        /// The URL.
        work: LeasedTask,
        /// Why, a short word.
        reason: &'static str,
    },
}

/// What to send along with a result of a host.
#[derive(Debug, PartialEq, Eq)]
pub struct LeaseUpdate {
    /// The host's delay, hold and state; `None` if the lease is lost.
    pub pace: Option<Pace>,
    /// Whether to release the lease.
    pub release: bool,
}

/// Unstarted messages to return to the frontier.
#[derive(Debug, PartialEq, Eq)]
pub struct Returned {
    /// Their lease.
    pub lease: LeaseRef,
    /// The messages, each with its attempt.
    pub messages: Vec<(MessageId, u32)>,
    /// How to hold the key.
    pub pace: Pace,
    /// Whether to release the lease too, since no request is in flight.
    pub release: bool,
}

/// What to claim.
#[derive(Debug, PartialEq, Eq)]
pub struct ClaimPlan {
    /// New hosts.
    pub keys: u32,
    /// Messages of each.
    pub per_key: u32,
    /// Refills for leased hosts.
    pub more: Vec<LeaseRefill>,
}
