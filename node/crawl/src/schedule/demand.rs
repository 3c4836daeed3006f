//! How fast a host uses up its URLs, which decides how many to lease ahead. A pure core.

/// A host leases at most this fraction of the URLs that it has started. Leased URLs pass newer ones of higher priority, which
/// would matter most in a small crawl.
const SLOW_START_DIVISOR: u64 = 4;
const DISTANT_GROWTH: u64 = 4;
/// The depth that a host reaches at any rate. Each refill seeks in every level of the store, and rewrites the host's rows.
const STEADY_DEPTH: u64 = 32;

/// Counts the starts of one host in consecutive windows of time.
#[derive(Debug, Default)]
pub(crate) struct Demand {
    total: u64,
    previous: u64,
    current: u64,
    window_end: u64,
    /// Whether a refill takes long round trips, of which a slow start would need dozens.
    pub(super) is_distant: bool,
}

impl Demand {
    pub(super) fn on_start(&mut self, now: u64, window_ms: u64) {
        if now >= self.window_end {
            self.previous = if now < self.window_end + window_ms { self.current } else { 0 };
            self.current = 0;
            self.window_end = now + window_ms;
        }
        self.current += 1;
        self.total += 1;
    }

    /// The recent starts per window.
    pub(super) fn rate(&self) -> u64 {
        self.previous.max(self.current)
    }

    /// The number of URLs to lease ahead.
    pub(super) fn depth(&self) -> u64 {
        let limit =
            if self.is_distant { self.total * DISTANT_GROWTH } else { self.total / SLOW_START_DIVISOR };
        self.rate().max(STEADY_DEPTH).min(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn depth_grows_slowly_to_the_rate_and_falls_with_it() {
        let mut demand = Demand::default();
        for (times, step, depth) in
            [(0..20, 1, 5), (20..1_000, 1, 100), (1_000..1_300, 2, 50), (9_000..9_001, 1, STEADY_DEPTH)]
        {
            times.step_by(step).for_each(|now| demand.on_start(now, 100));
            assert_eq!(demand.depth(), depth);
        }
    }
}
