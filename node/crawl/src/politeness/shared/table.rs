//! All hosts of one node, and what the arbiter has yet to learn about them. A core.

use std::collections::{BTreeSet, HashMap};

use super::{
    host::{Host, Ticket, Turn, Verdict, Waiter},
    messages::{Answer, HostKey, HostStatus, Limits, MAX_HOSTS, MAX_HOSTS_PER_MESSAGE, Report},
};

/// The time between two reports: while there are changes, while requests wait for a turn, and while the node only has turns.
const BATCH_INTERVAL_MS: u64 = 10;
const WAITING_INTERVAL_MS: u64 = 25;
const HOLDING_INTERVAL_MS: u64 = 100;
/// After this long without an answer, a node limits only its own requests, so that jobs do not depend on group 0.
const TIMEOUT_MS: u64 = 3_000;

#[derive(Default)]
pub(super) struct Table {
    entries: HashMap<HostKey, Entry>,
    timers: BTreeSet<(u64, HostKey)>,
    last_ticket: Ticket,
    /// For the caller to take.
    pub verdicts: Vec<(Ticket, Verdict)>,
    has_arbiter: bool,
    /// Whether the arbiter knows all but the `unreported` hosts.
    is_in_step: bool,
    unreported: BTreeSet<HostKey>,
    /// The entries with a stake, and those that wait for a turn.
    stakes: usize,
    waiting: usize,
    reports: u64,
    reported_at: u64,
    failing_since: Option<u64>,
}

#[derive(Default)]
struct Entry {
    host: Host,
    stake: Stake,
    /// The turn has ended since the last report, so the answer to that report is outdated.
    is_returned: bool,
    timer: Option<u64>,
}

/// What the arbiter needs to know. While a node has the turn, its requests are its own business.
#[derive(Clone, Copy, Default, PartialEq)]
struct Stake {
    has_turn: bool,
    waits: bool,
    in_flight: usize,
}

impl Stake {
    fn of(host: &Host) -> Self {
        match host.turn {
            Some(_) => Self { has_turn: true, ..Self::default() },
            None => {
                Self { has_turn: false, waits: !host.waiters.is_empty(), in_flight: host.in_flight.len() }
            }
        }
    }

    fn is_any(self) -> bool {
        self != Self::default()
    }
}

impl Table {
    /// Queues a request. Whatever its verdict, [`Self::leave`] must follow.
    pub(super) fn enter(&mut self, key: HostKey, limits: Limits, deadline: Option<u64>, now: u64) -> Ticket {
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        self.update(key, now, |host| host.waiters.push_back(Waiter { ticket, limits, deadline }));
        ticket
    }

    pub(super) fn sent(&mut self, key: HostKey, ticket: Ticket, now: u64) {
        self.update(key, now, |host| host.on_sent(ticket, now));
    }

    pub(super) fn leave(&mut self, key: HostKey, ticket: Ticket, now: u64) {
        self.update(key, now, |host| host.remove(ticket, now));
    }

    pub(super) fn block(&mut self, key: HostKey, wait_ms: u64, now: u64) {
        self.mention(key);
        self.update(key, now, |host| host.pace.blocked_until = host.pace.blocked_until.max(now + wait_ms));
    }

