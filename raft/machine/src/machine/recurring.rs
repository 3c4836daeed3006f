//! One message of a queue with rounds: its [`Tracked`] row, and how it ends, comes due again and is deleted.

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};

use super::{
    apply::ApplyContext,
    duplicates::{FINAL, PLAIN_RANK},
    key_context::KeyContext,
    limits,
    put::SeenLookup,
    rank::{Replaced, with_payload},
    records::{Dead, Done, Stored, Tracked, take},
    rows::Rows,
    tables::Tables,
};
use crate::command::{
    LogTime, MessageId, NewMessage, PutStatus, QueueId,
    rounds::{Fingerprint, Recurring, Visit},
    shards::Batch,
};

/// Dependent messages that one visit deletes in a chain.
const MAX_CHAIN: usize = 32;
/// A time of change may be given as a date, and so be this much too early.
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// See [`Tracked::target`].
type Target = (Fingerprint, Option<u32>);

/// A message that was taken out of the completed messages or the dead letters.
pub(super) struct Ended {
    id: MessageId,
    key: Bytes,
    message: Stored,
}

impl Ended {
    /// Restores its own priority, and returns the payload for its next visit.
    fn come_due(&mut self) -> Recurring {
        let mut recurring =
            Recurring { scheduled: true, lost: false, ..Recurring::wrap(&self.message.payload) };
        let own = recurring.priority.take().and_then(|own| u8::try_from(own).ok());
        self.message.priority = own.unwrap_or(self.message.priority).min(limits::TOP_PRIORITY);
        recurring
    }
}

fn load(rows: &Rows<'_>, tables: Tables, queue: QueueId, fingerprint: u128) -> Result<Option<Tracked>> {
    rows.get(Family::State, &tables.tracked(queue, fingerprint))?.map(Tracked::from_row).transpose()
}

impl KeyContext<'_, '_> {
    /// The payload to grant.
    pub(super) fn with_memory(&self, payload: Bytes) -> Result<Bytes> {
        let Some(rounds) = &self.queue.rounds else { return Ok(payload) };
        if rounds.round == 0 && rounds.backlog.is_none() && !Recurring::is_one(&payload) {
            return Ok(payload);
        }
        let row = |of: Option<Fingerprint>| {
            of.map_or(Ok(None), |of| load(self.rows, self.tables, self.id, of.into()))
        };
        let mut granted =
            Recurring { round: rounds.round, refreshes: rounds.refreshes, ..Recurring::wrap(&payload) };
        granted.now = rounds.backlog.map_or(0, |_| self.now);
        if let Some(own) = row(granted.fingerprint)? {
            granted.ended_at = rounds.backlog.map_or(0, |_| own.ended_at);
            granted.reach = own.reach;
            granted.is_repeat = own.is_repeat;
            if own.reports_modified {
                granted.modified_ms = own.modified_ms;
            }
            granted.round = if own.dependent { own.round } else { rounds.round };
            granted.scheduled &= own.better.is_none();
            granted.payload = own.better.unwrap_or(granted.payload);
            (granted.memory, granted.last) = (own.memory, own.retiring);
        }
        if granted.subject.is_some() {
            granted.memory = row(granted.subject)?.unwrap_or_default().memory;
        }
        if granted.lost {
            granted.memory.clear();
        }
        Ok(granted.to_payload())
    }

    /// Gives a leased message the fingerprint that its first visit reports. `None` if it has none.
    pub(super) fn name_message(&self, message: &mut Stored, visit: Option<&Visit>) -> Option<Recurring> {
        self.queue.rounds.as_ref()?;
        let mut recurring = Recurring::wrap(&message.payload);
        if recurring.fingerprint.is_none() && !recurring.links_only {
            recurring.fingerprint = Some(visit?.fingerprint);
            message.payload = recurring.to_payload();
        }
        Some(recurring)
    }
}

impl ApplyContext<'_, '_> {
    pub(super) fn tracked(&self, id: QueueId, fingerprint: u128) -> Result<Option<Tracked>> {
        load(&self.store.rows, self.tables, id, fingerprint)
    }

    pub(super) fn track(&mut self, id: QueueId, fingerprint: u128, row: &Tracked) {
        self.store.rows.put(Family::State, self.tables.tracked(id, fingerprint), row.to_row());
    }

