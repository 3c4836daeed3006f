//! The event queue of the discrete-event simulation.

use std::collections::BTreeMap;

/// Events ordered by time, then by insertion.
#[derive(Debug)]
pub(crate) struct Events<E> {
    queue: BTreeMap<(u64, u64), E>,
    added: u64,
}

impl<E> Default for Events<E> {
    fn default() -> Self {
        Self { queue: BTreeMap::new(), added: 0 }
    }
}

impl<E> Events<E> {
    pub(crate) fn push(&mut self, at: u64, event: E) {
        self.added += 1;
        self.queue.insert((at, self.added), event);
    }

    /// When the next one happens.
    pub(crate) fn next_at(&self) -> Option<u64> {
        self.queue.first_key_value().map(|(&(at, _), _)| at)
    }

    pub(crate) fn pop(&mut self) -> Option<(u64, E)> {
        self.queue.pop_first().map(|((at, _), event)| (at, event))
    }

    /// The number of events ever added.
    pub(crate) fn added(&self) -> u64 {
        self.added
    }
}
