//! The tables, and the layout and order of their row keys. Values are in [`super::records`].
//!
//! Every key of [`Family::State`] starts with group (u32), generation (u64) and the table's tag (u8); every key of
//! [`Family::Seen`] with group, generation, queue (u64). Tags are frozen; integers are big endian, byte strings escaped
//! ([`dolomedes_storage::codec::key`]).
//!
//! The schedule orders keys by due time, so a host with a million URLs cannot starve others. One small row per key lists its
//! leased messages, so leasing rewrites no payloads.
//!
//! [`Family::State`]: dolomedes_storage::engine::Family::State
//! [`Family::Seen`]: dolomedes_storage::engine::Family::Seen

use dolomedes_storage::codec::{
    DecodeError,
    key::{KeyBuilder, KeyReader, successor},
};

use crate::command::{LogTime, MessageId, QueueId};

/// A table of the machine. Those that belong to a queue have the queue's id next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(super) enum Table {
    /// () → log time and other facts of the whole group.
    Clock = 1,
    /// queue → rules, state, counters.
    Queue = 2,
    /// queue → its user's description.
    Spec = 3,
    /// name → queue.
    Name = 4,
    /// queue, key → the key's record.
    Key = 5,
    /// queue, key → host state.
    Note = 6,
    /// queue, due, key: leasable keys by due time.
    Schedule = 7,
    /// queue, key, 9 − priority, message → message that is ready or leased.
    Message = 8,
    /// queue, due, key, message → message.
    Delayed = 9,
    /// queue, key → which of its messages are leased.
    Leased = 10,
    /// queue, message → dead letter.
    Dead = 11,
    /// queue, time, message → retained completed message.
    Done = 12,
    /// queue, end of the lease, key.
    Expiry = 13,
    /// queue, key: keys at their budget.
    Exhausted = 14,
    /// node → incarnation and receipts.
    Consumer = 15,
    /// queue, node, key: leases by their owner.
    Held = 16,
    /// name → version and value.
    Checkpoint = 17,
    /// session → TTL and expiry.
    Session = 18,
    /// end, session.
    SessionEnd = 19,
    /// session, kind, name → an item that the session owns.
    SessionItem = 20,
    /// name → holder and wait queue.
    Lock = 21,
    /// lock, ticket → session.
    Waiter = 22,
    /// key of the registry → revision and value.
    Registry = 23,
    /// revision → event.
    Event = 24,
    /// name, version → earlier version of a checkpoint.
    History = 25,
    /// client → idempotency window.
    Client = 26,
    /// next expiry check, client.
    ClientEnd = 27,
    /// client, sequence → reply.
    Remembered = 28,
    /// () → counters for tables 18 and above.
    GroupCounters = 29,
    /// () → the cluster's id and map.
    Cluster = 30,
    /// node → a node.
    Node = 31,
    /// uuid → node.
    NodeUuid = 32,
    /// node → tombstone.
    RemovedNode = 33,
    /// hash → a token.
    Token = 34,
    /// group → the nodes that should vote.
    Voters = 35,
    /// cluster id → the record of its certificate authority. With the id, a restore by a release that does not know this
    /// table leaves no record for the new cluster.
    Authority = 36,
    /// queue, fingerprint → what is known about a message of a queue with rounds.
    Tracked = 37,
    /// queue, due, fingerprint: ended messages by the time of their next visit.
    Due = 38,
    /// queue, hash of an item's key → the message that has claimed it.
    ItemKey = 39,
    /// () → placement mode, zones, and the parts of a restore.
    Placement = 40,
    /// queue, receiving shard, sequence number → batch.
    Outbox = 41,
    /// queue, [period](super::shortfalls), kind, fingerprint → shortfall.
    Shortfall = 42,
    /// queue, period, kind → how many of those rows there are.
    ShortfallCount = 43,
    /// queue, fingerprint → the inventories of a page.
    Inventory = 44,
    /// queue → the result of the last reconciliation, and the lease of the next.
    Reconciliation = 45,
    /// hash, key → a stream.
    Stream = 46,
    /// () → the last number of a stream or consumer group.
    StreamNumber = 47,
    /// stream, last id → a run of entries.
    StreamRun = 48,
    /// stream, name → a consumer group.
    StreamGroup = 49,
    /// stream, group, name → a consumer.
    StreamConsumer = 50,
    /// stream, group, id → the delivery of a pending entry.
    StreamPending = 51,
    /// stream, group, consumer, id: pending entries by their owner.
    StreamOwned = 52,
    /// name → a producer's mark.
    StreamMark = 53,
}

