//! What `apply` reads and writes over a chunk of entries: rows as bytes ([`Rows`]), and beside them the records that
//! nearly every command touches, in decoded form; these become rows once, at the end, and stay known to the next chunk.

use bytes::Bytes;
use dolomedes_storage::engine::{Batch, Reader};

use super::{
    cache::Cache,
    records::{Client, Clock, Facts, Key, Leased, Queue, Receipts},
    rows::Rows,
};
use crate::command::{ClientId, QueueId};

/// The records that earlier chunks have touched, as their rows say them. Only the machine's own writes keep them true: to be
/// thrown away when rows change in any other way.
#[derive(Default)]
pub struct Records {
    clock: Cache<(), Clock>,
    queues: Cache<QueueId, Queue>,
    keys: Cache<(QueueId, Bytes), Key>,
    leased: Cache<(QueueId, Bytes), Leased>,
    receipts: Cache<u64, Receipts>,
    facts: Cache<(), Facts>,
    clients: Cache<ClientId, Client>,
}

/// Reads through its own writes to a [`Reader`]; at the end all writes are one [`Batch`]. Nobody else may write the
/// machine's rows while it lives. Its memory grows with what the applied entries touch: cut the log into chunks.
pub struct Overlay<'a> {
    pub(super) rows: Rows<'a>,
    pub(super) clock: Cache<(), Clock>,
    pub(super) queues: Cache<QueueId, Queue>,
    pub(super) keys: Cache<(QueueId, Bytes), Key>,
    pub(super) leased: Cache<(QueueId, Bytes), Leased>,
    pub(super) receipts: Cache<u64, Receipts>,
    pub(super) facts: Cache<(), Facts>,
    pub(super) clients: Cache<ClientId, Client>,
    /// A queue was made, removed, or given other rules.
    pub(super) queues_changed: bool,
}

impl<'a> Overlay<'a> {
    /// A view of `reader` without any writes.
    pub fn new(reader: &'a dyn Reader) -> Self {
        Self::resume(reader, Records::default())
    }

    /// A view of `reader` without any writes, which knows `records` of it.
    pub fn resume(reader: &'a dyn Reader, records: Records) -> Self {
        let Records { clock, queues, keys, leased, receipts, facts, clients } = records;
        let rows = Rows::new(reader);
        Self { rows, clock, queues, keys, leased, receipts, facts, clients, queues_changed: false }
    }

    /// Whether a queue was made, removed, or given other rules.
    pub fn queues_changed(&self) -> bool {
        self.queues_changed
    }

    /// About the bytes that the writes take so far.
    pub fn written(&self) -> usize {
        self.rows.written()
    }

    /// All writes, to be made in one step.
    pub fn into_batch(self) -> Batch {
        self.finish().0
    }

    /// All writes, to be made in one step, and the records for whoever goes on behind them.
    pub fn finish(self) -> (Batch, Records) {
        let Self {
            mut rows,
            mut clock,
            mut queues,
            mut keys,
            mut leased,
            mut receipts,
            mut facts,
            mut clients,
            ..
        } = self;
        clock.flush(&mut rows);
        queues.flush(&mut rows);
        keys.flush(&mut rows);
        leased.flush(&mut rows);
        receipts.flush(&mut rows);
        facts.flush(&mut rows);
        clients.flush(&mut rows);
        (rows.into_batch(), Records { clock, queues, keys, leased, receipts, facts, clients })
    }
}
