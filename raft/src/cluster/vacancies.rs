//! The request slots that nodes have free, by job, so that a node with more work than slots can pass hosts on. They travel with the
//! heartbeats and their replies. They are only hints, and need no log entry.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::node::ClusterNode;

/// Runs and heartbeats both repeat their offers twice a second.
const LIFETIME: Duration = Duration::from_millis(1_200);
/// The queues in one message.
const MAX_QUEUES: usize = 256;

/// The free slots for one queue.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct Vacancy {
    /// The hash of its name.
    #[prost(fixed64, tag = "1")]
    pub queue: u64,
    #[prost(uint32, tag = "2")]
    pub total: u32,
    /// The most on one node.
    #[prost(uint32, tag = "3")]
    pub largest: u32,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Offers {
    #[prost(message, repeated, tag = "1")]
    pub list: Vec<Vacancy>,
}

#[derive(Debug, Default)]
pub(super) struct Vacancies {
    /// This node's free slots by queue, each with the time of the offer.
    own: BTreeMap<u64, (u32, Instant)>,
    /// On the leader of group 0, the offers in each node's last heartbeat.
    heard: HashMap<u64, (Offers, Instant)>,
}

impl Vacancies {
    pub(super) fn own(&mut self, now: Instant) -> Offers {
        self.own.retain(|_, (_, at)| now < *at + LIFETIME);
        let offers =
            self.own.iter().map(|(&queue, &(slots, _))| Vacancy { queue, total: slots, largest: slots });
        Offers { list: offers.take(MAX_QUEUES).collect() }
    }

    pub(super) fn hear(&mut self, node: u64, mut offers: Offers, now: Instant) {
        offers.list.truncate(MAX_QUEUES);
        self.heard.retain(|other, (_, at)| *other != node && now < *at + LIFETIME);
        if !offers.list.is_empty() {
            self.heard.insert(node, (offers, now));
        }
    }

    /// The sums of all nodes but `node`.
    pub(super) fn beside(&self, node: u64, now: Instant) -> Vec<Vacancy> {
        let mut sums = BTreeMap::new();
        for (_, (offers, _)) in
            self.heard.iter().filter(|(other, (_, at))| **other != node && now < *at + LIFETIME)
        {
            for offer in &offers.list {
                let sum =
                    sums.entry(offer.queue).or_insert(Vacancy { queue: offer.queue, total: 0, largest: 0 });
                sum.total = sum.total.saturating_add(offer.total);
                sum.largest = sum.largest.max(offer.largest);
            }
        }
        sums.into_values().take(MAX_QUEUES).collect()
    }
}

impl ClusterNode {
    /// Offers this node's free slots for a queue, for about a second.
    pub fn offer_slots(&self, queue: &str, slots: u32) {
        let (own, queue) = (&mut self.shared().vacancies.lock().own, xxh3_64(queue.as_bytes()));
        if slots == 0 {
            own.remove(&queue);
        } else {
            own.insert(queue, (slots, Instant::now()));
        }
    }

    /// The offers of the other nodes: their sum, and the most on one node.
    pub fn free_slots(&self, queue: &str) -> (u32, u32) {
        self.shared().vacancy(xxh3_64(queue.as_bytes())).map_or((0, 0), |it| (it.total, it.largest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_learns_the_recent_offers_of_the_others() {
        let (mut vacancies, now) = (Vacancies::default(), Instant::now());
        let offer = |slots| Offers { list: vec![Vacancy { queue: 7, total: slots, largest: slots }] };
        for (node, slots) in [(1, 8), (2, 3), (3, 5), (4, 9)] {
            vacancies.hear(node, offer(slots), now);
        }
        vacancies.hear(4, Offers::default(), now);
        assert_eq!(vacancies.beside(1, now), [Vacancy { queue: 7, total: 8, largest: 5 }]);
        assert_eq!(vacancies.beside(1, now + LIFETIME), []);
    }
}