impl Table {
    /// The tables whose rows belong to one queue, all that [`Command::DropQueue`](crate::command::Command::DropQueue)
    /// removes.
    pub(super) const OF_QUEUE: [Table; 21] = [
        Table::Queue,
        Table::Spec,
        Table::Key,
        Table::Note,
        Table::Schedule,
        Table::Message,
        Table::Delayed,
        Table::Leased,
        Table::Dead,
        Table::Done,
        Table::Expiry,
        Table::Exhausted,
        Table::Held,
        Table::Tracked,
        Table::Due,
        Table::ItemKey,
        Table::Outbox,
        Table::Shortfall,
        Table::ShortfallCount,
        Table::Inventory,
        Table::Reconciliation,
    ];

    /// The tables whose keys start with the number of a stream.
    pub(super) const OF_STREAM: [Table; 5] = [
        Table::StreamRun,
        Table::StreamGroup,
        Table::StreamConsumer,
        Table::StreamPending,
        Table::StreamOwned,
    ];
}

/// A range of keys, `[from, to)`.
pub(super) type Range = (Vec<u8>, Vec<u8>);

/// Builds the keys of one generation of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tables {
    group: u32,
    generation: u64,
}

/// Bytes before a table's own parts of a key.
const PREFIX: usize = 4 + 8 + 1;

/// Reads the parts after the prefix of a key of [`Family::State`](dolomedes_storage::engine::Family::State).
pub(super) fn parts(key: &[u8]) -> KeyReader<'_> {
    KeyReader::new(key.get(PREFIX..).unwrap_or_default())
}

/// Reads a message's identity.
pub(super) fn read_id(parts: &mut KeyReader<'_>) -> Result<MessageId, DecodeError> {
    Ok(MessageId { index: parts.u64()?, ordinal: parts.u32()? })
}

/// Everything that starts with `prefix`.
pub(super) fn under(prefix: Vec<u8>) -> Range {
    // A prefix starts with a group's number, so in practice it is never all 0xff. If it were, no key would be above it.
    let to = successor(&prefix).unwrap_or_else(|| vec![0xff; prefix.len() + 1]);
    (prefix, to)
}

impl Tables {
    pub(super) fn new(group: u32, generation: u64) -> Self {
        Self { group, generation }
    }

    pub(super) fn start(&self, table: Table) -> KeyBuilder {
        KeyBuilder::new().u32(self.group).u64(self.generation).u8(table as u8)
    }

    pub(super) fn clock(&self) -> Vec<u8> {
        self.start(Table::Clock).build()
    }

    /// The row of a table with one row per queue.
    pub(super) fn of_queue(&self, table: Table, queue: QueueId) -> Vec<u8> {
        self.start(table).u64(queue).build()
    }

    /// All rows of `table`.
    pub(super) fn all(&self, table: Table) -> Range {
        under(self.start(table).build())
    }

    /// All rows of `table` that belong to `queue`.
    pub(super) fn all_of_queue(&self, table: Table, queue: QueueId) -> Range {
        under(self.of_queue(table, queue))
    }

    /// The first key after the row of a queue's table that ends with `tail`.
    pub(super) fn behind(&self, table: Table, queue: QueueId, tail: &[u8]) -> Vec<u8> {
        let mut row = self.of_queue(table, queue);
        row.extend_from_slice(tail);
        row.push(0);
        row
    }