    /// A put that makes a known message ready counts as accepted.
    pub(super) fn put_recurring(
        &mut self,
        id: QueueId,
        message_id: MessageId,
        fingerprint: u128,
        message: &NewMessage,
        mut lookup: Option<SeenLookup>,
    ) -> Result<PutStatus> {
        let hints = Recurring::of(&message.payload);
        let stored = |hints: &Recurring| {
            let (payload, subject) = (hints.payload.clone(), hints.subject);
            Recurring {
                payload,
                subject,
                is_large: hints.is_large,
                fingerprint: Some(fingerprint.into()),
                ..Recurring::default()
            }
        };
        let named =
            hints.as_ref().map(|hints| NewMessage { payload: stored(hints).to_payload(), ..message.clone() });
        let is_final = hints.as_ref().is_none_or(|hints| !hints.dependent && hints.rank <= PLAIN_RANK);
        lookup.iter_mut().filter(|_| is_final).for_each(|lookup| lookup.value = FINAL);
        let status = self.put_one(id, message_id, named.as_ref().unwrap_or(message), lookup)?;
        let round = self.existing(id)?.round();
        if let (PutStatus::Accepted, Some(hints)) = (status, &hints) {
            let mut row = Tracked::new(message_id, if hints.dependent { hints.round } else { round });
            (row.dependent, row.rank, row.modified_ms) = (hints.dependent, hints.rank, hints.modified_ms);
            row.reports_modified = hints.reports_modified;
            self.track(id, fingerprint, &row);
        }
        if status != PutStatus::Duplicate {
            return Ok(status);
        }
        let Some(before) = self.tracked(id, fingerprint)? else { return Ok(status) };
        let rank = hints.as_ref().map_or(before.rank.min(PLAIN_RANK), |hints| hints.rank);
        let (hints, mut row) = (hints.unwrap_or_else(|| Recurring::wrap(&message.payload)), before.clone());
        let of_put = if hints.dependent { hints.round } else { round };
        let is_better = rank > 0 && rank < row.rank;
        let wakes = row.retiring || (is_better || row.dependent) && row.round < of_put;
        row.dependent &= hints.dependent;
        row.retiring = false;
        let mut status = status;
        if is_better && !wakes {
            row.rank = rank;
            match self.replace_payload(id, &row, &hints.payload)? {
                Replaced::Done(key) if row.has_links => {
                    self.add_links_only(id, &key, message.priority, hints.payload.clone())?;
                    status = PutStatus::Accepted;
                }
                Replaced::Done(_) | Replaced::Dead => {}
                Replaced::Queued => row.better = Some(hints.payload.clone()),
            }
        }
        if wakes {
            (row.round, row.rank) = (of_put, rank);
            match self.take_ended(id, row.id(), row.ended_at)? {
                Some(mut ended) => {
                    ended.message.priority = message.priority;
                    self.requeue(id, ended, &stored(&hints))?;
                    status = PutStatus::Accepted;
                }
                None => row.better = Some(hints.payload),
            }
        } else if hints.modified_ms > row.modified_ms {
            if hints.modified_ms.saturating_add(DAY_MS) > row.ended_at || row.modified_ms > 0 {
                self.set_due(id, fingerprint, &mut row, 0)?;
            }
            row.modified_ms = hints.modified_ms;
            row.reports_modified |= hints.reports_modified;
            if row.round == round && self.repeat_if_outdated(id, &mut row)? {
                status = PutStatus::Accepted;
            }
        }
        if self.end_deferral(id, &mut row)? {
            status = PutStatus::Accepted;
        }
        if before.dependent && !row.dependent && row.due.is_none() {
            let interval_ms = row.interval_ms;
            self.set_due(id, fingerprint, &mut row, interval_ms)?;
        }
        if row != before {
            self.track(id, fingerprint, &row);
        }
        Ok(status)
    }

