//! Checks that a register is linearizable (promises 1 and 9): some order of its operations respects real time and explains
//! every response. This is Wing and Gong's search with Lowe's memoization ("Testing for linearizability", 2017), as in
//! Porcupine. The set of linearized operations is hashed as the XOR of 128 random bits per operation.
//!
//! Unanswered operations may take effect at any later time or never, which makes the search explode. If each value is written
//! only once, most of them can be constrained in advance: see [`Constraint`].

use std::collections::{HashMap, HashSet};

use super::{Micros, Span};
use crate::invariant::{Violation, violation};

/// Operations that may be tried before the search gives up.
const MAX_STEPS: u64 = 50_000_000;

/// An operation and its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A read that returned this value, or `None` if the register was unset.
    Read(Option<u64>),
    /// A write of this value.
    Write(u64),
    /// A compare-and-swap from the first value to the second.
    Swap(u64, u64),
    /// A compare-and-swap that failed to find this value.
    NotSwapped(u64),
}

/// An operation of one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Op {
    /// The interval of the request.
    pub span: Span,
    /// What it did, or would have done if it was not answered.
    pub action: Action,
    /// Whether there was an answer.
    pub answered: bool,
}

/// The result of the search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// The history is linearizable.
    Order,
    /// The history is not linearizable.
    NoOrder,
    /// The search reached its step limit.
    GaveUp,
}

/// The state after `action`, or `None` if it is impossible in `state`.
fn apply(state: Option<u64>, action: Action) -> Option<Option<u64>> {
    match action {
        Action::Read(seen) => (state == seen).then_some(state),
        Action::Write(value) => Some(Some(value)),
        Action::Swap(from, to) => (state == Some(from)).then_some(Some(to)),
        Action::NotSwapped(expected) => (state != Some(expected)).then_some(state),
    }
}

/// How an operation constrains the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Constraint {
    /// It took effect before this time: it was answered, or its value was observed.
    Happened(Micros),
    /// It is unanswered and its value was never observed. It can only explain a failed swap, so it is placed just before one
    /// or omitted.
    Spare,
    /// It may have taken effect at any time.
    Open,
}

fn written(action: Action) -> Option<u64> {
    match action {
        Action::Write(value) | Action::Swap(_, value) => Some(value),
        Action::Read(_) | Action::NotSwapped(_) => None,
    }
}

/// Derives the constraint on each operation.
fn constraints(ops: &[Op]) -> Vec<Constraint> {
    let constraint =
        |op: &Op| if op.answered { Constraint::Happened(op.span.ended) } else { Constraint::Open };
    let mut constraints: Vec<Constraint> = ops.iter().map(constraint).collect();
    let mut writers = HashMap::new();
    for (number, op) in ops.iter().enumerate() {
        if written(op.action).is_some_and(|value| writers.insert(value, number).is_some()) {
            // A repeated value does not identify its writer.
            return constraints;
        }
    }
    // A successful swap also observes a value, so constraints propagate.
    let mut pending: Vec<usize> = (0..ops.len()).filter(|number| ops[*number].answered).collect();
    while let Some(number) = pending.pop() {
        let (Action::Read(Some(value)) | Action::Swap(value, _)) = ops[number].action else { continue };
        let Some(&writer) = writers.get(&value) else { continue };
        let Constraint::Happened(seen) = constraints[number] else { continue };
        let earlier = match constraints[writer] {
            Constraint::Happened(before) => seen < before,
            Constraint::Spare | Constraint::Open => true,
        };
        if earlier {
            constraints[writer] = Constraint::Happened(seen);
            pending.push(writer);
        }
    }
    let expected: HashSet<u64> = ops
        .iter()
        .filter_map(|op| if let Action::NotSwapped(value) = op.action { Some(value) } else { None })
        .collect();
    for (op, constraint) in ops.iter().zip(&mut constraints) {
        if *constraint == Constraint::Open
            && written(op.action).is_some_and(|value| !expected.contains(&value))
        {
            *constraint = Constraint::Spare;
        }
    }
    constraints
}