    /// The row of a table with one row per name.
    pub(super) fn named(&self, table: Table, name: &str) -> Vec<u8> {
        self.start(table).bytes(name.as_bytes()).build()
    }

    /// The row of a table with one row per key of a queue.
    pub(super) fn of_key(&self, table: Table, queue: QueueId, key: &[u8]) -> Vec<u8> {
        self.start(table).u64(queue).bytes(key).build()
    }

    /// A row of [`Table::Schedule`], [`Table::Expiry`] or [`Table::ShortfallCount`].
    pub(super) fn timed_key(&self, table: Table, queue: QueueId, at: LogTime, key: &[u8]) -> Vec<u8> {
        self.start(table).u64(queue).u64(at).bytes(key).build()
    }

    /// The rows of a table of times from `from` up to and including `upto`.
    pub(super) fn times(&self, table: Table, queue: QueueId, from: LogTime, upto: LogTime) -> Range {
        let to = match upto.checked_add(1) {
            Some(end) => self.start(table).u64(queue).u64(end).build(),
            None => self.all_of_queue(table, queue).1,
        };
        (self.start(table).u64(queue).u64(from).build(), to)
    }

    pub(super) fn message(&self, queue: QueueId, key: &[u8], priority: u8, id: MessageId) -> Vec<u8> {
        let key = self.start(Table::Message).u64(queue).bytes(key);
        key.u8(9u8.saturating_sub(priority)).u64(id.index).u32(id.ordinal).build()
    }

    pub(super) fn delayed(&self, queue: QueueId, due: LogTime, key: &[u8], id: MessageId) -> Vec<u8> {
        self.start(Table::Delayed).u64(queue).u64(due).bytes(key).u64(id.index).u32(id.ordinal).build()
    }

    pub(super) fn dead(&self, queue: QueueId, id: MessageId) -> Vec<u8> {
        self.start(Table::Dead).u64(queue).u64(id.index).u32(id.ordinal).build()
    }

    pub(super) fn done(&self, queue: QueueId, at: LogTime, id: MessageId) -> Vec<u8> {
        self.start(Table::Done).u64(queue).u64(at).u64(id.index).u32(id.ordinal).build()
    }

    pub(super) fn tracked(&self, queue: QueueId, fingerprint: u128) -> Vec<u8> {
        self.start(Table::Tracked).u64(queue).u128(fingerprint).build()
    }

    pub(super) fn inventory(&self, queue: QueueId, fingerprint: u128) -> Vec<u8> {
        self.start(Table::Inventory).u64(queue).u128(fingerprint).build()
    }

    pub(super) fn item_key(&self, queue: QueueId, key: u128) -> Vec<u8> {
        self.start(Table::ItemKey).u64(queue).u128(key).build()
    }

    pub(super) fn shortfall(&self, queue: QueueId, period: u64, kind: &str, subject: u128) -> Vec<u8> {
        self.start(Table::Shortfall).u64(queue).u64(period).bytes(kind.as_bytes()).u128(subject).build()
    }

    pub(super) fn due(&self, queue: QueueId, at: LogTime, fingerprint: u128) -> Vec<u8> {
        self.start(Table::Due).u64(queue).u64(at).u128(fingerprint).build()
    }

    pub(super) fn outbox(&self, queue: QueueId, to: u32, sequence: u64) -> Vec<u8> {
        self.start(Table::Outbox).u64(queue).u32(to).u64(sequence).build()
    }

    /// The batches for one shard that follow `after`, up to and including `upto`.
    pub(super) fn batches(&self, queue: QueueId, to: u32, after: u64, upto: u64) -> Range {
        (self.outbox(queue, to, after.saturating_add(1)), self.outbox(queue, to, upto.saturating_add(1)))
    }

    pub(super) fn consumer(&self, node: u64) -> Vec<u8> {
        self.start(Table::Consumer).u64(node).build()
    }

    pub(super) fn held(&self, queue: QueueId, node: u64, key: &[u8]) -> Vec<u8> {
        self.start(Table::Held).u64(queue).u64(node).bytes(key).build()
    }

