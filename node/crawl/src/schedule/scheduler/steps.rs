//! The scheduler's outputs.

use std::sync::Arc;

use bytes::Bytes;
use dolomedes_raft::command::{LeaseRef, LeaseRefill, MessageId, PolitenessUpdate};

use crate::{
    model::{error_code::NotRequested, task::LeasedTask},
    robots::RobotsVerdict,
};

/// A leased host. Ids are never reused, so a late event cannot affect another host.
pub type HostId = u64;

/// A request to make now.
#[derive(Debug)]
pub enum Start {
    /// Fetch the host's robots.txt, which also probes its circuit breaker. Call [`HostScheduler::handle_sent`] when the
    /// request is sent, then [`HostScheduler::handle_robots`] or [`HostScheduler::handle_robots_given_up`].
    Robots {
        /// The host.
        host: HostId,
        /// Its key, scheme and authority.
        key: Bytes,
        /// The previous verdict, if any.
        previous: Option<Arc<RobotsVerdict>>,
        /// How long to wait before following a redirect, in milliseconds.
        pause_ms: u64,
    },
    /// Fetch a URL that robots.txt allows, then call [`HostScheduler::handle_result`].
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
    /// Complete a URL without a request, because robots.txt disallows it or its host is dead. Then call
    /// [`HostScheduler::handle_result`].
    Settle {
        /// The host.
        host: HostId,
        /// Its lease.
        lease: LeaseRef,
        /// The URL.
        work: LeasedTask,
        /// The reason, as a short code.
        reason: NotRequested,
    },
}

/// The lease changes to submit with a result.
#[derive(Debug, PartialEq, Eq)]
pub struct LeaseUpdate {
    /// The host's delay, hold and state; `None` if the lease is lost.
    pub pace: Option<PolitenessUpdate>,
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
    /// The host's delay, hold and state.
    pub pace: PolitenessUpdate,
    /// Whether to release the lease too, since no request is in flight.
    pub release: bool,
}

/// The parameters of a claim.
#[derive(Debug, PartialEq, Eq)]
pub struct ClaimPlan {
    /// The number of new hosts.
    pub keys: u32,
    /// The number of messages per new host.
    pub per_key: u32,
    /// Refills for leased hosts.
    pub more: Vec<LeaseRefill>,
}
