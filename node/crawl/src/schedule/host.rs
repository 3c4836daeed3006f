//! One leased host: its local URL queue, throttle and robots rules. A pure core; [`super::scheduler`] chooses between
//! hosts.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use dolomedes_raft::command::{LeaseRef, MessageId, PolitenessUpdate, rounds::Recurring};

use super::{
    demand::Demand,
    due::{Class, Entry},
    host_state::{HostState, Session},
    scheduler::SchedulerLimits,
    weight::HealthSignal,
};
use crate::{
    model::{error_code::NotRequested, revisit::Revisit, task::LeasedTask},
    politeness::{BreakerState, FetchResult, HostThrottle, RejectionRules},
    robots::{RobotsVerdict, VerdictKind},
};

/// A host that is blocked for longer than this is released, and waits in the frontier.
pub(crate) const MAX_LOCAL_HOLD_MS: u64 = 20_000;
/// Maximum hold of a host that was given up, so that a late link to it cannot delay the end of the crawl for long.
const MAX_GIVEN_UP_MS: u64 = 120_000;
/// Maximum local URLs of one host.
const MAX_HOST_QUEUE: u64 = 512;

/// The state of a host's robots.txt.
#[derive(Debug)]
pub(crate) enum Robots {
    Unknown,
    /// Holds the previous verdict, if any.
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
    /// Whether robots.txt was requested under this lease.
    pub(crate) has_own_robots: bool,
    /// The requests in flight whose patterns are on trial.
    pub(crate) on_trial: Vec<(MessageId, u32)>,
    /// The URLs in flight, the oldest first, each with the value of `ended` at its start.
    pub(crate) started: VecDeque<(MessageId, usize)>,
    pub(crate) ended: usize,
    pub(crate) ready_left: u64,
    /// Links to this host in its own results that wait for their commit. The lease is kept for them.
    pub(crate) unsent_links: u64,
    /// Those that were sent since the last refill. Some may turn out to be duplicates.
    pub(crate) sent_links: u64,
    pub(crate) demand: Demand,
    pub(crate) state_changed: bool,
    /// A refill is in flight. The lease must be kept until its reply.
    pub(crate) more_asked: bool,
    /// Whether the host has ever responded, to this node or to an earlier owner.
    pub(crate) answered: bool,
    /// Whether its last request under this lease got a response.
    pub(crate) is_warm: bool,
    /// How long that request took.
    pub(crate) last_request_ms: u32,
    /// When it timed out, even if that has cost no attempt.
    pub(crate) timed_out_at: Option<u64>,
    /// Up to two workers that got a rejection or no response since the host last responded. Two show that the fault is
    /// the host's.
    pub(crate) rejected_workers: Vec<u64>,
    /// It has used up its [budget](super::outside).
    pub(crate) is_written_off: bool,
    /// The host is being released: no further request or refill starts.
    pub(crate) leaving: bool,
    /// See [`crate::schedule::scheduler::HostScheduler::set_run`].
    pub(crate) run: u64,
    /// Its place among the scheduler's due hosts.
    pub(crate) due: Option<(Class, Entry)>,
}

impl Host {
    /// Takes what the frontier says about a URL that has been granted.
    pub(crate) fn on_revisit(&mut self, granted: &Recurring) {
        // A refresh must see the site as a new crawl would.
        let is_refresh = granted.refreshes > self.session.refreshes;
        self.session.refreshes = self.session.refreshes.max(granted.refreshes);

        // If a filter has answered for the page, it has done so for robots.txt too.
        let doubts = &mut self.session.doubts;
        let is_filtered = granted.is_repeat && std::mem::take(&mut doubts.referrals.is_blanket);

        // A block outlasts the short rounds of a schedule.
        let was_blocked = doubts.notices.is_blocked();
        let keeps_block = was_blocked && !is_refresh;
        if !keeps_block && doubts.enter_round(granted.round) && was_blocked {
            self.session.breaker.close();
        }
        if is_refresh || is_filtered {
            self.expire_robots();
        }
    }

    pub(crate) fn expire_robots(&mut self) {
        if let Robots::Known(verdict) = &mut self.robots {
            Arc::make_mut(verdict).expire();
        }
    }

    /// Approximate memory use.
    pub(crate) fn bytes(&self) -> usize {
        let task = self.queue.front().map_or(0, |next| size_of::<LeasedTask>() + 2 * next.task.url.len());
        size_of::<Self>()
            + self.robots_bytes
            + prost::Message::encoded_len(&self.session)
            + self.queue.len() * task
    }

    /// Whether it has no URL queued, in flight or being claimed.
    pub(crate) fn is_done(&self) -> bool {
        self.queue.is_empty() && self.in_flight == 0 && !self.more_asked
    }

    /// Whether it has failed, and has never responded.
    pub(crate) fn is_dead(&self) -> bool {
        !self.answered && (self.timed_out_at.is_some() || self.failures() > 0)
    }

    /// Requests in a row without a usable response. The throttle does not count those that fail at a proxy.
    pub(crate) fn failures(&self) -> u32 {
        match &self.robots {
            Robots::Known(verdict) | Robots::Fetching(Some(verdict)) => {
                verdict.failures().max(self.pace.failures())
            }
            Robots::Unknown | Robots::Fetching(None) => self.pace.failures(),
        }
    }

