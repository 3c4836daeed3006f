//! Checks the history of a queue (promises 1, 2, 5, 7 and 8). Each message carries its number as payload.

use std::collections::{BTreeMap, BTreeSet};

use super::{Micros, Span};
use crate::invariant::{Violation, violation};

/// How early a lease may appear to expire, given clock rounding and drift.
const TOLERANCE: Micros = 20_000;

/// An attempt to enqueue a message. Several producers may enqueue the same one under one deduplication id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Put {
    /// Its number.
    pub number: u64,
    /// The interval of the request.
    pub span: Span,
    /// Whether it was acknowledged. If not, its outcome is unknown.
    pub acknowledged: bool,
}

/// A message that a consumer was given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// Its number.
    pub number: u64,
    /// Its identity in the queue.
    pub id: (u64, u32),
    /// The attempt number that the cluster assigned.
    pub attempt: u32,
    /// The interval of the claim.
    pub span: Span,
    /// The consumer that claimed it.
    pub consumer: u64,
    /// The earliest expiry of the lease, or `None` if the consumer releases it sooner.
    pub until: Option<Micros>,
}

/// A consumer's report that a message is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Completion {
    /// Its number.
    pub number: u64,
    /// The delivery that it completes.
    pub attempt: u32,
    /// The interval of the request.
    pub span: Span,
    /// Whether the cluster accepted it, if known.
    pub accepted: Option<bool>,
}

/// The operations on one queue.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Messages put.
    pub puts: Vec<Put>,
    /// Messages delivered.
    pub deliveries: Vec<Delivery>,
    /// Messages done.
    pub completions: Vec<Completion>,
    /// The times at which consumers attached again, which ends their leases.
    pub anew: Vec<(u64, Micros)>,
}

/// The counters of the drained queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    /// Accepted.
    pub accepted: u64,
    /// Done.
    pub done: u64,
    /// Dead-lettered.
    pub dead: u64,
}

impl History {
    /// Merges another client's history.
    pub fn add(&mut self, other: Self) {
        self.puts.extend(other.puts);
        self.deliveries.extend(other.deliveries);
        self.completions.extend(other.completions);
        self.anew.extend(other.anew);
    }

    /// How many messages were acknowledged.
    pub fn acknowledged(&self) -> u64 {
        distinct(self.puts.iter().filter(|put| put.acknowledged))
    }

    /// Messages that were acknowledged but never completed. The queue must have drained.
    pub fn lost(&self) -> Vec<u64> {
        let done: BTreeSet<u64> =
            self.completions.iter().filter(|one| one.accepted != Some(false)).map(|one| one.number).collect();
        let acknowledged = self.puts.iter().filter(|put| put.acknowledged).map(|put| put.number);
        let lost: BTreeSet<u64> = acknowledged.filter(|number| !done.contains(number)).collect();
        lost.into_iter().collect()
    }

    /// Checks the history of a drained queue.
    pub fn check(&self, counts: Counts) -> Vec<Violation> {
        let mut found = Vec::new();
        let lost = self.lost();
        if !lost.is_empty() {
            let text =
                format!("{} acknowledged messages were never completed: {:?} …", lost.len(), few(&lost));
            found.push(violation("2: nothing is lost", text));
        }
        let (least, most) = (self.acknowledged(), distinct(self.puts.iter()));
        if !(least..=most).contains(&counts.accepted) || counts.accepted != counts.done + counts.dead {
            let text = format!("{least} to {most} messages were put, but the cluster counts {counts:?}");
            found.push(violation("2: counters add up", text));
        }
        found.extend(self.identities());
        found.extend(self.done_twice());
        found.extend(self.late());
        found.extend(self.early());
        found
    }

    /// Each message is enqueued once, and each of its deliveries has a distinct attempt number.
    fn identities(&self) -> Option<Violation> {
        let mut ids = BTreeMap::new();
        let mut attempts = BTreeSet::new();
        for delivery in &self.deliveries {
            let id = ids.entry(delivery.number).or_insert(delivery.id);
            if *id != delivery.id {
                let text = format!(
                    "message {} was enqueued twice, as {:?} and {:?}",
                    delivery.number, id, delivery.id
                );
                return Some(violation("1: a repeated write happens once", text));
            }
            if delivery.attempt == 0 || !attempts.insert((delivery.number, delivery.attempt)) {
                return Some(violation(
                    "7: attempts",
                    format!("delivered twice as the same attempt: {delivery:?}"),
                ));
            }
        }
        None
    }

