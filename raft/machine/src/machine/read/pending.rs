//! Queries of leased messages.

use bytes::Bytes;
use dolomedes_storage::Result;

use super::{State, behind};
use crate::{
    command::{Consumer, Fence, LogTime, MessageId, QueueId},
    machine::{
        records::{Key, Leased, Record},
        tables::Table,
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

impl State<'_> {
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
