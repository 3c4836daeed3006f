//! Read-only queries of one group's state. They are linearizable only if the [`Reader`] is.

mod cluster;
mod due;
mod find;
mod locks;
mod pending;
mod reconcile;
mod redrive;
mod registry;
mod shards;
mod shortfalls;

use std::ops::ControlFlow;

use bytes::Bytes;
use dolomedes_storage::{
    Result,
    codec::key::KeyReader,
    engine::{Family, Reader},
};

pub use self::{
    cluster::{ClusterInfo, NodeInfo, RemovedInfo, TokenInfo},
    find::Place,
    locks::{LockInfo, SessionInfo},
    pending::{PendingMessage, WaitingMessage},
    registry::{Events, Feed, KeyEntry, PastVersion, RegistryPage},
};
pub use self::{due::Outlook, shards::Outbox};
use super::{
    records::{Checkpoint, Clock, CompletionInfo, Dead, Done, Key, NamedQueue, Queue, Receipts, Record},
    rows::Rows,
    streams::Streams,
    tables::{Range, Table, Tables, parts, read_id},
    tick::removal,
};
use crate::command::{
    Consumer, Counters, Fence, LogTime, MessageId, QueueConfig, QueueId, QueueState, streams,
};

/// The state of one group.
pub struct State<'a> {
    reader: &'a dyn Reader,
    tables: Tables,
    /// See [`Self::at`].
    read_at: LogTime,
}

/// A queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueInfo {
    /// Its number.
    pub id: QueueId,
    /// Its name.
    pub name: String,
    /// Its rules.
    pub config: QueueConfig,
    /// The queue's state.
    pub state: QueueState,
    /// Its counters.
    pub counters: Counters,
    /// Keys that are not leased and have messages to process, due or not.
    pub waiting_keys: u64,
    /// Keys that are leased.
    pub leased_keys: u64,
    /// Keys at their budget.
    pub exhausted_keys: u64,
}

/// A key of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyInfo {
    /// The key.
    pub key: Bytes,
    /// Its ready messages; those of an exhausted key count as dead in the queue's counters.
    pub ready: u64,
    /// Its delayed messages.
    pub delayed: u64,
    /// Its leased messages.
    pub leased: u64,
    /// Time until it may be leased again, from log time.
    pub hold_ms: u64,
    /// Minimum delay between two uses of the key.
    pub delay_ms: u64,
    /// The lease on a key.
    pub lease: Option<LeaseInfo>,
    /// Units charged to it.
    pub units: u64,
    /// Bytes charged to it.
    pub bytes: u64,
    /// Whether it is at its budget.
    pub exhausted: bool,
}

/// A lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseInfo {
    /// The leased key.
    pub key: Bytes,
    /// Its owner.
    pub consumer: Consumer,
    /// The fencing token.
    pub fence: Fence,
    /// Log time of its expiry.
    pub expires_at: LogTime,
    /// Messages under it.
    pub leased: u64,
}

/// A dead letter. Messages of a key with an exhausted budget are not included; see [`KeyInfo::exhausted`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// Its identity.
    pub id: MessageId,
    /// Its key.
    pub key: Bytes,
    /// Why it became a dead letter; `lost` if its leases were lost too often.
    pub reason: String,
    /// Log time at which it became a dead letter.
    pub at: LogTime,
    /// Deliveries.
    pub attempts: u32,
    /// 0 to 9.
    pub priority: u8,
    /// The payload.
    pub payload: Bytes,
}

/// A retained completed message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DoneMessage {
    /// Its identity.
    pub id: MessageId,
    /// Its key.
    pub key: Bytes,
    /// Log time at which it was completed.
    pub at: LogTime,
    /// Units charged.
    pub units: u32,
    /// Bytes charged.
    pub bytes: u64,
    /// Deliveries.
    pub attempts: u32,
    /// 0 to 9.
    pub priority: u8,
    /// The payload.
    pub payload: Bytes,
}

/// A checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointInfo {
    /// Rises by one with each write.
    pub version: u64,
    /// The oldest version that is kept.
    pub oldest: u64,
    /// Log time of the write.
    pub at: LogTime,
    /// Its value.
    pub value: Bytes,
}

/// A worker and its receipts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerInfo {
    /// Its newest incarnation.
    pub consumer: Consumer,
    /// Every result with a sequence number up to this one was decided.
    pub judged_upto: u64,
    /// Receipts up to this one are forgotten.
    pub released_upto: u64,
    /// Results above it that were refused, ascending.
    pub refused: Vec<u64>,
}

