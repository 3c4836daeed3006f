//! One leased host in the window: its messages here, its pace, its robots verdict, and what follows from them. A core;
//! which host's turn it is, is [`super::scheduler`]'s business.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use dolomedes_raft::command::{LeaseRef, MessageId, Pace};

use super::{
    host_state::{HostState, Session},
    scheduler::{LeasedTask, SchedulerLimits},
    weight::HealthSignal,
};
use crate::{
    crawl::fetch::revisit::Revisit,
    politeness::{BreakerState, FetchResult, HostThrottle, RejectionRules},
    robots::{RobotsVerdict, VerdictKind},
};

/// A host that may not be used for longer than this is given back, so that its messages and its hold live in the
/// frontier instead of here.
pub(crate) const MAX_LOCAL_HOLD_MS: u64 = 20_000;
/// A host that is given up goes back for no longer than this: a link to it that turns up late must not hold up a crawl's end.
const MAX_GIVEN_UP_MS: u64 = 120_000;
/// Messages of one host held here at most.
const MAX_HOST_QUEUE: u64 = 512;

/// What is known of a host's robots.txt.
#[derive(Debug)]
pub(crate) enum Robots {
    Unknown,
    /// With what was known before.
    Fetching(Option<Arc<RobotsVerdict>>),
    Known(Arc<RobotsVerdict>),
}

/// A leased host.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) lease: LeaseRef,
    pub(crate) lease_until: u64,
    pub(crate) pace: HostThrottle,
    pub(crate) robots: Robots,
    pub(crate) robots_bytes: usize,
    pub(crate) session: Session,
    pub(crate) rejection_rules: RejectionRules,
    pub(crate) queue: VecDeque<LeasedTask>,
    /// For the queued URLs that are recrawled.
    pub(crate) revisits: BTreeMap<MessageId, Revisit>,
    pub(crate) in_flight: u32,
    pub(crate) ready_left: u64,
    pub(crate) note_changed: bool,
    /// A claim for more of its messages is under way: until it is answered, the lease must not be given back.
    pub(crate) more_asked: bool,
    /// Whether it has ever answered, here or to an earlier owner.
    pub(crate) answered: bool,
    /// Workers whom it refused or did not answer since it last answered anybody. This one, and another one: that is
    /// enough to know that it is the host's own affair.
    pub(crate) turned_away: Vec<u64>,
    /// It is to go to others: nothing more of it is started or claimed here.
    pub(crate) leaving: bool,
    /// See [`crate::crawl::HostScheduler::set_run`].
    pub(crate) run: u64,
    /// Its place in `due`, if it is there.
    pub(crate) due: Option<(u64, u64)>,
}

impl Host {
    /// Approximate memory use.
    pub(crate) fn bytes(&self) -> usize {
        let task = self.queue.front().map_or(0, |next| size_of::<LeasedTask>() + 2 * next.task.url.len());
        size_of::<Self>() + self.robots_bytes + self.session.cookies.len() + self.queue.len() * task
    }

    /// Whether nothing of it is waiting, in work or on its way here.
    pub(crate) fn is_done(&self) -> bool {
        self.queue.is_empty() && self.in_flight == 0 && !self.more_asked
    }

    /// Whether the breaker for 403 and 429 allows only a probe.
    pub(crate) fn needs_probe(&self) -> bool {
        self.session.breaker.needs_probe(&self.rejection_rules)
    }

    /// Messages to hold here.
    pub(crate) fn target(&self, limits: &SchedulerLimits, now: u64) -> u64 {
        match self.given_up(limits, now) {
            Some(_) => MAX_HOST_QUEUE,
            None => target_queue(self.pace.delay_ms(), limits.pace.per_host),
        }
    }

    /// Whether more of its messages should be claimed.
    pub(crate) fn wants_more(&self, limits: &SchedulerLimits, now: u64) -> bool {
        let usable = || self.pace.blocked_until(now).is_none_or(|until| until <= now + MAX_LOCAL_HOLD_MS);
        self.ready_left > 0
            && !self.leaving
            && (self.queue.len() as u64) < self.target(limits, now).div_ceil(2)
            && (self.given_up(limits, now).is_some() || usable())
    }

