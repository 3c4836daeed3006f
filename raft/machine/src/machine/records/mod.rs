//! Values of rows: the records and their bytes. Each starts with a version byte, and its fields are frozen with it.

mod cluster;
mod coordination;
mod leased;
mod shard;
mod tracked;

use bytes::Bytes;
use dolomedes_storage::{
    Error, Result,
    codec::{DecodeError, Decoder, Encoder},
};

use crate::{
    codec::{decode_config, decode_state, encode_config, encode_state},
    command::{
        Consumer, Counters, Fence, LogTime, MessageId, QueueConfig, QueueId, QueueState, rounds::Rounds,
        shards::Head,
    },
};

pub(super) use self::{
    cluster::{Cluster, Node, RemovedNode, Token, VotersRow},
    coordination::{
        Checkpoint, Client, GroupCounters, Holder, Item, Lock, NumberRow, PastCheckpoint, Session,
        decode_event, decode_key, encode_event, encode_key,
    },
    leased::{Delivery, Leased},
    shard::Shard,
    tracked::Tracked,
};

/// The first version of every kind of record, and for most the only one.
pub(super) const VERSION: u8 = 1;

/// Adds the purge count to queues, the lease's last use to keys, and the worker to completed and dead messages. Adds the
/// skipped numbers to the clock, only after `Command::SkipNumbers`.
pub(super) const VERSION_2: u8 = 2;

/// Adds the result's sequence number to completed and dead messages, only after `Command::Delivered`. Adds rounds to queues
/// and keys, only after `Command::SetRounds`.
pub(super) const VERSION_3: u8 = 3;
/// Only for a queue that is a head or a shard.
const VERSION_4: u8 = 4;

/// A value that is stored as a row.
pub(super) trait Record: Sized {
    fn encode(&self) -> Vec<u8>;
    fn decode(bytes: &[u8]) -> Result<Self>;

    /// Whether the record is empty and needs no row.
    fn is_void(&self) -> bool {
        false
    }

    /// Whether the record belongs to a lease, and so will be needed again soon.
    fn is_leased(&self) -> bool {
        false
    }
}

/// Starts reading a record of the kind `what`.
pub(super) fn open<'a>(what: &'static str, bytes: &'a [u8]) -> Result<Decoder<'a>> {
    let mut from = Decoder::new(what, bytes);
    match from.u8()? {
        VERSION => Ok(from),
        found => Err(Error::UnknownFormat { place: what.into(), found: found.into(), known: VERSION.into() }),
    }
}

/// Starts reading a record of the kind `what`, which has two versions.
pub(super) fn open_either<'a>(what: &'static str, bytes: &'a [u8]) -> Result<(u8, Decoder<'a>)> {
    open_upto(VERSION_2, what, bytes)
}

/// Starts reading a record of the kind `what`, in any version up to `newest`.
pub(super) fn open_upto<'a>(newest: u8, what: &'static str, bytes: &'a [u8]) -> Result<(u8, Decoder<'a>)> {
    let mut from = Decoder::new(what, bytes);
    match from.u8()? {
        version if (VERSION..=newest).contains(&version) => Ok((version, from)),
        found => Err(Error::UnknownFormat { place: what.into(), found: found.into(), known: newest.into() }),
    }
}

/// Log time and other group-wide values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Clock {
    /// Log time of the newest entry.
    pub(super) now: LogTime,
    /// How many queues there are.
    pub(super) queues: u64,
    /// The newest queue's id.
    pub(super) last_queue: u64,
    /// The highest version of any deleted checkpoint. New checkpoints start above it, so that no version is reused.
    pub(super) checkpoint_floor: u64,
    /// The numbers up to this one are not given out. It is 0 unless the group has been restored or rebuilt.
    pub(super) skipped: u64,
}

