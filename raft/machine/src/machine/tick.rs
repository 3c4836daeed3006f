//! The Tick command, which handles everything that is due at the current log time.

use dolomedes_storage::{Result, engine::Family};

use super::{
    apply::ApplyContext,
    limits,
    tables::{Table, parts},
};
use crate::command::{LogTime, QueueId, Reply};

/// Completed messages may exceed their retention by this fraction of it, so that they are deleted in batches.
const PURGE_SLACK: u64 = 8;

/// The minimum of that slack, in milliseconds.
const PURGE_SLACK_MS: u64 = 1_000;

/// When to delete completed messages, if the oldest was completed at `from`.
pub(super) fn removal(from: LogTime, retention_ms: u64) -> LogTime {
    let slack = (retention_ms / PURGE_SLACK).max(PURGE_SLACK_MS);
    from.saturating_add(retention_ms).saturating_add(slack)
}

impl ApplyContext<'_, '_> {
    pub(super) fn tick(&mut self) -> Result<Reply> {
        let mut steps = limits::CATCH_UP_STEPS;
        let mut next: Option<u64> = None;
        for id in self.queue_ids()? {
            self.promote(id, &mut steps)?;
            self.expire(id, &mut steps)?;
            self.end_retention(id)?;
            self.update_state(id)?;
            let review = self.existing(id)?.review.is_some().then_some(self.now);
            let due = [
                review,
                self.rounds_due(id)?,
                self.earliest(id, Table::Delayed)?,
                self.earliest(id, Table::Expiry)?,
            ];
            next = due.into_iter().flatten().chain(next).min();
        }
        self.end_sessions(&mut steps)?;
        self.end_tokens()?;
        self.forget_clients()?;
        self.trim_feed()?;
        let due = [self.first_session_end()?, self.first_token_end()?];
        next = due.into_iter().flatten().chain(next).min();
        let now = self.now;
        Ok(Reply::Ticked { next_due_ms: next.map(|at| at.saturating_sub(now)) })
    }

    /// Deletes completed messages whose retention has passed.
    fn end_retention(&mut self, id: QueueId) -> Result<()> {
        let (tables, now) = (self.tables, self.now);
        let queue = self.existing(id)?;
        let Some(from) = queue.expiring_from() else { return Ok(()) };
        let retention = queue.config.retention_ms;
        if removal(from, retention) > now {
            return Ok(());
        }
        let gone = tables.times(Table::Done, id, from, now.saturating_sub(retention));
        let (_, end) = tables.all_of_queue(Table::Done, id);
        let first = self.store.rows.first(Family::State, (&gone.1, &end), 1)?;
        self.store.rows.delete_range(Family::State, gone);
        let left = first.first().map(|(row, _)| {
            let mut parts = parts(row);
            parts.u64()?;
            parts.u64()
        });
        self.existing(id)?.done_from = left.transpose()?;
        Ok(())
    }
}
