//! Requeues the completed and dead messages of a worker whose records are lost.

use dolomedes_storage::{Result, engine::Family};

use super::{
    apply::ApplyContext,
    limits,
    records::{CompletionInfo, Dead, Done, Stored, take},
    tables::{Range, Table, parts, tail_id},
};
use crate::command::{Consumer, MessageId, QueueId, Refusal, Reply, RequeueFrom, rounds::Recurring};

/// How many messages one scan brings into memory.
const PAGE: usize = 256;

impl ApplyContext<'_, '_> {
    pub(super) fn set_delivered(&mut self, consumer: Consumer, upto: u64) -> Result<Reply> {
        if let Err(refused) = self.check_consumer(consumer)? {
            return Ok(refused);
        }
        let receipts = self.receipts(consumer.node)?;
        receipts.delivered_upto = receipts.delivered_upto.max(Some(upto.min(receipts.judged_upto)));
        Ok(Reply::Done)
    }

    pub(super) fn recall(
        &mut self,
        id: QueueId,
        worker: u64,
        kept_upto: u64,
        from: RequeueFrom,
        limit: u32,
    ) -> Result<Reply> {
        if self.queue(id)?.is_none() {
            return Ok(Reply::Refused(Refusal::NoQueue(id)));
        }
        self.note_lost_worker(id, worker, kept_upto)?;
        let limit = u64::from(limit.min(limits::REQUEUE_MESSAGES));
        let (mut moved, mut visits, mut bytes) = (0, 0, 0);
        let mut cursor = Some(from);
        while let Some(at) = cursor {
            let (start, end): Range = match at {
                RequeueFrom::Done { at, id: message } => {
                    (self.tables.done(id, at, message), self.tables.all_of_queue(Table::Done, id).1)
                }
                RequeueFrom::Dead { id: message } => {
                    (self.tables.dead(id, message), self.tables.all_of_queue(Table::Dead, id).1)
                }
            };
            let found = self.store.rows.first(Family::State, (&start, &end), PAGE)?;
            let through = found.len() < PAGE;
            for (row, value) in found {
                if moved == limit
                    || visits == limits::REQUEUE_VISITS
                    || bytes >= limits::PAYLOAD_BYTES_AT_ONCE
                {
                    let next = Some(cursor_of(at, &row)?);
                    self.update_state(id)?;
                    return Ok(Reply::Recalled { moved, next });
                }
                visits += 1;
                let size = value.len();
                let recalled = self.requeue_one(id, worker, kept_upto, at, row.clone(), value)?;
                moved += u64::from(recalled);
                bytes += if recalled { size } else { 0 };
                cursor = Some(after(cursor_of(at, &row)?));
            }
            if through {
                cursor = match at {
                    RequeueFrom::Done { .. } => {
                        Some(RequeueFrom::Dead { id: MessageId { index: 0, ordinal: 0 } })
                    }
                    RequeueFrom::Dead { .. } => None,
                };
            }
        }
        self.update_state(id)?;
        Ok(Reply::Recalled { moved, next: None })
    }

    fn requeue_one(
        &mut self,
        id: QueueId,
        worker: u64,
        kept_upto: u64,
        table: RequeueFrom,
        row: Vec<u8>,
        value: Vec<u8>,
    ) -> Result<bool> {
        let now = self.now;
        let (key, settled, message) = match table {
            RequeueFrom::Done { .. } => {
                let done = Done::decode(value)?;
                (done.key, done.settled, done.message)
            }
            RequeueFrom::Dead { .. } => {
                let dead = Dead::decode(value)?;
                (dead.key, dead.settled, dead.message)
            }
        };
        let CompletionInfo { worker: by, units, bytes, sequence } = settled;
        // A message without a sequence number is older than any copy.
        let is_kept = kept_upto > 0 && sequence <= Some(kept_upto);
        if by != worker
            || is_kept
            || (sequence.is_some() && sequence <= self.receipts(worker)?.delivered_upto)
        {
            return Ok(false);
        }
        let mut context = self.existing_key(id, &key)?;
        match table {
            RequeueFrom::Done { .. } => {
                take(&mut context.queue.counters.done, 1, "completed messages")?;
            }
            RequeueFrom::Dead { .. } => take(&mut context.queue.counters.dead, 1, "dead letters")?,
        }
        let message_id = tail_id(&row)?;
        context.rows.delete(Family::State, row);
        context.refund(units, bytes)?;
        context.check_budget()?;
        let recurring = Recurring::of(&message.payload).filter(|_| context.queue.rounds.is_some());
        let payload = recurring.map_or(message.payload, |it| Recurring { lost: true, ..it }.to_payload());
        context.add_ready(message_id, &Stored { attempts: 0, lost: 0, free: 0, payload, ..message }, now);
        Ok(true)
    }
}

/// The cursor of a row in `table`.
fn cursor_of(table: RequeueFrom, row: &[u8]) -> Result<RequeueFrom> {
    let id = tail_id(row)?;
    Ok(match table {
        RequeueFrom::Done { .. } => {
            let mut parts = parts(row);
            parts.u64()?;
            RequeueFrom::Done { at: parts.u64()?, id }
        }
        RequeueFrom::Dead { .. } => RequeueFrom::Dead { id },
    })
}

/// The next cursor position.
fn after(cursor: RequeueFrom) -> RequeueFrom {
    let next = |id: MessageId| match id.ordinal.checked_add(1) {
        Some(ordinal) => MessageId { ordinal, ..id },
        None => MessageId { index: id.index.saturating_add(1), ordinal: 0 },
    };
    match cursor {
        RequeueFrom::Done { at, id } => RequeueFrom::Done { at, id: next(id) },
        RequeueFrom::Dead { id } => RequeueFrom::Dead { id: next(id) },
    }
}
