//! Applies [`Reconcile`], and stores the inventories of visits.

use dolomedes_storage::{Result, engine::Family};

use super::{
    apply::ApplyContext,
    records::{from_row, to_row},
    shards::refuse,
    tables::Table,
};
use crate::command::{
    LeaseRef, QueueId, Refusal, Reply,
    inventory::{History, Inventory},
    item_keys::MAX_CLAIMS,
    reconcile::{Conclusion, LEASE_MS, PageEdit, Reconcile, Step},
    rounds::Pass,
};

/// The row of [`Table::Reconciliation`].
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Reconciliation {
    #[prost(message, required, tag = "1")]
    pub last: Conclusion,
    #[prost(uint64, tag = "2")]
    worker: u64,
    #[prost(uint64, tag = "3")]
    leased_until: u64,
    #[prost(uint64, repeated, tag = "4")]
    pub lost_workers: Vec<u64>,
}

impl ApplyContext<'_, '_> {
    /// Reads a row that is a prost message.
    pub(super) fn message_at<T: prost::Message + Default>(&self, key: &[u8]) -> Result<Option<T>> {
        self.store.rows.get(Family::State, key)?.as_deref().map(from_row).transpose()
    }

    pub(super) fn reconcile(&mut self, command: &Reconcile) -> Result<Reply> {
        let id = command.queue;
        let now = self.now;
        let key = self.tables.of_queue(Table::Reconciliation, id);
        let Some(queue) = self.queue(id)? else { return Ok(Reply::Refused(Refusal::NoQueue(id))) };
        let (Some(rounds), Some(step)) = (&mut queue.rounds, &command.step) else {
            return refuse("reconciliation needs a step, and a queue with rounds");
        };
        let backlog = rounds.backlog.get_or_insert_default();
        let mut reply = Reply::Done;
        match step {
            Step::Enable(()) => {}
            Step::Sweep(round) => {
                if rounds.round == *round
                    && rounds.pass.is_none()
                    && let Some(began) = rounds.deferred_at.take()
                {
                    rounds.pass = Some(Pass { refresh: true, is_sweep: true, began, ..Pass::default() });
                }
            }
            Step::Claim(claim) => reply = self.claim_items(id, claim)?,
            Step::EditKeys(keys) => reply = self.edit_keys(id, &keys.edits)?,
            Step::EditPages(pages) => reply = self.edit_pages(id, &pages.edits)?,
            Step::Lease(worker) | Step::Release(worker) => {
                let mut row: Reconciliation = self.message_at(&key)?.unwrap_or_default();
                if row.worker != *worker && row.leased_until > now {
                    return refuse("another worker reconciles the queue");
                }
                row.worker = *worker;
                row.leased_until =
                    if matches!(step, Step::Lease(_)) { now.saturating_add(LEASE_MS) } else { 0 };
                self.store.rows.put(Family::State, key, to_row(&row));
            }
            Step::Conclude(last) => {
                let row = Reconciliation { last: last.clone(), ..self.message_at(&key)?.unwrap_or_default() };
                self.store.rows.put(Family::State, key, to_row(&row));
            }
            Step::Finish(visits) => {
                backlog.since = (backlog.visits != *visits).then_some(now);
                if backlog.lost_at.take_if(|at| *at <= *visits).is_some() {
                    let row = Reconciliation {
                        lost_workers: Vec::new(),
                        ..self.message_at(&key)?.unwrap_or_default()
                    };
                    self.store.rows.put(Family::State, key, to_row(&row));
                }
            }
            Step::Request(()) if backlog.visits == 0 => {}
            Step::Request(()) => self.extend_backlog(id)?,
        }
        self.update_state(id)?;
        Ok(reply)
    }

    pub(super) fn extend_backlog(&mut self, id: QueueId) -> Result<()> {
        let now = self.now;
        if let Some(backlog) = self.existing(id)?.backlog() {
            backlog.visits = backlog.visits.saturating_add(1);
            backlog.since.get_or_insert(now);
        }
        Ok(())
    }

    fn edit_pages(&mut self, id: QueueId, edits: &[PageEdit]) -> Result<Reply> {
        if edits.len() > MAX_CLAIMS {
            return refuse("the command has too many pages");
        }
        let mut repeated = 0;
        for edit in edits {
            let Some(mut row) = self.tracked(id, edit.page.into())? else { continue };
            row.reach = edit.reach;
            if std::mem::replace(&mut row.rests, edit.rests) != edit.rests {
                let interval_ms = row.interval_ms;
                self.set_due(id, edit.page.into(), &mut row, interval_ms)?;
                self.replace_shortfalls(id, edit.page.into(), &mut row, &[])?;
            }
            if edit.repeat && self.repeat_one(id, &mut row)? {
                repeated += 1;
            }
            self.track(id, edit.page.into(), &row);
        }
        Ok(Reply::Redriven(repeated))
    }

    pub(super) fn store_inventory(
        &mut self,
        id: QueueId,
        page: u128,
        inventory: Inventory,
        follows_loss: bool,
        is_repeat: bool,
    ) -> Result<()> {
        let key = self.tables.inventory(id, page);
        let mut history: History = self.message_at(&key)?.unwrap_or_default();
        history.push(inventory, follows_loss, self.now);
        history.repeats = if is_repeat { history.repeats.saturating_add(1) } else { 0 };
        self.store.rows.put(Family::State, key, to_row(&history));
        self.extend_backlog(id)
    }

    /// Accepts the result under `lease` if it is a batch of `gone` lines.
    pub(super) fn accept_batch(&mut self, id: QueueId, lease: &LeaseRef) -> Result<bool> {
        if lease.key.is_empty()
            && let Some(backlog) = self.queue(id)?.and_then(|queue| queue.backlog())
        {
            backlog.last_batch = lease.fence;
            return Ok(true);
        }
        Ok(false)
    }

    /// Has the next reconciliation write again what a worker has lost of its lines.
    pub(super) fn note_lost_worker(&mut self, id: QueueId, worker: u64, kept_upto: u64) -> Result<()> {
        if self.existing(id)?.backlog().is_none() {
            return Ok(());
        }
        let receipts = self.receipts(worker)?;
        let kept_upto = kept_upto.max(receipts.delivered_upto.unwrap_or(0));
        if kept_upto >= receipts.judged_upto {
            return Ok(());
        }
        // With copies or remote sinks, only its last visits are lost, and those are repeated.
        if kept_upto == 0 {
            let key = self.tables.of_queue(Table::Reconciliation, id);
            let mut row: Reconciliation = self.message_at(&key)?.unwrap_or_default();
            if !row.lost_workers.contains(&worker) {
                row.lost_workers.push(worker);
                self.store.rows.put(Family::State, key, to_row(&row));
            }
        }
        self.extend_backlog(id)?;
        if let Some(backlog) = self.existing(id)?.backlog() {
            backlog.lost_at = Some(backlog.visits);
        }
        Ok(())
    }
}
