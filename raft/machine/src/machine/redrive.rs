//! Requeues dead letters.

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};

use super::{
    apply::ApplyContext,
    limits,
    records::{Dead, Stored, take},
    tables::{Table, tail_id},
};
use crate::command::{MessageId, QueueId, Refusal, Reply};

/// How many dead letters one scan brings into memory.
const PAGE: usize = 256;

impl ApplyContext<'_, '_> {
    pub(super) fn redrive(
        &mut self,
        id: QueueId,
        key: Option<&Bytes>,
        reason: Option<&str>,
        limit: u32,
        first: Option<MessageId>,
    ) -> Result<Reply> {
        let Some(queue) = self.queue(id)? else { return Ok(Reply::Refused(Refusal::NoQueue(id))) };
        let space = queue.config.capacity.saturating_sub(queue.live());
        let limit = space.min(limit.min(limits::REDRIVE_MESSAGES).into());
        let (mut from, to) = self.tables.all_of_queue(Table::Dead, id);
        if let Some(first) = first {
            from = self.tables.dead(id, first);
        }
        let (mut moved, mut visits, mut bytes) = (0, 0, 0);
        'pages: while visits < limits::REDRIVE_VISITS {
            let found = self.store.rows.first(Family::State, (&from, &to), PAGE)?;
            let through = found.len() < PAGE;
            for (row, value) in found {
                if moved == limit || bytes >= limits::PAYLOAD_BYTES_AT_ONCE {
                    break 'pages;
                }
                visits += 1;
                let letter = Dead::decode(value)?;
                let size = letter.message.payload.len();
                let wanted = key.is_none_or(|key| *key == letter.key)
                    && reason.is_none_or(|reason| reason == letter.reason);
                if wanted && self.redrive_one(id, row.clone(), letter)? {
                    moved += 1;
                    bytes += size;
                }
                from = row;
                from.push(0);
            }
            if through {
                break;
            }
        }
        self.update_state(id)?;
        Ok(Reply::Redriven(moved))
    }

    /// Requeues one message, unless its key's budget is exhausted and it would immediately count as dead.
    fn redrive_one(&mut self, id: QueueId, row: Vec<u8>, letter: Dead) -> Result<bool> {
        let now = self.now;
        let mut context = self.recreated_key(id, &letter.key)?;
        context.check_budget()?;
        if context.key.exhausted {
            return Ok(false);
        }
        let message = tail_id(&row)?;
        context.rows.delete(Family::State, row);
        take(&mut context.queue.counters.dead, 1, "dead letters")?;
        context.add_ready(message, &Stored { attempts: 0, lost: 0, free: 0, ..letter.message }, now);
        Ok(true)
    }
}
