//! The requests of one node to one host: which may start, and when the turn goes back. A core.

use std::collections::VecDeque;

use super::messages::{Limits, Pace};

/// A job does not wait here for a longer `Retry-After`, but in its frontier.
const MAX_BLOCK_MS: u64 = 20_000;
/// The least time that a node keeps a turn that another wants, so that fast jobs do not spend theirs on passing it.
const MIN_TURN_MS: u64 = 200;
/// A node whose own delays keep it from using a turn for this long passes it on.
const MAX_UNUSED_MS: u64 = 5_000;
/// How long a node keeps a turn without requests.
const IDLE_MS: u64 = 2_000;
/// A stuck request holds up the others for at most this long: until it is sent, and until it has ended.
pub(crate) const MAX_UNSENT_MS: u64 = 5_000;
const MAX_IN_FLIGHT_MS: u64 = 300_000;

/// Identifies a request.
pub(super) type Ticket = u64;
/// A request may start, or would have to wait for about so many milliseconds.
pub(crate) type Verdict = Result<(), u64>;

pub(super) struct Waiter {
    pub ticket: Ticket,
    pub limits: Limits,
    /// Scrapes have one.
    pub deadline: Option<u64>,
}

/// The right to start requests.
pub(super) struct Turn {
    pub since: u64,
    pub is_used: bool,
    /// Another node waits for it.
    pub is_wanted: bool,
    /// The requests of earlier holders.
    pub in_flight_elsewhere: u32,
}

#[derive(Default)]
pub(super) struct Host {
    pub pace: Pace,
    pub turn: Option<Turn>,
    pub waiters: VecDeque<Waiter>,
    /// With the time at which each stops counting.
    pub in_flight: Vec<(Ticket, u64)>,
    /// The last request until it is sent, which is when its delay starts.
    unsent: Option<(Ticket, u64)>,
    used_at: u64,
}

impl Host {
    pub(super) fn on_sent(&mut self, ticket: Ticket, now: u64) {
        self.pace.sent_at = now;
        self.unsent.take_if(|(unsent, _)| *unsent == ticket);
    }

    /// For a request that has ended or no longer waits.
    pub(super) fn remove(&mut self, ticket: Ticket, now: u64) {
        self.waiters.retain(|waiter| waiter.ticket != ticket);
        self.in_flight.retain(|(other, _)| *other != ticket);
        self.unsent.take_if(|(unsent, _)| *unsent == ticket);
        self.used_at = now;
    }

    /// Does all that is due. Without an arbiter, a node needs no turn.
    pub(super) fn advance(&mut self, has_arbiter: bool, now: u64, verdicts: &mut Vec<(Ticket, Verdict)>) {
        self.unsent.take_if(|(_, until)| *until <= now);
        self.in_flight.retain(|(_, until)| *until > now);
        loop {
            self.refuse_hopeless(now, verdicts);
            if self.turn_ends_at(now).is_some_and(|at| at <= now) {
                self.turn = None;
            }
            let is_ready = |waiter: &Waiter| self.start_at(waiter, has_arbiter).is_some_and(|at| at <= now);
            let Some(next) = self.waiters.iter().position(is_ready) else { return };
            let Some(Waiter { ticket, mut limits, .. }) = self.waiters.remove(next) else { return };
            limits.crawl_delay_ms = limits.crawl_delay_ms.or(self.pace.limits.crawl_delay_ms);
            self.pace.limits = limits;
            self.pace.sent_at = now;
            self.unsent = (self.pace.gap(limits) > 0).then_some((ticket, now + MAX_UNSENT_MS));
            self.in_flight.push((ticket, now + MAX_IN_FLIGHT_MS));
            if let Some(turn) = &mut self.turn {
                turn.is_used = true;
            }
            verdicts.push((ticket, Ok(())));
        }
    }

    /// When to call [`Self::advance`] again.
    pub(super) fn next_timeout(&self, has_arbiter: bool, now: u64) -> Option<u64> {
        let starts = self.waiters.iter().filter_map(|waiter| self.start_at(waiter, has_arbiter));
        let expiries = self.unsent.iter().chain(self.in_flight.first()).map(|(_, until)| *until);
        let deadlines = self.waiters.iter().filter_map(|waiter| Some(waiter.deadline? + 1));
        starts.chain(deadlines).chain(expiries).chain(self.turn_ends_at(now)).min()
    }

    /// `None` while it waits for something other than time.
    fn start_at(&self, waiter: &Waiter, has_arbiter: bool) -> Option<u64> {
        let elsewhere = if has_arbiter { self.turn.as_ref()?.in_flight_elsewhere } else { 0 };
        // The higher limit counts, or a job that allows one request would never get in between those of a job that allows eight.
        let limit = waiter.limits.per_host.max(self.pace.limits.per_host);
        let has_room = self.in_flight.len() < limit.saturating_sub(elsewhere) as usize;
        (has_room && self.unsent.is_none()).then(|| self.pace.ready_at(waiter.limits))
    }

    fn turn_ends_at(&self, now: u64) -> Option<u64> {
        let turn = self.turn.as_ref().filter(|_| self.unsent.is_none())?;
        if !turn.is_wanted {
            let is_idle = self.waiters.is_empty() && self.in_flight.is_empty();
            return is_idle.then_some(self.used_at + IDLE_MS);
        }
        let soon = self.pace.ready_at(Limits::default()).max(now).saturating_add(MAX_UNUSED_MS);
        let will_use = !turn.is_used && self.waiters.iter().any(|it| self.pace.ready_at(it.limits) <= soon);
        (!will_use).then_some(turn.since + MIN_TURN_MS)
    }

    fn refuse_hopeless(&mut self, now: u64, verdicts: &mut Vec<(Ticket, Verdict)>) {
        let pace = self.pace;
        let mut queue_ms = 0_u64;
        self.waiters.retain(|waiter| {
            let (expected, latest) = match waiter.deadline {
                Some(deadline) => (pace.ready_at(waiter.limits).max(now).saturating_add(queue_ms), deadline),
                None => (pace.blocked_until, now + MAX_BLOCK_MS),
            };
            if expected > latest {
                verdicts.push((waiter.ticket, Err(expected - now)));
                return false;
            }
            // Scrapes have equal limits, so they keep their order. They may overtake a slower job.
            if waiter.deadline.is_some() {
                queue_ms = queue_ms.saturating_add(pace.gap(waiter.limits));
            }
            true
        });
    }
}
