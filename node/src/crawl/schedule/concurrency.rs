//! How many requests at once node and network bear: as many as are allowed, until there are signs of congestion. Additive
//! increase, multiplicative decrease (Chiu and Jain 1989; RFC 5681 3.1), with requests in flight for the congestion
//! window, as Netflix's concurrency-limits and Vector's adaptive request concurrency do it. A core.
//!
//! Congestion is that the node lags behind its own timers, or that several hosts that used to answer do not. One slow
//! host is none, nor is a slow answer: what a site takes to think is not known. It begins at the top, since the user has
//! said what is to be borne, so that a crawl without trouble never notices it.

use super::{scheduler::HostId, weight::HealthSignal};

/// A loop that is so late has more to do than it can. A busy node with 64 requests is late by some 30 ms.
const LAG_MS: u64 = 500;
/// Hosts that have to be silent in one round.
const SILENT_HOSTS: usize = 3;
/// Which part of the round's requests has to be theirs: one in so many.
const SILENT_PART: u32 = 10;
/// The limit falls to seven tenths.
const DECREASE: (usize, usize) = (7, 10);
/// It rises by this part of the most in each round, and never falls below it: one in so many.
const STEP: usize = 16;

/// See the module.
#[derive(Debug)]
pub(crate) struct ConcurrencyLimit {
    most: usize,
    now: usize,
    /// Whether more would have been started since the last round.
    reached: bool,
    /// Requests that have ended since.
    ended: u32,
    /// Of these to hosts that used to answer, without an answer.
    silent: u32,
    /// Their hosts, as many as matter.
    silent_hosts: Vec<HostId>,
    /// Requests that were under way when the limit fell last: their ends are still about the time before.
    old: usize,
}

impl ConcurrencyLimit {
    /// Begins with `most`, which it never exceeds.
    pub(crate) fn new(most: usize) -> Self {
        let most = most.max(1);
        Self {
            most,
            now: most,
            reached: false,
            ended: 0,
            silent: 0,
            silent_hosts: Vec::with_capacity(SILENT_HOSTS),
            old: 0,
        }
    }

    /// Requests at once, at least one.
    pub(crate) fn now(&self) -> usize {
        self.now
    }

    /// The limit kept a request from starting.
    pub(crate) fn on_reached(&mut self) {
        self.reached = true;
    }

    /// Takes in how a request to a host ended.
    pub(crate) fn on_signal(&mut self, host: HostId, sign: HealthSignal) {
        if self.old > 0 {
            self.old -= 1;
            return;
        }
        self.ended = self.ended.saturating_add(1);
        if sign == (HealthSignal::Silence { known: true }) {
            self.silent = self.silent.saturating_add(1);
            if self.silent_hosts.len() < SILENT_HOSTS && !self.silent_hosts.contains(&host) {
                self.silent_hosts.push(host);
            }
        }
    }

    /// Ends a round, of about half a second. `lag_ms`: how late the loop was; `in_flight`: requests under way.
    pub(crate) fn review(&mut self, lag_ms: u64, in_flight: usize) {
        let silence =
            self.silent_hosts.len() >= SILENT_HOSTS && self.silent.saturating_mul(SILENT_PART) >= self.ended;
        let step = (self.most / STEP).max(1);
        // A lag counts in each round: unlike silence, it is about now.
        if lag_ms >= LAG_MS || silence {
            self.now = (self.now * DECREASE.0 / DECREASE.1).max(step);
            self.old = in_flight;
        } else if self.reached {
            self.now = (self.now + step).min(self.most);
        }
        self.reached = false;
        (self.ended, self.silent) = (0, 0);
        self.silent_hosts.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOST: HealthSignal = HealthSignal::Silence { known: true };
    const DEAD: HealthSignal = HealthSignal::Silence { known: false };

    /// The limit of 64 after one round with these ends, (how many, sign, of how many hosts).
    fn round(lag_ms: u64, ends: &[(u64, HealthSignal, u64)]) -> usize {
        let mut limit = ConcurrencyLimit::new(64);
        for &(times, sign, hosts) in ends {
            (0..times).for_each(|n| limit.on_signal(n % hosts, sign));
        }
        limit.review(lag_ms, 0);
        limit.now()
    }

    #[test]
    fn only_congestion_lowers_it() {
        for (lag_ms, ends, now) in [
            (0, &[][..], 64),
            (100, &[(1_000, HealthSignal::Answer, 1)], 64),
            (500, &[(1_000, HealthSignal::Answer, 1)], 44),
            // One host that is down; dead ones; a few of very many.
            (0, &[(50, LOST, 1)], 64),
            (0, &[(50, DEAD, 50)], 64),
            (0, &[(200, HealthSignal::Answer, 100), (5, LOST, 5)], 64),
            (0, &[(200, HealthSignal::Refusal, 100)], 64),
            // Several that used to answer.
            (0, &[(3, LOST, 3)], 44),
            (0, &[(20, HealthSignal::Answer, 20), (5, LOST, 5)], 44),
        ] {
            assert_eq!(round(lag_ms, ends), now, "{lag_ms} ms, {ends:?}");
        }
    }

    #[test]
    fn it_falls_once_for_what_was_under_way_and_comes_back_in_steps() {
        let mut limit = ConcurrencyLimit::new(64);
        let lose = |limit: &mut ConcurrencyLimit, times: u64| {
            (0..times).for_each(|host| limit.on_signal(host, LOST))
        };
        lose(&mut limit, 10);
        limit.review(0, 50);
        assert_eq!(limit.now(), 44);
        lose(&mut limit, 50);
        limit.review(0, 40);
        assert_eq!(limit.now(), 44);
        lose(&mut limit, 10);
        limit.review(0, 0);
        assert_eq!(limit.now(), 30);
        // It rises only where it holds something back.
        limit.review(0, 0);
        assert_eq!(limit.now(), 30);
        for now in [34, 38, 42, 46, 50, 54, 58, 62, 64, 64] {
            limit.on_reached();
            limit.review(0, 0);
            assert_eq!(limit.now(), now);
        }
    }

    #[test]
    fn something_is_always_allowed() {
        for (most, least) in [(1, 1), (2, 1), (64, 4), (1_000, 62)] {
            let mut limit = ConcurrencyLimit::new(most);
            (0..100).for_each(|_| limit.review(10_000, 0));
            assert_eq!(limit.now(), least);
            (0..100).for_each(|_| {
                limit.on_reached();
                limit.review(0, 0);
            });
            assert_eq!(limit.now(), most);
        }
    }
}
