//! When to claim, and how many hosts and URLs to ask for. The cost of a claim does not grow with the hosts held.

use dolomedes_raft::command::LeaseRefill;

use super::{ClaimPlan, HostId, HostScheduler};
use crate::schedule::{
    claim_size,
    host::{Host, target_queue},
};

/// Maximum refills in one claim.
const MAX_REFILLS: usize = 4_096;
/// Hosts per request slot that are leased even while every slot is busy, so that a few fast hosts cannot starve the rest.
const BASE_HOSTS_PER_SLOT: usize = 16;
/// Limits on the further hosts that are leased while politeness delays leave slots idle: per slot, in all, and in the
/// memory of their robots rules, cookies and URLs.
const MAX_HOSTS_PER_SLOT: usize = 256;
const MAX_HOSTS: usize = 16_384;
const MAX_HOST_BYTES: usize = 48 << 20;
/// With this many hosts there is enough local work to batch claims. Each claim costs a log entry and an fsync.
const MIN_BATCHING_HOSTS: usize = 128;
/// Minimum interval between batched claims, and how many new hosts each asks for per idle slot.
const CLAIM_INTERVAL_MS: u64 = 25;
const HOSTS_PER_IDLE_SLOT: usize = 4;
/// From this politeness delay on, one local URL outlasts a commit and a refill that each wait for their group's tick.
const MIN_WAITING_DELAY_MS: u64 = 1_000;

impl HostScheduler {
    /// Whether no request would be late if the frontier took a quarter of a second for each command.
    pub(crate) fn can_wait(&self) -> bool {
        if self.share.is_none() || self.stopping || self.limits.pace.delay_ms < MIN_WAITING_DELAY_MS {
            return false;
        }
        // After a claim that has brought hosts, more may be waiting.
        if self.hosts.is_empty() || self.brought > 0 {
            return false;
        }
        let is_dry = |host: &Host| host.queue.is_empty() && (host.available() > 0 || host.unsent_links > 0);
        !self.hosts.values().any(is_dry)
    }

    /// The claim to send now, if any. One claim runs at a time; end it with [`HostScheduler::handle_claimed`].
    pub fn claim_plan(&mut self, now: u64) -> Option<ClaimPlan> {
        if self.stopping || self.next_claim_at().is_none_or(|at| at > now) {
            return None;
        }
        let more = self.take_refills(now);
        let (wanted, held) = (self.wanted_hosts(now), self.hosts.len());
        let keys = self.share.as_mut().map_or(wanted, |share| share.ask(wanted, held, now));
        self.claim_at = (!self.refills.is_empty()).then_some(now);
        self.last_claim_at = now;
        (self.brought, self.passed_on) = (0, false);
        if wanted == 0 && held < self.max_hosts() {
            // Slots may become idle without any event. A full scheduler claims when a host leaves.
            self.want_claim(now + CLAIM_INTERVAL_MS);
        }
        if keys == 0 && more.is_empty() {
            if let Some(share) = self.share.as_ref().filter(|_| wanted > 0) {
                self.claim_at = Some(share.beyond_at().max(now + 1));
            }
            return None;
        }
        self.claiming = true;
        self.asked_keys = keys > 0;
        self.asked_more.extend(more.iter().map(|more| more.lease.clone()));
        let per_key = target_queue(self.limits.pace.delay_ms, self.limits.pace.per_host, 0);
        Some(ClaimPlan { keys: keys as u32, per_key: per_key as u32, more })
    }

    pub(super) fn next_claim_at(&self) -> Option<u64> {
        Some(self.claim_at?.max(self.may_claim_at()?))
    }

    /// The earliest time for another claim; `None` while one runs.
    pub(super) fn may_claim_at(&self) -> Option<u64> {
        let at = if self.batches_claims() { self.last_claim_at + CLAIM_INTERVAL_MS } else { 0 };
        (!self.claiming).then_some(at)
    }

    fn batches_claims(&self) -> bool {
        self.hosts.len() >= MIN_BATCHING_HOSTS.max(2 * self.limits.concurrency)
    }

    /// Remembers a host for the next claim if it is running out of URLs.
    pub(super) fn check_refill(&mut self, id: HostId, now: u64) {
        if self.hosts.get(&id).is_some_and(|host| host.wants_more(&self.limits, now)) {
            self.refills.insert(id);
        }
    }