    /// A completion is rejected once the message has been redelivered.
    fn late(&self) -> Option<Violation> {
        let mut given: BTreeMap<u64, Vec<&Delivery>> = BTreeMap::new();
        self.deliveries.iter().for_each(|delivery| given.entry(delivery.number).or_default().push(delivery));
        let newer = |done: &Completion| {
            let given = given.get(&done.number)?.iter();
            let mut newer =
                given.filter(|one| one.attempt > done.attempt && one.span.ended < done.span.asked);
            newer.next()
        };
        let accepted = self.completions.iter().filter(|one| one.accepted == Some(true));
        let (done, newer) = accepted.filter_map(|done| Some((done, newer(done)?))).next()?;
        let text = format!("{done:?} was accepted after the newer {newer:?}");
        Some(violation("5: late workers change nothing", text))
    }

    /// A message is not redelivered before its lease expires.
    fn early(&self) -> Option<Violation> {
        let given: BTreeMap<(u64, u32), &Delivery> =
            self.deliveries.iter().map(|one| ((one.number, one.attempt), one)).collect();
        let before = |next: &Delivery| {
            let before = given.get(&(next.number, next.attempt.checked_sub(1)?))?;
            let held = before.span.asked..=next.span.ended;
            let is_early = before.until? > next.span.ended + TOLERANCE
                && before.consumer != next.consumer
                && !self.anew.iter().any(|(consumer, at)| *consumer == before.consumer && held.contains(at));
            is_early.then_some(before)
        };
        let (next, before) = self.deliveries.iter().find_map(|next| Some((next, before(next)?)))?;
        Some(violation(
            "8: a lease never ends early",
            format!("{next:?} occurred during the lease of {before:?}"),
        ))
    }

    /// A completed message is not delivered to a later claim.
    fn done_twice(&self) -> Option<Violation> {
        let accepted = self.completions.iter().filter(|one| one.accepted == Some(true));
        let done: BTreeMap<u64, u64> = accepted.map(|one| (one.number, one.span.ended)).collect();
        let late = self
            .deliveries
            .iter()
            .find(|delivery| done.get(&delivery.number).is_some_and(|done| delivery.span.asked > *done))?;
        Some(violation("2: done is done", format!("a completed message was redelivered: {late:?}")))
    }
}

fn distinct<'a>(puts: impl Iterator<Item = &'a Put>) -> u64 {
    puts.map(|put| put.number).collect::<BTreeSet<_>>().len() as u64
}

fn few(numbers: &[u64]) -> &[u64] {
    &numbers[..numbers.len().min(5)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(asked: u64) -> Span {
        Span { asked, ended: asked + 1 }
    }

    fn good() -> (History, Counts) {
        let put = |number, acknowledged| Put { number, span: span(number), acknowledged };
        let delivery = |number, attempt, asked| Delivery {
            number,
            id: (number, 0),
            attempt,
            span: span(asked),
            consumer: u64::from(attempt),
            until: Some(asked + 9),
        };
        let completion =
            |number, attempt, asked, accepted| Completion { number, attempt, span: span(asked), accepted };
        let history = History {
            // Two producers enqueued message 2.
            puts: vec![put(1, true), put(2, true), put(2, true), put(3, false), put(4, false)],
            deliveries: vec![delivery(1, 1, 10), delivery(2, 1, 11), delivery(2, 2, 20), delivery(3, 1, 21)],
            completions: vec![
                completion(1, 1, 12, Some(true)),
                completion(2, 1, 22, Some(false)),
                completion(2, 2, 23, None),
                completion(3, 1, 24, Some(true)),
            ],
            anew: vec![(1, 30)],
        };
        (history, Counts { accepted: 3, done: 3, dead: 0 })
    }

    #[test]
    fn each_planted_bug_violates_the_expected_promise() {
        let (history, counts) = good();
        assert_eq!(history.check(counts), []);
        type Fault = fn(&mut History, &mut Counts);
        let faults: [(&str, Fault); 8] = [
            ("2: nothing is lost", |history, _| _ = history.completions.remove(0)),
            ("2: counters add up", |_, counts| counts.accepted = 1),
            ("2: counters add up", |_, counts| counts.done = 2),
            ("1: a repeated write happens once", |history, _| history.deliveries[2].id = (9, 9)),
            ("7: attempts", |history, _| history.deliveries[2].attempt = 1),
            ("5: late workers change nothing", |history, _| history.completions[1].accepted = Some(true)),
            ("8: a lease never ends early", |history, _| {
                history.deliveries[1].until = Some(21 + TOLERANCE + 1)
            }),
            ("2: done is done", |history, _| {
                let again = Delivery { attempt: 2, span: span(90), ..history.deliveries[0] };
                history.deliveries.push(again);
            }),
        ];
        for (promise, fault) in faults {
            let (mut history, mut counts) = good();
            fault(&mut history, &mut counts);
            let found: Vec<&str> = history.check(counts).iter().map(|found| found.promise).collect();
            assert_eq!(found, [promise]);
        }
    }
}
