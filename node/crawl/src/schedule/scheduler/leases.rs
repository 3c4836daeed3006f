//! The lifecycle of host leases: grant, renewal and release.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use dolomedes_document::url::AsWritten as _;
use dolomedes_raft::command::{Grant, LeaseRef, MessageId};
use url::Url;

use super::{HostId, HostScheduler, Returned};
use crate::{
    model::{
        revisit::Revisit,
        task::{LeasedTask, Task},
    },
    politeness::HostThrottle,
    robots::{RobotsVerdict, VerdictKind},
    schedule::{
        demand::Demand,
        doubts::Conclusion,
        host::{Host, Robots},
        host_state::HostState,
        share::Share,
    },
};

/// Maximum leases renewed by one command.
const MAX_RENEWALS: usize = 4_096;
/// Maximum remembered hosts that were left to other nodes.
const MAX_PASSED_ON: usize = 1_024;

impl HostScheduler {
    /// Accepts a grant and returns its unreadable messages. To be safe, the TTL counts from `asked_at`, when the claim
    /// was sent.
    pub fn handle_grant(&mut self, grant: Grant, asked_at: u64, now: u64) -> Vec<MessageId> {
        let mut unreadable = Vec::new();
        let until = asked_at + grant.ttl_ms;
        let id = match self.by_key.get(&grant.lease.key) {
            Some(&id) if self.hosts.get(&id).is_some_and(|host| host.lease.fence == grant.lease.fence) => id,
            old => {
                if let Some(&old) = old {
                    self.forget(old, now);
                }
                self.admit(&grant, until, now)
            }
        };
        let Some(host) = self.hosts.get_mut(&id) else { return unreadable };
        host.lease_until = host.lease_until.max(until);
        host.ready_left = grant.ready_left;
        host.more_asked = false;
        for message in grant.messages {
            if let Some(revisit) = Revisit::from_payload(&message.payload) {
                host.on_revisit(&revisit.granted);
                host.revisits.insert(message.id, revisit);
            }
            let task = Task::decode_with_details(&message.payload).ok();
            let Some((url, (task, details))) =
                task.and_then(|it| Some((Url::parse_as_written(&it.0.url).ok()?, it)))
            else {
                unreadable.push(message.id);
                continue;
            };
            if let Some(request) = details.request {
                host.revisits.entry(message.id).or_default().request = Some(request.into());
            }
            if let Some(spelling) = details.spelling {
                host.revisits.entry(message.id).or_default().written =
                    crate::model::task::respell(&url, &spelling);
            }
            let (id, attempt, failures, lost) = (message.id, message.attempt, message.failures, message.lost);
            host.queue.push_back(LeasedTask { id, attempt, failures, lost, task, url });
        }
        if host.is_done() {
            self.leaving.push(id);
        }
        self.reschedule(id, now);
        unreadable
    }

    /// What the frontier has said about a URL that has just been started.
    pub(crate) fn take_revisit(&mut self, id: HostId, message: MessageId) -> Revisit {
        let Some(host) = self.hosts.get_mut(&id) else { return Revisit::default() };
        let mut revisit = host.revisits.remove(&message).unwrap_or_default();
        revisit.pause_ms = host.pace.delay_ms();
        revisit.trust = host.session.trust.unwrap_or_default();
        // Sites often disallow their own session and tracking parameters, but not the pages.
        revisit.written.take_if(|url| matches!(&host.robots, Robots::Known(verdict) if !verdict.allows(url)));
        revisit
    }