impl Record for Clock {
    fn encode(&self) -> Vec<u8> {
        let mut to = Encoder::versioned(if self.skipped == 0 { VERSION } else { VERSION_2 });
        to.uint(self.now).uint(self.queues).uint(self.last_queue).uint(self.checkpoint_floor);
        if self.skipped != 0 {
            to.uint(self.skipped);
        }
        to.finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        let (version, mut from) = open_either("clock record", bytes)?;
        let clock = Self {
            now: from.uint()?,
            queues: from.uint()?,
            last_queue: from.uint()?,
            checkpoint_floor: from.uint()?,
            skipped: if version >= VERSION_2 { from.uint()? } else { 0 },
        };
        from.finish()?;
        Ok(clock)
    }
}

/// The queue that has a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NamedQueue(pub(super) QueueId);

impl Record for NamedQueue {
    fn encode(&self) -> Vec<u8> {
        let mut to = Encoder::versioned(VERSION);
        to.uint(self.0);
        to.finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        let mut from = open("name of a queue", bytes)?;
        let queue = from.uint()?;
        from.finish()?;
        Ok(Self(queue))
    }
}

/// The row count of a time-ordered table, and a lower bound on its times that lets scans skip tombstones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Timeline {
    pub(super) count: u64,
    pub(super) from: LogTime,
}

impl Timeline {
    pub(super) fn added(&mut self, at: LogTime) {
        self.from = if self.count == 0 { at } else { self.from.min(at) };
        self.count = self.count.saturating_add(1);
    }

    pub(super) fn removed(&mut self) -> Result<()> {
        take(&mut self.count, 1, "rows by time")
    }

    fn encode(self, to: &mut Encoder) {
        to.uint(self.count).uint(self.from);
    }

    fn decode(from: &mut Decoder<'_>) -> Result<Self> {
        Ok(Self { count: from.uint()?, from: from.uint()? })
    }
}

/// Subtracts `by` from a counter. An underflow means that the rows are corrupt.
pub(super) fn take(count: &mut u64, by: u64, what: &'static str) -> Result<()> {
    *count =
        count.checked_sub(by).ok_or_else(|| Error::corrupt(what, "the counter would become negative"))?;
    Ok(())
}

/// A queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Queue {
    pub(super) name: String,
    pub(super) config: QueueConfig,
    pub(super) state: QueueState,
    pub(super) counters: Counters,
    pub(super) schedule: Timeline,
    pub(super) delayed: Timeline,
    /// Leases by expiry.
    pub(super) expiry: Timeline,
    /// A lower bound on the times of retained completed messages, or `None` if there are none.
    pub(super) done_from: Option<LogTime>,
    /// How many keys are at their budget.
    pub(super) exhausted: u64,
    /// After a change of key budgets: the last exhausted key that was rechecked, or empty at the start.
    pub(super) review: Option<Bytes>,
    pub(super) rounds: Option<Rounds>,
    /// At most one of these two is set, and then `rounds` is too.
    pub(super) head: Option<Box<Head>>,
    pub(super) shard: Option<Box<Shard>>,
}

/// The row of a value that is a prost message.
pub(super) fn to_row(value: &impl prost::Message) -> Vec<u8> {
    [vec![VERSION], value.encode_to_vec()].concat()
}

/// The inverse of [`to_row`].
pub(super) fn from_row<T: prost::Message + Default>(row: &[u8]) -> Result<T> {
    let what = std::any::type_name::<T>();
    open(what, row)?;
    T::decode(row.get(1..).unwrap_or_default()).map_err(|error| Error::corrupt(what, error.to_string()))
}

impl Queue {
    pub(super) fn new(name: String, config: QueueConfig) -> Self {
        Self {
            name,
            config,
            state: QueueState::Running,
            counters: Counters::default(),
            schedule: Timeline::default(),
            delayed: Timeline::default(),
            expiry: Timeline::default(),
            done_from: None,
            exhausted: 0,
            review: None,
            rounds: None,
            head: None,
            shard: None,
        }
    }

    pub(super) fn round(&self) -> u64 {
        self.rounds.as_ref().map_or(0, |rounds| rounds.round)
    }

    /// `None` unless the queue is reconciled.
    pub(super) fn backlog(&mut self) -> Option<&mut crate::command::reconcile::Backlog> {
        self.rounds.as_mut()?.backlog.as_mut()
    }

