//! Tracks when a failed connection may be retried. Pure.

use std::time::Duration;

use crate::backoff::Backoff;

/// The maximum delay bounds the time to reconnect to a restarted peer.
const BACKOFF: Backoff = Backoff::from_millis(50, 800);

#[derive(Debug, Default)]
pub(super) struct ReconnectTimer {
    failures: u32,
    until: Duration,
}

impl ReconnectTimer {
    pub(super) fn allows(&self, now: Duration) -> bool {
        now >= self.until
    }

    pub(super) fn failed(&mut self, now: Duration) {
        self.until = now.saturating_add(BACKOFF.delay(self.failures));
        self.failures = self.failures.saturating_add(1);
    }

    pub(super) fn succeeded(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_cap_and_reset_on_success() {
        let mut backoff = ReconnectTimer::default();
        let mut now = Duration::from_secs(100);
        assert!(backoff.allows(now));
        for wait in [50, 100, 200, 400, 800, 800, 800] {
            backoff.failed(now);
            assert!(!backoff.allows(now + Duration::from_millis(wait - 1)), "{wait}");
            now += Duration::from_millis(wait);
            assert!(backoff.allows(now), "{wait}");
        }
        backoff.succeeded();
        backoff.failed(now);
        assert!(backoff.allows(now + Duration::from_millis(50)));
    }

    #[test]
    fn no_number_of_failures_overflows() {
        let mut backoff = ReconnectTimer { failures: u32::MAX, until: Duration::ZERO };
        backoff.failed(Duration::MAX);
        assert!(!backoff.allows(Duration::from_secs(1)));
    }
}