    fn admit(&mut self, grant: &Grant, until: u64, now: u64) -> HostId {
        let id = self.next_id;
        self.next_id += 1;
        self.claim_size.on_host(grant.note.as_ref().map_or(0, Bytes::len));
        let mut note = grant.note.as_deref().map_or_default(HostState::decode);
        if self.identity.is_some_and(|identity| !note.session.continue_as(identity)) {
            // A file that is absent or unreachable is so for every user agent.
            note.robots.take_if(|verdict| matches!(verdict.kind(), VerdictKind::Rules | VerdictKind::Stale));
        }
        let rules = || self.limits.pace.clone();
        let mut pace = note
            .pace
            .and_then(|note| HostThrottle::restore(rules(), note, now).ok())
            .unwrap_or_else(|| HostThrottle::new(rules()));
        if self.share.is_some() {
            // These times come from another node's clock, and the frontier has already enforced the hold. An embedded
            // node keeps them, because its frontier uses the same clock, which may have jumped.
            pace.forget_waits();
            note.robots.iter_mut().for_each(|verdict| verdict.forget_times(now));
        }
        if note.run != self.run {
            note.session.breaker.retry();
            note.session.doubts.session = Default::default();
            if pace.failed_probes() >= self.limits.give_up_probes {
                pace.reset_breaker();
            }
            let attempts = self.limits.give_up_robots;
            if note
                .robots
                .take_if(|old| old.kind() == VerdictKind::Unreachable && old.failures() >= attempts)
                .is_some()
            {
                pace.reset_breaker();
            }
        }
        pace.hold(now, grant.hold_ms);
        let wrong = std::mem::take(&mut note.session.doubts.notices.wrong);
        if !wrong.is_empty() {
            self.conclusions.push((grant.lease.key.clone(), Conclusion::Repeat(wrong)));
        }
        if self.rejection_rules.threshold == 0 {
            note.session.doubts.notices = Default::default();
        }

        let is_dead = self.dead.contains(&grant.lease.key);
        // Without robots.txt this is unknown, so false. A file whose rules are ignored never counts as unreachable.
        let answered = !is_dead
            && note.robots.as_ref().is_some_and(|verdict| verdict.kind() != VerdictKind::Unreachable);
        let robots_bytes = note.robots.as_ref().map_or(0, RobotsVerdict::heap_bytes);
        let robots = match note.robots.filter(|_| self.limits.robots) {
            Some(verdict) => {
                pace.set_crawl_delay(self.crawl_delay(&verdict));
                Robots::Known(Arc::new(verdict))
            }
            None => Robots::Unknown,
        };
        let passes_on = self.passes_on(&grant.lease.key, &note.rejected_workers);
        let mut host = Host {
            has_own_robots: false,
            on_trial: Vec::new(),
            started: Default::default(),
            ended: 0,
            lease: grant.lease.clone(),
            lease_until: until,
            pace,
            robots,
            robots_bytes,
            session: note.session,
            rejection_rules: self.rejection_rules,
            queue: VecDeque::new(),
            revisits: BTreeMap::new(),
            in_flight: 0,
            ready_left: grant.ready_left,
            unsent_links: 0,
            sent_links: 0,
            demand: Demand::default(),
            state_changed: false,
            more_asked: false,
            answered,
            is_warm: false,
            last_request_ms: 0,
            timed_out_at: is_dead.then_some(0),
            is_written_off: self.outside.as_ref().is_some_and(|outside| outside.is_spent(&grant.lease.key)),
            leaving: passes_on,
            rejected_workers: note.rejected_workers,
            run: self.run,
            due: None,
        };
        host.leaving |= self.declines(&mut host, now);
        if host.leaving {
            self.passed_on = true;
        } else {
            self.brought += 1;
        }
        self.by_key.insert(grant.lease.key.clone(), id);
        self.hosts.insert(id, host);
        if let Some(groups) = &mut self.groups {
            groups.unassigned.push(id);
        }
        id
    }

    /// Whether to leave a host to other nodes: it rejected only this one, whose weight is low. If it is granted again,
    /// no other node wanted it.
    fn passes_on(&mut self, key: &Bytes, rejected_workers: &[u64]) -> bool {
        if let Some(at) = self.passed_on_before.iter().position(|passed| passed == key) {
            self.passed_on_before.remove(at);
            return false;
        }
        let passes_on =
            self.share.as_ref().is_some_and(Share::yields_hosts) && rejected_workers == [self.limits.worker];
        if passes_on {
            self.passed_on_before.truncate(MAX_PASSED_ON - 1);
            self.passed_on_before.push_front(key.clone());
        }
        passes_on
    }

    /// The next URLs to release: their host is blocked for long, their lease is expiring, or the crawl is stopping.
    pub fn poll_return(&mut self, now: u64) -> Option<Returned> {
        while let Some(id) = self.leaving.pop() {
            let Some(host) = self.hosts.get_mut(&id) else { continue };
            if host.queue.is_empty() && !host.is_done() {
                continue;
            }
            let messages = host.queue.drain(..).map(|work| (work.id, work.attempt)).collect();
            let release = host.is_done();
            let pace = host.outgoing_pace(&self.limits, now, true);
            let returned = Returned { lease: host.lease.clone(), messages, pace, release };
            if release {
                self.forget(id, now);
            }
            return Some(returned);
        }
        None
    }

    /// Records what a completion's reply said about a lease.
    pub fn handle_verdict(&mut self, lease: &LeaseRef, stands: bool, ready_left: u64, now: u64) {
        let Some(&id) = self.by_key.get(&lease.key) else { return };
        let Some(host) = self.hosts.get_mut(&id) else { return };
        if host.lease.fence != lease.fence {
            return;
        }
        if !stands {
            self.forget(id, now);
            self.want_claim(now);
            return;
        }
        host.ready_left = ready_left;
        self.refill_or_release(id, now);
    }

    pub(super) fn refill_or_release(&mut self, id: HostId, now: u64) {
        let Some(host) = self.hosts.get(&id) else { return };
        if host.wants_more(&self.limits, now) && !self.stopping {
            self.refills.insert(id);
            self.want_claim(now);
        } else if host.is_done() && host.unsent_links == 0 {
            // The host was kept for a refill, but the frontier has no more URLs for it.
            self.leaving.push(id);
        }
    }

    /// Leases to renew now.
    pub fn renew_plan(&mut self, now: u64) -> Vec<LeaseRef> {
        let mut due: Vec<&Host> =
            self.hosts.values().filter(|host| host.lease_until < now + self.limits.lease_ms / 2).collect();
        due.sort_by(|a, b| (a.lease_until, &a.lease.key).cmp(&(b.lease_until, &b.lease.key)));
        due.iter().take(MAX_RENEWALS).map(|host| host.lease.clone()).collect()
    }

    /// Records the reply to a renewal sent at `asked_at`.
    pub fn handle_renewed(&mut self, lease: &LeaseRef, stands: bool, asked_at: u64, now: u64) {
        if !stands {
            return self.handle_verdict(lease, false, 0, now);
        }
        let host = self.by_key.get(&lease.key).and_then(|id| self.hosts.get_mut(id));
        if let Some(host) = host.filter(|host| host.lease.fence == lease.fence) {
            host.lease_until = host.lease_until.max(asked_at + self.limits.lease_ms);
        }
    }
}