    /// Puts a host into the next report.
    pub(super) fn mention(&mut self, key: HostKey) {
        self.unreported.extend(self.is_in_step.then_some(key));
    }

    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.timers.first().map(|(at, _)| *at)
    }

    pub(super) fn handle_timeout(&mut self, now: u64) {
        let due: Vec<HostKey> = self.timers.range(..=(now, HostKey::MAX)).map(|(_, key)| *key).collect();
        for key in due {
            self.update(key, now, |_| {});
        }
    }

    /// Whether requests wait for turns.
    pub(super) fn set_has_arbiter(&mut self, has_arbiter: bool, now: u64) {
        if std::mem::replace(&mut self.has_arbiter, has_arbiter) != has_arbiter {
            self.update_all(now, |_| {});
        }
    }

    pub(super) fn return_turns(&mut self, now: u64) {
        self.update_all(now, |host| host.turn = None);
    }

    /// `None` while the node has nothing to do with any host.
    pub(super) fn next_report_at(&self) -> Option<u64> {
        let interval = if self.failing_since.is_some() {
            HOLDING_INTERVAL_MS
        } else if !self.unreported.is_empty() || !self.is_in_step {
            BATCH_INTERVAL_MS
        } else if self.waiting > 0 {
            WAITING_INTERVAL_MS
        } else if self.stakes > 0 {
            HOLDING_INTERVAL_MS
        } else {
            return None;
        };
        Some(self.reported_at + interval)
    }

    /// [`Self::handle_answer`] must follow before the next.
    pub(super) fn report(&mut self, now: u64) -> Report {
        let starts_over = !std::mem::replace(&mut self.is_in_step, true);
        if starts_over {
            self.unreported.extend(self.entries.keys());
        }
        let mut hosts = Vec::new();
        while hosts.len() < MAX_HOSTS_PER_MESSAGE
            && let Some(key) = self.unreported.pop_first()
        {
            let Entry { host, is_returned, .. } = self.entries.entry(key).or_default();
            *is_returned = false;
            hosts.push(HostStatus {
                key,
                has_turn: host.turn.is_some(),
                is_wanted: !host.waiters.is_empty(),
                in_flight: host.in_flight.len() as u32,
                pace: host.pace.relative_to(now),
            });
            self.update(key, now, |_| {});
        }
        self.reports += 1;
        self.reported_at = now;
        Report { number: self.reports, starts_over, hosts, robots: Vec::new() }
    }

    /// `None` if the report or its answer is lost.
    pub(super) fn handle_answer(&mut self, answer: Option<Answer>, now: u64) {
        if answer.as_ref().is_none_or(|answer| answer.has_gap) {
            self.is_in_step = false;
            for key in std::mem::take(&mut self.unreported) {
                self.update(key, now, |_| {});
            }
        }
        let Some(answer) = answer else {
            let since = *self.failing_since.get_or_insert(self.reported_at);
            return self.set_has_arbiter(now < since + TIMEOUT_MS, now);
        };
        self.failing_since = None;
        self.set_has_arbiter(true, now);
        for status in answer.hosts {
            let entry = self.entries.entry(status.key).or_default();
            entry.host.pace.merge(status.pace, now);
            let earlier = entry.host.turn.take();
            if status.has_turn && !entry.is_returned {
                entry.host.turn = Some(Turn {
                    since: earlier.as_ref().map_or(now, |turn| turn.since),
                    is_used: earlier.is_some_and(|turn| turn.is_used),
                    is_wanted: status.is_wanted,
                    in_flight_elsewhere: status.in_flight,
                });
                // The arbiter knows this already.
                self.note_stake(status.key);
            }
            self.update(status.key, now, |_| {});
        }
    }

    fn update_all(&mut self, now: u64, change: fn(&mut Host)) {
        for key in BTreeSet::from_iter(self.entries.keys().copied()) {
            self.update(key, now, change);
        }
    }

    /// Changes a host, does what is then due, and forgets the host if nothing is left to know.
    fn update(&mut self, key: HostKey, now: u64, change: impl FnOnce(&mut Host)) {
        let host = &mut self.entries.entry(key).or_default().host;
        change(host);
        host.advance(self.has_arbiter, now, &mut self.verdicts);
        if self.note_stake(key) && self.is_in_step {
            self.unreported.insert(key);
        }
        let has_room = self.entries.len() <= MAX_HOSTS;
        let entry = self.entries.entry(key).or_default();
        let timer = if entry.stake.is_any() {
            entry.host.next_timeout(self.has_arbiter, now)
        } else {
            Some(entry.host.pace.ends_at()).filter(|at| *at > now && has_room)
        };
        if let Some(at) = std::mem::replace(&mut entry.timer, timer) {
            self.timers.remove(&(at, key));
        }
        if let Some(at) = timer {
            self.timers.insert((at, key));
        } else if !entry.stake.is_any() && !self.unreported.contains(&key) {
            self.entries.remove(&key);
        }
    }

    /// Returns whether it has changed.
    fn note_stake(&mut self, key: HostKey) -> bool {
        let entry = self.entries.entry(key).or_default();
        let new = Stake::of(&entry.host);
        let old = std::mem::replace(&mut entry.stake, new);
        entry.is_returned |= old.has_turn && !new.has_turn;
        self.stakes = self.stakes + usize::from(new.is_any()) - usize::from(old.is_any());
        self.waiting = self.waiting + usize::from(new.waits) - usize::from(old.waits);
        new != old
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.timers.is_empty() && self.next_report_at().is_none()
    }
}
