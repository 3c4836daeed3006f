//! The slowest hosts of a crawl, which may have millions. A core.

use std::collections::HashMap;

use dolomedes_netproto::wire::v1::SlowHost;

/// A full table drops its faster half.
const CAPACITY: usize = 128;
/// It also drops the hosts without a request for this long.
const MAX_AGE_MS: u64 = 300_000;
/// Requests that the moving average spans.
const SPAN: u64 = 16;

#[derive(Debug, Default)]
pub(super) struct SlowHosts(HashMap<String, Host>);

#[derive(Debug)]
struct Host {
    mean_ms: f64,
    requests: u64,
    last_ms: u64,
}

impl SlowHosts {
    pub(super) fn observe(&mut self, now_ms: u64, name: &str, duration_ms: f64) {
        if let Some(host) = self.0.get_mut(name) {
            host.requests += 1;
            host.mean_ms += (duration_ms - host.mean_ms) / host.requests.min(SPAN) as f64;
            host.last_ms = now_ms;
            return;
        }
        if self.0.len() >= CAPACITY {
            let mut hosts: Vec<_> =
                self.0.drain().filter(|(_, host)| host.last_ms + MAX_AGE_MS > now_ms).collect();
            hosts.sort_unstable_by(|(_, a), (_, b)| b.mean_ms.total_cmp(&a.mean_ms));
            self.0.extend(hosts.into_iter().take(CAPACITY / 2));
        }
        self.0.insert(name.to_owned(), Host { mean_ms: duration_ms, requests: 1, last_ms: now_ms });
    }

    pub(super) fn slowest(&self, limit: usize) -> Vec<SlowHost> {
        let mut hosts: Vec<_> = self
            .0
            .iter()
            .map(|(name, host)| SlowHost {
                host: name.clone(),
                mean_ms: host.mean_ms,
                requests: host.requests,
            })
            .collect();
        hosts.sort_unstable_by(|a, b| b.mean_ms.total_cmp(&a.mean_ms));
        hosts.truncate(limit);
        hosts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_host_outlasts_many_fast_ones_until_it_is_old() {
        let mut hosts = SlowHosts::default();
        hosts.observe(0, "slow", 800.0);
        hosts.observe(0, "slow", 1_000.0);
        for (now_ms, slowest_ms) in [(1, 900.0), (MAX_AGE_MS, 5.0)] {
            (0..1_000).for_each(|n| hosts.observe(now_ms, &format!("h{n}"), 5.0));
            assert_eq!(hosts.slowest(1)[0].mean_ms, slowest_ms);
            assert!(hosts.0.len() <= CAPACITY);
        }
    }
}