/// An invocation or response, in a doubly linked list of those not yet linearized.
#[derive(Clone, Copy, Debug)]
struct Event {
    op: usize,
    is_call: bool,
    before: usize,
    after: usize,
}

/// The events in time order, with sentinels at the first and last index.
struct EventList {
    events: Vec<Event>,
    /// The index of each operation's response event.
    answers: Vec<Option<usize>>,
}

impl EventList {
    fn new(ops: &[Op], constraints: &[Constraint]) -> Self {
        let mut times: Vec<(Micros, bool, usize)> = Vec::with_capacity(ops.len() * 2);
        for (number, (op, constraint)) in ops.iter().zip(constraints).enumerate() {
            times.push((op.span.asked, false, number));
            if let Constraint::Happened(before) = constraint {
                times.push((*before, true, number));
            }
        }
        // On a tie, invocations come first, so the operations overlap.
        times.sort_unstable();
        let mut answers = vec![None; ops.len()];
        let mut events = vec![Event { op: 0, is_call: false, before: 0, after: 1 }];
        for (_, is_answer, op) in times {
            let at = events.len();
            if is_answer {
                answers[op] = Some(at);
            }
            events.push(Event { op, is_call: !is_answer, before: at - 1, after: at + 1 });
        }
        let last = events.len();
        events.push(Event { op: 0, is_call: false, before: last - 1, after: last });
        Self { events, answers }
    }

    fn take(&mut self, at: usize) {
        let Event { before, after, .. } = self.events[at];
        self.events[before].after = after;
        self.events[after].before = before;
    }

    fn put_back(&mut self, at: usize) {
        let Event { before, after, .. } = self.events[at];
        self.events[before].after = at;
        self.events[after].before = at;
    }

    /// Finds a spare operation, invoked before the first pending response, that overwrites `state`. Prefers a swap, which is
    /// usable only in this state, to a write.
    fn spare(&self, ops: &[Op], constraints: &[Constraint], state: Option<u64>) -> Option<usize> {
        let mut write = None;
        let mut at = self.events[0].after;
        while self.events[at].is_call {
            let op = self.events[at].op;
            match ops[op].action {
                Action::Swap(from, _) if constraints[op] == Constraint::Spare && state == Some(from) => {
                    return Some(at);
                }
                Action::Write(_) if constraints[op] == Constraint::Spare => write = write.or(Some(at)),
                _ => {}
            }
            at = self.events[at].after;
        }
        write
    }
}

/// An operation that has been linearized.
struct Placed {
    call: usize,
    /// The state before.
    before: Option<u64>,
    /// The spare operation that was linearized just before it.
    spare: Option<usize>,
}

/// Searches for a linearization, starting from an unset register.
pub fn search(ops: &[Op]) -> Found {
    let constraints = constraints(ops);
    let too_early = |(op, constraint): (&Op, &Constraint)| matches!(constraint, Constraint::Happened(before) if *before < op.span.asked);
    if ops.iter().zip(&constraints).any(too_early) {
        return Found::NoOrder;
    }
    let mut list = EventList::new(ops, &constraints);
    let last = list.events.len() - 1;
    let mut rng = fastrand::Rng::with_seed(ops.len() as u64);
    let hashes: Vec<u128> = ops.iter().map(|_| rng.u128(..)).collect();
    let mut seen = HashSet::new();
    let (mut state, mut placed) = (None, 0_u128);
    let mut order: Vec<Placed> = Vec::new();
    let mut left = list.answers.iter().flatten().count();
    let mut at = list.events[0].after;
    for _ in 0..MAX_STEPS {
        if left == 0 {
            return Found::Order;
        }
        let event = list.events[at];
        if at != last && event.is_call {
            let (op, constraint) = (&ops[event.op], constraints[event.op]);
            let mut next = if constraint == Constraint::Spare { None } else { apply(state, op.action) };
            let mut spare = None;
            if let (None, Action::NotSwapped(_)) = (next, op.action) {
                spare = list.spare(ops, &constraints, state);
                next = spare.map(|at| written(ops[list.events[at].op].action));
            }
            let after = placed ^ hashes[event.op] ^ spare.map_or(0, |at| hashes[list.events[at].op]);
            if let Some(next) = next.filter(|next| seen.insert((after, *next))) {
                order.push(Placed { call: at, before: state, spare });
                (state, placed) = (next, after);
                if let Some(spare) = spare {
                    list.take(spare);
                }
                list.take(at);
                if let Some(answer) = list.answers[event.op] {
                    list.take(answer);
                    left -= 1;
                }
                at = list.events[0].after;
            } else {
                at = event.after;
            }
            continue;
        }
        // This response belongs to an operation that is not linearized yet, so backtrack.
        let Some(Placed { call, before, spare }) = order.pop() else { return Found::NoOrder };
        let op = list.events[call].op;
        if let Some(answer) = list.answers[op] {
            list.put_back(answer);
            left += 1;
        }
        list.put_back(call);
        placed ^= hashes[op];
        if let Some(spare) = spare {
            list.put_back(spare);
            placed ^= hashes[list.events[spare].op];
        }
        state = before;
        at = list.events[call].after;
    }
    Found::GaveUp
}