    fn take_refills(&mut self, now: u64) -> Vec<LeaseRefill> {
        let mut refills = Vec::new();
        while refills.len() < MAX_REFILLS
            && let Some(id) = self.refills.pop_first()
        {
            let Some(host) = self.hosts.get_mut(&id).filter(|host| host.wants_more(&self.limits, now)) else {
                continue;
            };
            let want = host.target(&self.limits, now).saturating_sub(host.queue.len() as u64);
            host.more_asked = true;
            refills.push(LeaseRefill {
                lease: host.lease.clone(),
                messages: u32::try_from(want.min(host.available())).unwrap_or(u32::MAX),
            });
            host.sent_links = 0;
        }
        refills.sort_unstable_by(|a, b| a.lease.key.cmp(&b.lease.key));
        refills
    }

    fn base_hosts(&self) -> usize {
        self.limits.concurrency * BASE_HOSTS_PER_SLOT
    }

    pub(super) fn max_hosts(&self) -> usize {
        if self.host_bytes >= MAX_HOST_BYTES {
            return self.base_hosts();
        }
        (self.limits.concurrency * MAX_HOSTS_PER_SLOT).min(MAX_HOSTS).max(self.base_hosts())
    }

    /// The slots that no host can use now.
    pub(super) fn idle_slots(&self, now: u64) -> usize {
        // A pending group lookup takes a slot, or a slow resolver would be flooded.
        let lookups =
            self.groups.as_ref().map_or(0, |groups| self.hosts.len().saturating_sub(groups.members()));
        let mut idle = self.slots().saturating_sub(self.in_flight + self.suspended + lookups);
        for id in self.due.ready(self.order(), now).take(idle) {
            let Some(host) = self.hosts.get(&id) else { continue };
            let slots = self.limits.pace.per_host.saturating_sub(host.in_flight) as usize;
            idle = idle.saturating_sub(slots.min(host.queue.len()));
        }
        idle
    }

    /// How many new hosts this node could use, regardless of its share.
    fn wanted_hosts(&self, now: u64) -> usize {
        let held = self.hosts.len();
        let takes_spare = held < self.base_hosts() && !self.balance.others_have_room();
        let wanted = self.idle_slots(now).max(usize::from(takes_spare));
        let wanted = if self.batches_claims() { wanted * HOSTS_PER_IDLE_SLOT } else { wanted };
        // The replies of an embedded frontier pass through no frame.
        let per_claim = if self.share.is_some() { self.claim_size.limit() } else { claim_size::MAX_HOSTS };
        wanted.min(self.max_hosts().saturating_sub(held)).min(per_claim)
    }

    /// Ends the running claim. `got` says whether it granted anything, and `next_due_ms` when the frontier has more.
    pub fn handle_claimed(&mut self, got: bool, next_due_ms: Option<u64>, now: u64) {
        self.claiming = false;
        self.claim_size.on_claimed();
        if got && let Some(prefetch) = &mut self.prefetch {
            prefetch.on_claim(now.saturating_sub(self.last_claim_at));
        }
        for lease in std::mem::take(&mut self.asked_more) {
            let Some(&id) = self.by_key.get(&lease.key) else { continue };
            let Some(host) = self.hosts.get_mut(&id).filter(|host| host.lease.fence == lease.fence) else {
                continue;
            };
            // A refill that was not granted is unavailable until a completion reports otherwise.
            if std::mem::take(&mut host.more_asked) {
                host.ready_left = 0;
            }
            self.refill_or_release(id, now);
        }
        if let Some(share) = &mut self.share {
            share.on_claimed(self.brought);
        }
        self.balance_claim(now);
        let is_drained =
            self.asked_keys && self.refills.is_empty() && next_due_ms.is_some_and(|after| after > 0);
        // If hosts were left to other nodes, let those claim first.
        if got && !std::mem::take(&mut self.passed_on) && !is_drained {
            // Claims beyond the share are delayed.
            let above = self.share.as_ref().filter(|share| self.hosts.len() >= share.hosts());
            self.want_claim(above.map_or(now, |share| share.beyond_at().max(now)));
        } else if let Some(after) = self.poll_delay(next_due_ms) {
            let at = now + after;
            self.claim_at = Some(self.claim_at.map_or(at, |other| other.min(at)));
        }
    }

    /// How long to wait after a claim that left nothing.
    fn poll_delay(&self, next_due_ms: Option<u64>) -> Option<u64> {
        let due = next_due_ms.filter(|_| self.asked_keys).map(|after| after.max(1));
        // The frontier does not announce other nodes' puts and releases.
        due.into_iter().chain(self.limits.poll_ms).min()
    }

    /// The frontier has new work, or may have.
    pub fn want_claim(&mut self, now: u64) {
        self.claim_at = Some(self.claim_at.map_or(now, |at| at.min(now)));
    }
}