    /// What the end of a request to it says about this node, whose number is `worker`. To be asked before the pace takes it
    /// in.
    pub(crate) fn sign(&mut self, result: FetchResult, worker: u64, now: u64) -> Option<HealthSignal> {
        let known = self.answered;
        let sign = match result {
            FetchResult::Abandoned => return None,
            FetchResult::Response { status: 429 | 503, .. } => HealthSignal::Refusal,
            FetchResult::Response { .. } => HealthSignal::Answer,
            FetchResult::Failed => HealthSignal::Silence { known },
        };
        self.answered |= matches!(result, FetchResult::Response { .. });
        if sign == HealthSignal::Answer {
            self.turned_away.clear();
            return Some(sign);
        }
        let others = self.turned_away.iter().any(|other| *other != worker);
        if !self.turned_away.contains(&worker) && self.turned_away.len() < 2 {
            self.turned_away.push(worker);
        }
        // Of requests that were under way when a block began, one says it all.
        let repeats = sign == HealthSignal::Refusal && self.pace.blocked_until(now).is_some();
        (!others && !repeats).then_some(sign)
    }

    /// Why this host's URLs are settled without requests, if they are.
    pub(crate) fn given_up(&self, limits: &SchedulerLimits, now: u64) -> Option<&'static str> {
        if self.pace.failed_probes() >= limits.give_up_probes && self.pace.breaker(now) == BreakerState::Open
        {
            return Some("host_unreachable");
        }
        if self.needs_probe() && self.session.breaker.is_given_up(&self.rejection_rules, now) {
            return Some("host_blocked");
        }
        let Robots::Known(verdict) = &self.robots else { return None };
        let unreachable = verdict.kind() == VerdictKind::Unreachable && verdict.is_fresh(now);
        (limits.robots && unreachable && verdict.failures() >= limits.give_up_robots)
            .then_some("robots_unreachable")
    }

    /// When a robots.txt that could not be reached may be asked for again (RFC 9309 2.3.1.4: until then, nothing).
    pub(crate) fn robots_retry_at(&self, now: u64) -> u64 {
        match &self.robots {
            Robots::Known(verdict) if verdict.kind() == VerdictKind::Unreachable && verdict.is_fresh(now) => {
                verdict.expires_ms()
            }
            _ => now,
        }
    }

    /// What a completion tells the frontier of its pace; with the note if it has changed or this is the `last`.
    pub(crate) fn outgoing_pace(&mut self, limits: &SchedulerLimits, now: u64, last: bool) -> Pace {
        let note = (last || self.note_changed).then(|| {
            self.note_changed = false;
            let robots = match &self.robots {
                Robots::Known(verdict) | Robots::Fetching(Some(verdict)) => Some(verdict.as_ref()),
                Robots::Unknown | Robots::Fetching(None) => None,
            };
            Bytes::from(HostState::encode(robots, &self.pace, &self.turned_away, self.run, &self.session))
        });
        let mut pace = self.pace.pace(now, note);
        pace.hold_ms = pace.hold_ms.max(self.robots_retry_at(now).saturating_sub(now));
        if self.given_up(limits, now).is_some() {
            // In an embedded crawl the host state alone keeps requests away, and the next run may retry at once.
            let longest = if self.run == 0 { MAX_GIVEN_UP_MS } else { 0 };
            pace.hold_ms = pace.hold_ms.min(longest).max(self.pace.asked_to_wait(now));
        }
        pace
    }

    /// A line for people.
    pub(crate) fn describe(&self, now: u64) -> String {
        let robots = match &self.robots {
            Robots::Unknown => "unknown",
            Robots::Fetching(_) => "being fetched",
            Robots::Known(verdict) if verdict.kind() == VerdictKind::Unreachable => "unreachable",
            Robots::Known(_) => "known",
        };
        let blocked = match self.pace.blocked_until(now) {
            Some(until) => format!(", blocked for {} ms", until - now),
            None => String::new(),
        };
        format!(
            "{}: {} in flight, {} here, {} queued, delay {} ms, robots {robots}{blocked}",
            String::from_utf8_lossy(&self.lease.key),
            self.in_flight,
            self.queue.len(),
            self.ready_left,
            self.pace.delay_ms(),
        )
    }
}

/// How many messages of a host to hold here: enough for about five seconds at its pace, or two rounds of its slots.
pub(crate) fn target_queue(delay_ms: u64, per_host: u32) -> u64 {
    let rounds = 2 * u64::from(per_host);
    let paced = 5_000u64.checked_div(delay_ms).unwrap_or(MAX_HOST_QUEUE);
    rounds.max(4).min(paced.max(2)).min(MAX_HOST_QUEUE)
}
