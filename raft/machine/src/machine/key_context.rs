//! One key of one queue, and how messages move in and out of its tables: the only code that changes counters, the
//! schedule, and the rows of messages and leases. So the invariants live here:
//!
//! - `accepted = ready + delayed + leased + done + dead + purged` in every queue; an exhausted key's ready rows count as dead.
//! - A key is in the schedule exactly if it is not leased, not exhausted and has ready messages.

use std::collections::BTreeMap;

use bytes::Bytes;
use dolomedes_storage::{Error, Result, engine::Family};

use super::{
    cache::Cache,
    limits,
    records::{CompletionInfo, Dead, Delivery, Done, Key, Lease, Leased, Queue, Stored, take},
    rows::Rows,
    tables::{Table, Tables, tail_id, under},
};
use crate::command::{Consumer, LogTime, Message, MessageId, QueueId};

/// The dead-letter reason of a message that lost too many leases.
pub(super) const LOST: &str = "lost";

/// A key's record, its queue's, and the rows below them.
pub(super) struct KeyContext<'p, 'a> {
    pub(super) rows: &'p mut Rows<'a>,
    pub(super) tables: Tables,
    pub(super) now: LogTime,
    pub(super) id: QueueId,
    pub(super) queue: &'p mut Queue,
    pub(super) name: &'p Bytes,
    pub(super) key: &'p mut Key,
    pub(super) leased: &'p mut Cache<(QueueId, Bytes), Leased>,
}

impl KeyContext<'_, '_> {
    /// The row of a message that is ready or leased.
    pub(super) fn row(&self, priority: u8, id: MessageId) -> Vec<u8> {
        self.tables.message(self.id, self.name, priority, id)
    }

    /// The key's leased messages.
    pub(super) fn leased(&mut self) -> Result<&mut Leased> {
        let (name, tables) = ((self.id, self.name.clone()), self.tables);
        let row = |(id, name): &(QueueId, Bytes)| tables.of_key(Table::Leased, *id, name);
        self.leased.get_or(self.rows, name, row, Leased::default)
    }

    /// Makes an uncounted message ready, which has no row or was leased until now. Keys are served in order of `since`, the
    /// time when it became available.
    pub(super) fn add_ready(&mut self, id: MessageId, message: &Stored, since: LogTime) {
        let row = self.row(message.priority, id);
        self.rows.put(Family::State, row, message.encode());
        let position = (limits::TOP_PRIORITY.saturating_sub(message.priority), id);
        if self.key.ready == 0 || position < self.key.ready_from {
            self.key.ready_from = position;
        }
        self.key.ready += 1;
        if self.key.exhausted {
            self.queue.counters.dead += 1;
        } else {
            self.queue.counters.ready += 1;
            self.schedule(since);
        }
    }

    /// Delays a message that has no row and is not counted.
    pub(super) fn add_delayed(&mut self, id: MessageId, message: &Stored, due: LogTime) {
        self.rows.put(Family::State, self.tables.delayed(self.id, due, self.name, id), message.encode());
        self.key.delayed += 1;
        self.queue.counters.delayed += 1;
        self.queue.delayed.added(due);
    }

    /// Stores a message that has no row and is not counted as a dead letter.
    pub(super) fn add_dead(
        &mut self,
        id: MessageId,
        message: Stored,
        reason: &str,
        (units, bytes): (u32, u64),
        sequence: Option<u64>,
    ) {
        let dead = Dead {
            key: self.name.clone(),
            reason: reason.to_owned(),
            at: self.now,
            settled: self.settled(units, bytes, sequence),
            message,
        };
        self.rows.put(Family::State, self.tables.dead(self.id, id), dead.encode());
        self.queue.counters.dead += 1;
    }

    /// Whether completed messages are retained.
    pub(super) fn keeps_done(&self) -> bool {
        self.queue.config.retention_ms > 0 || self.queue.rounds.is_some()
    }

    /// Completes a message that has no row and is not counted. `message` is needed only for retention.
    pub(super) fn finish(
        &mut self,
        id: MessageId,
        message: Option<Stored>,
        units: u32,
        bytes: u64,
        sequence: Option<u64>,
    ) {
        self.queue.counters.done += 1;
        if let Some(message) = message.filter(|_| self.keeps_done()) {
            let done =
                Done { key: self.name.clone(), settled: self.settled(units, bytes, sequence), message };
            self.rows.put(Family::State, self.tables.done(self.id, self.now, id), done.encode());
            self.queue.done_from.get_or_insert(self.now);
        }
    }

