//! Operation ids, which make retried writes idempotent.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::v1::OperationId;

/// Maximum distance from the oldest sequence number in flight. The cluster caches the last 1,024 replies per client id, and
/// rejects older operations because it cannot deduplicate them.
const SPAN: usize = 1_000;
/// Maximum number of client ids. Another is used only while all earlier ones are blocked by an old operation. If all are
/// blocked, the one with the shortest backlog continues.
const IDS: usize = 16;
/// Maximum number of queues for which an id's registration is tracked.
const QUEUES: usize = 10_000;
/// How long after a reply an id is assumed to be registered. The cluster expires it after an hour. Retries end much sooner,
/// so it is safe to register again after this time.
const REGISTRATION_TTL: Duration = Duration::from_secs(30 * 60);

/// All ids of a client.
#[derive(Debug)]
pub(super) struct Operations {
    drawn: [u8; 16],
    ids: Mutex<Vec<SequenceWindow>>,
}

/// The sequence numbers of one client id.
#[derive(Debug)]
struct SequenceWindow {
    /// The oldest number that is in flight, or the next.
    first: u64,
    /// For each sequence number from `first`, whether its operation has ended.
    ended: VecDeque<bool>,
    /// The queues on which this id is registered, with the time of the last reply.
    known: HashMap<String, Instant>,
}

impl Operations {
    /// `drawn` must be random and unique to this client.
    pub(super) fn new(drawn: [u8; 16]) -> Self {
        Self { drawn, ids: Mutex::default() }
    }

    pub(super) fn next(self: &Arc<Self>, queue: &str) -> Operation {
        let mut ids = self.ids.lock();
        let place = ids.iter().position(|numbers| numbers.ended.len() < SPAN).unwrap_or_else(|| {
            if ids.len() < IDS {
                ids.push(SequenceWindow { first: 1, ended: VecDeque::new(), known: HashMap::new() });
                return ids.len() - 1;
            }
            let least = ids.iter().enumerate().min_by_key(|(_, numbers)| numbers.ended.len());
            least.map_or(0, |(place, _)| place)
        });
        let numbers = &mut ids[place];
        let sequence = numbers.first + numbers.ended.len() as u64;
        numbers.ended.push_back(false);
        let opening = numbers.known.get(queue).is_none_or(|answered| answered.elapsed() > REGISTRATION_TTL);
        let mut client = self.drawn;
        client[15] = client[15].wrapping_add(place as u8);
        let id = OperationId { client: client.to_vec().into(), sequence, opening };
        Operation { id, place, queue: queue.to_owned(), operations: self.clone() }
    }
}

/// An operation in flight. It may be retried only until this is dropped.
#[derive(Debug)]
pub struct Operation {
    id: OperationId,
    place: usize,
    queue: String,
    operations: Arc<Operations>,
}

impl Operation {
    /// Its id, for the request.
    pub fn id(&self) -> OperationId {
        self.id.clone()
    }

    /// Call this after a reply, which shows that the client is registered in the queue's group.
    pub fn answered(&self) {
        let mut ids = self.operations.ids.lock();
        let known = &mut ids[self.place].known;
        // Untracked queues only cause redundant registration.
        if let Some(answered) = known.get_mut(&self.queue) {
            *answered = Instant::now();
        } else if known.len() < QUEUES {
            known.insert(self.queue.clone(), Instant::now());
        }
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        let mut ids = self.operations.ids.lock();
        let numbers = &mut ids[self.place];
        let at = usize::try_from(self.id.sequence - numbers.first).unwrap_or(usize::MAX);
        if let Some(ended) = numbers.ended.get_mut(at) {
            *ended = true;
        }
        while numbers.ended.front() == Some(&true) {
            numbers.ended.pop_front();
            numbers.first += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_numbers_stay_near_the_oldest_in_flight() {
        let operations = Arc::new(Operations::new([7; 16]));
        let slow = operations.next("q");
        for round in 0..3 * SPAN as u64 {
            let next = operations.next("q").id();
            let same = next.client == slow.id().client;
            assert_eq!(same, round + 1 < SPAN as u64, "{round}");
            assert!(!same || next.sequence < slow.id().sequence + SPAN as u64);
        }
        let (client, last) = (slow.id().client, slow.id().sequence + SPAN as u64 - 1);
        drop(slow);
        let next = operations.next("q").id();
        assert_eq!((next.client, next.sequence), (client, last + 1));
    }

    #[test]
    fn an_id_is_registered_once_per_queue() {
        let operations = Arc::new(Operations::new([255; 16]));
        let first = operations.next("a");
        assert!(first.id().opening && operations.next("a").id().opening);
        first.answered();
        assert!(!operations.next("a").id().opening);
        assert!(operations.next("b").id().opening);
    }
}
