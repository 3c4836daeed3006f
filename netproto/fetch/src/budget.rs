//! The share of the process's file descriptors that fetching may use, over all fetchers.
//!
//! Fetching gets 5/8 of the soft limit, after what a node keeps for its clients. The rest is for storage, output files and peers.

use std::sync::{
    LazyLock,
    atomic::{AtomicUsize, Ordering},
};

use rustix::process::{Resource, getrlimit};

use super::pool::PoolLimits;

/// Idle connections kept under any limit: each holds tens of KiB of buffers.
const MAX_IDLE: usize = 2048;
/// The same while all of them are in regular use.
const MAX_RECENT: usize = 6144;
/// A higher limit, or none, is treated as this one.
const MAX_LIMIT: usize = 1 << 20;

static RESERVED: AtomicUsize = AtomicUsize::new(0);

/// Keeps so many descriptors out of the budget. Call it before the first fetcher is made.
pub fn reserve_descriptors(count: usize) {
    RESERVED.store(count, Ordering::Relaxed);
}

/// The budget of this process, fixed at first use.
pub(super) static BUDGET: LazyLock<Budget> = LazyLock::new(|| {
    let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
    Budget::for_limit(limit.unwrap_or(MAX_LIMIT).saturating_sub(RESERVED.load(Ordering::Relaxed)))
});

/// Sockets by purpose. DNS has its own share, so a request that holds a pool slot can always resolve its host.
pub(super) struct Budget {
    pub(super) pool: PoolLimits,
    pub(super) dns_sockets: usize,
}

impl Budget {
    fn for_limit(limit: usize) -> Self {
        let sixteenth = (limit.min(MAX_LIMIT) / 16).max(1);
        let total = 7 * sixteenth;
        // A quarter is left for idle connections, so that keep-alive still works while requests queue.
        Self {
            pool: PoolLimits { total, active: total * 3 / 4, idle: MAX_IDLE, recent: MAX_RECENT },
            dns_sockets: 3 * sixteenth,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_limit_leaves_a_reserve_and_allows_progress() {
        for limit in [16, 100, 256, 1024, 20_000, usize::MAX] {
            let Budget { pool, dns_sockets } = Budget::for_limit(limit);
            assert!(pool.total + dns_sockets <= limit / 8 * 5, "{limit}");
            assert!(0 < pool.active && pool.active < pool.total && dns_sockets > 0, "{limit}");
        }
    }
}