    /// The units and bytes that count against the budgets.
    pub(super) fn spent(&self) -> (u64, u64) {
        let (units, bytes) = self.rounds.as_ref().map_or((0, 0), |it| (it.units_before, it.bytes_before));
        (self.counters.units.saturating_sub(units), self.counters.bytes.saturating_sub(bytes))
    }

    pub(super) fn is_at_budget(&self) -> bool {
        let (units, bytes) = self.spent();
        self.config.unit_budget.is_some_and(|budget| units >= budget)
            || self.config.byte_budget.is_some_and(|budget| bytes >= budget)
    }

    /// The time from which completed messages are deleted after their retention. With rounds, they never are.
    pub(super) fn expiring_from(&self) -> Option<LogTime> {
        self.done_from.filter(|_| self.rounds.is_none())
    }

    /// The latest due time that a shard may act on. A message that is due later was visited in this round, so it waits until
    /// the head starts the next.
    pub(super) fn due_limit(&self) -> LogTime {
        let rounds = self.rounds.as_ref().filter(|_| self.shard.is_some());
        let next_round = rounds.and_then(|rounds| Some(rounds.began.saturating_add(rounds.schedule?.min_ms)));
        next_round.map_or(LogTime::MAX, |next| next.saturating_sub(1))
    }

    /// Messages that are still to be completed.
    pub(super) fn live(&self) -> u64 {
        self.counters.ready.saturating_add(self.counters.delayed).saturating_add(self.counters.leased)
    }
}

impl Record for Queue {
    fn encode(&self) -> Vec<u8> {
        let is_sharded = self.head.is_some() || self.shard.is_some();
        let mut to = Encoder::versioned(match self.rounds {
            None => VERSION_2,
            Some(_) if is_sharded => VERSION_4,
            Some(_) => VERSION_3,
        });
        to.str(&self.name);
        encode_config(&mut to, &self.config);
        to.u8(encode_state(self.state));
        let c = &self.counters;
        for count in [
            c.accepted,
            c.duplicates,
            c.ready,
            c.delayed,
            c.leased,
            c.done,
            c.dead,
            c.retries,
            c.lost,
            c.units,
            c.bytes,
            c.keys,
        ] {
            to.uint(count);
        }
        for timeline in [self.schedule, self.delayed, self.expiry] {
            timeline.encode(&mut to);
        }
        to.option(self.done_from, |to, at| _ = to.uint(at)).uint(self.exhausted);
        to.option(self.review.as_ref(), |to, key| _ = to.bytes(key));
        to.uint(c.purged);
        if let Some(rounds) = &self.rounds {
            to.bytes(&prost::Message::encode_to_vec(rounds));
            if is_sharded {
                to.option(self.head.as_ref(), |to, head| _ = to.bytes(&prost::Message::encode_to_vec(head)));
                to.option(self.shard.as_ref(), |to, shard| {
                    _ = to.bytes(&prost::Message::encode_to_vec(shard))
                });
            }
        }
        to.finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        let (version, mut from) = open_upto(VERSION_4, "queue record", bytes)?;
        let mut queue = Self {
            name: from.str()?.to_owned(),
            config: decode_config(&mut from)?,
            state: decode_state(&mut from)?,
            counters: Counters {
                accepted: from.uint()?,
                duplicates: from.uint()?,
                ready: from.uint()?,
                delayed: from.uint()?,
                leased: from.uint()?,
                done: from.uint()?,
                dead: from.uint()?,
                retries: from.uint()?,
                lost: from.uint()?,
                units: from.uint()?,
                bytes: from.uint()?,
                keys: from.uint()?,
                purged: 0,
            },
            schedule: Timeline::decode(&mut from)?,
            delayed: Timeline::decode(&mut from)?,
            expiry: Timeline::decode(&mut from)?,
            done_from: from.option(Decoder::uint)?,
            exhausted: from.uint()?,
            review: from.option(|from| Ok(Bytes::copy_from_slice(from.bytes()?)))?,
            rounds: None,
            head: None,
            shard: None,
        };
        if version >= VERSION_2 {
            queue.counters.purged = from.uint()?;
        }
        if version >= VERSION_3 {
            queue.rounds = Some(nested(&mut from)?);
        }
        if version >= VERSION_4 {
            (queue.head, queue.shard) = (from.option(nested)?, from.option(nested)?);
        }
        from.finish()?;
        Ok(queue)
    }
}

