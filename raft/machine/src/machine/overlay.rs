//! The working state of `apply` for a chunk of entries: raw [`Rows`], and decoded copies of frequently used records. Those
//! are encoded once at the end, and stay cached for the next chunk.

use bytes::Bytes;
use dolomedes_storage::engine::{Batch, Reader};

use super::{
    cache::Cache,
    records::{Client, Clock, GroupCounters, Key, Leased, Queue, Receipts},
    rows::Rows,
};
use crate::command::{ClientId, QueueId};

/// The records cached by earlier chunks. Discard them if anything but the state machine changes the rows.
#[derive(Default)]
pub struct Records {
    clock: Cache<(), Clock>,
    queues: Cache<QueueId, Queue>,
    keys: Cache<(QueueId, Bytes), Key>,
    leased: Cache<(QueueId, Bytes), Leased>,
    receipts: Cache<u64, Receipts>,
    group_counters: Cache<(), GroupCounters>,
    clients: Cache<ClientId, Client>,
}

/// A write buffer over a [`Reader`] that ends as one [`Batch`]. It must be the only writer of the machine's rows. Its memory
/// grows with the entries applied, so apply the log in chunks.
pub struct Overlay<'a> {
    pub(super) rows: Rows<'a>,
    pub(super) clock: Cache<(), Clock>,
    pub(super) queues: Cache<QueueId, Queue>,
    pub(super) keys: Cache<(QueueId, Bytes), Key>,
    pub(super) leased: Cache<(QueueId, Bytes), Leased>,
    pub(super) receipts: Cache<u64, Receipts>,
    pub(super) group_counters: Cache<(), GroupCounters>,
    pub(super) clients: Cache<ClientId, Client>,
    /// Whether a queue was created, dropped or reconfigured.
    pub(super) queues_changed: bool,
    pub(super) woken: Vec<u32>,
}

impl<'a> Overlay<'a> {
    /// A view of `reader` without any writes.
    pub fn new(reader: &'a dyn Reader) -> Self {
        Self::resume(reader, Records::default())
    }

    /// As [`Self::new`], with the cached `records` of the previous chunk.
    pub fn resume(reader: &'a dyn Reader, records: Records) -> Self {
        let Records { clock, queues, keys, leased, receipts, group_counters, clients } = records;
        let rows = Rows::new(reader);
        Self {
            rows,
            clock,
            queues,
            keys,
            leased,
            receipts,
            group_counters,
            clients,
            queues_changed: false,
            woken: Vec::new(),
        }
    }

    /// Whether a queue was created, dropped or reconfigured.
    pub fn queues_changed(&self) -> bool {
        self.queues_changed
    }

    /// The [buckets](crate::command::streams::bucket) of the streams whose blocked readers have to look again.
    pub fn take_woken(&mut self) -> Vec<u32> {
        std::mem::take(&mut self.woken)
    }

    /// The approximate size of the buffered writes.
    pub fn written(&self) -> usize {
        self.rows.written()
    }

    /// Returns all writes as an atomic batch.
    pub fn into_batch(self) -> Batch {
        self.finish().0
    }

    /// Returns all writes as an atomic batch, and the record cache for the next chunk.
    pub fn finish(self) -> (Batch, Records) {
        let Self {
            mut rows,
            mut clock,
            mut queues,
            mut keys,
            mut leased,
            mut receipts,
            mut group_counters,
            mut clients,
            ..
        } = self;
        clock.flush(&mut rows);
        queues.flush(&mut rows);
        keys.flush(&mut rows);
        leased.flush(&mut rows);
        receipts.flush(&mut rows);
        group_counters.flush(&mut rows);
        clients.flush(&mut rows);
        (rows.into_batch(), Records { clock, queues, keys, leased, receipts, group_counters, clients })
    }
}
