//! Divides the slots among warm, cold and dead hosts.

use super::{HostId, HostScheduler, REFILL_GRACE_MS};
use crate::schedule::{
    dead_hosts::{DeadHosts, Tail},
    due::{Class, Order},
    host::Host,
};

/// With fewer hosts than this, all connections stay open in any order of requests.
const MIN_BROAD_HOSTS: usize = 32;
/// A warm host keeps its lease for a request within this time, which is less than a connection may be idle. Otherwise it
/// would wait in the frontier behind all hosts that have not been started.
const WARM_GRACE_MS: u64 = 10_000;
/// Dead hosts may always use one slot in this many, and always leave as many to the others.
const DEAD_SHARE: usize = 4;
/// Further dead hosts wait in the frontier, so that they leave room for leasing live ones.
pub(super) const MAX_WAITING_DEAD: usize = 2_048;

impl HostScheduler {
    /// Finishes the hosts that have an open connection before starting others.
    pub(crate) fn prefer_warm_hosts(&mut self) {
        self.prefers_warm = true;
    }

    /// Lets dead hosts wait in the frontier, because leased URLs reserve a part of the page budget.
    pub(crate) fn release_dead_hosts(&mut self) {
        self.max_waiting_dead = 0;
    }

    /// The first wait between two attempts, for the estimate of [`Self::tail`].
    pub(crate) fn set_retry_delay(&mut self, retry_delay_ms: u64) {
        self.dead = DeadHosts::new(self.limits.give_up_robots, retry_delay_ms);
    }

    pub(super) fn order(&self) -> Order {
        Order {
            prefers_warm: self.is_broad(),
            dead_slots: self.dead_share().saturating_sub(self.retrying.len()),
        }
    }

    fn is_broad(&self) -> bool {
        self.prefers_warm && self.hosts.len() >= MIN_BROAD_HOSTS
    }

    /// The slots that retries of dead hosts may hold: a fixed share, and those that the other hosts could not use.
    fn dead_share(&self) -> usize {
        let slots = self.slots();
        let others = self.hosts.len().saturating_sub(self.due.len(Class::Dead) + self.retrying.len());
        let kept = others.saturating_mul(self.limits.pace.per_host as usize).max(slots / DEAD_SHARE);
        slots.saturating_sub(kept).max(slots.div_ceil(DEAD_SHARE))
    }

    /// A host without local URLs keeps its lease for a refill if its next request is due within this time.
    pub(super) fn refill_grace_ms(&self, id: HostId) -> u64 {
        let is_warm = self.is_broad() && self.hosts.get(&id).is_some_and(|host| host.is_warm);
        if is_warm { WARM_GRACE_MS } else { REFILL_GRACE_MS }
    }

    /// Updates the class of a host whose throttle has seen the result of a request.
    pub(super) fn reclassify(&mut self, id: HostId, now: u64) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        if !host.is_dead() || host.given_up(&self.limits, now).is_some() {
            return self.dead.remove(&host.lease.key);
        }
        self.dead.on_failure(&host.lease.key, host.failures(), host.last_request_ms.into(), now);
        host.leaving |= self.due.len(Class::Dead) >= self.max_waiting_dead;
    }

    /// The rest of the crawl, if all of the `hosts` that still have work are dead.
    pub(crate) fn tail(&self, hosts: u64, now: u64) -> Option<Tail> {
        if !self.hosts.values().all(Host::is_dead) {
            return None;
        }
        self.dead.tail(hosts, self.dead_share(), now)
    }
}
