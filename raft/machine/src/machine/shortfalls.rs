//! Keeps the [account](crate::command::shortfalls) of a queue.
//!
//! Its rows belong to a *period*: a round, or [`LASTING`]. A new round therefore ends the shortfalls of the last without a write.

use dolomedes_storage::{Result, engine::Family};
use prost::Message as _;

use super::{
    apply::ApplyContext,
    records::{Tracked, from_row, to_row},
    tables::Table,
};
use crate::command::{
    QueueId, Refusal, Reply,
    shortfalls::{MAX_BYTES, SetShortfall, Shortfall},
};

/// The period of the shortfalls that stand until their message's next visit.
pub(super) const LASTING: u64 = u64::MAX;

impl ApplyContext<'_, '_> {
    pub(super) fn set_shortfall(&mut self, set: &SetShortfall) -> Result<Reply> {
        if set.shortfall.encoded_len() > MAX_BYTES {
            return Ok(Reply::Refused(Refusal::Invalid(format!("a shortfall may have {MAX_BYTES} bytes"))));
        }
        let Some(queue) = self.queue(set.queue)? else {
            return Ok(Reply::Refused(Refusal::NoQueue(set.queue)));
        };
        let round = queue.round();
        let new = (!set.clear).then_some(&set.shortfall);
        self.write_shortfall(set.queue, round, &set.shortfall.kind, set.subject.into(), new)?;
        Ok(Reply::Done)
    }

    /// Gives a message the shortfalls of its latest visit. The caller stores the row.
    pub(super) fn replace_shortfalls(
        &mut self,
        id: QueueId,
        fingerprint: u128,
        row: &mut Tracked,
        shortfalls: &[Shortfall],
    ) -> Result<()> {
        self.clear_shortfalls(id, fingerprint, row)?;
        row.shortfalls.clear();
        // A row without shortfalls has the bytes that a replica of cluster version 3 writes.
        row.period = 0;
        for shortfall in shortfalls {
            row.period = if row.dependent { self.existing(id)?.round() } else { LASTING };
            row.shortfalls.push(shortfall.kind.clone());
            self.write_shortfall(id, row.period, &shortfall.kind, fingerprint, Some(shortfall))?;
        }
        Ok(())
    }

    pub(super) fn clear_shortfalls(&mut self, id: QueueId, fingerprint: u128, row: &Tracked) -> Result<()> {
        for kind in &row.shortfalls {
            self.write_shortfall(id, row.period, kind, fingerprint, None)?;
        }
        Ok(())
    }

    /// Writes or deletes one row, and keeps the count of its kind.
    pub(super) fn write_shortfall(
        &mut self,
        id: QueueId,
        period: u64,
        kind: &str,
        subject: u128,
        new: Option<&Shortfall>,
    ) -> Result<()> {
        let rows = &mut self.store.rows;
        let key = self.tables.shortfall(id, period, kind, subject);
        let existed = rows.get(Family::State, &key)?.is_some();
        match new {
            Some(shortfall) => rows.put(Family::State, key, to_row(shortfall)),
            None if existed => rows.delete(Family::State, key),
            None => return Ok(()),
        }
        let key = self.tables.timed_key(Table::ShortfallCount, id, period, kind.as_bytes());
        let before: u64 = rows.get(Family::State, &key)?.map_or(Ok(0), |row| from_row(&row))?;
        match before.saturating_add(new.is_some().into()).saturating_sub(existed.into()) {
            0 => rows.delete(Family::State, key),
            count => rows.put(Family::State, key, to_row(&count)),
        }
        if before == 0 && (2..LASTING).contains(&period) {
            // Nothing reads the rounds before the previous one.
            for table in [Table::Shortfall, Table::ShortfallCount] {
                rows.delete_range(Family::State, self.tables.times(table, id, 0, period - 2));
            }
        }
        Ok(())
    }
}
