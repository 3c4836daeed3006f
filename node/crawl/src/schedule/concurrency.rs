//! Adaptive request concurrency. A pure core.
//!
//! The limit starts at its *base*. Up to there, it follows additive increase and multiplicative decrease (Chiu and Jain 1989;
//! RFC 5681 3.1). If it may grow beyond, [`growth`] raises it for as long as throughput follows. It falls when the node lags behind its
//! timers, when requests time out together, or when the network's [`delays`] rise.

mod delays;
mod growth;
#[cfg(test)]
mod tests;

use self::{
    delays::{Delay, Delays},
    growth::{Growth, Tally},
};
use super::{scheduler::HostId, weight::HealthSignal};
use crate::{
    config::DEFAULT_CONCURRENCY,
    model::{bottleneck::Bottleneck, exchange_times::ExchangeTimes, overload::LoadHistory},
};

/// Timer lag that indicates overload. A busy node with 64 requests lags by about 30 ms.
const LAG_MS: u64 = 500;
/// Minimum number of unresponsive hosts in one round that indicates congestion.
const SILENT_HOSTS: usize = 3;
/// The failures must be at least one in this many of the round's requests.
const SILENT_PART: usize = 10;
/// Any list has dead hosts. Their timeouts indicate congestion only from this number, and if they are most of the round.
const MIN_TIMEOUTS: usize = 16;
/// So many new hosts in a round that answer after a timeout show that the timeouts were not theirs, if they are one in
/// [`SILENT_PART`] of its new connections.
const MIN_RECOVERED: usize = 3;
/// The limit falls to seven tenths.
const DECREASE: (usize, usize) = (7, 10);
/// The base divided by this is both the increase per round and the minimum.
const STEP: usize = 16;
/// The requests from before a decrease are ignored for at most this many rounds, because some end only with their timeout.
const MAX_OLD_ROUNDS: u32 = 20;

/// What the machine has left for requests beyond the base.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Headroom {
    /// Nothing is short, and this many more sockets can be opened.
    Sockets(usize),
    /// The limit must not grow.
    Full(Bottleneck),
    /// The limit must fall.
    Exceeded(Bottleneck),
}

/// The current limit and its signals.
#[derive(Debug)]
pub(crate) struct ConcurrencyLimit {
    base: usize,
    max: usize,
    now: usize,
    round: Round,
    /// Requests that started before the last decrease. Their results are ignored.
    old: usize,
    rounds_since_decrease: u32,
    delays: Delays,
    growth: Growth,
    headroom: Headroom,
    history: LoadHistory,
    /// Why the limit last fell.
    cause: Bottleneck,
}

/// The signals since the last review.
#[derive(Debug, Default)]
struct Round {
    /// Whether the limit has delayed a request.
    reached: bool,
    tally: Tally,
    /// Requests without a response from a host that responded before.
    silent: usize,
    /// Their hosts, up to [`SILENT_HOSTS`].
    silent_hosts: Vec<HostId>,
    /// Exchanges other than retries of dead hosts, and how many of them timed out.
    exchanges: usize,
    timeouts: usize,
    handshakes: usize,
    recovered: usize,
}

impl ConcurrencyLimit {
    /// Starts at `base`, which is also the maximum.
    pub(crate) fn new(base: usize) -> Self {
        let base = base.max(1);
        Self {
            base,
            max: base,
            now: base,
            round: Round::default(),
            old: 0,
            rounds_since_decrease: 0,
            delays: Delays::default(),
            growth: Growth::default(),
            headroom: Headroom::Sockets(usize::MAX),
            history: LoadHistory::default(),
            cause: Bottleneck::Network,
        }
    }

    pub(crate) fn allow_growth(&mut self, max: usize) {
        self.max = max.max(self.base);
    }

    pub(crate) fn set_headroom(&mut self, headroom: Headroom) {
        self.headroom = headroom;
    }

    /// The current limit, at least one.
    pub(crate) fn now(&self) -> usize {
        self.now
    }

    /// The base, or the limit if it has grown. Shards and the node's weight take their parts of this.
    pub(crate) fn level(&self) -> usize {
        self.now.max(self.base)
    }

    pub(crate) fn history(&self) -> LoadHistory {
        self.history
    }

    /// Whether the limit is in use, so that its next review needs the headroom.
    pub(crate) fn needs_headroom(&self) -> bool {
        self.round.reached || self.now > self.base
    }

    /// Why the limit is not higher.
    pub(crate) fn bottleneck(&self) -> Bottleneck {
        match self.headroom {
            _ if self.now == self.max => Bottleneck::Concurrency,
            Headroom::Full(cause) | Headroom::Exceeded(cause) => cause,
            Headroom::Sockets(spare) if self.is_negligible(spare) => Bottleneck::OpenFiles,
            Headroom::Sockets(_) if self.growth.is_starting() => Bottleneck::Growth,
            Headroom::Sockets(_) => self.cause,
        }
    }