    /// The completion details, with the lease holder as the worker.
    fn settled(&self, units: u32, bytes: u64, sequence: Option<u64>) -> CompletionInfo {
        CompletionInfo {
            worker: self.key.lease.map_or(0, |lease| lease.consumer.node),
            units,
            bytes,
            sequence,
        }
    }

    /// Takes a delayed message out of its table and its counts.
    pub(super) fn take_delayed(&mut self, row: Vec<u8>) -> Result<()> {
        self.rows.delete(Family::State, row);
        take(&mut self.key.delayed, 1, "delayed messages of a key")?;
        take(&mut self.queue.counters.delayed, 1, "delayed messages")?;
        self.queue.delayed.removed()
    }

    /// Deletes a message unless it is leased. Returns whether it was deleted.
    pub(super) fn purge_ready(&mut self, row: Vec<u8>) -> Result<bool> {
        let is_taken = self.take_ready(row)?;
        self.queue.counters.purged += u64::from(is_taken);
        Ok(is_taken)
    }

    /// Takes a message out of its table and its counts, unless it is leased. Returns whether it did.
    pub(super) fn take_ready(&mut self, row: Vec<u8>) -> Result<bool> {
        let id = tail_id(&row)?;
        if self.key.leased > 0 && self.leased()?.0.contains_key(&id) {
            return Ok(false);
        }
        self.rows.delete(Family::State, row);
        take(&mut self.key.ready, 1, "ready messages of a key")?;
        let counters = &mut self.queue.counters;
        if self.key.exhausted {
            take(&mut counters.dead, 1, "dead letters of exhausted keys")?;
            return Ok(true);
        }
        take(&mut counters.ready, 1, "ready messages")?;
        if self.key.ready == 0 {
            self.unschedule()?;
        }
        Ok(true)
    }

    /// Removes a message from the lease and the counters, if `attempt` matches. The caller handles its row.
    pub(super) fn take_leased(&mut self, id: MessageId, attempt: u32) -> Result<Option<Delivery>> {
        let leased = &mut self.leased()?.0;
        let Some(delivery) = leased.get(&id).copied().filter(|delivery| delivery.is_named(attempt)) else {
            return Ok(None);
        };
        leased.remove(&id);
        take(&mut self.key.leased, 1, "leased messages of a key")?;
        take(&mut self.queue.counters.leased, 1, "leased messages")?;
        Ok(Some(delivery))
    }

    /// Up to `limit` ready messages, by priority and then age, until `bytes` is used up. Each counts its next delivery.
    pub(super) fn next_ready(&mut self, limit: u64, bytes: &mut usize) -> Result<Vec<(MessageId, Stored)>> {
        let limit = limit.min(self.key.ready);
        if limit == 0 || *bytes == 0 {
            return Ok(Vec::new());
        }
        let (priority, id) = self.key.ready_from;
        let from = self.row(limits::TOP_PRIORITY.saturating_sub(priority), id);
        let (_, to) = under(self.tables.of_key(Table::Message, self.id, self.name));
        let most = usize::try_from(limit).unwrap_or(usize::MAX);
        let (name, tables) = ((self.id, self.name.clone()), self.tables);
        let row = |(id, name): &(QueueId, Bytes)| tables.of_key(Table::Leased, *id, name);
        let leased = &self.leased.get_or(self.rows, name, row, Leased::default)?.0;
        let is_ready = |row: &[u8]| !tail_id(row).is_ok_and(|id| leased.contains_key(&id));
        let found = self.rows.first_of(Family::State, (&from, &to), (most, *bytes), is_ready)?;
        *bytes = bytes.saturating_sub(found.iter().map(|(_, value)| value.len()).sum());
        if *bytes > 0 && found.len() as u64 != limit {
            return Err(Error::corrupt("ready messages", "a key's counter exceeds the number of rows"));
        }

        let read = |(row, value): (Vec<u8>, Vec<u8>)| {
            let message = Stored::decode(value)?;
            Ok((tail_id(&row)?, Stored { attempts: message.attempts.saturating_add(1), ..message }))
        };
        found.into_iter().map(read).collect()
    }

