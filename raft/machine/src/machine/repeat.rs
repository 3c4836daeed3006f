//! Applies [`Repeat`].

use dolomedes_storage::{Result, engine::Family};

use super::{
    apply::ApplyContext,
    records::{Done, Tracked},
    shards::refuse,
    shortfalls::LASTING,
    tables::{Table, under},
};
use crate::command::{
    QueueId, Refusal, Reply,
    repeat::{MAX_MESSAGES, Repeat},
    rounds::Recurring,
};

impl ApplyContext<'_, '_> {
    pub(super) fn repeat(&mut self, command: &Repeat) -> Result<Reply> {
        let id = command.queue;
        let Some(queue) = self.queue(id)? else { return Ok(Reply::Refused(Refusal::NoQueue(id))) };
        let round = queue.round();
        if command.messages.len() > MAX_MESSAGES {
            return refuse("the command has too many messages");
        }

        let mut count = 0;
        for &message in &command.messages {
            if let Some(mut row) = self.tracked(id, message.into())?
                && self.repeat_one(id, &mut row)?
            {
                self.track(id, message.into(), &row);
                count += 1;
            }
        }
        if let Some(kind) = &command.links_of_kind {
            count += self.repeat_links(id, LASTING, kind)? + self.repeat_links(id, round, kind)?;
        }
        self.update_state(id)?;
        Ok(Reply::Redriven(count))
    }

    /// Returns false if the message is queued already. The caller stores the row.
    pub(super) fn repeat_one(&mut self, id: QueueId, row: &mut Tracked) -> Result<bool> {
        let Some(ended) = self.take_ended(id, row.id(), row.ended_at)? else { return Ok(false) };
        self.requeue_due(id, ended)?;
        row.is_repeat = true;
        Ok(true)
    }

    fn repeat_links(&mut self, id: QueueId, period: u64, kind: &str) -> Result<u64> {
        let (from, to) = under(self.tables.timed_key(Table::Shortfall, id, period, kind.as_bytes()));
        let mut count = 0;
        for (key, _) in self.store.rows.first(Family::State, (&from, &to), MAX_MESSAGES)? {
            let Some(message) = key.last_chunk().copied().map(u128::from_be_bytes) else { continue };
            self.write_shortfall(id, period, kind, message, None)?;
            count += 1;

            let Some(row) = self.tracked(id, message)? else { continue };
            let done = self.store.rows.get(Family::State, &self.tables.done(id, row.ended_at, row.id()))?;
            if let Some(Done { key, message, .. }) = done.map(Done::decode).transpose()? {
                self.add_links_only(id, &key, message.priority, Recurring::wrap(&message.payload).payload)?;
            }
        }
        Ok(count)
    }
}
