//! Deleting the rows of idle keys. Every message that is put without a key gets one of its own, so these rows add up.

use bytes::Bytes;
use dolomedes_storage::Result;

use super::{
    apply::ApplyContext,
    claim::too_many_leases,
    key_context::KeyContext,
    limits,
    overlay::Overlay,
    records::{Key, take},
    tables::Table,
};
use crate::command::{QueueConfig, QueueId, Refusal, Reply};

impl QueueConfig {
    /// Whether idle keys can be forgotten. Budgets and a crawl's requeueing need what each key was charged.
    pub fn forgets_keys(&self) -> bool {
        !self.finishes
            && [self.unit_budget, self.byte_budget, self.key_unit_budget, self.key_byte_budget] == [None; 4]
    }
}

impl<'a> ApplyContext<'_, 'a> {
    /// The command names the keys because a scan would miss records that this chunk of entries has not yet written, and
    /// replicas cut the log into different chunks.
    pub(super) fn forget_keys(&mut self, id: QueueId, names: &[Bytes]) -> Result<Reply> {
        if let Some(refused) = too_many_leases(names.len()) {
            return Ok(refused);
        }
        let Some(queue) = self.queue(id)? else { return Ok(Reply::Refused(Refusal::NoQueue(id))) };
        if !queue.config.forgets_keys() {
            return Ok(Reply::Done);
        }
        let (tables, now, index) = (self.tables, self.now, self.number);
        let is_idle = |key: &&Key| {
            (key.ready, key.delayed, key.leased) == (0, 0, 0)
                && key.lease.is_none()
                && key.hold_until <= now
                && !key.noted
                && !key.exhausted
                // The next fencing token is at least the log index, so it still exceeds all earlier ones.
                && key.last_fence < index
        };
        let Overlay { rows, keys, .. } = &mut *self.store;
        let (mut forgotten, mut units, mut bytes) = (0, 0_u64, 0_u64);
        for name in names.iter().filter(|name| name.len() <= limits::KEY_BYTES) {
            let key = (id, name.clone());
            let found = keys.peek(rows, key.clone(), |_| tables.of_key(Table::Key, id, name))?;
            let Some(idle) = found.filter(is_idle) else { continue };
            forgotten += 1;
            units = units.saturating_add(idle.units);
            bytes = bytes.saturating_add(idle.bytes);
            keys.delete(rows, &key);
        }
        // The queue's charges stay the sum of its keys'.
        let counters = &mut self.existing(id)?.counters;
        take(&mut counters.keys, forgotten, "keys")?;
        counters.units = counters.units.saturating_sub(units);
        counters.bytes = counters.bytes.saturating_sub(bytes);
        Ok(Reply::Done)
    }

    /// The key of a dead letter or a retained message. Its record is created again if it was forgotten.
    pub(super) fn recreated_key<'p>(
        &'p mut self,
        id: QueueId,
        name: &'p Bytes,
    ) -> Result<KeyContext<'p, 'a>> {
        if self.key_context(id, name)?.is_none() {
            let tables = self.tables;
            let queue = self.existing(id)?;
            queue.counters.keys += 1;
            let key = Key::new(queue.config.key_delay_ms);
            let Overlay { rows, keys, .. } = &mut *self.store;
            keys.get_or(rows, (id, name.clone()), |_| tables.of_key(Table::Key, id, name), || key)?;
        }
        self.existing_key(id, name)
    }
}
