//! Gives each host's turn to one node at a time, in the order in which they ask. A core.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{
    messages::{Answer, HostKey, HostStatus, MAX_HOSTS, MAX_HOSTS_PER_MESSAGE, Pace, Report},
    robots,
};

/// A node that is silent for this long loses its turns. Its leases last longer, so this delays no failover.
const SILENCE_MS: u64 = 5_000;
const SWEEP_INTERVAL_MS: u64 = 5_000;

#[derive(Default)]
pub(super) struct Arbiter {
    hosts: BTreeMap<HostKey, Host>,
    nodes: BTreeMap<u64, Node>,
    robots: robots::Store,
    swept_at: u64,
}

#[derive(Default)]
struct Host {
    holder: Option<u64>,
    /// Whether the holder has been told. Until then it reports that it has no turn, which does not give the turn back.
    is_taken: bool,
    waiting: VecDeque<u64>,
    /// The requests of earlier holders.
    in_flight: BTreeMap<u64, u32>,
    pace: Pace,
}

#[derive(Default)]
struct Node {
    last_report: u64,
    heard_at: u64,
    /// The hosts to tell it about.
    changed: BTreeSet<HostKey>,
}

impl Arbiter {
    pub(super) fn handle(&mut self, from: u64, report: Report, now: u64) -> Answer {
        if report.starts_over {
            self.robots.resend_to(from);
        }
        for file in report.robots {
            self.robots.insert(file, Some(from), now);
        }
        let mut touched = BTreeSet::new();
        let is_void = |(id, node): &(&u64, &Node)| {
            now > node.heard_at + SILENCE_MS || **id == from && report.starts_over
        };
        let void: Vec<u64> = self.nodes.iter().filter(is_void).map(|(id, _)| *id).collect();
        for node in void {
            self.remove(node, &mut touched);
        }
        let expected = self.nodes.get(&from).map(|node| node.last_report.wrapping_add(1));
        let has_gap = !report.starts_over && expected != Some(report.number);
        if !has_gap {
            let node = self.nodes.entry(from).or_default();
            node.last_report = report.number;
            node.heard_at = now;
            for status in report.hosts {
                let host = self.hosts.entry(status.key).or_default();
                host.update(from, status, now);
                touched.insert(status.key);
                if status.has_turn && host.holder != Some(from) {
                    node.changed.insert(status.key);
                }
            }
        }
        for key in touched {
            self.pass_on(key);
        }
        let hosts = if has_gap { Vec::new() } else { self.changes_for(from, now) };
        self.sweep(now);
        let robots = self.robots.unsent(hosts.iter().map(|host| host.key), from, now);
        Answer { has_gap, hosts, robots }
    }

    fn remove(&mut self, node: u64, touched: &mut BTreeSet<HostKey>) {
        self.nodes.remove(&node);
        for (key, host) in &mut self.hosts {
            if host.holder == Some(node) || host.waiting.contains(&node) || host.in_flight.contains_key(&node)
            {
                host.holder.take_if(|holder| *holder == node);
                host.waiting.retain(|other| *other != node);
                host.in_flight.remove(&node);
                touched.insert(*key);
            }
        }
    }

    /// Gives a free turn to the next node, and has the holder told of the host's state.
    fn pass_on(&mut self, key: HostKey) {
        let Some(host) = self.hosts.get_mut(&key) else { return };
        if host.holder.is_none() {
            host.holder = host.waiting.pop_front();
            host.is_taken = false;
        }
        if let Some(holder) = host.holder {
            host.in_flight.remove(&holder);
            self.nodes.entry(holder).or_default().changed.insert(key);
        }
    }

    fn changes_for(&mut self, node: u64, now: u64) -> Vec<HostStatus> {
        let changed = &mut self.nodes.entry(node).or_default().changed;
        let mut statuses = Vec::new();
        while statuses.len() < MAX_HOSTS_PER_MESSAGE
            && let Some(key) = changed.pop_first()
        {
            let Some(host) = self.hosts.get_mut(&key) else { continue };
            host.is_taken |= host.holder == Some(node);
            statuses.push(HostStatus {
                key,
                has_turn: host.holder == Some(node),
                is_wanted: !host.waiting.is_empty(),
                in_flight: host.in_flight.values().copied().fold(0, u32::saturating_add),
                pace: host.pace.relative_to(now),
            });
        }
        statuses
    }

    fn sweep(&mut self, now: u64) {
        if now < self.swept_at + SWEEP_INTERVAL_MS {
            return;
        }
        self.swept_at = now;
        let mut room = MAX_HOSTS;
        self.hosts.retain(|_, host| {
            let is_remembered = host.pace.ends_at() > now && room > 0;
            room -= usize::from(is_remembered);
            is_remembered || host.holder.is_some() || !host.in_flight.is_empty()
        });
    }
}

impl Host {
    fn update(&mut self, node: u64, status: HostStatus, now: u64) {
        self.pace.merge(status.pace, now);
        if status.has_turn {
            // It may have it from an earlier arbiter.
            self.is_taken |= *self.holder.get_or_insert(node) == node;
        } else if self.holder == Some(node) && (self.is_taken || !status.is_wanted) {
            self.holder = None;
        }
        if self.holder == Some(node) || !status.is_wanted {
            self.waiting.retain(|other| *other != node);
        } else if !self.waiting.contains(&node) {
            self.waiting.push_back(node);
        }
        if status.in_flight == 0 {
            self.in_flight.remove(&node);
        } else {
            self.in_flight.insert(node, status.in_flight);
        }
    }
}