fn nested<M: prost::Message + Default>(from: &mut Decoder<'_>) -> std::result::Result<M, DecodeError> {
    M::decode(from.bytes()?).map_err(|_| from.error("the state of its rounds or shards is unreadable"))
}

/// The lease on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lease {
    pub(super) consumer: Consumer,
    pub(super) fence: Fence,
    pub(super) expires_at: LogTime,
    /// When the lease was last granted, refilled or renewed.
    pub(super) used_at: LogTime,
    /// Whether to release the key with its last result.
    pub(super) release: bool,
}

/// A key of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Key {
    /// Messages that can be leased, or could if the key were not at its budget.
    pub(super) ready: u64,
    /// Rows in [`Table::Delayed`](super::tables::Table::Delayed).
    pub(super) delayed: u64,
    /// The number of messages in [`Leased`].
    pub(super) leased: u64,
    /// A lower bound on the ready rows (9 − priority, id), to skip tombstones.
    pub(super) ready_from: (u8, MessageId),
    /// The earliest time of the next lease.
    pub(super) hold_until: LogTime,
    pub(super) delay_ms: u64,
    /// Its time in the schedule. Set exactly if it is not leased, not exhausted and has ready messages.
    pub(super) due: Option<LogTime>,
    pub(super) lease: Option<Lease>,
    /// The latest fencing token, so that none is reused.
    pub(super) last_fence: Fence,
    pub(super) units: u64,
    pub(super) bytes: u64,
    /// It is at its budget: its ready messages count as dead.
    pub(super) exhausted: bool,
    /// Whether host state is stored.
    pub(super) noted: bool,
    /// The last round in which it was charged, and its units and bytes before that round.
    pub(super) before: (u64, u64, u64),
}

impl Key {
    /// An unused key.
    pub(super) fn new(delay_ms: u64) -> Self {
        Self {
            ready: 0,
            delayed: 0,
            leased: 0,
            ready_from: (0, MessageId { index: 0, ordinal: 0 }),
            hold_until: 0,
            delay_ms,
            due: None,
            lease: None,
            last_fence: 0,
            units: 0,
            bytes: 0,
            exhausted: false,
            noted: false,
            before: (0, 0, 0),
        }
    }

    /// The units and bytes that count against its budgets in `round`.
    pub(super) fn spent(&self, round: u64) -> (u64, u64) {
        match self.before {
            (charged, units, bytes) if charged == round => {
                (self.units.saturating_sub(units), self.bytes.saturating_sub(bytes))
            }
            _ => (0, 0),
        }
    }
}

impl Record for Key {
    fn is_leased(&self) -> bool {
        self.lease.is_some()
    }

