//! Adaptive request concurrency, by additive increase and multiplicative decrease (Chiu and Jain 1989; RFC 5681 3.1). A
//! pure core.
//!
//! Congestion means that the node lags behind its timers, or that several working hosts stop responding. Latency is not
//! used, because a site's processing time is unknown. The limit starts at the configured maximum, so a healthy crawl is
//! unaffected.

use super::{scheduler::HostId, weight::HealthSignal};

/// Timer lag that indicates overload. A busy node with 64 requests lags by about 30 ms.
const LAG_MS: u64 = 500;
/// Minimum number of unresponsive hosts in one round that indicates congestion.
const SILENT_HOSTS: usize = 3;
/// The failures must be at least one in this many of the round's requests.
const SILENT_PART: u32 = 10;
/// The limit falls to seven tenths.
const DECREASE: (usize, usize) = (7, 10);
/// The maximum divided by this is both the increase per round and the minimum.
const STEP: usize = 16;

/// The current limit and the signals of this round.
#[derive(Debug)]
pub(crate) struct ConcurrencyLimit {
    max: usize,
    now: usize,
    /// Whether the limit delayed a request in this round.
    reached: bool,
    /// Requests that ended in this round.
    ended: u32,
    /// Of these, requests without a response from a host that responded before.
    silent: u32,
    /// Their hosts, up to [`SILENT_HOSTS`].
    silent_hosts: Vec<HostId>,
    /// Requests that started before the last decrease. Their results are ignored.
    old: usize,
}

impl ConcurrencyLimit {
    /// Starts at `max`, which it never exceeds.
    pub(crate) fn new(max: usize) -> Self {
        let max = max.max(1);
        Self {
            max,
            now: max,
            reached: false,
            ended: 0,
            silent: 0,
            silent_hosts: Vec::with_capacity(SILENT_HOSTS),
            old: 0,
        }
    }

    /// The current limit, at least one.
    pub(crate) fn now(&self) -> usize {
        self.now
    }

    /// The limit kept a request from starting.
    pub(crate) fn on_reached(&mut self) {
        self.reached = true;
    }

    /// Counts the result of a request.
    pub(crate) fn on_signal(&mut self, host: HostId, signal: HealthSignal) {
        if self.old > 0 {
            self.old -= 1;
            return;
        }
        self.ended = self.ended.saturating_add(1);
        if signal == (HealthSignal::Silence { known: true }) {
            self.silent = self.silent.saturating_add(1);
            if self.silent_hosts.len() < SILENT_HOSTS && !self.silent_hosts.contains(&host) {
                self.silent_hosts.push(host);
            }
        }
    }

    /// Ends a round, of about half a second. `lag_ms`: the crawl loop's timer lag; `in_flight`: requests in flight.
    pub(crate) fn review(&mut self, lag_ms: u64, in_flight: usize) {
        let silence =
            self.silent_hosts.len() >= SILENT_HOSTS && self.silent.saturating_mul(SILENT_PART) >= self.ended;
        let step = (self.max / STEP).max(1);
        // Lag is current, so it counts in every round.
        if lag_ms >= LAG_MS || silence {
            self.now = (self.now * DECREASE.0 / DECREASE.1).max(step);
            self.old = in_flight;
        } else if self.reached {
            self.now = (self.now + step).min(self.max);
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

    /// The limit after one round from 64. `ends` holds (requests, signal, hosts).
    fn round(lag_ms: u64, ends: &[(u64, HealthSignal, u64)]) -> usize {
        let mut limit = ConcurrencyLimit::new(64);
        for &(times, signal, hosts) in ends {
            (0..times).for_each(|n| limit.on_signal(n % hosts, signal));
        }
        limit.review(lag_ms, 0);
        limit.now()
    }

    #[test]
    fn only_congestion_lowers_the_limit() {
        for (lag_ms, ends, now) in [
            (0, &[][..], 64),
            (100, &[(1_000, HealthSignal::Answer, 1)], 64),
            (500, &[(1_000, HealthSignal::Answer, 1)], 44),
            // Not congestion: one host is down, the hosts never responded, or few of many requests fail.
            (0, &[(50, LOST, 1)], 64),
            (0, &[(50, DEAD, 50)], 64),
            (0, &[(200, HealthSignal::Answer, 100), (5, LOST, 5)], 64),
            (0, &[(200, HealthSignal::Refusal, 100)], 64),
            // Congestion: several hosts stop responding.
            (0, &[(3, LOST, 3)], 44),
            (0, &[(20, HealthSignal::Answer, 20), (5, LOST, 5)], 44),
        ] {
            assert_eq!(round(lag_ms, ends), now, "{lag_ms} ms, {ends:?}");
        }
    }

    #[test]
    fn the_limit_drops_once_for_requests_in_flight_and_recovers_in_steps() {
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
        // The limit rises only while it delays requests.
        limit.review(0, 0);
        assert_eq!(limit.now(), 30);
        for now in [34, 38, 42, 46, 50, 54, 58, 62, 64, 64] {
            limit.on_reached();
            limit.review(0, 0);
            assert_eq!(limit.now(), now);
        }
    }

    #[test]
    fn the_limit_is_at_least_one() {
        for (max, least) in [(1, 1), (2, 1), (64, 4), (1_000, 62)] {
            let mut limit = ConcurrencyLimit::new(max);
            (0..100).for_each(|_| limit.review(10_000, 0));
            assert_eq!(limit.now(), least);
            (0..100).for_each(|_| {
                limit.on_reached();
                limit.review(0, 0);
            });
            assert_eq!(limit.now(), max);
        }
    }
}
