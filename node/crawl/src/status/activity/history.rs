//! Request counts and latency histograms in fixed intervals, which add up over time and across nodes. A core.

use std::{collections::BTreeMap, time::Duration};

use dolomedes_netproto::wire::v1::ActivityInterval;

/// The length of an interval.
pub const INTERVAL_MS: u64 = 2_000;
/// Five minutes.
pub const INTERVALS: usize = 150;
/// Keeps the error of a percentile below 5%.
const BUCKETS_PER_DOUBLING: f64 = 8.0;

#[derive(Debug, Default)]
pub(super) struct History(BTreeMap<u64, ActivityInterval>);

impl History {
    /// The interval that contains `now_ms`.
    pub(super) fn at(&mut self, now_ms: u64) -> &mut ActivityInterval {
        let start_ms = interval_start(now_ms);
        if self.0.len() > INTERVALS && !self.0.contains_key(&start_ms) {
            self.0.pop_first();
        }
        self.0.entry(start_ms).or_insert_with(|| ActivityInterval { start_ms, ..Default::default() })
    }

    pub(super) fn request(&mut self, now_ms: u64, duration_ms: f64, success: bool) {
        let interval = self.at(now_ms);
        interval.requests += 1;
        interval.successes += u64::from(success);
        let bucket = ((duration_ms * 1e3).log2() * BUCKETS_PER_DOUBLING).ceil() as u32;
        *interval.latency.entry(bucket).or_default() += 1;
    }

    /// The sum of the complete intervals in the last `window`.
    pub(super) fn total(&self, now_ms: u64, window: Duration) -> ActivityInterval {
        let end = interval_start(now_ms);
        let start = end.saturating_sub(u64::try_from(window.as_millis()).unwrap_or(u64::MAX));
        sum(self.0.range(start..end).map(|(_, interval)| interval))
    }

    pub(super) fn intervals(&self) -> Vec<ActivityInterval> {
        self.0.values().cloned().collect()
    }
}

/// The start of the interval that contains `at_ms`.
pub fn interval_start(at_ms: u64) -> u64 {
    at_ms - at_ms % INTERVAL_MS
}

/// Adds counts. Every node reports the whole job's backlog, so that is not added.
pub fn sum<'a>(intervals: impl IntoIterator<Item = &'a ActivityInterval>) -> ActivityInterval {
    let mut total = ActivityInterval::default();
    for interval in intervals {
        total.pages = total.pages.saturating_add(interval.pages);
        total.requests = total.requests.saturating_add(interval.requests);
        total.successes = total.successes.saturating_add(interval.successes);
        total.backlog = interval.backlog.or(total.backlog);
        for (bucket, count) in &interval.latency {
            let sum = total.latency.entry(*bucket).or_default();
            *sum = sum.saturating_add(*count);
        }
    }
    total
}

/// The 95th percentile of an interval's request durations.
pub fn p95_ms(interval: &ActivityInterval) -> Option<f64> {
    let rank = interval.requests - interval.requests / 20;
    let mut seen = 0;
    let (bucket, _) = interval.latency.iter().find(|(_, count)| {
        seen += u64::from(**count);
        seen >= rank
    })?;
    Some(((f64::from(*bucket) - 0.5) / BUCKETS_PER_DOUBLING).exp2() / 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p95_is_within_five_percent_at_any_scale() {
        for scale in [0.01, 1.0, 7.0, 600.0] {
            let mut history = History::default();
            (0..=100).for_each(|n| history.request(n * 100, n as f64 * scale, true));
            let p95 = p95_ms(&history.total(20_000, Duration::from_secs(60))).unwrap();
            assert!((p95 / (95.0 * scale) - 1.0).abs() < 0.05, "{scale}: {p95}");
            assert_eq!(p95_ms(&history.total(90_000, Duration::from_secs(60))), None);
        }
    }

    #[test]
    fn old_intervals_are_dropped() {
        let mut history = History::default();
        (0..1_000).for_each(|n| history.request(n * INTERVAL_MS, 1.0, true));
        assert_eq!(history.intervals().len(), INTERVALS + 1);
    }
}
