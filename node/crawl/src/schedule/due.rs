//! The hosts that have work and a free slot of their own, and which of them goes next. A pure core.
//!
//! A host that has just responded goes first, so that it needs only one lookup and one handshake.

use std::collections::BTreeSet;

use super::scheduler::HostId;

/// After this many requests to warm hosts in a row, a cold one gets a turn, so that large sites cannot starve the others.
const MAX_WARM_RUN: u32 = 63;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// It has responded under this lease, so it probably has an open connection.
    Warm,
    Cold,
    /// It has failed, and has never responded.
    Dead,
}

/// The time of a host's next request, a number that breaks ties round-robin, and the host.
pub(crate) type Entry = (u64, u64, HostId);

/// How the classes compete at some moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Order {
    pub prefers_warm: bool,
    /// How many further requests dead hosts may start.
    pub dead_slots: usize,
}

#[derive(Debug, Default)]
pub(super) struct DueHosts {
    by_class: [BTreeSet<Entry>; 3],
    next_turn: u64,
    warm_run: u32,
}

impl DueHosts {
    pub(super) fn insert(&mut self, class: Class, at: u64, id: HostId) -> (Class, Entry) {
        let entry = (at, self.next_turn, id);
        self.next_turn += 1;
        self.by_class[class as usize].insert(entry);
        (class, entry)
    }

    pub(super) fn remove(&mut self, (class, entry): (Class, Entry)) {
        self.by_class[class as usize].remove(&entry);
    }

    /// Removes a host whose turn has come.
    pub(super) fn take(&mut self, (class, entry): (Class, Entry)) {
        self.remove((class, entry));
        match class {
            Class::Warm => self.warm_run = self.warm_run.saturating_add(1),
            Class::Cold | Class::Dead => self.warm_run = 0,
        }
    }

    pub(super) fn len(&self, class: Class) -> usize {
        self.by_class[class as usize].len()
    }

    /// The host that may start a request first.
    pub(super) fn earliest(&self, order: Order) -> Option<(Class, Entry)> {
        let dead = self.first(Class::Dead).filter(|_| order.dead_slots > 0);
        [self.first(Class::Warm), self.first(Class::Cold), dead]
            .into_iter()
            .flatten()
            .min_by_key(|(_, entry)| *entry)
    }

    /// The host that gets a slot which is free `now`.
    pub(super) fn next(&self, order: Order, now: u64) -> Option<(Class, Entry)> {
        let is_due = |(_, (at, ..)): &(Class, Entry)| *at <= now;
        if order.prefers_warm
            && self.warm_run < MAX_WARM_RUN
            && let Some(warm) = self.first(Class::Warm).filter(is_due)
        {
            return Some(warm);
        }
        self.earliest(order).filter(is_due)
    }

    /// The hosts that could use a slot `now`.
    pub(super) fn ready(&self, order: Order, now: u64) -> impl Iterator<Item = HostId> {
        let due =
            move |class: Class| self.by_class[class as usize].iter().take_while(move |(at, ..)| *at <= now);
        due(Class::Warm)
            .chain(due(Class::Cold))
            .chain(due(Class::Dead).take(order.dead_slots))
            .map(|(.., id)| *id)
    }

    fn first(&self, class: Class) -> Option<(Class, Entry)> {
        Some((class, *self.by_class[class as usize].first()?))
    }
}
