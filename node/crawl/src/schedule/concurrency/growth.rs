//! Raises the limit in steps, and keeps a step only if throughput follows. A pure core.

use dolomedes_netproto::backoff::Backoff;

/// A step is kept if it gives this part of the throughput that its slots would add at an unchanged latency.
const MIN_YIELD: f64 = 0.25;
/// A step is taken back only after each slot has had this many requests, or after this time.
const TRIAL_TURNOVERS: usize = 3;
const MAX_TRIAL_MS: u64 = 10_000;
/// The pause before the next step, which doubles with each one that fails.
const MIN_PAUSE_MS: u64 = 2_000;
const MAX_PAUSE_MS: u64 = 8_000;

/// The requests that have ended in some period.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub ended: usize,
    /// Those with a response that is no refusal.
    pub answered: usize,
}

#[derive(Debug, Default)]
pub(super) struct Growth {
    /// When the measurement began. `None` while the requests that end are mostly from before the last change.
    measured_since: Option<u64>,
    tally: Tally,
    /// While a step is on trial: the limit before it, and its responses per millisecond.
    before: Option<(usize, f64)>,
    paused_until: u64,
    /// Steps that have failed in a row.
    failures: u32,
}

impl Growth {
    /// Takes a round in which `limit` has held requests back, and returns the next limit, which is at most `ceiling`.
    pub(super) fn review(
        &mut self,
        round: Tally,
        limit: usize,
        ceiling: usize,
        in_flight: usize,
        now: u64,
    ) -> usize {
        self.tally.ended += round.ended;
        self.tally.answered += round.answered;
        if 2 * self.tally.ended < in_flight {
            return limit;
        }
        let Some(since) = self.measured_since else {
            self.measured_since = Some(now);
            self.tally = Tally::default();
            return limit;
        };
        if now < self.paused_until {
            return limit;
        }

        let elapsed_ms = now.saturating_sub(since).max(1);
        let rate = self.tally.answered as f64 / elapsed_ms as f64;
        if let Some((old_limit, old_rate)) = self.before {
            let added = limit as f64 / old_limit as f64 - 1.0;
            if rate <= old_rate * (1.0 + MIN_YIELD * added) {
                if self.tally.ended < TRIAL_TURNOVERS * in_flight && elapsed_ms < MAX_TRIAL_MS {
                    return limit;
                }
                self.pause(now);
                return old_limit;
            }
            self.failures = self.failures.min(1);
        }

        // Doubling finds the level quickly. Once a step has failed, the level is near.
        let step = if self.failures == 0 { limit } else { limit / 2 };
        let next = (limit + step).min(ceiling).max(limit);
        self.before = (next > limit).then_some((limit, rate));
        self.restart();
        next
    }

    /// Whether no limit has been too high yet.
    pub(super) fn is_starting(&self) -> bool {
        self.failures == 0
    }

    /// Discards the measurement, because something other than the limit has set the rate.
    pub(super) fn restart(&mut self) {
        self.measured_since = None;
        self.tally = Tally::default();
    }

    /// Takes no step for a while, because the limit was too high.
    pub(super) fn pause(&mut self, now: u64) {
        if now >= self.paused_until {
            self.paused_until =
                now + Backoff::from_millis(MIN_PAUSE_MS, MAX_PAUSE_MS).delay_ms(self.failures);
            self.failures = self.failures.saturating_add(1);
        }
        self.before = None;
        self.restart();
    }
}