    /// Makes a message ready that waits for this put. The caller stores the row.
    fn end_deferral(&mut self, id: QueueId, row: &mut Tracked) -> Result<bool> {
        if !row.waits_for_put || row.dependent {
            return Ok(false);
        }
        let Some(rounds) = &self.existing(id)?.rounds else { return Ok(false) };
        let is_refreshing =
            rounds.deferred_at.is_some() || rounds.pass.as_ref().is_some_and(|pass| pass.refresh);
        if !is_refreshing || row.round.saturating_add(row.rests.into()) >= rounds.round {
            return Ok(false);
        }
        let Some(ended) = self.take_ended(id, row.id(), row.ended_at)? else { return Ok(false) };
        self.requeue_due(id, ended)?;
        Ok(true)
    }

    /// Updates the rows for a message that has just ended.
    pub(super) fn after_visit(
        &mut self,
        id: QueueId,
        message: MessageId,
        recurring: &Recurring,
        visit: Option<&Visit>,
    ) -> Result<()> {
        if recurring.links_only {
            return self.delete_links_only(id, message);
        }
        let fingerprint = u128::from(recurring.fingerprint.unwrap_or_default());
        let round = self.existing(id)?.round();
        let mut row = self.tracked(id, fingerprint)?.unwrap_or_else(|| Tracked::new(message, round));
        if let Some(memory) = visit.and_then(|visit| visit.memory.clone()) {
            match recurring.subject.map(u128::from).filter(|subject| *subject != fingerprint) {
                None => row.memory = memory,
                Some(subject) => {
                    if let Some(shared) = self.tracked(id, subject)? {
                        self.track(id, subject, &Tracked { memory, ..shared });
                    }
                }
            }
        }
        if row.id() != message {
            // A second message for one fingerprint, from before rounds were enabled.
            self.track(id, fingerprint, &row);
            return self.delete_ended(id, message, self.now);
        }
        let shortfalls = visit.map_or(&[][..], |visit| &visit.shortfalls);
        self.replace_shortfalls(id, fingerprint, &mut row, shortfalls)?;
        let is_repeat = std::mem::take(&mut row.is_repeat);
        if let Some(inventory) = visit.and_then(|visit| visit.inventory.clone()) {
            self.store_inventory(id, fingerprint, inventory, recurring.lost, is_repeat)?;
        }
        let led_to = row.target();
        let mut kept = None;
        let mut former = None;
        if let Some(visit) = visit.filter(|visit| visit.answered) {
            (row.leads_to, row.has_content) =
                (visit.leads_to, visit.has_content && recurring.subject.is_none());
            row.leads_to_shard = self.other_shard(id, visit.leads_to_slot)?;
            kept = led_to.filter(|_| visit.is_detour && row.target() != led_to);
            former = row.replace_former(kept);
        }
        row.ended_at = self.now;
        row.rests = 0;
        let waited =
            std::mem::replace(&mut row.waits_for_put, visit.is_some_and(|visit| visit.waits_for_put));
        if row.waits_for_put && !waited {
            self.clear_final(id, fingerprint)?;
        }
        row.has_links = visit.is_some_and(|visit| visit.has_links);
        row.round = if row.dependent { row.round } else { round };
        let (rank, interval_ms) = visit.map_or((row.rank, row.interval_ms), |it| (it.rank, it.interval_ms));
        row.interval_ms = interval_ms;
        self.set_due(id, fingerprint, &mut row, interval_ms)?;
        match row.better.take() {
            // It was put again during what would have been its last visit.
            Some(payload) if visit.is_some_and(|visit| visit.last) => {
                if let Some(ended) = self.take_ended(id, row.id(), row.ended_at)? {
                    let recurring = with_payload(&ended.message.payload, &payload);
                    self.requeue(id, ended, &recurring)?;
                }
            }
            Some(payload) => {
                let repeats = row.has_links && rank > row.rank && row.rank > 0;
                if let (Replaced::Done(key), true) = (self.replace_payload(id, &row, &payload)?, repeats) {
                    self.add_links_only(id, &key, limits::TOP_PRIORITY, payload)?;
                }
            }
            None => {
                if row.rank <= PLAIN_RANK && rank > PLAIN_RANK {
                    self.clear_final(id, fingerprint)?;
                }
                row.rank = rank;
            }
        }
        row.unchanged_since = visit.and_then(|visit| visit.unchanged_since);
        self.repeat_if_outdated(id, &mut row)?;
        self.track(id, fingerprint, &row);
        if row.target() != led_to {
            self.retain_target(id, row.target())?;
            self.release_target(id, led_to.filter(|_| kept.is_none()))?;
        }
        self.release_target(id, former)?;
        // The steps above may have changed this row, if its chain is a cycle.
        if let Some(row) = self.tracked(id, fingerprint)?.filter(|it| row.retiring && it.retiring)
            && self.forget(id, fingerprint, &row)?
        {
            self.release_target(id, row.target())?;
        }
        Ok(())
    }

