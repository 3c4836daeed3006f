//! What keeps the scheduler from starting another request.

use super::HostScheduler;
use crate::{model::bottleneck::Bottleneck, schedule::host::Host};

impl HostScheduler {
    /// What the next request waits for, once [`Self::poll_start`] has none. `None` if no host has URLs and nothing is in flight.
    pub(crate) fn bottleneck(&self, now: u64) -> Option<Bottleneck> {
        if self.in_flight >= self.slots() {
            return Some(self.limit.bottleneck());
        }
        if let Some(host) = self.due.earliest(self.order()).and_then(|(_, (.., id))| self.hosts.get(&id)) {
            return Some(wait_of(host, self.limits.pace.delay_ms, now));
        }
        if self.in_flight > 0 {
            return Some(Bottleneck::Site);
        }
        self.released_wait.filter(|(until, _)| *until > now && self.hosts.is_empty()).map(|(_, cause)| cause)
    }
}

/// Why a host is not due. `delay_ms` is the job's own delay.
pub(super) fn wait_of(host: &Host, delay_ms: u64, now: u64) -> Bottleneck {
    if host.pace.blocked_until(now).is_some() || host.robots_retry_at(now) > now {
        Bottleneck::Retries
    } else if host.pace.crawl_delay_ms() > delay_ms {
        Bottleneck::CrawlDelay
    } else {
        Bottleneck::Delay
    }
}
