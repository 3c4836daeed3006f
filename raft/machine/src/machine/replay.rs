//! Replays completed messages, and purges messages.

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};

use super::{
    apply::ApplyContext,
    limits,
    records::{Dead, Done, Stored, take},
    sweep::Sweep,
    tables::{Range, Table, parts, tail, tail_id, under},
};
use crate::command::{LogTime, MessageId, PurgeFrom, QueueId, Refusal, Reply, SweepCursor};

/// How many messages one scan brings into memory.
const PAGE: usize = 256;

impl ApplyContext<'_, '_> {
    pub(super) fn replay(
        &mut self,
        id: QueueId,
        key: Option<&Bytes>,
        (oldest, within_ms): (MessageId, Option<u64>),
        after: Option<&SweepCursor>,
        limit: u32,
    ) -> Result<Reply> {
        let now = self.now;
        let Some(queue) = self.queue(id)? else { return Ok(Reply::Refused(Refusal::NoQueue(id))) };
        let space = queue.config.capacity.saturating_sub(queue.live());
        let limit = space.min(limit.min(limits::REPLAY_MESSAGES).into());
        let Some(kept) = queue.done_from else { return Ok(Reply::Replayed { moved: 0, next: None }) };
        let mut sweep = match Sweep::resume(after, now) {
            Ok(sweep) => sweep,
            Err(refused) => return Ok(refused),
        };
        let since = within_ms.map_or(0, |within| sweep.began.saturating_sub(within)).max(kept);
        let (mut from, to) = self.tables.times(Table::Done, id, since, sweep.began);
        if let Some(last) = &sweep.last {
            from = from.max(self.tables.behind(Table::Done, id, last));
        }
        let (mut moved, mut visits, mut bytes) = (0, 0, 0);
        let next = 'pages: loop {
            let found = self.store.rows.first(Family::State, (&from, &to), PAGE)?;
            let through = found.len() < PAGE;
            for (row, value) in found {
                if moved == limit || visits == limits::REPLAY_VISITS || bytes >= limits::PAYLOAD_BYTES_AT_ONCE
                {
                    break 'pages Some(sweep.cursor());
                }
                visits += 1;
                let done = Done::decode(value)?;
                let size = done.message.payload.len();
                sweep.last = Some(tail(&row).to_vec());
                from = row.clone();
                from.push(0);
                let wanted = tail_id(&row)? >= oldest && key.is_none_or(|key| *key == done.key);
                if wanted && self.replay_one(id, row, done)? {
                    moved += 1;
                    bytes += size;
                }
            }
            if through {
                break None;
            }
        };
        self.update_state(id)?;
        Ok(Reply::Replayed { moved, next })
    }

    /// Requeues one message, unless its key's budget is exhausted and it would immediately count as dead.
    fn replay_one(&mut self, id: QueueId, row: Vec<u8>, done: Done) -> Result<bool> {
        let now = self.now;
        let mut context = self.recreated_key(id, &done.key)?;
        context.check_budget()?;
        if context.key.exhausted {
            return Ok(false);
        }
        let message = tail_id(&row)?;
        context.rows.delete(Family::State, row);
        take(&mut context.queue.counters.done, 1, "completed messages")?;
        context.add_ready(message, &Stored { attempts: 0, lost: 0, free: 0, ..done.message }, now);
        Ok(true)
    }

    pub(super) fn purge(
        &mut self,
        id: QueueId,
        what: PurgeFrom,
        key: Option<&Bytes>,
        after: Option<&SweepCursor>,
        limit: u32,
    ) -> Result<Reply> {
        let now = self.now;
        let Some(queue) = self.queue(id)? else { return Ok(Reply::Refused(Refusal::NoQueue(id))) };
        let (delayed_from, done_from) = (queue.delayed.from, queue.done_from.unwrap_or(0));
        if key.is_some_and(|key| key.len() > limits::KEY_BYTES) {
            return Ok(Reply::Purged { moved: 0, next: None });
        }
        let mut sweep = match Sweep::resume(after, now) {
            Ok(sweep) => sweep,
            Err(refused) => return Ok(refused),
        };
        let limit = u64::from(limit.min(limits::REPLAY_MESSAGES));
        let table = match what {
            PurgeFrom::Ready => Table::Message,
            PurgeFrom::Delayed => Table::Delayed,
            PurgeFrom::Dead => Table::Dead,
            PurgeFrom::Done => Table::Done,
        };
        let (mut from, to): Range = match what {
            PurgeFrom::Ready => match key {
                Some(key) => under(self.tables.of_key(Table::Message, id, key)),
                None => self.tables.all_of_queue(Table::Message, id),
            },
            PurgeFrom::Delayed => self.tables.times(table, id, delayed_from, LogTime::MAX),
            PurgeFrom::Dead => self.tables.all_of_queue(table, id),
            PurgeFrom::Done => self.tables.times(table, id, done_from, sweep.began),
        };
        if let Some(last) = &sweep.last {
            from = from.max(self.tables.behind(table, id, last));
        }
        let (mut moved, mut visits) = (0, 0);
        let next = 'pages: loop {
            let found = self.store.rows.first(Family::State, (&from, &to), PAGE)?;
            let through = found.len() < PAGE;
            for (row, value) in found {
                if moved == limit || visits == limits::REPLAY_VISITS {
                    break 'pages Some(sweep.cursor());
                }
                visits += 1;
                sweep.last = Some(tail(&row).to_vec());
                from = row.clone();
                from.push(0);
                moved += u64::from(self.purge_one(id, what, key, row, value)?);
            }
            if through {
                break None;
            }
        };
        self.update_state(id)?;
        Ok(Reply::Purged { moved, next })
    }

    fn purge_one(
        &mut self,
        id: QueueId,
        what: PurgeFrom,
        key: Option<&Bytes>,
        row: Vec<u8>,
        value: Vec<u8>,
    ) -> Result<bool> {
        let name = match what {
            PurgeFrom::Ready => {
                let mut parts = parts(&row);
                parts.u64()?;
                Bytes::from(parts.bytes()?)
            }
            PurgeFrom::Delayed => {
                let mut parts = parts(&row);
                parts.u64()?;
                parts.u64()?;
                Bytes::from(parts.bytes()?)
            }
            PurgeFrom::Dead => Dead::decode(value)?.key,
            PurgeFrom::Done => Done::decode(value)?.key,
        };
        if key.is_some_and(|key| *key != name) {
            return Ok(false);
        }
        let mut context = self.recreated_key(id, &name)?;
        match what {
            PurgeFrom::Ready => return context.purge_ready(row),
            PurgeFrom::Delayed => {
                context.take_delayed(row)?;
                context.queue.counters.purged += 1;
            }
            PurgeFrom::Dead => {
                context.rows.delete(Family::State, row);
                take(&mut context.queue.counters.dead, 1, "dead letters")?;
                context.queue.counters.purged += 1;
            }
            PurgeFrom::Done => context.rows.delete(Family::State, row),
        }
        Ok(true)
    }
}
