//! What the window tells its driver to do.

use std::sync::Arc;

use bytes::Bytes;
use dolomedes_raft::command::{LeaseRef, LeaseRefill, MessageId, Pace};
use url::Url;

use crate::{crawl::task::Task, robots::RobotsVerdict};

/// A host in the window. Numbers are never reused, so that late events cannot hit another host.
pub type HostId = u64;

/// A leased message, read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeasedTask {
    /// Its identity in the frontier.
    pub id: MessageId,
    /// Which delivery this is, from 1.
    pub attempt: u32,
    /// How many attempts have failed before.
    pub failures: u32,
    /// How many ended with a crash of their crawler, whether the URL had a part in it or not.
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
        /// The host has a delay, which counts from when the request goes out: [`HostScheduler::handle_sent`] wants to know.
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
    /// The host's pace for the frontier; `None` if the lease is lost, and others know better.
    pub pace: Option<Pace>,
    /// Whether this was the last of the lease here.
    pub release: bool,
}

/// Messages to give back unused.
#[derive(Debug, PartialEq, Eq)]
pub struct Returned {
    /// Their lease.
    pub lease: LeaseRef,
    /// The messages, each with its attempt.
    pub messages: Vec<(MessageId, u32)>,
    /// How to hold the key.
    pub pace: Pace,
    /// Whether the lease goes back, too: no request of the host is under way any more.
    pub release: bool,
}

/// What to claim.
#[derive(Debug, PartialEq, Eq)]
pub struct ClaimPlan {
    /// New hosts.
    pub keys: u32,
    /// Messages of each.
    pub per_key: u32,
    /// More messages of hosts here.
    pub more: Vec<LeaseRefill>,
}