    /// Whether the breaker or a doubt allows only a probe.
    pub(crate) fn needs_probe(&self) -> bool {
        self.session.breaker.needs_probe(&self.rejection_rules) || self.session.doubts.probe().is_some()
    }

    /// Target length of the local queue.
    pub(crate) fn target(&self, limits: &SchedulerLimits, now: u64) -> u64 {
        match self.given_up(limits, now) {
            Some(_) => MAX_HOST_QUEUE,
            None => target_queue(self.pace.delay_ms(), limits.pace.per_host, self.demand.depth()),
        }
    }

    /// Whether more of its messages should be claimed.
    pub(crate) fn wants_more(&self, limits: &SchedulerLimits, now: u64) -> bool {
        // Its own links may have a higher priority than what is ready, so the refill goes with some of them.
        let awaits_links = self.unsent_links > 0 && self.sent_links == 0;
        !awaits_links && self.available() > 0 && self.is_low(limits, now)
    }

    /// How many of its messages a refill may get.
    pub(crate) fn available(&self) -> u64 {
        self.ready_left.saturating_add(self.sent_links)
    }

    /// Whether it is running out of URLs that it could request.
    pub(crate) fn is_low(&self, limits: &SchedulerLimits, now: u64) -> bool {
        let usable = || self.pace.blocked_until(now).is_none_or(|until| until <= now + MAX_LOCAL_HOLD_MS);
        !self.leaving
            && (self.queue.len() as u64) < self.target(limits, now).div_ceil(2)
            && (self.given_up(limits, now).is_some() || usable())
    }

    /// The health signal that a result gives for this node, `worker`. Call it before the throttle sees the result.
    pub(crate) fn signal(&mut self, result: FetchResult, worker: u64, now: u64) -> Option<HealthSignal> {
        let known = self.answered;
        let signal = match result {
            FetchResult::Abandoned => return None,
            FetchResult::Response { status: 429 | 503, .. } => HealthSignal::Refusal,
            FetchResult::Response { .. } => HealthSignal::Answer,
            FetchResult::Failed => HealthSignal::Silence { known },
        };
        self.is_warm = matches!(result, FetchResult::Response { .. });
        self.answered |= self.is_warm;
        if signal == HealthSignal::Answer {
            self.rejected_workers.clear();
            return Some(signal);
        }
        let others = self.rejected_workers.iter().any(|other| *other != worker);
        if !self.rejected_workers.contains(&worker) && self.rejected_workers.len() < 2 {
            self.rejected_workers.push(worker);
        }
        // Concurrent requests that hit the same block count once.
        let repeats = signal == HealthSignal::Refusal && self.pace.blocked_until(now).is_some();
        (!others && !repeats).then_some(signal)
    }

    /// Why this host's URLs are completed without requests, if they are.
    pub(crate) fn given_up(&self, limits: &SchedulerLimits, now: u64) -> Option<NotRequested> {
        if self.pace.failed_probes() >= limits.give_up_probes && self.pace.breaker(now) == BreakerState::Open
        {
            return Some(NotRequested::HostUnreachable);
        }
        if self.is_written_off
            || self.needs_probe() && self.session.breaker.is_given_up(&self.rejection_rules, now)
        {
            return Some(NotRequested::HostBlocked);
        }
        let Robots::Known(verdict) = &self.robots else { return None };
        let unreachable = verdict.kind() == VerdictKind::Unreachable && verdict.is_fresh(now);
        (limits.robots && unreachable && verdict.failures() >= limits.give_up_robots)
            .then_some(NotRequested::RobotsUnreachable)
    }

    /// When an unreachable robots.txt may be retried. Nothing is fetched until then (RFC 9309 2.3.1.4).
    pub(crate) fn robots_retry_at(&self, now: u64) -> u64 {
        match &self.robots {
            Robots::Known(verdict) if verdict.kind() == VerdictKind::Unreachable && verdict.is_fresh(now) => {
                verdict.expires_ms()
            }
            _ => now,
        }
    }

    /// The delay and hold for a completion, with the host state if it changed or this is the lease's `last` completion.
    pub(crate) fn outgoing_pace(
        &mut self,
        limits: &SchedulerLimits,
        now: u64,
        last: bool,
    ) -> PolitenessUpdate {
        let note = (last || self.state_changed).then(|| {
            self.state_changed = false;
            let robots = match &self.robots {
                Robots::Known(verdict) | Robots::Fetching(Some(verdict)) => Some(verdict.as_ref()),
                Robots::Unknown | Robots::Fetching(None) => None,
            };
            Bytes::from(HostState::encode(
                robots,
                &self.pace,
                &self.rejected_workers,
                self.run,
                &self.session,
            ))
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

    /// A status line.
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

/// Target length of a host's local queue: two URLs per slot or its `demand`, but no more than about five seconds of work.
pub(crate) fn target_queue(delay_ms: u64, per_host: u32, demand: u64) -> u64 {
    let rounds = 2 * u64::from(per_host);
    let paced = 5_000u64.checked_div(delay_ms).unwrap_or(MAX_HOST_QUEUE);
    rounds.max(4).max(demand).min(paced.max(2)).min(MAX_HOST_QUEUE)
}
