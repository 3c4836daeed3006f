//! How often, and when, a crawl repeats a request that has failed.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use dolomedes_fetch::FetchFailure;
use dolomedes_netproto::backoff::Backoff;

use super::Policy;
use crate::{
    config::RunConfig,
    model::{cause::Cause, error_code::ErrorCode},
    stages::{Again, s1_plan::Plan},
};

/// Attempts before a partial page is accepted. A broken connection is worth a retry, but a server that sends a wrong length
/// does so every time, and browsers show such pages.
const PARTIAL_ATTEMPTS: u32 = 3;

pub(crate) struct Retries {
    pub max_attempts: u32,
    pub first_delay_ms: u64,
    statuses: Vec<u16>,
    /// See `check --accept`.
    accepted: Vec<std::ops::RangeInclusive<u16>>,
    /// See [`Cause::attempts`].
    nothing_reached: AtomicBool,
}

impl Retries {
    pub(crate) fn new(run: &RunConfig, nothing_reached: bool) -> Self {
        Self {
            max_attempts: run.max_attempts,
            first_delay_ms: run.retry_delay_ms,
            statuses: run.retry_statuses.clone(),
            accepted: run.reach.accepted.clone(),
            nothing_reached: nothing_reached.into(),
        }
    }

    pub(crate) fn policy(&self, plan: &Plan<'_>) -> Policy<'_> {
        let accepts_partial = plan.work.failures.saturating_add(1) >= self.max_attempts.min(PARTIAL_ATTEMPTS);
        Policy { retry_statuses: &self.statuses, accepts_partial }
    }

    /// Notes that a server has responded.
    pub(crate) fn on_reached(&self) {
        self.nothing_reached.store(false, Relaxed);
    }

    /// The number of attempts allowed for a failure.
    pub(crate) fn attempts(&self, cause: &Cause) -> u32 {
        cause.attempts(self.max_attempts, self.nothing_reached.load(Relaxed))
    }

    /// The next attempt, unless this was the last. `failure` is set if there was no response.
    pub(crate) fn next(
        &self,
        plan: &Plan<'_>,
        code: ErrorCode,
        failure: Option<&FetchFailure>,
    ) -> Option<Again> {
        let attempts = failure.map_or(self.max_attempts, |failure| self.attempts(&Cause::of(failure)));
        let is_accepted =
            matches!(code, ErrorCode::Status(status) if self.accepted.iter().any(|it| it.contains(&status)));
        if is_accepted || plan.work.failures.saturating_add(1) >= attempts {
            return None;
        }
        let after_ms = retry_delay_ms(self.first_delay_ms, plan.work.failures, plan.identity as u64);
        Some(Again { after_ms, is_free: false, ..Again::now(&code.text()) })
    }
}

/// The delay before the next attempt after `failures` earlier failures. It triples each time. `salt` adds up
/// to 20% of jitter, so that URLs that failed together are not retried together.
fn retry_delay_ms(first_ms: u64, failures: u32, salt: u64) -> u64 {
    /// Longest wait between two attempts.
    const MAX_WAIT_MS: u64 = 3_600_000;
    let base = Backoff::from_millis(first_ms, MAX_WAIT_MS).with_factor(3).delay_ms(failures);
    let spread = base / 5;
    base - spread + salt % (2 * spread + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_triple_and_vary_within_a_fifth() {
        for (failures, base) in [(0, 2_000), (1, 6_000), (2, 18_000), (3, 54_000), (60, 3_600_000)] {
            let waits: Vec<u64> =
                (0..1_000).map(|salt| retry_delay_ms(2_000, failures, salt * 7_919)).collect();
            assert!(waits.iter().all(|&wait| wait >= base * 4 / 5 && wait <= base * 6 / 5), "{failures}");
            assert!(waits.iter().any(|&wait| wait < base) && waits.iter().any(|&wait| wait > base));
        }
        assert_eq!(retry_delay_ms(0, 3, 12_345), 0);
    }
}
