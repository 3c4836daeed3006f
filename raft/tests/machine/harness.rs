//! Runs a state machine one entry at a time, and checks its invariants on the raw rows after each.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use bytes::Bytes;
use dolomedes_raft::{
    command::{Command, Entry, NewMessage, QueueConfig, QueueId, Reply, filtered_put::FilteredPut},
    machine::{
        Machine, Overlay, Records,
        read::{KeyInfo, PendingMessage, QueueInfo, State},
    },
};
use dolomedes_storage::{
    codec::key::KeyReader,
    engine::{Durability, Engine, Family, Reader},
    memory::MemoryEngine,
};

pub(super) const GROUP: u32 = 1;
pub(super) const GENERATION: u64 = 0;

/// Rules without any limit that matters.
pub(crate) fn config() -> QueueConfig {
    QueueConfig { max_attempts: 3, max_lost: 3, capacity: 1_000_000, ..QueueConfig::default() }
}

/// All rows of a family.
pub(super) fn dump(reader: &dyn Reader, family: Family) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    reader
        .scan(family, &[], &[0xff; 64], &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        })
        .unwrap();
    rows
}

/// A machine with its engine.
pub(super) struct Node {
    pub(super) engine: MemoryEngine,
    machine: Machine,
    records: Records,
    pub(super) index: u64,
}

impl Node {
    pub(super) fn new() -> Self {
        Self {
            engine: MemoryEngine::new(),
            machine: Machine::new(GROUP, GENERATION),
            records: Records::default(),
            index: 0,
        }
    }

    /// Applies `commands` as one entry and checks what must always hold.
    pub(super) fn apply(&mut self, stamp: u64, commands: Vec<Command>) -> Vec<Reply> {
        self.index += 1;
        let entry = Entry { stamp, commands };
        self.check_filtering(&entry);
        self.check_due(&entry);
        let mut overlay = Overlay::resume(&self.engine, std::mem::take(&mut self.records));
        let replies = self.machine.apply(&mut overlay, self.index, &entry).unwrap();
        let (batch, records) = overlay.finish();
        self.records = records;
        self.engine.write(batch, Durability::Buffered).unwrap();
        assert_eq!(replies.len(), entry.commands.len());
        check(&self.engine);
        replies
    }

    /// A put has the same reply and writes without the duplicates that a leader would remove.
    fn check_filtering(&self, entry: &Entry) {
        let [Command::Put { queue, messages }] = &entry.commands[..] else { return };
        let filtered = FilteredPut::command(*queue, messages.clone(), self.duplicates(*queue, messages));
        let outcome = |entry: &Entry| {
            let mut overlay = Overlay::new(&self.engine);
            (
                Machine::new(GROUP, GENERATION).apply(&mut overlay, self.index, entry).unwrap(),
                overlay.into_batch(),
            )
        };
        assert_eq!(
            outcome(&Entry { stamp: entry.stamp, commands: vec![filtered] }),
            outcome(entry),
            "{entry:?}"
        );
    }

    /// A claim that a leader would answer without the log has that reply in the log too. One that gets work was announced as due.
    fn check_due(&self, entry: &Entry) {
        let [claim @ Command::Claim { queue, .. }] = &entry.commands[..] else { return };
        let state = self.state().at(entry.stamp);
        let mut overlay = Overlay::new(&self.engine);
        let reply = Machine::new(GROUP, GENERATION).apply(&mut overlay, self.index, entry).unwrap().remove(0);
        if let Some(empty) = state.empty_claim(claim).unwrap() {
            assert_eq!(Reply::Claimed(empty), reply, "{entry:?}");
        }
        let outlook = state.outlooks("").unwrap().into_iter().find(|it| it.info.id == *queue);
        if let (Reply::Claimed(claimed), Some(outlook)) = (reply, outlook) {
            assert!(claimed.grants.is_empty() || outlook.due_ms == Some(0), "{outlook:?} before {entry:?}");
        }
    }