    /// Leases the messages from [`Self::next_ready`], or the first of them. The key must already be leased.
    pub(super) fn grant(
        &mut self,
        ready: Vec<(MessageId, Stored)>,
        bytes: &mut usize,
    ) -> Result<Vec<Message>> {
        let mut messages = Vec::with_capacity(ready.len());
        for (id, message) in ready {
            self.leased()?.0.insert(id, Delivery { priority: message.priority, attempts: message.attempts });
            self.key.ready_from = (limits::TOP_PRIORITY.saturating_sub(message.priority), id);
            let failures = message.failures().saturating_sub(1);
            let Stored { attempts: attempt, lost, priority, payload, .. } = message;
            let stored_bytes = payload.len();
            let payload = self.with_memory(payload)?;
            let added = payload.len().saturating_sub(stored_bytes);
            messages.push(Message { id, attempt, failures, lost, priority, payload });
            *bytes = bytes.saturating_sub(added);
            if added > 0 && *bytes == 0 {
                break;
            }
        }
        let limit = messages.len() as u64;
        take(&mut self.key.ready, limit, "ready messages of a key")?;
        take(&mut self.queue.counters.ready, limit, "ready messages")?;
        self.key.leased += limit;
        self.queue.counters.leased += limit;
        Ok(messages)
    }

    /// How many more messages may be leased within the budgets and limits of the key and its queue.
    pub(super) fn room(&self) -> u64 {
        let config = &self.queue.config;
        let (units, bytes) = self.key.spent(self.queue.round());
        if config.key_byte_budget.is_some_and(|budget| bytes >= budget) {
            return 0;
        }
        let units = config
            .key_unit_budget
            .map_or(u64::MAX, |budget| budget.saturating_sub(units).saturating_sub(self.key.leased));
        let most = match config.key_concurrency {
            0 => limits::LEASED_PER_KEY,
            most => most.min(limits::LEASED_PER_KEY),
        };
        let leased = most.saturating_sub(self.key.leased);
        units.min(leased).min(room_in(self.queue))
    }

    /// Charges units and bytes.
    pub(super) fn charge(&mut self, units: u32, bytes: u64) {
        if self.key.before.0 != self.queue.round() {
            self.key.before = (self.queue.round(), self.key.units, self.key.bytes);
        }
        for (count, by) in [
            (&mut self.key.units, u64::from(units)),
            (&mut self.queue.counters.units, u64::from(units)),
            (&mut self.key.bytes, bytes),
            (&mut self.queue.counters.bytes, bytes),
        ] {
            *count = count.saturating_add(by);
        }
    }

    /// Refunds a message's charges.
    pub(super) fn refund(&mut self, units: u32, bytes: u64) -> Result<()> {
        let units = u64::from(units);
        take(&mut self.key.units, units, "units charged to a key")?;
        take(&mut self.queue.counters.units, units, "units charged")?;
        take(&mut self.key.bytes, bytes, "bytes charged to a key")?;
        take(&mut self.queue.counters.bytes, bytes, "bytes charged")
    }

    /// Compares the key's charges with its current budget, and marks or unmarks it as exhausted.
    pub(super) fn check_budget(&mut self) -> Result<()> {
        let config = &self.queue.config;
        let (units, bytes) = self.key.spent(self.queue.round());
        let over = config.key_unit_budget.is_some_and(|budget| units >= budget)
            || config.key_byte_budget.is_some_and(|budget| bytes >= budget);
        if over == self.key.exhausted {
            return Ok(());
        }
        self.key.exhausted = over;
        let row = self.tables.of_key(Table::Exhausted, self.id, self.name);
        let counters = &mut self.queue.counters;
        if over {
            take(&mut counters.ready, self.key.ready, "ready messages")?;
            counters.dead += self.key.ready;
            self.queue.exhausted += 1;
            self.rows.put(Family::State, row, Vec::new());
            self.unschedule()
        } else {
            take(&mut counters.dead, self.key.ready, "dead letters of exhausted keys")?;
            counters.ready += self.key.ready;
            take(&mut self.queue.exhausted, 1, "exhausted keys")?;
            self.rows.delete(Family::State, row);
            self.schedule(self.now);
            Ok(())
        }
    }

    fn schedule(&mut self, since: LogTime) {
        if self.key.due.is_some() || self.key.lease.is_some() || self.key.exhausted || self.key.ready == 0 {
            return;
        }
        let due = since.max(self.key.hold_until);
        self.key.due = Some(due);
        self.queue.schedule.added(due);
        self.rows.put(
            Family::State,
            self.tables.timed_key(Table::Schedule, self.id, due, self.name),
            Vec::new(),
        );
    }

    fn unschedule(&mut self) -> Result<()> {
        let Some(due) = self.key.due.take() else { return Ok(()) };
        self.rows.delete(Family::State, self.tables.timed_key(Table::Schedule, self.id, due, self.name));
        self.queue.schedule.removed()
    }