    /// Makes an ended message ready if it has changed after [`Visit::unchanged_since`]. The caller stores the row.
    fn repeat_if_outdated(&mut self, id: QueueId, row: &mut Tracked) -> Result<bool> {
        if !row.reports_modified || row.unchanged_since.is_none_or(|since| row.modified_ms <= since) {
            return Ok(false);
        }
        row.unchanged_since = None;
        let Some(ended) = self.take_ended(id, row.id(), row.ended_at)? else { return Ok(false) };
        self.requeue_due(id, ended)?;
        Ok(true)
    }

    fn clear_final(&mut self, id: QueueId, fingerprint: u128) -> Result<()> {
        let (rows, row) = (&mut self.store.rows, self.tables.seen(id, fingerprint));
        if rows.get(Family::Seen, &row)?.is_some_and(|value| value == FINAL) {
            rows.put(Family::Seen, row, Vec::new());
        }
        Ok(())
    }

    /// Adds a reference to `target`, if that is a dependent message.
    pub(super) fn retain_target(&mut self, id: QueueId, target: Option<Target>) -> Result<()> {
        let Some((fingerprint, shard)) = target else { return Ok(()) };
        if let Some(to) = shard {
            return self.send(id, to, Batch { retained: Some(fingerprint), ..Batch::default() });
        }
        if let Some(row) = self.tracked(id, fingerprint.into())?.filter(|row| row.dependent) {
            let references = row.references.saturating_add(1);
            self.track(id, fingerprint.into(), &Tracked { references, retiring: false, ..row });
        }
        Ok(())
    }

    /// Takes a reference from `target`. Without any left, a dependent message is deleted, after a last visit if it has content.
    pub(super) fn release_target(&mut self, id: QueueId, mut target: Option<Target>) -> Result<()> {
        for _ in 0..MAX_CHAIN {
            let fingerprint = match target {
                None => break,
                Some((own, None)) => u128::from(own),
                Some((other, Some(to))) => {
                    return self.send(id, to, Batch { released: Some(other), ..Batch::default() });
                }
            };
            let Some(mut row) = self.tracked(id, fingerprint)?.filter(|row| row.dependent) else { break };
            row.references = row.references.saturating_sub(1);
            row.retiring = row.references == 0;
            if row.retiring && !row.has_content && self.forget(id, fingerprint, &row)? {
                target = row.target();
                continue;
            }
            let round = self.existing(id)?.round();
            if row.retiring
                && let Some(ended) = self.take_ended(id, row.id(), row.ended_at)?
            {
                // Behind the others, which may still lead here.
                row.round = round;
                self.requeue_behind(id, ended, &mut row, false)?;
            }
            self.track(id, fingerprint, &row);
            break;
        }
        Ok(())
    }

    /// Deletes a message with all its rows, unless it is queued. Returns whether it did.
    fn forget(&mut self, id: QueueId, fingerprint: u128, row: &Tracked) -> Result<bool> {
        if self.take_ended(id, row.id(), row.ended_at)?.is_none() {
            return Ok(false);
        }
        take(&mut self.existing(id)?.counters.accepted, 1, "accepted messages")?;
        self.untrack(id, fingerprint, row)?;
        Ok(true)
    }

    /// Deletes the rows under the fingerprint of a message that no longer exists.
    pub(super) fn untrack(&mut self, id: QueueId, fingerprint: u128, row: &Tracked) -> Result<()> {
        self.clear_shortfalls(id, fingerprint, row)?;
        self.store.rows.delete(Family::State, self.tables.tracked(id, fingerprint));
        if self.existing(id)?.backlog().is_some() {
            self.store.rows.delete(Family::State, self.tables.inventory(id, fingerprint));
        }
        self.store.rows.delete(Family::Seen, self.tables.seen(id, fingerprint));
        Ok(())
    }

