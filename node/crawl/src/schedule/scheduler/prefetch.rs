//! Keeps fast hosts supplied with URLs, and tells the commit pipeline what they are waiting for.
//!
//! A host keeps its lease while its own links are on their way to the frontier, and its refill follows their page's completion at once.
//!
//! Under a page or byte budget, most prefetching is off.

use dolomedes_raft::command::{LeaseRef, NewMessage};

use super::{HostId, HostScheduler, REFILL_GRACE_MS};

/// A host leases the URLs for this long, so that claims are rare, plus the time of some claims, so that it never runs dry.
const BASE_WINDOW_MS: u64 = 50;
const CLAIMS_PER_WINDOW: u64 = 4;
const MAX_WINDOW_MS: u64 = 1_000;
/// From this round trip between nodes, waiting for the frontier costs more than a less exact order of URLs does.
const DISTANT_MS: u64 = 20;
/// A refill then waits for a put, a completion and a claim, each behind another, and starts when half of the URLs are left.
const DISTANT_WINDOW_MS: u64 = 5_000;
/// With this many starts in a window, a host's results are worth collecting into large batches.
const FAST_RATE: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Prefetch {
    /// A moving average of how long a claim takes.
    claim_ms: u64,
    round_trip_ms: u64,
}

impl Prefetch {
    pub(super) fn on_claim(&mut self, took_ms: u64) {
        self.claim_ms = (3 * self.claim_ms + took_ms.min(MAX_WINDOW_MS) + 2) / 4;
    }

    pub(super) fn is_distant(&self) -> bool {
        self.round_trip_ms.min(self.claim_ms) >= DISTANT_MS
    }

    pub(super) fn window_ms(&self) -> u64 {
        if self.is_distant() {
            return DISTANT_WINDOW_MS;
        }
        (BASE_WINDOW_MS + CLAIMS_PER_WINDOW * self.claim_ms).min(MAX_WINDOW_MS)
    }
}

impl HostScheduler {
    /// Lets each host lease as many URLs as its rate needs.
    pub fn enable_prefetch(&mut self) {
        self.prefetch = Some(Prefetch::default());
    }

    pub(crate) fn set_round_trip(&mut self, ms: u64) {
        if let Some(prefetch) = &mut self.prefetch {
            prefetch.round_trip_ms = ms;
        }
    }

    pub(crate) fn count_own_links(lease: &LeaseRef, links: &[NewMessage]) -> u64 {
        links.iter().filter(|link| link.delay_ms == 0 && link.key == lease.key).count() as u64
    }

    /// Records the outlinks of a result, before [`Self::handle_result`]. The pipeline must announce them later.
    pub fn handle_links(&mut self, id: HostId, links: &[NewMessage], now: u64) {
        let grace_ms = self.refill_grace_ms(id);
        if let Some(host) = self.hosts.get_mut(&id).filter(|host| host.pace.asked_to_wait(now) <= grace_ms) {
            host.unsent_links += Self::count_own_links(&host.lease, links);
        }
    }

    /// Records that so many links of a host will be in the frontier before the next claim.
    pub(crate) fn handle_links_sent(&mut self, lease: &LeaseRef, count: u64, now: u64) {
        let Some(id) = self.with_unsent_links(lease) else { return };
        let Some(host) = self.hosts.get_mut(&id) else { return };
        host.unsent_links = host.unsent_links.saturating_sub(count);
        // Otherwise it can wait for the exact number in the completion's reply.
        if host.is_low(&self.limits, now) {
            host.sent_links += count;
        }
        self.refill_or_release(id, now);
    }

    fn with_unsent_links(&self, lease: &LeaseRef) -> Option<HostId> {
        let id = *self.by_key.get(&lease.key)?;
        let host = self.hosts.get(&id)?;
        (host.lease.fence == lease.fence && host.unsent_links > 0).then_some(id)
    }

    /// Whether more results of the host will follow soon.
    pub fn is_fast(&self, id: HostId) -> bool {
        self.hosts.get(&id).is_some_and(|host| host.demand.rate() >= FAST_RATE)
    }

    /// Whether a host is running out of URLs.
    pub(crate) fn is_low(&self, id: HostId, now: u64) -> bool {
        self.hosts.get(&id).is_some_and(|host| host.is_low(&self.limits, now))
    }

    /// Whether a host's refill is needed and could be claimed now, if its links were committed.
    pub(crate) fn awaits_links(&self, lease: &LeaseRef, now: u64) -> bool {
        if self.may_claim_at().is_none_or(|at| at > now) {
            return false;
        }
        let Some(host) = self.with_unsent_links(lease).and_then(|id| self.hosts.get(&id)) else {
            return false;
        };
        host.is_low(&self.limits, now) && host.pace.asked_to_wait(now) <= REFILL_GRACE_MS
    }

    /// Whether nothing but a commit holds up the next request, or the end.
    pub(crate) fn awaits_commit(&self, now: u64) -> bool {
        self.stopping || self.is_empty() && self.released_wait.is_none_or(|(until, _)| until <= now)
    }
}
