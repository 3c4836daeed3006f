//! The end of a URL: its response frees a slot, and its result may release the lease.

use super::{GroupEvent, HostId, HostScheduler, LeaseUpdate};
use crate::politeness::{FetchResult, HostThrottle};

impl HostScheduler {
    /// Records the end of a request, or with `None` of a URL that needed no request.
    pub fn handle_result(&mut self, id: HostId, result: Option<FetchResult>, now: u64) -> LeaseUpdate {
        self.free_slot(id, result, now);
        self.end_url(id, now)
    }

    /// Whether a URL may give up its slot before it has a result. With one slot per host, results keep the order of requests.
    pub(crate) fn frees_slots_early(&self) -> bool {
        self.prefetch.is_some() && self.limits.pace.per_host > 1
    }

    /// Records the end of a request whose result is not ready. The lease is kept until [`Self::end_url`].
    pub(crate) fn handle_response(&mut self, id: HostId, result: FetchResult, now: u64) {
        self.free_slot(id, Some(result), now);
        self.refill_or_release(id, now);
        self.reschedule(id, now);
    }

    fn free_slot(&mut self, id: HostId, result: Option<FetchResult>, now: u64) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.retrying.remove(&id);
        let result = result.map(|result| self.charge_outside(id, result, now));
        let (Some(host), Some(result)) = (self.hosts.get_mut(&id), result) else { return };
        let result = host.session.breaker.for_host(result);
        let penalty = |pace: &HostThrottle| (pace.failures(), pace.blocked_until(now));
        let before = penalty(&host.pace);
        let signal = host.signal(result, self.limits.worker, now);
        host.pace.on_result(now, result);
        host.state_changed |= penalty(&host.pace) != before;
        self.review_reach(id, result, now);
        self.reclassify(id, now);
        self.update_group(id, GroupEvent::Ended, now);
        self.take_signal(id, signal, now);
    }

    /// Records that a URL without a slot has its result.
    pub(crate) fn end_url(&mut self, id: HostId, now: u64) -> LeaseUpdate {
        let within_share = self.share.as_ref().is_none_or(|share| self.hosts.len() <= share.hosts());
        let grace_ms = self.refill_grace_ms(id);
        // If the lease was lost, the frontier rejects the completion anyway.
        let Some(host) = self.hosts.get_mut(&id) else { return LeaseUpdate { pace: None, release: false } };
        host.in_flight = host.in_flight.saturating_sub(1);
        // The remaining URLs of a host that was given up all fail now, instead of a few at each probe.
        let settling = host.ready_left > 0 && !host.leaving && host.given_up(&self.limits, now).is_some();
        // Keep a host that only needs a refill, or it would bounce between nodes.
        let ran_dry = within_share
            && (host.available() > 0 || host.unsent_links > 0)
            && host.is_low(&self.limits, now)
            && host.pace.next_at(now).is_some_and(|at| at <= now + grace_ms);
        let release = host.is_done() && (self.stopping || !settling && !ran_dry);
        let pace = host.outgoing_pace(&self.limits, now, release);
        if release {
            self.forget(id, now);
            self.want_claim(now);
        } else {
            if host.wants_more(&self.limits, now) {
                self.want_claim(now);
            }
            self.reschedule(id, now);
        }
        LeaseUpdate { pace: Some(pace), release }
    }
}