    pub(super) fn duplicates(&self, queue: QueueId, messages: &[NewMessage]) -> Vec<bool> {
        let filter = self.machine.seen_filter();
        filter.duplicates(&self.engine, queue, messages, &filter.candidates(queue, messages)).unwrap()
    }

    /// Applies one command.
    pub(super) fn run(&mut self, stamp: u64, command: Command) -> Reply {
        self.apply(stamp, vec![command]).remove(0)
    }

    pub(super) fn state(&self) -> State<'_> {
        State::new(&self.engine, GROUP, GENERATION)
    }

    pub(super) fn keys(&self, queue: QueueId) -> Vec<KeyInfo> {
        self.state().keys(queue, None, usize::MAX).unwrap()
    }
}

/// The bare rows of one queue, by the tags of their tables.
#[derive(Default)]
struct Tables {
    rows: BTreeMap<u8, Vec<Vec<u8>>>,
}

impl Tables {
    fn count(&self, tag: u8) -> u64 {
        self.rows.get(&tag).map_or(0, Vec::len) as u64
    }

    /// The rows of a table, with `read` applied to what follows the queue's number.
    fn read<T: Ord>(&self, tag: u8, read: impl Fn(KeyReader<'_>) -> T) -> BTreeSet<T> {
        let rows = self.rows.get(&tag).map_or_default(Vec::as_slice);
        rows.iter().map(|row| read(KeyReader::new(&row[21..]))).collect()
    }
}

const SCHEDULE: u8 = 7;
const MESSAGE: u8 = 8;
const DELAYED: u8 = 9;
const LEASED: u8 = 10;
const DEAD: u8 = 11;
const EXPIRY: u8 = 13;
const EXHAUSTED: u8 = 14;
const HELD: u8 = 16;

/// Checks the invariants of all queues in `reader`.
pub(super) fn check(reader: &dyn Reader) {
    let state = State::new(reader, GROUP, GENERATION);
    let mut tables: BTreeMap<QueueId, Tables> = BTreeMap::new();
    for (row, _) in dump(reader, Family::State) {
        if row.len() >= 21 && !matches!(row[12], 1 | 4 | 15 | 17..=36 | 46..) {
            let queue = u64::from_be_bytes(row[13..21].try_into().unwrap());
            tables.entry(queue).or_default().rows.entry(row[12]).or_default().push(row);
        }
    }
    let queues = state.queues().unwrap();
    assert_eq!(
        queues.iter().map(|queue| queue.id).collect::<Vec<_>>(),
        tables.keys().copied().collect::<Vec<_>>(),
        "rows are left of a queue that was dropped"
    );
    for queue in queues.into_iter().filter(|queue| !queue.is_head()) {
        check_pending(&state, &queue);
        check_queue(&queue, &state.keys(queue.id, None, usize::MAX).unwrap(), &tables[&queue.id]);
    }
}

/// Checks that paged and per-owner listings contain every leased message.
fn check_pending(state: &State<'_>, queue: &QueueInfo) {
    let all = state.pending(queue.id, None, usize::MAX).unwrap();
    assert_eq!(all.len() as u64, queue.counters.leased, "listed leased messages");
    let mut paged: Vec<PendingMessage> = Vec::new();
    let mut of_owners = Vec::new();
    while paged.len() < all.len() {
        let after = paged.last().map(|last| (&last.key[..], last.id));
        let page = state.pending(queue.id, after, 2).unwrap();
        assert!(!page.is_empty(), "a page is missing behind {after:?}");
        paged.extend(page);
    }
    assert_eq!(paged, all);
    for node in all.iter().map(|message| message.consumer.node).collect::<BTreeSet<_>>() {
        let mut own: Vec<PendingMessage> = Vec::new();
        loop {
            let after = own.last().map(|last| (&last.key[..], last.id));
            let page = state.pending_of(queue.id, node, after, 2).unwrap();
            let last = page.len() < 2;
            own.extend(page);
            if last {
                break;
            }
        }
        assert!(own.iter().all(|message| message.consumer.node == node));
        of_owners.extend(own);
    }
    of_owners.sort_by(|one, other| (&one.key, one.id).cmp(&(&other.key, other.id)));
    assert_eq!(of_owners, all, "leased messages by their owner");
}

fn check_queue(queue: &QueueInfo, keys: &[KeyInfo], tables: &Tables) {
    let c = &queue.counters;
    assert_eq!(
        c.accepted,
        c.ready + c.delayed + c.leased + c.done + c.dead + c.purged,
        "accepted messages are lost: {c:?}"
    );
    let back = keys.iter().filter(|key| key.exhausted).map(|key| key.ready).sum::<u64>();
    assert_eq!(tables.count(MESSAGE), c.ready + back + c.leased, "rows of ready and leased messages");
    assert_eq!(tables.count(DELAYED), c.delayed, "rows of delayed messages");
    let in_hands = keys.iter().filter(|key| key.leased > 0).count() as u64;
    assert_eq!(tables.count(LEASED), in_hands, "keys with leased messages");
    assert_eq!(tables.count(DEAD), c.dead - back, "rows of dead letters");
    assert_eq!(keys.len() as u64, c.keys, "rows of keys");
    for (what, of_keys, of_queue) in [
        ("ready", keys.iter().map(|key| key.ready).sum::<u64>(), c.ready + back),
        ("delayed", keys.iter().map(|key| key.delayed).sum(), c.delayed),
        ("leased", keys.iter().map(|key| key.leased).sum(), c.leased),
        ("units", keys.iter().map(|key| key.units).sum(), c.units),
        ("bytes", keys.iter().map(|key| key.bytes).sum(), c.bytes),
    ] {
        assert_eq!(of_keys, of_queue, "{what} messages of keys and of their queue");
    }

    let waiting = keys.iter().filter(|key| key.lease.is_none() && !key.exhausted && key.ready > 0);
    let waiting: BTreeSet<Bytes> = waiting.map(|key| key.key.clone()).collect();
    let scheduled = tables.read(SCHEDULE, |mut parts| {
        parts.u64().unwrap();
        Bytes::from(parts.bytes().unwrap())
    });
    assert_eq!(scheduled, waiting, "keys in the schedule");
    assert_eq!(tables.count(SCHEDULE), waiting.len() as u64, "a key is in the schedule twice");
    // The missing seeds of a shard count as a key.
    assert!(
        queue.waiting_keys == waiting.len() as u64 || queue.name.contains('#') && queue.waiting_keys == 1
    );

    let leases = || keys.iter().filter_map(|key| key.lease.as_ref());
    let ends: BTreeSet<_> = leases().map(|lease| (lease.expires_at, lease.key.clone())).collect();
    let rows = tables.read(EXPIRY, |mut parts| (parts.u64().unwrap(), Bytes::from(parts.bytes().unwrap())));
    assert_eq!(rows, ends, "leases by their end");
    let owners: BTreeSet<_> = leases().map(|lease| (lease.consumer.node, lease.key.clone())).collect();
    let rows = tables.read(HELD, |mut parts| (parts.u64().unwrap(), Bytes::from(parts.bytes().unwrap())));
    assert_eq!(rows, owners, "leases by their owner");
    assert_eq!(queue.leased_keys, leases().count() as u64);
    for key in keys {
        assert!(key.leased == 0 || key.lease.is_some(), "messages are leased of a key that is not: {key:?}");
    }

    let exhausted: BTreeSet<_> = keys.iter().filter(|key| key.exhausted).map(|key| key.key.clone()).collect();
    let rows = tables.read(EXHAUSTED, |mut parts| Bytes::from(parts.bytes().unwrap()));
    assert_eq!(rows, exhausted, "exhausted keys");
    assert_eq!(queue.exhausted_keys, exhausted.len() as u64);
}