/// Checks that the register `name` is linearizable. `Err(None)` means that the search was inconclusive.
pub fn check(name: &str, ops: &[Op]) -> Result<(), Option<Violation>> {
    match search(ops) {
        Found::Order => Ok(()),
        Found::GaveUp => Err(None),
        Found::NoOrder => {
            // The shortest non-linearizable prefix ends with the offending response.
            let mut ended: Vec<Op> = ops.to_vec();
            ended.sort_by_key(|op| op.span.ended);
            let (mut good, mut bad) = (0, ended.len());
            while bad - good > 1 {
                let middle = good.midpoint(bad);
                if search(&prefix(&ended, middle)) == Found::NoOrder { bad = middle } else { good = middle }
            }
            let text =
                format!("`{name}` is not linearizable: no order of operations explains {:?}", ended[bad - 1]);
            Err(Some(violation("1: linearizable", text)))
        }
    }
}

/// The history up to the `count`th response. Writes still in flight then count as unanswered.
fn prefix(ended: &[Op], count: usize) -> Vec<Op> {
    let upto = ended[count - 1].span.ended;
    let under_way = ended[count..].iter().filter(|op| op.span.asked <= upto && written(op.action).is_some());
    ended[..count].iter().copied().chain(under_way.map(|op| Op { answered: false, ..*op })).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(asked: u64, ended: u64, action: Action) -> Op {
        Op { span: Span { asked, ended }, action, answered: true }
    }

    /// Generates a linearizable history of sequential clients, with some unanswered operations.
    fn correct(seed: u64, count: usize, clients: usize) -> Vec<Op> {
        let mut rng = fastrand::Rng::with_seed(seed);
        let (mut state, mut next) = (None, 1);
        let mut free = vec![0_u64; clients];
        let mut ops = Vec::new();
        let mut now = 0;
        while ops.len() < count {
            now += rng.u64(1..20);
            // The linearization point is `now`.
            let client = rng.usize(..clients);
            let asked = now.saturating_sub(rng.u64(..100)).max(free[client]);
            if asked > now {
                continue;
            }
            let ended = now + rng.u64(..100);
            free[client] = ended + 1;
            let action = match rng.u8(..4) {
                0 => Action::Write(next),
                1 => match state {
                    Some(value) => Action::Swap(value, next),
                    None => Action::Read(None),
                },
                2 => Action::NotSwapped(next),
                _ => Action::Read(state),
            };
            let answered = rng.u8(..50) > 0 || !matches!(action, Action::Write(_) | Action::Swap(..));
            // Some unanswered operations never took effect.
            if answered || rng.bool() {
                state = apply(state, action).unwrap_or(state);
            }
            next += 1;
            ops.push(Op { span: Span { asked, ended }, action, answered });
        }
        ops
    }

    #[test]
    fn correct_histories_are_linearizable() {
        for (seed, count) in (0..50).map(|seed| (seed, 300)).chain([(50, 20_000)]) {
            assert_eq!(search(&correct(seed, count, 8)), Found::Order, "seed {seed}");
        }
    }

    #[test]
    fn a_stale_read_is_not_linearizable() {
        for seed in 0..10 {
            let mut ops = correct(seed, 2_000, 8);
            let written = |op: &Op| {
                if let (Action::Write(value), true) = (op.action, op.answered) { Some(value) } else { None }
            };
            let past = Action::Read(ops.iter().find_map(written));
            let read = ops.iter().rposition(|op| matches!(op.action, Action::Read(Some(_)))).unwrap();
            ops[read].action = past;
            let Err(Some(found)) = check("r", &ops) else { panic!("seed {seed}: nothing was found") };
            let blamed = format!("{:?}", ops[read]);
            assert!(found.text.ends_with(&blamed), "seed {seed}: {found:?}, not {blamed}");
        }
    }

    #[test]
    fn cases() {
        use Action::{NotSwapped, Read, Swap, Write};
        let lost = |mut op: Op| {
            op.answered = false;
            op
        };
        for (ops, found) in [
            (vec![], Found::Order),
            (vec![op(0, 1, Write(1)), op(2, 3, Read(Some(1)))], Found::Order),
            (vec![op(0, 1, Write(1)), op(2, 3, Read(None))], Found::NoOrder),
            // They overlap.
            (vec![op(0, 5, Write(1)), op(2, 3, Read(None)), op(3, 4, Read(Some(1)))], Found::Order),
            (vec![op(0, 9, Write(1)), op(2, 3, Read(Some(1))), op(4, 5, Read(None))], Found::NoOrder),
            // Without an answer it may have happened, at any time, or never.
            (vec![lost(op(0, 1, Write(1))), op(2, 3, Read(None)), op(4, 5, Read(Some(1)))], Found::Order),
            (vec![lost(op(0, 1, Write(1))), op(2, 3, Read(None))], Found::Order),
            (vec![op(0, 1, Write(1)), lost(op(2, 3, Swap(7, 8))), op(4, 5, Read(Some(1)))], Found::Order),
            (vec![lost(op(4, 5, Write(1))), op(2, 3, Read(Some(1)))], Found::NoOrder),
            // Both cannot have swapped the same value.
            (vec![op(0, 1, Write(1)), op(2, 5, Swap(1, 2)), op(2, 5, Swap(1, 3))], Found::NoOrder),
            (vec![op(0, 1, Write(1)), op(2, 3, NotSwapped(1))], Found::NoOrder),
            // An unanswered write can explain a failed swap.
            (vec![op(0, 1, Write(1)), lost(op(0, 1, Write(2))), op(2, 3, NotSwapped(1))], Found::Order),
            (vec![op(0, 1, Write(1)), lost(op(0, 1, Swap(1, 2))), op(2, 3, NotSwapped(1))], Found::Order),
            (vec![op(0, 1, Write(1)), lost(op(0, 1, Swap(3, 2))), op(2, 3, NotSwapped(1))], Found::NoOrder),
            (vec![op(0, 1, Write(1)), lost(op(4, 5, Write(2))), op(2, 3, NotSwapped(1))], Found::NoOrder),
            (
                vec![
                    op(0, 1, Write(1)),
                    lost(op(0, 1, Write(2))),
                    op(2, 3, NotSwapped(1)),
                    op(4, 5, Read(Some(1))),
                ],
                Found::NoOrder,
            ),
            // Observing a swap's value proves that the write it replaced came first.
            (
                vec![
                    lost(op(0, 1, Write(1))),
                    lost(op(0, 1, Swap(1, 2))),
                    op(2, 3, Read(Some(2))),
                    op(4, 5, Read(Some(1))),
                ],
                Found::NoOrder,
            ),
            // A repeated value does not identify its writer.
            (
                vec![
                    op(0, 1, Write(1)),
                    op(2, 3, Write(2)),
                    lost(op(2, 3, Write(1))),
                    op(4, 5, Read(Some(2))),
                    op(6, 7, Read(Some(1))),
                ],
                Found::Order,
            ),
        ] {
            assert_eq!(search(&ops), found, "{ops:?}");
        }
    }
}
