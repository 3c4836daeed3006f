//! Decides which timeouts the crawl has caused by its own load. Those count against neither the URL nor its host. A core.

use std::num::NonZeroUsize;

use dolomedes_fetch::FailureKind;
use lru::LruCache;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::exchange_times::{is_slow_transfer, is_timeout};

/// Free retries of one URL, so that a dead host fails in the end even if the congestion lasts.
const MAX_FREE_RETRIES: u32 = 3;
const MAX_URLS: NonZeroUsize = NonZeroUsize::new(65_536).unwrap();
/// The wait before the first free retry. It doubles, like the time for which the fetcher remembers a failed lookup.
const FIRST_WAIT_MS: u64 = 5_000;
/// Queues take about this long to drain once the limit has fallen.
const DRAIN_MS: u64 = 2_000;

/// When the crawl's load was last high, in milliseconds of its clock.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LoadHistory {
    /// It saw congestion.
    pub congested_at: Option<u64>,
    /// It had more requests in flight than it starts with.
    pub raised_at: Option<u64>,
}

pub(crate) struct Overload(Mutex<State>);

struct State {
    history: LoadHistory,
    /// By the hash of the URL.
    free_retries: LruCache<u64, u32>,
}

impl Overload {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(State { history: LoadHistory::default(), free_retries: LruCache::sparse(MAX_URLS) }))
    }

    pub(crate) fn set_history(&self, history: LoadHistory) {
        self.0.lock().history = history;
    }

    /// The wait before a free retry, if the request for `url` that began at `started` deserves one.
    pub(crate) fn free_retry(&self, url: &str, kind: FailureKind, started: u64) -> Option<u64> {
        let mut state = self.0.lock();
        let overlaps = |at: Option<u64>| at.is_some_and(|at| started <= at + DRAIN_MS);
        let is_raised = overlaps(state.history.raised_at);
        // Transfers that share a full link all time out together, before any of them has shown how slow it is.
        let is_congested = overlaps(state.history.congested_at) || is_raised && is_slow_transfer(kind);
        if !is_timeout(kind) || !(is_congested || is_raised) {
            return None;
        }

        // A limiter that drops packets causes no delay. Only a retry that succeeds reveals it.
        let allowed = if is_congested { MAX_FREE_RETRIES } else { 1 };
        let used = state.free_retries.get_or_insert_mut(xxh3_64(url.as_bytes()), || 0);
        if *used >= allowed {
            return None;
        }
        let wait_ms = FIRST_WAIT_MS << *used;
        *used += 1;
        Some(wait_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::{FailureKind::*, *};

    #[test]
    fn only_timeouts_under_our_own_load_are_free_and_only_three_times() {
        for (congested_at, raised_at, kind, free) in [
            (None, None, TlsTimeout, 0),
            (Some(15_000), None, TlsTimeout, 3),
            (Some(9_000), None, DnsFailure, 3),
            (Some(1_000), None, TlsTimeout, 0),
            (Some(15_000), Some(15_000), Dns, 0),
            (Some(15_000), Some(15_000), Reset, 0),
            (None, Some(15_000), ConnectTimeout, 1),
            (None, Some(15_000), TotalTimeout, 3),
        ] {
            let overload = Overload::new();
            overload.set_history(LoadHistory { congested_at, raised_at });
            let waits: Vec<u64> = (0..9).filter_map(|_| overload.free_retry("a", kind, 10_000)).collect();
            assert_eq!(waits, [5_000, 10_000, 20_000][..free], "{kind:?}");
        }
    }
}
