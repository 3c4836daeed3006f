//! Moves work from a node whose hosts wait for slots to nodes with free slots.
//!
//! A host moves only if that lets more requests run at once, so it does not come back. The frontier keeps its delay across the move.

use std::cmp::Reverse;

use super::{HostId, HostScheduler};
use crate::schedule::share::MAX_BEYOND;

/// The waiting hosts that one review looks at.
const MAX_REVIEWED: usize = 1_024;
/// The time in which the other nodes claim released hosts, and withdraw their offers.
const SETTLING_MS: u64 = 2_000;
/// A host with requests in flight is idle while it moves, so it must have work for this many rounds of them.
const MIN_ROUNDS: u64 = 3;

/// The free slots of the other nodes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Vacancy {
    pub total: u32,
    /// The most on one node.
    pub largest: u32,
}

#[derive(Debug, Default)]
pub(super) struct Balance {
    others: Vacancy,
    /// The free slots at the last review.
    idle: usize,
    /// Whether hosts were waiting for a slot then.
    was_crowded: bool,
    settled_at: u64,
}

impl Balance {
    /// Whether unclaimed hosts are better left to other nodes by one that has no free slot.
    pub(super) fn others_have_room(&self) -> bool {
        self.others.total > 0
    }
}

/// A host that could use further slots now.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    id: HostId,
    in_flight: u32,
    /// The further requests that it could start.
    startable: u32,
    /// Its URLs that have not started.
    backlog: u64,
}

/// The hosts to pass on. `free` slots of this node are about to be used by some of them.
fn choose(mut hosts: Vec<Waiting>, free: u32, others: Vacancy) -> Vec<HostId> {
    let mut surplus = hosts.iter().map(|host| host.startable).sum::<u32>().saturating_sub(free);
    let mut room = others.total;

    // The largest hosts decide when the job ends, so they must not share a node.
    hosts.sort_by_key(|host| (Reverse(host.backlog), host.id));
    let first = hosts.len().min(1);
    hosts.rotate_left(first);

    let mut chosen = Vec::new();
    for host in hosts {
        let wanted = host.in_flight + host.startable;
        let (gained, lost) = (wanted.min(others.largest).min(room), wanted.saturating_sub(surplus));
        let is_worthwhile = host.in_flight == 0 || host.backlog >= MIN_ROUNDS * u64::from(wanted);
        if surplus > 0 && gained > lost && is_worthwhile {
            chosen.push(host.id);
            surplus = surplus.saturating_sub(wanted);
            room -= gained;
        }
    }
    chosen
}

impl HostScheduler {
    /// Takes the offers of the other nodes, passes hosts on to them, and returns this node's offer. Call it twice a second.
    pub(crate) fn balance(&mut self, others: Vacancy, now: u64) -> u32 {
        let Some(share) = self.share.as_ref().filter(|share| share.has_peers() && !self.stopping) else {
            self.balance = Balance::default();
            return 0;
        };
        let may_claim = !share.yields_hosts() && self.hosts.len() < self.max_hosts();
        let idle = if may_claim { self.idle_slots(now) } else { 0 };
        let is_crowded = self.in_flight >= self.slots() && self.due.ready(self.order(), now).next().is_some();

        // Either state must last for two reviews.
        self.balance.others = others;
        if std::mem::replace(&mut self.balance.was_crowded, is_crowded)
            && is_crowded
            && now >= self.balance.settled_at
        {
            self.pass_on(now);
        }
        let offer = std::mem::replace(&mut self.balance.idle, idle).min(idle);
        u32::try_from(offer).unwrap_or(u32::MAX)
    }

    /// A claim may bring larger hosts than the slots need. They move most cheaply before their first request.
    pub(super) fn balance_claim(&mut self, now: u64) {
        if self.brought > 1 && self.share.as_ref().is_some_and(|share| share.job_hosts() <= MAX_BEYOND as u64)
        {
            self.pass_on(now);
        }
    }

    fn pass_on(&mut self, now: u64) {
        if !self.balance.others_have_room() {
            return;
        }
        let mut waiting = Vec::new();
        for id in self.due.ready(self.order(), now).take(MAX_REVIEWED) {
            let Some(host) = self.hosts.get(&id).filter(|host| !host.leaving) else { continue };
            let backlog = host.queue.len() as u64 + host.ready_left;
            let own_slots = if host.pace.delay_ms() > 0 {
                1
            } else {
                self.limits.pace.per_host.saturating_sub(host.in_flight)
            };
            let startable = own_slots.min(u32::try_from(backlog).unwrap_or(u32::MAX));
            waiting.push(Waiting { id, in_flight: host.in_flight, startable, backlog });
        }

        // The slots of a host that is leaving will be free soon.
        let leaving: u32 = self.hosts.values().filter(|host| host.leaving).map(|host| host.in_flight).sum();
        let free = u32::try_from(self.slots().saturating_sub(self.in_flight)).unwrap_or(u32::MAX);
        for id in choose(waiting, free.saturating_add(leaving), self.balance.others) {
            let Some(host) = self.hosts.get_mut(&id) else { continue };
            host.leaving = true;
            self.leaving.push(id);
            self.reschedule(id, now);
            self.balance.settled_at = now + SETTLING_MS;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_moves_only_if_more_requests_then_run() {
        // Each host has its requests in flight, those that it could add, and its backlog.
        for (hosts, free, (total, largest), expected) in [
            (&[(4, 4, 100), (4, 4, 90)][..], 0, (8, 8), &[1][..]),
            (&[(3, 5, 90), (3, 5, 100), (2, 6, 80)], 0, (16, 8), &[0, 2]),
            (&[(3, 5, 90), (3, 5, 100), (2, 6, 80)], 0, (8, 8), &[0]),
            (&[(0, 8, 100), (0, 8, 100)], 8, (8, 8), &[1]),
            (&[(0, 1, 1), (0, 1, 1), (0, 1, 1)], 0, (2, 1), &[1, 2]),
            // The other node is no larger, is too small, or would get it too late.
            (&[(8, 8, 100)], 0, (8, 8), &[]),
            (&[(6, 2, 100), (6, 2, 100)], 0, (4, 2), &[]),
            (&[(4, 4, 9), (4, 4, 9)], 0, (8, 8), &[]),
            (&[(0, 8, 100)], 8, (8, 8), &[]),
            (&[(4, 12, 100)], 0, (16, 16), &[0]),
        ] {
            let host = |(id, &(in_flight, startable, backlog))| Waiting { id, in_flight, startable, backlog };
            let waiting = (0..).zip(hosts).map(host).collect();
            assert_eq!(choose(waiting, free, Vacancy { total, largest }), expected, "{hosts:?}");
        }
    }
}
