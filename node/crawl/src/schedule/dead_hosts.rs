//! The hosts that have never responded and are still retried, leased or not, and how long that will take. A pure core.

use std::{fmt, num::NonZeroUsize};

use dolomedes_netproto::backoff::Backoff;
use lru::LruCache;
use xxhash_rust::xxh3::xxh3_64;

/// With more, there is no estimate until some have been given up.
const MAX_HOSTS: NonZeroUsize = NonZeroUsize::new(262_144).unwrap();
/// The longest wait between two attempts.
const MAX_WAIT_MS: u64 = 3_600_000;

#[derive(Debug)]
pub(crate) struct DeadHosts {
    max_attempts: u32,
    waits: Backoff,
    /// By the hash of the host's key.
    hosts: LruCache<u64, Retries>,
}

/// The remaining attempts at one host.
#[derive(Debug)]
struct Retries {
    /// When they end if each finds a free slot.
    end: u64,
    /// How long they hold a slot.
    slot_ms: u64,
}

/// The rest of a crawl in which only dead hosts remain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tail {
    pub hosts: u64,
    pub left_ms: u64,
}

impl DeadHosts {
    pub(crate) fn new(max_attempts: u32, retry_delay_ms: u64) -> Self {
        let waits = Backoff::from_millis(retry_delay_ms, MAX_WAIT_MS).with_factor(3);
        Self { max_attempts, waits, hosts: LruCache::sparse(MAX_HOSTS) }
    }

    /// Notes that a host has now failed `failures` times. Its further attempts will probably take as long as this one.
    pub(super) fn on_failure(&mut self, key: &[u8], failures: u32, took_ms: u64, now: u64) {
        if failures >= self.max_attempts {
            return self.remove(key);
        }
        let slot_ms = u64::from(self.max_attempts - failures) * took_ms;
        let waits_ms: u64 =
            (failures..self.max_attempts).map(|n| self.waits.delay_ms(n.saturating_sub(1))).sum();
        self.hosts.put(xxh3_64(key), Retries { end: now + waits_ms + slot_ms, slot_ms });
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        self.hosts.pop(&xxh3_64(key));
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.hosts.contains(&xxh3_64(key))
    }

    /// `None` unless they account for all the `hosts` that have work. Their retries share `slots`.
    pub(super) fn tail(&self, hosts: u64, slots: usize, now: u64) -> Option<Tail> {
        if hosts == 0 || hosts > self.hosts.len() as u64 {
            return None;
        }
        let mut end = now;
        let mut slot_ms = 0;
        for (_, retries) in &self.hosts {
            end = end.max(retries.end);
            slot_ms += retries.slot_ms;
        }
        Some(Tail { hosts, left_ms: (end - now).max(slot_ms / slots.max(1) as u64) })
    }
}

impl fmt::Display for Tail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.hosts {
            1 => f.write_str("only retrying 1 host that has never answered")?,
            hosts => write!(f, "only retrying {hosts} hosts that have never answered")?,
        }
        match self.left_ms.div_ceil(1_000).max(1) {
            seconds @ ..120 => write!(f, ", about {seconds} s left"),
            seconds => write!(f, ", about {} min left", (seconds + 30) / 60),
        }
    }
}