    fn encode(&self) -> Vec<u8> {
        let mut to = Encoder::with_capacity(64);
        let (round, units, bytes) = self.before;
        to.u8(if round > 0 { VERSION_3 } else { VERSION_2 })
            .uint(self.ready)
            .uint(self.delayed)
            .uint(self.leased);
        to.u8(self.ready_from.0).uint(self.ready_from.1.index).uint(self.ready_from.1.ordinal.into());
        to.uint(self.hold_until).uint(self.delay_ms);
        to.option(self.due, |to, due| _ = to.uint(due));
        to.option(self.lease, |to, lease| {
            to.uint(lease.consumer.node).uint(lease.consumer.epoch).uint(lease.fence);
            to.uint(lease.expires_at).bool(lease.release).uint(lease.used_at);
        });
        to.uint(self.last_fence).uint(self.units).uint(self.bytes).bool(self.exhausted).bool(self.noted);
        if round > 0 {
            to.uint(round).uint(units).uint(bytes);
        }
        to.finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        let (version, mut from) = open_upto(VERSION_3, "key record", bytes)?;
        let key = Self {
            ready: from.uint()?,
            delayed: from.uint()?,
            leased: from.uint()?,
            ready_from: (from.u8()?, MessageId { index: from.uint()?, ordinal: from.uint32()? }),
            hold_until: from.uint()?,
            delay_ms: from.uint()?,
            due: from.option(Decoder::uint)?,
            lease: from.option(|from| {
                Ok(Lease {
                    consumer: Consumer { node: from.uint()?, epoch: from.uint()? },
                    fence: from.uint()?,
                    expires_at: from.uint()?,
                    release: from.bool()?,
                    used_at: if version >= VERSION_2 { from.uint()? } else { 0 },
                })
            })?,
            last_fence: from.uint()?,
            units: from.uint()?,
            bytes: from.uint()?,
            exhausted: from.bool()?,
            noted: from.bool()?,
            before: if version >= VERSION_3 { (from.uint()?, from.uint()?, from.uint()?) } else { (0, 0, 0) },
        };
        from.finish()?;
        Ok(key)
    }
}

/// A worker: its incarnation and the receipts kept for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Receipts {
    pub(super) epoch: u64,
    /// Every result with a sequence number up to this one was decided.
    pub(super) judged_upto: u64,
    /// Receipts up to this one are forgotten.
    pub(super) released_upto: u64,
    /// Refused results above `released_upto`, ascending.
    pub(super) refused: Vec<u64>,
    /// Results up to this one are safe outside the worker's node; `None` if the worker does not report that.
    pub(super) delivered_upto: Option<u64>,
}

impl Record for Receipts {
    fn encode(&self) -> Vec<u8> {
        let mut to = extended(VERSION, VERSION_2, self.delivered_upto);
        to.uint(self.epoch).uint(self.judged_upto).uint(self.released_upto);
        let mut before = 0;
        to.list(&self.refused, |to, &sequence| {
            to.uint(sequence.saturating_sub(before));
            before = sequence;
        });
        to.finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        let (version, mut from) = open_either("consumer record", bytes)?;
        let delivered_upto = (version == VERSION_2).then(|| from.uint()).transpose()?;
        let (epoch, judged_upto, released_upto) = (from.uint()?, from.uint()?, from.uint()?);
        let mut before = 0u64;
        let refused = from.list(|from| {
            before = before.checked_add(from.uint()?).ok_or_else(|| from.error("a sequence is too large"))?;
            Ok(before)
        })?;
        from.finish()?;
        Ok(Self { epoch, judged_upto, released_upto, refused, delivered_upto })
    }
}

/// A message, in whichever table it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) priority: u8,
    /// Deliveries.
    pub(super) attempts: u32,
    /// Deliveries that ended with a lost lease.
    pub(super) lost: u32,
    /// Deliveries that were released without having been tried.
    pub(super) free: u32,
    pub(super) payload: Bytes,
}

impl Stored {
    /// The number of failed attempts, assuming that the last delivery has ended.
    pub(super) fn failures(&self) -> u32 {
        self.attempts.saturating_sub(self.lost).saturating_sub(self.free)
    }

    /// Whether it has used up its attempts, assuming that the last delivery has ended.
    pub(super) fn is_spent(&self, config: &QueueConfig) -> bool {
        let lost = if config.is_strict { self.lost } else { 0 };
        self.failures().saturating_add(lost) >= config.max_attempts
    }

    /// Whether it may be what ends its consumers, and is on its last attempt. Delivered alone, it takes no other with it.
    pub(super) fn is_suspect(&self, config: &QueueConfig) -> bool {
        config.is_strict && self.lost > 0 && self.is_spent(config)
    }

    fn write(&self, to: &mut Encoder) {
        to.u8(self.priority).uint(self.attempts.into()).uint(self.lost.into()).uint(self.free.into());
        to.raw(&self.payload);
    }

