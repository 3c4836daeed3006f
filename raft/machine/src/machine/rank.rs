//! What happens to a message that has ended when a payload of a lower [rank](Recurring::rank) is put for it.

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};

use super::{
    apply::ApplyContext,
    records::{Dead, Done, Stored, Tracked, take},
};
use crate::command::{MessageId, QueueId, rounds::Recurring};

/// Where a message was when its payload was to be replaced.
pub(super) enum Replaced {
    /// Among the completed messages, with this key.
    Done(Bytes),
    Dead,
    /// It has not ended, and is unchanged.
    Queued,
}

/// The stored payload `old` around another payload of the producer.
pub(super) fn with_payload(old: &Bytes, payload: &Bytes) -> Recurring {
    Recurring { payload: payload.clone(), scheduled: false, ..Recurring::wrap(old) }
}

impl ApplyContext<'_, '_> {
    pub(super) fn replace_payload(
        &mut self,
        id: QueueId,
        row: &Tracked,
        payload: &Bytes,
    ) -> Result<Replaced> {
        let (done, dead) = (self.tables.done(id, row.ended_at, row.id()), self.tables.dead(id, row.id()));
        let rows = &mut self.store.rows;
        if let Some(mut found) = rows.get(Family::State, &done)?.map(Done::decode).transpose()? {
            found.message.payload = with_payload(&found.message.payload, payload).to_payload();
            rows.put(Family::State, done, found.encode());
            return Ok(Replaced::Done(found.key));
        }
        let Some(mut found) = rows.get(Family::State, &dead)?.map(Dead::decode).transpose()? else {
            return Ok(Replaced::Queued);
        };
        found.message.payload = with_payload(&found.message.payload, payload).to_payload();
        rows.put(Family::State, dead, found.encode());
        Ok(Replaced::Dead)
    }

    /// Adds a [`Recurring::links_only`] copy. The original stays completed, so that the loss of its worker still requeues it.
    pub(super) fn add_links_only(
        &mut self,
        id: QueueId,
        key: &Bytes,
        priority: u8,
        payload: Bytes,
    ) -> Result<()> {
        let (now, copy) = (self.now, MessageId { index: self.number, ordinal: self.ordinal });
        self.ordinal = self.ordinal.saturating_add(1);
        let payload = Recurring { payload, links_only: true, ..Recurring::default() }.to_payload();
        let priority = priority.min(super::limits::TOP_PRIORITY);
        let mut context = self.recreated_key(id, key)?;
        context.check_budget()?;
        context.queue.counters.accepted += 1;
        context.add_ready(copy, &Stored { priority, attempts: 0, lost: 0, free: 0, payload }, now);
        Ok(())
    }

    /// Deletes a copy that has just ended. It has no record, so it does not count as a past result.
    pub(super) fn delete_links_only(&mut self, id: QueueId, copy: MessageId) -> Result<()> {
        if self.take_ended(id, copy, self.now)?.is_none() {
            return Ok(());
        }
        let queue = self.existing(id)?;
        queue
            .rounds
            .iter_mut()
            .for_each(|rounds| rounds.past_results = rounds.past_results.saturating_sub(1));
        take(&mut queue.counters.accepted, 1, "accepted messages")
    }
}