impl<'a> State<'a> {
    /// The state of `generation` of `group` in `reader`.
    pub fn new(reader: &'a dyn Reader, group: u32, generation: u64) -> Self {
        Self { reader, tables: Tables::new(group, generation), read_at: 0 }
    }

    /// Counts holds and delays from the log time `now`. Otherwise they count from the newest entry, which may be a minute old.
    pub fn at(self, now: LogTime) -> Self {
        Self { read_at: now, ..self }
    }

    /// The time that [`Self::at`] has set, or that of the newest entry if that is later.
    pub fn now(&self) -> Result<LogTime> {
        Ok(self.log_time()?.max(self.read_at))
    }

    fn record<R: Record>(&self, row: &[u8]) -> Result<Option<R>> {
        self.reader.get(Family::State, row)?.map(|bytes| R::decode(&bytes)).transpose()
    }

    fn list<T>(
        &self,
        (from, to): Range,
        limit: usize,
        mut read: impl FnMut(KeyReader<'_>, Vec<u8>) -> Result<T>,
    ) -> Result<Vec<T>> {
        let (mut items, mut damage) = (Vec::new(), None);
        if limit == 0 {
            return Ok(items);
        }
        self.reader.scan(Family::State, &from, &to, &mut |row, value| {
            match read(parts(row), value.to_vec()) {
                Ok(item) => items.push(item),
                Err(error) => damage = Some(error),
            }
            if damage.is_some() || items.len() == limit {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        damage.map_or(Ok(items), Err)
    }

    /// Log time of the newest entry that was applied.
    pub fn log_time(&self) -> Result<LogTime> {
        Ok(self.record::<Clock>(&self.tables.clock())?.unwrap_or_default().now)
    }

    /// Runs operations on streams. Their writes are discarded.
    pub fn streams(&self, batch: &streams::Batch) -> Result<streams::Outcomes> {
        Ok(Streams::run(&mut Rows::new(self.reader), self.tables, self.now()?, batch)?.0)
    }

    /// The entries of the first `limit` streams.
    pub fn stream_entries(&self, limit: usize) -> Result<u64> {
        let length =
            |_: KeyReader<'_>, row: Vec<u8>| Ok(super::streams::decode::<streams::Stream>(&row)?.length);
        Ok(self.list(self.tables.all(Table::Stream), limit, length)?.iter().sum())
    }

    /// The queue that has this name.
    pub fn queue_by_name(&self, name: &str) -> Result<Option<QueueId>> {
        let found = self.record::<NamedQueue>(&self.tables.named(Table::Name, name))?;
        Ok(found.map(|NamedQueue(id)| id))
    }

    /// A queue.
    pub fn queue(&self, id: QueueId) -> Result<Option<QueueInfo>> {
        let found = self.record::<Queue>(&self.tables.of_queue(Table::Queue, id))?;
        Ok(found.map(|queue| queue_info(id, queue)))
    }

    /// The state of a queue's rounds, if they are enabled.
    pub fn rounds(&self, id: QueueId) -> Result<Option<crate::command::rounds::Rounds>> {
        Ok(self.record::<Queue>(&self.tables.of_queue(Table::Queue, id))?.and_then(shards::rounds_of))
    }

    /// Visits the payload of every ready, leased and delayed message.
    pub fn for_each_queued(&self, id: QueueId, mut visit: impl FnMut(Bytes)) -> Result<()> {
        for table in [Table::Message, Table::Delayed] {
            self.list(self.tables.all_of_queue(table, id), usize::MAX, |_, value| {
                super::records::Stored::decode(value).map(|message| visit(message.payload))
            })?;
        }
        Ok(())
    }

    /// Whether completed messages have passed their retention at `now` and await removal by a
    /// [`Tick`](crate::command::Command::Tick).
    pub fn has_outlived(&self, now: LogTime) -> Result<bool> {
        let queues =
            self.list(self.tables.all(Table::Queue), usize::MAX, |_, value| Queue::decode(&value))?;
        let over = |queue: &Queue| {
            queue.expiring_from().is_some_and(|from| removal(from, queue.config.retention_ms) <= now)
        };
        Ok(queues.iter().any(over))
    }

    /// The queue's opaque user data.
    pub fn spec(&self, id: QueueId) -> Result<Option<Bytes>> {
        let found = self.reader.get(Family::State, &self.tables.of_queue(Table::Spec, id))?;
        Ok(found.map(Bytes::from))
    }

    /// All queues, the oldest first.
    pub fn queues(&self) -> Result<Vec<QueueInfo>> {
        self.list(self.tables.all(Table::Queue), usize::MAX, |mut parts, value| {
            Ok(queue_info(parts.u64()?, Queue::decode(&value)?))
        })
    }

    /// The queues whose names begin with `prefix`, by name, at most this many.
    pub fn queues_named(&self, prefix: &str, limit: usize) -> Result<Vec<QueueInfo>> {
        let range = self.tables.keyed_under(Table::Name, prefix.as_bytes());
        let found = self.list(range, limit, |_, value| NamedQueue::decode(&value))?;
        let mut queues = Vec::with_capacity(found.len());
        for NamedQueue(id) in found {
            queues.extend(self.queue(id)?);
        }
        Ok(queues)
    }

    /// A key of a queue.
    pub fn key(&self, queue: QueueId, key: &[u8]) -> Result<Option<KeyInfo>> {
        let now = self.now()?;
        let found = self.record::<Key>(&self.tables.of_key(Table::Key, queue, key))?;
        Ok(found.map(|record| key_info(Bytes::copy_from_slice(key), record, now)))
    }

    /// The keys of a queue that follow `after`, by their bytes, at most `limit`.
    pub fn keys(&self, queue: QueueId, after: Option<&[u8]>, limit: usize) -> Result<Vec<KeyInfo>> {
        let now = self.now()?;
        let mut range = self.tables.all_of_queue(Table::Key, queue);
        if let Some(after) = after {
            range.0 = behind(self.tables.of_key(Table::Key, queue, after));
        }
        self.list(range, limit, |mut parts, value| {
            parts.u64()?;
            Ok(key_info(parts.bytes()?.into(), Key::decode(&value)?, now))
        })
    }

    /// The ready messages of exhausted keys, which the counters include in `dead`. Reads one row for each such key.
    pub fn over_key_budget(&self, queue: QueueId) -> Result<u64> {
        let mut sum = 0_u64;
        self.list(self.tables.all_of_queue(Table::Exhausted, queue), usize::MAX, |mut parts, _| {
            parts.u64()?;
            let key = self.record::<Key>(&self.tables.of_key(Table::Key, queue, &parts.bytes()?))?;
            sum = sum.saturating_add(key.map_or(0, |key| key.ready));
            Ok(())
        })?;
        Ok(sum)
    }

    /// Keys with ready messages that cannot be leased for at least `min_hold_ms`, with their holds, the shortest first.
    pub fn held_keys(&self, queue: QueueId, min_hold_ms: u64, limit: usize) -> Result<Vec<(Bytes, u64)>> {
        let now = self.now()?;
        let range = self.tables.times(Table::Schedule, queue, now.saturating_add(min_hold_ms), LogTime::MAX);
        self.list(range, limit, |mut parts, _| {
            parts.u64()?;
            let due = parts.u64()?;
            Ok((parts.bytes()?.into(), due.saturating_sub(now)))
        })
    }

    /// The host state from a key's last owner.
    pub fn note(&self, queue: QueueId, key: &[u8]) -> Result<Option<Bytes>> {
        let found = self.reader.get(Family::State, &self.tables.of_key(Table::Note, queue, key))?;
        Ok(found.map(Bytes::from))
    }

    /// Up to `limit` leases following `after` (expiry, key), in that order.
    pub fn leases(
        &self,
        queue: QueueId,
        after: Option<(LogTime, &[u8])>,
        limit: usize,
    ) -> Result<Vec<LeaseInfo>> {
        let mut range = self.tables.all_of_queue(Table::Expiry, queue);
        if let Some((at, key)) = after {
            range.0 = behind(self.tables.timed_key(Table::Expiry, queue, at, key));
        }
        let keys = self.list(range, limit, |mut parts, _| {
            parts.u64()?;
            parts.u64()?;
            Ok(Bytes::from(parts.bytes()?))
        })?;
        let found = keys.into_iter().map(|key| {
            let record = self.record::<Key>(&self.tables.of_key(Table::Key, queue, &key))?;
            Ok(record.and_then(|record| lease_info(&key, &record)))
        });
        found.filter_map(Result::transpose).collect()
    }

    /// The dead letters of a queue that follow `after`, the oldest messages first, at most `limit`.
    pub fn dead_letters(
        &self,
        queue: QueueId,
        after: Option<MessageId>,
        limit: usize,
    ) -> Result<Vec<DeadLetter>> {
        let mut range = self.tables.all_of_queue(Table::Dead, queue);
        if let Some(after) = after {
            range.0 = behind(self.tables.dead(queue, after));
        }
        self.list(range, limit, |mut parts, value| {
            parts.u64()?;
            let id = read_id(&mut parts)?;
            let Dead { key, reason, at, message, .. } = Dead::decode(value)?;
            let (attempts, priority, payload) = (message.attempts, message.priority, message.payload);
            Ok(DeadLetter { id, key, reason, at, attempts, priority, payload })
        })
    }

    /// Up to `limit` retained completed messages following `after` (time, id), in that order.
    pub fn done_messages(
        &self,
        queue: QueueId,
        after: Option<(LogTime, MessageId)>,
        limit: usize,
    ) -> Result<Vec<DoneMessage>> {
        let mut range = self.tables.all_of_queue(Table::Done, queue);
        if let Some((at, id)) = after {
            range.0 = behind(self.tables.done(queue, at, id));
        }
        self.list(range, limit, |mut parts, value| {
            parts.u64()?;
            let (at, id) = (parts.u64()?, read_id(&mut parts)?);
            let Done { key, settled: CompletionInfo { units, bytes, .. }, message } = Done::decode(value)?;
            let (attempts, priority, payload) = (message.attempts, message.priority, message.payload);
            Ok(DoneMessage { id, key, at, units, bytes, attempts, priority, payload })
        })
    }

    /// A checkpoint.
    pub fn checkpoint(&self, name: &str) -> Result<Option<CheckpointInfo>> {
        let found = self.reader.get(Family::State, &self.tables.named(Table::Checkpoint, name))?;
        let found = found.map(Checkpoint::decode).transpose()?;
        Ok(found.map(checkpoint_info))
    }

    /// A worker that has ever attached.
    pub fn consumer(&self, node: u64) -> Result<Option<ConsumerInfo>> {
        let found = self.record::<Receipts>(&self.tables.consumer(node))?;
        Ok(found.map(|Receipts { epoch, judged_upto, released_upto, refused, .. }| ConsumerInfo {
            consumer: Consumer { node, epoch },
            judged_upto,
            released_upto,
            refused,
        }))
    }

    /// The sequence number up to which remote sinks have a worker's results.
    pub fn delivered_upto(&self, node: u64) -> Result<u64> {
        let found = self.record::<Receipts>(&self.tables.consumer(node))?;
        Ok(found.and_then(|receipts| receipts.delivered_upto).unwrap_or(0))
    }
}

/// The first key following `row`.
fn behind(mut row: Vec<u8>) -> Vec<u8> {
    row.push(0);
    row
}

fn checkpoint_info(checkpoint: Checkpoint) -> CheckpointInfo {
    let Checkpoint { version, oldest, at, value } = checkpoint;
    CheckpointInfo { version, oldest, at, value }
}

fn queue_info(id: QueueId, queue: Queue) -> QueueInfo {
    // A shard's seeds wait too, although they are not stored yet.
    let lacks_seeds = queue.shard.as_ref().is_some_and(|shard| !shard.is_seeded);
    let info = QueueInfo {
        id,
        name: queue.name,
        config: queue.config,
        state: queue.state,
        counters: queue.counters,
        waiting_keys: queue.schedule.count.max(lacks_seeds.into()),
        leased_keys: queue.expiry.count,
        exhausted_keys: queue.exhausted,
    };
    match &queue.head {
        Some(head) => info.with_totals(head),
        None => info,
    }
}

fn lease_info(key: &Bytes, record: &Key) -> Option<LeaseInfo> {
    let lease = record.lease?;
    Some(LeaseInfo {
        key: key.clone(),
        consumer: lease.consumer,
        fence: lease.fence,
        expires_at: lease.expires_at,
        leased: record.leased,
    })
}

fn key_info(key: Bytes, record: Key, now: LogTime) -> KeyInfo {
    KeyInfo {
        lease: lease_info(&key, &record),
        key,
        ready: record.ready,
        delayed: record.delayed,
        leased: record.leased,
        hold_ms: record.hold_until.saturating_sub(now),
        delay_ms: record.delay_ms,
        units: record.units,
        bytes: record.bytes,
        exhausted: record.exhausted,
    }
}
