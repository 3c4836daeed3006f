//! Politeness groups: hosts that share one delay and one concurrency limit, such as those of one domain or IP address.
//! A core. The driver names each host's group; the state is local to this node.

use std::collections::HashMap;

use bytes::Bytes;

use super::{HostId, HostScheduler};
use crate::politeness::{FetchResult, HostThrottle};

/// Hosts of one group that are held beyond its concurrency limit. Further ones wait in the frontier, so that a large
/// group cannot crowd out all other hosts.
const SPARE_MEMBERS: usize = 8;
/// Minimum interval at which deferred hosts of a group come back, and the longest deferral, in milliseconds.
const MIN_SPACING_MS: u64 = 5;
const MAX_DEFERRAL_MS: u64 = 600_000;

#[derive(Debug, Default)]
pub(super) struct Groups {
    groups: HashMap<String, Group>,
    group_of: HashMap<HostId, String>,
    /// New hosts that the driver has not been asked about.
    pub(super) unassigned: Vec<HostId>,
}

#[derive(Debug)]
struct Group {
    pace: HostThrottle,
    /// The host that has waited longest comes first.
    members: Vec<HostId>,
    /// When the last deferred host comes back.
    deferred_until: u64,
}

/// A change in the requests of a group's member.
#[derive(Clone, Copy)]
pub(super) enum GroupEvent {
    Started,
    Sent,
    Ended,
    /// The host was removed with this many requests in flight, whose results will not be reported.
    Left(u32),
}

impl Groups {
    /// Hosts whose group is known.
    pub(super) fn members(&self) -> usize {
        self.group_of.len()
    }

    /// When the host's group allows the next request; `None` while the group is busy or unknown.
    pub(super) fn next_at(&self, id: HostId, now: u64) -> Option<u64> {
        self.groups.get(self.group_of.get(&id)?)?.pace.next_at(now)
    }

    /// Drops groups that have no members and no delay left.
    pub(super) fn expire(&mut self, now: u64) {
        self.groups.retain(|_, group| !group.members.is_empty() || group.pace.asked_to_wait(now) > 0);
    }
}

impl HostScheduler {
    /// Makes every host wait for [`HostScheduler::handle_group`] and share its group's limits.
    pub(crate) fn enable_groups(&mut self) {
        self.groups = Some(Groups::default());
    }

    /// A host whose group is needed, with its key.
    pub(crate) fn poll_ungrouped(&mut self) -> Option<(HostId, Bytes)> {
        let groups = self.groups.as_mut()?;
        std::iter::from_fn(|| groups.unassigned.pop())
            .find_map(|id| Some((id, self.hosts.get(&id)?.lease.key.clone())))
    }

    /// Adds a host to its group, or defers it if the group is full.
    pub(crate) fn handle_group(&mut self, id: HostId, name: String, now: u64) {
        let (Some(groups), Some(host)) = (&mut self.groups, self.hosts.get_mut(&id)) else { return };
        let rules = &self.limits.pace;
        let group = groups.groups.entry(name.clone()).or_insert_with(|| Group {
            pace: HostThrottle::new(rules.clone()),
            members: Vec::new(),
            deferred_until: 0,
        });
        if group.members.len() < rules.per_host as usize + SPARE_MEMBERS {
            group.members.push(id);
            groups.group_of.insert(id, name);
        } else {
            let wait =
                group.deferred_until.saturating_sub(now).saturating_add(rules.delay_ms.max(MIN_SPACING_MS));
            let wait = wait.min(MAX_DEFERRAL_MS);
            group.deferred_until = now + wait;
            host.pace.hold(now, wait);
            host.leaving = true;
        }
        self.reschedule(id, now);
    }

    /// Updates the group of a host, if it has one, and reschedules its members.
    pub(super) fn update_group(&mut self, id: HostId, event: GroupEvent, now: u64) {
        let Some(Groups { groups, group_of, .. }) = &mut self.groups else { return };
        let Some(group) = group_of.get(&id).and_then(|name| groups.get_mut(name)) else { return };
        match event {
            GroupEvent::Started => {
                group.pace.on_start(now);
                group.members.retain(|member| *member != id);
                group.members.push(id);
            }
            GroupEvent::Sent => group.pace.on_sent(now),
            // Blocks and circuit breakers stay with the host.
            GroupEvent::Ended => group.pace.on_result(now, FetchResult::Abandoned),
            GroupEvent::Left(in_flight) => {
                for _ in 0..in_flight {
                    group.pace.on_sent(now);
                    group.pace.on_result(now, FetchResult::Abandoned);
                }
                group.members.retain(|member| *member != id);
                group_of.remove(&id);
            }
        }
        // The caller reschedules the host itself.
        for member in group.members.clone().into_iter().filter(|member| *member != id) {
            self.reschedule(member, now);
        }
    }
}