    /// Leases the key, which is in the schedule, under a new fencing token.
    pub(super) fn begin_lease(&mut self, consumer: Consumer, index: u64, expires_at: LogTime) -> Result<()> {
        self.unschedule()?;
        let fence = index.max(self.key.last_fence.saturating_add(1));
        self.key.last_fence = fence;
        self.key.lease = Some(Lease { consumer, fence, expires_at, used_at: self.now, release: false });
        self.queue.expiry.added(expires_at);
        self.rows.put(
            Family::State,
            self.tables.timed_key(Table::Expiry, self.id, expires_at, self.name),
            Vec::new(),
        );
        self.rows.put(Family::State, self.tables.held(self.id, consumer.node, self.name), Vec::new());
        Ok(())
    }

    /// Extends the lease to `expires_at`. Never shortens it.
    pub(super) fn extend_lease(&mut self, expires_at: LogTime) -> Result<()> {
        if let Some(lease) = self.key.lease.as_mut() {
            lease.used_at = self.now;
        }
        let Some(lease) = self.key.lease.as_mut().filter(|lease| lease.expires_at < expires_at) else {
            return Ok(());
        };
        let before = std::mem::replace(&mut lease.expires_at, expires_at);
        self.queue.expiry.removed()?;
        self.queue.expiry.added(expires_at);
        let row = |at| self.tables.timed_key(Table::Expiry, self.id, at, self.name);
        self.rows.delete(Family::State, row(before));
        self.rows.put(Family::State, row(expires_at), Vec::new());
        Ok(())
    }

    /// Whether `consumer` holds the key under `fence`.
    pub(super) fn is_held(&self, consumer: Consumer, fence: u64) -> bool {
        self.key.lease.is_some_and(|lease| lease.consumer == consumer && lease.fence == fence)
    }

    /// Releases the key, which must have no leased messages.
    pub(super) fn end_lease(&mut self) -> Result<()> {
        let Some(lease) = self.key.lease.take() else { return Ok(()) };
        self.queue.expiry.removed()?;
        self.rows.delete(
            Family::State,
            self.tables.timed_key(Table::Expiry, self.id, lease.expires_at, self.name),
        );
        self.rows.delete(Family::State, self.tables.held(self.id, lease.consumer.node, self.name));
        self.schedule(self.now);
        Ok(())
    }

    /// Revokes the lease and holds the key for its delay. Its messages become ready at their old positions, or dead letters
    /// after too many losses. Returns their number.
    pub(super) fn lose_lease(&mut self) -> Result<usize> {
        let leased =
            if self.key.leased > 0 { std::mem::take(&mut self.leased()?.0) } else { BTreeMap::new() };
        let rows: Vec<_> = leased.iter().map(|(id, delivery)| self.row(delivery.priority, *id)).collect();
        let found = self.rows.get_many(Family::State, &rows)?;
        let moved = leased.len();
        take(&mut self.key.leased, moved as u64, "leased messages of a key")?;
        take(&mut self.queue.counters.leased, moved as u64, "leased messages")?;
        self.key.hold_until = self.key.hold_until.max(self.now.saturating_add(self.key.delay_ms));
        self.end_lease()?;
        for (((id, delivery), row), value) in leased.into_iter().zip(rows).zip(found) {
            let mut message = delivered(delivery, value)?;
            let was_suspect = message.is_suspect(&self.queue.config);
            message.lost = message.lost.saturating_add(1);
            if was_suspect || message.lost >= self.queue.config.max_lost {
                self.rows.delete(Family::State, row);
                self.add_dead(id, message, LOST, (0, 0), None);
            } else {
                self.add_ready(id, &message, self.now);
            }
        }
        self.queue.counters.lost += 1;
        Ok(moved)
    }

    /// Messages of the key that can be leased.
    pub(super) fn ready_left(&self) -> u64 {
        if self.key.exhausted { 0 } else { self.key.ready }
    }
}

/// The leased message whose row has `value`.
pub(super) fn delivered(delivery: Delivery, value: Option<Vec<u8>>) -> Result<Stored> {
    let value = value.ok_or_else(|| Error::corrupt("leased messages", "a message row is missing"))?;
    Ok(Stored { attempts: delivery.attempts, ..Stored::decode(value)? })
}

/// How many more messages may be leased within the budgets and limits of `queue`.
pub(super) fn room_in(queue: &Queue) -> u64 {
    let (config, counters) = (&queue.config, &queue.counters);
    let (units, bytes) = queue.spent();
    if config.byte_budget.is_some_and(|budget| bytes >= budget) {
        return 0;
    }
    let units = config
        .unit_budget
        .map_or(u64::MAX, |budget| budget.saturating_sub(units).saturating_sub(counters.leased));
    units.min(limits::LEASED_PER_QUEUE.saturating_sub(counters.leased))
}
