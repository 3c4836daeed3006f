//! Requests that wait for the [limits that jobs share](crate::politeness::shared). They give up their slot meanwhile.

use bytes::Bytes;

use super::{HostId, HostScheduler, LEASE_MARGIN_MS, Start};
use crate::politeness::shared::{Limits, Verdict};

/// Bounds the permits that wait for a slot, each of which keeps other jobs from its host.
const SUSPENDED_PER_SLOT: usize = 4;

impl HostScheduler {
    /// The host of a request, its key, and this job's limits for it. `None` if nothing is sent.
    pub(crate) fn limits_of(&self, start: &Start) -> Option<(HostId, Bytes, Limits)> {
        let (Start::Robots { host: id, .. } | Start::Fetch { host: id, .. }) = start else { return None };
        let host = self.hosts.get(id)?;
        let limits = Limits {
            delay_ms: self.limits.pace.delay_ms,
            crawl_delay_ms: matches!(start, Start::Fetch { .. }).then(|| host.pace.crawl_delay_ms()),
            per_host: self.limits.pace.per_host.max(1),
        };
        Some((*id, host.lease.key.clone(), limits))
    }

    pub(super) fn can_suspend(&self) -> bool {
        self.suspended < SUSPENDED_PER_SLOT * self.slots()
    }

    /// Frees the slot of a request that has just started.
    pub(crate) fn suspend(&mut self) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.suspended += 1;
    }

    /// Gives a suspended request a slot, and returns whether it may still be sent. If not, it must end as abandoned.
    pub(crate) fn resume(&mut self, id: HostId, verdict: Verdict, now: u64) -> bool {
        self.suspended = self.suspended.saturating_sub(1);
        self.in_flight += 1;
        let Some(host) = self.hosts.get_mut(&id) else { return false };
        if let Err(wait_ms) = verdict {
            host.pace.hold(now, wait_ms);
            return false;
        }
        let is_leased = host.lease_until >= now + LEASE_MARGIN_MS;
        is_leased && !self.stopping && !host.leaving && host.pace.blocked_until(now).is_none()
    }
}