    /// Decodes it from `row`, starting at the position of `from`.
    fn read(row: &Bytes, from: &mut Decoder<'_>) -> Result<Self> {
        let (priority, attempts, lost, free) = (from.u8()?, from.uint32()?, from.uint32()?, from.uint32()?);
        let payload = row.slice(row.len() - from.remaining()..);
        Ok(Self { priority, attempts, lost, free, payload })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut to = Encoder::with_capacity(self.payload.len() + 20);
        to.u8(VERSION);
        self.write(&mut to);
        to.finish()
    }

    pub(super) fn decode(row: Vec<u8>) -> Result<Self> {
        let row = Bytes::from(row);
        Self::read(&row, &mut open("message record", &row)?)
    }
}

/// How a message ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CompletionInfo {
    /// The reporting worker. 0 in version 1 rows and for dead letters that the state machine created.
    pub(super) worker: u64,
    /// Units charged.
    pub(super) units: u32,
    /// Bytes charged.
    pub(super) bytes: u64,
    /// The result's sequence number, if its worker reports what it has delivered.
    pub(super) sequence: Option<u64>,
}

/// Begins a row of version `new` with `number`, or one of version `old` if there is none.
fn extended(old: u8, new: u8, number: Option<u64>) -> Encoder {
    let Some(number) = number else { return Encoder::versioned(old) };
    let mut to = Encoder::versioned(new);
    to.uint(number);
    to
}

/// Reads the version and the sequence number of a message that ended.
pub(super) fn open_settled<'a>(
    what: &'static str,
    bytes: &'a [u8],
) -> Result<(u8, Option<u64>, Decoder<'a>)> {
    let (version, mut from) = open_upto(VERSION_3, what, bytes)?;
    Ok((version, (version == VERSION_3).then(|| from.uint()).transpose()?, from))
}

/// A dead letter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Dead {
    pub(super) key: Bytes,
    pub(super) reason: String,
    pub(super) at: LogTime,
    pub(super) settled: CompletionInfo,
    pub(super) message: Stored,
}

impl Dead {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut to = extended(VERSION_2, VERSION_3, self.settled.sequence);
        to.bytes(&self.key).str(&self.reason).uint(self.at);
        to.uint(self.settled.worker).uint(self.settled.units.into()).uint(self.settled.bytes);
        self.message.write(&mut to);
        to.finish()
    }

    pub(super) fn decode(row: Vec<u8>) -> Result<Self> {
        let row = Bytes::from(row);
        let (version, sequence, mut from) = open_settled("dead letter", &row)?;
        let key = row.slice_ref(from.bytes()?);
        let (reason, at) = (from.str()?.to_owned(), from.uint()?);
        let settled = match version {
            VERSION => CompletionInfo::default(),
            _ => {
                CompletionInfo { worker: from.uint()?, units: from.uint32()?, bytes: from.uint()?, sequence }
            }
        };
        Ok(Self { key, reason, at, settled, message: Stored::read(&row, &mut from)? })
    }
}

/// A retained completed message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Done {
    pub(super) key: Bytes,
    pub(super) settled: CompletionInfo,
    pub(super) message: Stored,
}

impl Done {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut to = extended(VERSION_2, VERSION_3, self.settled.sequence);
        to.bytes(&self.key)
            .uint(self.settled.units.into())
            .uint(self.settled.bytes)
            .uint(self.settled.worker);
        self.message.write(&mut to);
        to.finish()
    }

    pub(super) fn decode(row: Vec<u8>) -> Result<Self> {
        let row = Bytes::from(row);
        let (version, sequence, mut from) = open_settled("completed message", &row)?;
        let key = row.slice_ref(from.bytes()?);
        let (units, bytes) = (from.uint32()?, from.uint()?);
        let worker = if version == VERSION { 0 } else { from.uint()? };
        let settled = CompletionInfo { worker, units, bytes, sequence };
        Ok(Self { key, settled, message: Stored::read(&row, &mut from)? })
    }
}
