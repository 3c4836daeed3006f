//! The time that `check` may lose to a host of another site, whose trouble is not the user's to wait for. A pure core.

use std::{fmt::Debug, num::NonZeroUsize, sync::Arc};

use lru::LruCache;
use xxhash_rust::xxh3::xxh3_64;

use crate::{model::task::LeasedTask, politeness::FetchResult};

/// Also the time limit of one request.
pub(crate) const BUDGET_MS: u64 = 20_000;
/// The least that a failure costs, for the retry that follows it. An answer earns as much back.
const FAILURE_MS: u64 = 2_000;
/// An answer that takes no longer costs nothing.
const SLOW_MS: u64 = 5_000;
const MAX_HOSTS: NonZeroUsize = NonZeroUsize::new(65_536).unwrap();

/// The sites of a crawl.
pub(crate) trait OwnSites: Debug + Send + Sync {
    fn covers(&self, work: &LeasedTask) -> bool;
}

#[derive(Debug)]
pub(crate) struct OutsideHosts {
    /// The wrapper keeps the scheduler's public auto traits. The sites are only read.
    own: Arc<dyn OwnSites>,
    /// By the hash of the host's key.
    hosts: LruCache<u64, Account>,
}

#[derive(Debug, Default)]
struct Account {
    lost_ms: u64,
    /// When its latest request started.
    started_ms: u64,
}

impl Account {
    /// `wait_ms` is how long the next request would have to wait for the host, beyond the user's delay.
    fn add(&mut self, result: FetchResult, wait_ms: u64, now: u64) {
        let spent_ms = now.saturating_sub(self.started_ms).saturating_add(wait_ms);
        self.lost_ms = match result {
            FetchResult::Abandoned => return,
            FetchResult::Failed | FetchResult::Response { status: 403 | 429 | 500.., .. } => {
                self.lost_ms.saturating_add(spent_ms.max(FAILURE_MS))
            }
            FetchResult::Response { .. } if spent_ms > SLOW_MS => self.lost_ms.saturating_add(spent_ms),
            FetchResult::Response { .. } => self.lost_ms.saturating_sub(FAILURE_MS),
        };
    }

    fn is_spent(&self) -> bool {
        self.lost_ms >= BUDGET_MS
    }
}

impl OutsideHosts {
    pub(crate) fn new(own: Arc<dyn OwnSites>) -> Self {
        Self { own, hosts: LruCache::sparse(MAX_HOSTS) }
    }

    /// Notes a request for `work`, or for its robots.txt.
    pub(super) fn on_start(&mut self, key: &[u8], work: &LeasedTask, now: u64) {
        if !self.own.covers(work) {
            self.hosts.get_or_insert_mut(xxh3_64(key), Account::default).started_ms = now;
        }
    }

    /// Returns whether the host has used up its budget.
    pub(super) fn on_result(&mut self, key: &[u8], result: FetchResult, wait_ms: u64, now: u64) -> bool {
        let Some(account) = self.hosts.get_mut(&xxh3_64(key)) else { return false };
        if !account.is_spent() {
            account.add(result, wait_ms, now);
        }
        account.is_spent()
    }

    pub(super) fn is_spent(&self, key: &[u8]) -> bool {
        self.hosts.peek(&xxh3_64(key)).is_some_and(Account::is_spent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_that_keeps_costing_time_is_given_up() {
        let answer = |status| FetchResult::Response { status, retry_after_ms: None };
        for (results, took_ms, wait_ms, requests) in [
            (vec![answer(429)], 0, 3_600_000, Some(1)),
            (vec![answer(503)], 0, 5_000, Some(4)),
            (vec![answer(403)], 0, 0, Some(10)),
            (vec![FetchResult::Failed], 20_000, 0, Some(1)),
            (vec![answer(200)], 15_000, 0, Some(2)),
            (vec![answer(200)], 0, 30_000, Some(1)),
            (vec![answer(200), answer(404)], 2_000, 2_000, None),
            (vec![answer(200), answer(403)], 0, 0, None),
        ] {
            let mut account = Account::default();
            let spent_at = results.iter().cycle().take(100).position(|result| {
                account.add(*result, wait_ms, took_ms);
                account.is_spent()
            });
            assert_eq!(spent_at.map(|at| at + 1), requests, "{results:?}");
        }
    }
}