    /// Whether so few more slots would make no difference that can be measured.
    fn is_negligible(&self, slots: usize) -> bool {
        slots < self.now / 8
    }

    /// The limit kept a request from starting.
    pub(crate) fn on_reached(&mut self) {
        self.round.reached = true;
    }

    /// Takes the times of a request, before its signal.
    pub(crate) fn on_exchange(&mut self, times: ExchangeTimes) {
        if self.old == 0 {
            self.delays.add(times);
            self.round.exchanges += 1;
            self.round.handshakes += usize::from(times.handshake_ms.is_some());
            self.round.timeouts += usize::from(times.is_timeout);
        }
    }

    /// A host has given its first response, after a timeout at `timed_out_at`.
    pub(crate) fn on_recovered(&mut self, timed_out_at: u64) {
        // Earlier timeouts have had their decrease.
        if timed_out_at > self.history.congested_at.unwrap_or(0) {
            self.round.recovered += 1;
        }
    }

    /// Counts the result of a request.
    pub(crate) fn on_signal(&mut self, host: HostId, signal: HealthSignal) {
        if self.old > 0 {
            self.old -= 1;
            return;
        }
        let round = &mut self.round;
        round.tally.ended += 1;
        round.tally.answered += usize::from(signal == HealthSignal::Answer);
        if signal == (HealthSignal::Silence { known: true }) {
            round.silent += 1;
            if round.silent_hosts.len() < SILENT_HOSTS && !round.silent_hosts.contains(&host) {
                round.silent_hosts.push(host);
            }
        }
    }

    /// Ends a round, of about half a second. `lag_ms`: the crawl loop's timer lag; `in_flight`: requests in flight, other
    /// than retries of dead hosts.
    pub(crate) fn review(&mut self, lag_ms: u64, in_flight: usize, now_ms: u64) {
        let round = std::mem::take(&mut self.round);
        let light = self.base.min(DEFAULT_CONCURRENCY as usize);
        let step = (self.base / STEP).max(1);
        let delay = self.delays.review(self.now <= light);
        self.rounds_since_decrease = self.rounds_since_decrease.saturating_add(1);
        if self.rounds_since_decrease >= MAX_OLD_ROUNDS {
            self.old = 0;
        }
        if round.reached && self.now > self.base || in_flight > self.base {
            self.history.raised_at = Some(now_ms);
        }

        // Lag is current, so it counts in every round.
        let silence =
            round.silent_hosts.len() >= SILENT_HOSTS && round.silent * SILENT_PART >= round.tally.ended;
        if lag_ms >= LAG_MS || silence {
            self.on_congestion(step, round.reached, in_flight, now_ms);
            if lag_ms >= LAG_MS {
                self.cause = Bottleneck::Cpu;
            }
            return;
        }

        if round.recovered >= MIN_RECOVERED
            && round.recovered * SILENT_PART >= round.handshakes
            && (round.reached || in_flight > light)
        {
            return self.on_congestion(step, round.reached, in_flight, now_ms);
        }

        // Distant or dead hosts look the same as these signals, which therefore leave a light load alone.
        let mostly_timeouts = round.timeouts >= MIN_TIMEOUTS && 2 * round.timeouts > round.exchanges;
        if self.now > light && (delay == Delay::Congested || mostly_timeouts && round.reached) {
            return self.on_congestion(light, round.reached, in_flight, now_ms);
        }

        match self.headroom {
            Headroom::Exceeded(cause) if self.now > self.base => self.decrease(self.base, cause, now_ms),
            _ if !round.reached || delay != Delay::Usual => self.growth.restart(),
            _ if self.now < self.base => self.now = (self.now + step).min(self.base),
            Headroom::Sockets(spare) if !self.is_negligible(spare) => {
                let ceiling = self.max.min(self.now.saturating_add(spare));
                let next = self.growth.review(round.tally, self.now, ceiling, in_flight, now_ms);
                if next < self.now {
                    self.cause = Bottleneck::Network;
                }
                self.now = next;
            }
            _ => self.now = self.growth.review(round.tally, self.now, self.now, in_flight, now_ms),
        }
    }

    fn on_congestion(&mut self, floor: usize, was_reached: bool, in_flight: usize, now_ms: u64) {
        let before = self.now;
        self.decrease(floor, Bottleneck::Network, now_ms);
        self.old = in_flight;
        self.rounds_since_decrease = 0;
        // If the decrease takes no request away, the load was not to blame.
        if self.now < before && (was_reached || in_flight > self.now.min(DEFAULT_CONCURRENCY as usize)) {
            self.history.congested_at = Some(now_ms);
        }
    }

    fn decrease(&mut self, floor: usize, cause: Bottleneck, now_ms: u64) {
        self.cause = cause;
        self.now = (self.now * DECREASE.0 / DECREASE.1).max(floor).min(self.now);
        self.growth.pause(now_ms);
    }
}
