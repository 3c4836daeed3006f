//! Queries of messages that are leased or waiting.

use std::{cmp::Reverse, collections::BTreeMap};

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};

use super::{State, behind};
use crate::{
    command::{Consumer, Fence, LogTime, MessageId, QueueId},
    machine::{
        records::{Key, Leased, Record, Stored},
        rows::Rows,
        tables::{Table, read_id, tail_id, under},
    },
};

/// Leases that one scan brings into memory.
const PAGE: usize = 256;

/// A leased message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingMessage {
    /// Its identity.
    pub id: MessageId,
    /// Its key.
    pub key: Bytes,
    /// The lease holder.
    pub consumer: Consumer,
    /// The fencing token.
    pub fence: Fence,
    /// Time since the lease was granted, refilled or renewed.
    pub idle_ms: u64,
    /// Remaining TTL. 0 if the lease has expired but is not yet removed.
    pub left_ms: u64,
    /// Number of deliveries, including this one.
    pub attempts: u32,
    /// 0 to 9.
    pub priority: u8,
}

/// A message that is ready or delayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingMessage {
    /// Its identity.
    pub id: MessageId,
    /// Its key.
    pub key: Bytes,
    /// Time until it can be delivered.
    pub due_ms: u64,
    /// Deliveries so far.
    pub attempts: u32,
    /// 0 to 9.
    pub priority: u8,
    /// The payload.
    pub payload: Bytes,
}

impl State<'_> {
    /// The first `limit` messages that are ready or delayed, by the time when they are due. Leased keys come after the others.
    pub fn waiting(&self, queue: QueueId, limit: usize) -> Result<Vec<WaitingMessage>> {
        let now = self.now()?;
        let waiting = |id, key, due: LogTime, message: Stored| {
            let Stored { attempts, priority, payload, .. } = message;
            WaitingMessage { id, key, due_ms: due.saturating_sub(now), attempts, priority, payload }
        };

        let mut keys = Vec::new();
        for (table, limit) in [(Table::Schedule, limit), (Table::Expiry, usize::MAX)] {
            keys.extend(self.list(self.tables.all_of_queue(table, queue), limit, |mut parts, _| {
                parts.u64()?;
                parts.u64()?;
                Ok(Bytes::from(parts.bytes()?))
            })?);
        }
        let mut found = Vec::new();
        for name in keys {
            if found.len() == limit {
                break;
            }
            let key = self.record::<Key>(&self.tables.of_key(Table::Key, queue, &name))?;
            let Some(key) = key.filter(|key| key.ready > 0) else { continue };
            let leased =
                self.record::<Leased>(&self.tables.of_key(Table::Leased, queue, &name))?.unwrap_or_default();
            let (from, to) = under(self.tables.of_key(Table::Message, queue, &name));
            let is_ready = |row: &[u8]| !tail_id(row).is_ok_and(|id| leased.0.contains_key(&id));
            let room = (limit - found.len(), usize::MAX);
            for (row, value) in
                Rows::new(self.reader).first_of(Family::State, (&from, &to), room, is_ready)?
            {
                found.push(waiting(tail_id(&row)?, name.clone(), key.hold_until, Stored::decode(value)?));
            }
        }

        let delayed = self.tables.all_of_queue(Table::Delayed, queue);
        found.extend(self.list(delayed, limit, |mut parts, value| {
            parts.u64()?;
            let (due, key) = (parts.u64()?, parts.bytes()?.into());
            Ok(waiting(read_id(&mut parts)?, key, due, Stored::decode(value)?))
        })?);

        let mut places = BTreeMap::new();
        for (place, message) in found.iter().enumerate() {
            places.entry(message.key.clone()).or_insert(place);
        }
        found.sort_by_key(|message| {
            (message.due_ms, places[&message.key], Reverse(message.priority), message.id)
        });
        found.truncate(limit);
        Ok(found)
    }

    /// Up to `limit` leased messages following `after` (key, id), in that order.
    pub fn pending(
        &self,
        queue: QueueId,
        after: Option<(&[u8], MessageId)>,
        limit: usize,
    ) -> Result<Vec<PendingMessage>> {
        let (mut from, to) = self.tables.all_of_queue(Table::Leased, queue);
        if let Some((key, _)) = after {
            // The cursor's key may have more messages.
            from = self.tables.of_key(Table::Leased, queue, key);
        }
        let now = self.log_time()?;
        let mut pending = Vec::new();
        loop {
            let keys = self.list((from, to.clone()), PAGE, |mut parts, value| {
                parts.u64()?;
                Ok((Bytes::from(parts.bytes()?), Leased::decode(&value)?))
            })?;
            for (key, leased) in &keys {
                self.pending_of_key(queue, (key, leased), after, now, limit, &mut pending)?;
                if pending.len() == limit {
                    return Ok(pending);
                }
            }
            match keys.last() {
                Some((last, _)) if keys.len() == PAGE => {
                    from = behind(self.tables.of_key(Table::Leased, queue, last));
                }
                _ => return Ok(pending),
            }
        }
    }

    /// As [`Self::pending`], for one worker.
    pub fn pending_of(
        &self,
        queue: QueueId,
        node: u64,
        after: Option<(&[u8], MessageId)>,
        limit: usize,
    ) -> Result<Vec<PendingMessage>> {
        let now = self.log_time()?;
        let (mut from, to) = self.tables.held_by(queue, node);
        if let Some((key, _)) = after {
            // The cursor's key may have more messages.
            from = self.tables.held(queue, node, key);
        }
        let mut pending = Vec::new();
        loop {
            let keys = self.list((from, to.clone()), PAGE, |mut parts, _| {
                parts.u64()?;
                parts.u64()?;
                Ok(Bytes::from(parts.bytes()?))
            })?;
            for key in &keys {
                let Some(leased) = self.record(&self.tables.of_key(Table::Leased, queue, key))? else {
                    continue;
                };
                self.pending_of_key(queue, (key, &leased), after, now, limit, &mut pending)?;
                if pending.len() == limit {
                    return Ok(pending);
                }
            }
            match keys.last() {
                Some(last) if keys.len() == PAGE => from = behind(self.tables.held(queue, node, last)),
                _ => return Ok(pending),
            }
        }
    }

    /// Adds those leased messages of one key that follow `after`, until there are `limit`.
    fn pending_of_key(
        &self,
        queue: QueueId,
        (key, leased): (&Bytes, &Leased),
        after: Option<(&[u8], MessageId)>,
        now: LogTime,
        limit: usize,
        pending: &mut Vec<PendingMessage>,
    ) -> Result<()> {
        let found = self.record::<Key>(&self.tables.of_key(Table::Key, queue, key))?;
        let Some(lease) = found.and_then(|found| found.lease) else { return Ok(()) };
        let behind = after.filter(|(of, _)| of == key).map(|(_, id)| id);
        let messages = leased.0.iter().filter(|(id, _)| behind.is_none_or(|behind| **id > behind));
        pending.extend(messages.take(limit - pending.len()).map(|(id, delivery)| PendingMessage {
            id: *id,
            key: key.clone(),
            consumer: lease.consumer,
            fence: lease.fence,
            idle_ms: now.saturating_sub(lease.used_at),
            left_ms: lease.expires_at.saturating_sub(now),
            attempts: delivery.attempts,
            priority: delivery.priority,
        }));
        Ok(())
    }
}