    /// Deletes a message that has ended and has no row of its own.
    pub(super) fn delete_ended(&mut self, id: QueueId, message: MessageId, ended_at: LogTime) -> Result<()> {
        let deleted = self.take_ended(id, message, ended_at)?.is_some();
        take(&mut self.existing(id)?.counters.accepted, deleted.into(), "accepted messages")
    }

    /// Under a schedule, makes an independent message due `interval_ms` after its last visit. The caller stores the row.
    pub(super) fn set_due(
        &mut self,
        id: QueueId,
        fingerprint: u128,
        row: &mut Tracked,
        interval_ms: u64,
    ) -> Result<()> {
        if let Some(due) = row.due.take() {
            self.store.rows.delete(Family::State, self.tables.due(id, due, fingerprint));
        }
        let Some(rounds) = &mut self.existing(id)?.rounds else { return Ok(()) };
        let Some(schedule) = rounds.schedule.filter(|_| !row.dependent) else { return Ok(()) };
        let due =
            row.ended_at.saturating_add(schedule.bound(interval_ms).saturating_mul(u64::from(row.rests) + 1));
        rounds.due_from = Some(rounds.due_from.map_or(due, |from| from.min(due)));
        row.due = Some(due);
        self.store.rows.put(Family::State, self.tables.due(id, due, fingerprint), Vec::new());
        Ok(())
    }

    /// Takes a message out of its table and its counter; `None` if it is queued.
    pub(super) fn take_ended(
        &mut self,
        id: QueueId,
        message: MessageId,
        at: LogTime,
    ) -> Result<Option<Ended>> {
        let (done, dead) = (self.tables.done(id, at, message), self.tables.dead(id, message));
        let (row, key, stored) = if let Some(value) = self.store.rows.get(Family::State, &done)? {
            take(&mut self.existing(id)?.counters.done, 1, "completed messages")?;
            Done::decode(value).map(|it| (done, it.key, it.message))?
        } else if let Some(value) = self.store.rows.get(Family::State, &dead)? {
            take(&mut self.existing(id)?.counters.dead, 1, "dead letters")?;
            Dead::decode(value).map(|it| (dead, it.key, it.message))?
        } else {
            return Ok(None);
        };
        self.store.rows.delete(Family::State, row);
        if let Some(rounds) = &mut self.existing(id)?.rounds {
            rounds.past_results = rounds.past_results.saturating_add(1);
        }
        Ok(Some(Ended { id: message, key, message: stored }))
    }

    /// Makes a message ready that has come due, at its old place in its key's order.
    pub(super) fn requeue_due(&mut self, id: QueueId, mut ended: Ended) -> Result<()> {
        let recurring = ended.come_due();
        self.requeue(id, ended, &recurring)
    }

    /// The same behind all others, which would otherwise starve if a key's messages come due faster than they are completed.
    /// With `may_lead`, one of the top priority keeps it, unless the last message that was granted had it too. The caller stores
    /// the row.
    pub(super) fn requeue_behind(
        &mut self,
        id: QueueId,
        mut ended: Ended,
        row: &mut Tracked,
        may_lead: bool,
    ) -> Result<()> {
        let mut recurring = ended.come_due();
        let context = self.recreated_key(id, &ended.key)?;
        let is_next = context.key.ready == 0 || context.key.ready_from.0 > 0;
        if !(may_lead && is_next && ended.message.priority == limits::TOP_PRIORITY) {
            recurring.priority = Some(std::mem::take(&mut ended.message.priority).into());
        }
        ended.id = MessageId { index: self.number, ordinal: self.ordinal };
        self.ordinal = self.ordinal.saturating_add(1);
        (row.index, row.ordinal) = (ended.id.index, ended.id.ordinal);
        self.requeue(id, ended, &recurring)
    }

    fn requeue(&mut self, id: QueueId, ended: Ended, recurring: &Recurring) -> Result<()> {
        let (now, payload) = (self.now, recurring.to_payload());
        let mut context = self.recreated_key(id, &ended.key)?;
        context.check_budget()?;
        context.add_ready(ended.id, &Stored { attempts: 0, lost: 0, free: 0, payload, ..ended.message }, now);
        Ok(())
    }
}
