//! The reads of a [reconciliation](crate::command::reconcile).

use dolomedes_storage::{Result, engine::Family};

use super::State;
use crate::{
    command::{
        LogTime, QueueId,
        inventory::History,
        reconcile::{KeyEntry, PageEntry, Rows, Status, Survey, Surveyed},
        rounds::Fingerprint,
        shards::Amount,
    },
    machine::{
        reconcile::Reconciliation,
        records::{Queue, Tracked, from_row},
        tables::{Range, Table},
    },
};

/// An answer ends at this many rows, or with the row that exceeds this size.
const MAX_ROWS: usize = 1_000;
const MAX_BYTES: usize = 512 << 10;

impl State<'_> {
    /// Answers a survey at log time `now`. `None` if there is no such queue.
    pub fn survey(&self, id: QueueId, survey: Survey, now: LogTime) -> Result<Option<Surveyed>> {
        let Some(queue) = self.record(&self.tables.of_queue(Table::Queue, id))? else { return Ok(None) };
        let mut answer = Surveyed { status: status(id, &queue, now), ..Surveyed::default() };
        match survey.rows() {
            Rows::None => {}
            Rows::Pages => answer.pages = self.pages(id, survey.after)?,
            Rows::Keys => answer.keys = self.item_keys(id, survey.after)?,
            Rows::Baseline => {
                let row = self.reconciliation(id)?;
                answer.baseline = row.last.baseline;
                answer.lost_workers = row.lost_workers;
                answer.status.is_over_key_budget = self.over_key_budget(id)? > 0;
            }
        }
        Ok(Some(answer))
    }

    pub(super) fn reconciliation(&self, id: QueueId) -> Result<Reconciliation> {
        match self.reader.get(Family::State, &self.tables.of_queue(Table::Reconciliation, id))? {
            Some(row) => from_row(&row),
            None => Ok(Reconciliation::default()),
        }
    }

    fn rows_after(&self, table: Table, id: QueueId, after: Option<Fingerprint>) -> Range {
        let (first, end) = self.tables.all_of_queue(table, id);
        (after.map_or(first, |after| self.tables.behind(table, id, &u128::from(after).to_be_bytes())), end)
    }

    fn pages(&self, id: QueueId, after: Option<Fingerprint>) -> Result<Vec<PageEntry>> {
        let rows = self.list(self.rows_after(Table::Tracked, id, after), MAX_ROWS, |mut key, row| {
            key.u64()?;
            let row = Tracked::from_row(row)?;
            let entry = PageEntry {
                page: key.u128()?.into(),
                is_dependent: row.dependent,
                reach: row.reach,
                history: None,
            };
            Ok((entry, row.ended_at))
        })?;
        let mut pages = Vec::new();
        let mut bytes = 0;
        for (mut entry, ended_at) in rows {
            if let Some(row) =
                self.reader.get(Family::State, &self.tables.inventory(id, entry.page.into()))?
            {
                bytes += row.len();
                entry.history = Some(from_row::<History>(&row)?).filter(|history| history.at == ended_at);
            }
            pages.push(entry);
            if bytes > MAX_BYTES {
                break;
            }
        }
        Ok(pages)
    }

    fn item_keys(&self, id: QueueId, after: Option<Fingerprint>) -> Result<Vec<KeyEntry>> {
        let mut bytes = 0;
        let mut fitting = 0;
        let mut keys = self.list(self.rows_after(Table::ItemKey, id, after), MAX_ROWS, |mut key, row| {
            fitting += usize::from(bytes <= MAX_BYTES);
            bytes += row.len();
            key.u64()?;
            Ok(KeyEntry { key: key.u128()?.into(), row: from_row(&row)? })
        })?;
        keys.truncate(fitting);
        Ok(keys)
    }
}

fn status(id: QueueId, queue: &Queue, now: LogTime) -> Status {
    let rounds = queue.rounds.clone().unwrap_or_default();
    let (units, bytes) = queue.spent();
    let is_starved = queue.live() > 0 && queue.is_at_budget() && queue.counters.leased == 0;
    let expects_work = rounds.pass.is_some()
        || queue.review.is_some()
        || queue.shard.as_ref().is_some_and(|shard| !shard.is_seeded || shard.outbox_bytes() > 0);
    Status {
        queue: id,
        now,
        round: rounds.round,
        backlog: rounds.backlog.unwrap_or_default(),
        is_busy: expects_work || queue.live() > 0 && !is_starved,
        is_starved,
        is_over_key_budget: false,
        has_deferred: rounds.deferred_at.is_some(),
        spent: Amount { units, bytes },
        next_due: rounds.due_from,
        results: Some(
            queue.counters.done.saturating_add(queue.counters.dead).saturating_add(rounds.past_results),
        ),
    }
}