    pub(super) fn held_by(&self, queue: QueueId, node: u64) -> Range {
        under(self.start(Table::Held).u64(queue).u64(node).build())
    }

    /// The row of a table with one row.
    pub(super) fn single(&self, table: Table) -> Vec<u8> {
        self.start(table).build()
    }

    /// The row of a table by number.
    pub(super) fn numbered(&self, table: Table, number: u64) -> Vec<u8> {
        self.start(table).u64(number).build()
    }

    /// The row of a table by time and number.
    pub(super) fn timed(&self, table: Table, at: LogTime, number: u64) -> Vec<u8> {
        self.start(table).u64(at).u64(number).build()
    }

    /// The row of a table by byte string.
    pub(super) fn keyed(&self, table: Table, key: &[u8]) -> Vec<u8> {
        self.start(table).bytes(key).build()
    }

    /// The rows of a table whose byte string begins with `prefix`.
    pub(super) fn keyed_under(&self, table: Table, prefix: &[u8]) -> Range {
        let mut from = self.start(table).bytes(prefix).build();
        // Without the terminator.
        from.truncate(from.len() - 2);
        under(from)
    }

    /// The row of a table by name and number.
    pub(super) fn named_at(&self, table: Table, name: &str, number: u64) -> Vec<u8> {
        self.start(table).bytes(name.as_bytes()).u64(number).build()
    }

    /// All rows of a name of such a table.
    pub(super) fn all_named(&self, table: Table, name: &str) -> Range {
        under(self.named(table, name))
    }

    pub(super) fn item(&self, session: u64, kind: u8, name: &[u8]) -> Vec<u8> {
        self.start(Table::SessionItem).u64(session).u8(kind).bytes(name).build()
    }

    pub(super) fn items(&self, session: u64) -> Range {
        under(self.numbered(Table::SessionItem, session))
    }

    pub(super) fn client(&self, client: u128) -> Vec<u8> {
        self.start(Table::Client).u128(client).build()
    }

    pub(super) fn client_end(&self, at: LogTime, client: u128) -> Vec<u8> {
        self.start(Table::ClientEnd).u64(at).u128(client).build()
    }

    pub(super) fn remembered(&self, client: u128, sequence: u64) -> Vec<u8> {
        self.start(Table::Remembered).u128(client).u64(sequence).build()
    }

    pub(super) fn all_remembered(&self, client: u128) -> Range {
        under(self.start(Table::Remembered).u128(client).build())
    }

    pub(super) fn node_uuid(&self, uuid: u128) -> Vec<u8> {
        self.start(Table::NodeUuid).u128(uuid).build()
    }

    pub(super) fn seen(&self, queue: QueueId, fingerprint: u128) -> Vec<u8> {
        KeyBuilder::new().u32(self.group).u64(self.generation).u64(queue).u128(fingerprint).build()
    }

    pub(super) fn seen_of_queue(&self, queue: QueueId) -> Range {
        under(KeyBuilder::new().u32(self.group).u64(self.generation).u64(queue).build())
    }

    pub(super) fn all_seen(&self) -> Range {
        under(KeyBuilder::new().u32(self.group).u64(self.generation).build())
    }

    /// Queue and fingerprint of a key made by [`Tables::seen`].
    pub(super) fn read_seen(key: &[u8]) -> Result<(QueueId, u128), DecodeError> {
        let mut parts = KeyReader::new(key.get(PREFIX - 1..).unwrap_or_default());
        let found = (parts.u64()?, parts.u128()?);
        parts.finish()?;
        Ok(found)
    }
}

/// The part of a row key after the table and queue.
pub(super) fn tail(row: &[u8]) -> &[u8] {
    row.get(PREFIX + 8..).unwrap_or_default()
}

/// The message that a key of any table of messages ends with.
pub(super) fn tail_id(key: &[u8]) -> Result<MessageId, DecodeError> {
    read_id(&mut KeyReader::new(&key[key.len().saturating_sub(12)..]))
}
