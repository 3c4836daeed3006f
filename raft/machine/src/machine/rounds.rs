//! Starts the rounds of a queue and makes its messages due, a bounded number in each command.

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};

use super::{
    apply::ApplyContext,
    limits,
    records::{Dead, Done, Queue, Stored, Tracked, take},
    tables::{Table, parts, read_id, tail, tail_id},
};
use crate::command::{
    LogTime, MessageId, QueueId, Refusal, Reply,
    rounds::{Adopt, Adopted, Pass, Recurring, Rounds, SetRounds},
};

/// How many rows one scan brings into memory.
const PAGE: usize = 256;

/// The tables of a pass, in order.
fn tables_of(pass: &Pass) -> &'static [Table] {
    match (pass.withdraws_leftovers, pass.refresh) {
        (false, _) => &[Table::Delayed, Table::Done, Table::Dead],
        (true, true) => &[Table::Delayed, Table::Message, Table::Done, Table::Dead],
        (true, false) => &[Table::Message],
    }
}

fn invalid(why: &str) -> Result<Reply> {
    Ok(Reply::Refused(Refusal::Invalid(why.to_owned())))
}

/// Gives the queue and its keys their full budgets again.
pub(super) fn begin_round(queue: &mut Queue, now: LogTime) {
    queue.head.iter_mut().for_each(|head| head.revise());
    let is_at_budget = queue.is_at_budget();
    let was_cut_short = is_at_budget || queue.exhausted > 0;
    let can_withdraw = queue.can_withdraw_leftovers();
    let Some(rounds) = &mut queue.rounds else { return };
    if let Some(schedule) = rounds.schedule.filter(|_| was_cut_short) {
        // Otherwise the messages that were left over would use up the budget just before the others come due.
        rounds.horizon = now.saturating_add(schedule.min_ms / 2);
        // With a range of intervals, the message that has put a leftover may not be due in this round.
        if can_withdraw && schedule.min_ms == schedule.max_ms && rounds.pass.is_none() {
            rounds.pass = Some(Pass {
                withdraws_leftovers: true,
                only_exhausted: !is_at_budget,
                began: now,
                ..Pass::default()
            });
        }
    }
    rounds.round = rounds.round.saturating_add(1);
    (rounds.began, rounds.units_before, rounds.bytes_before) =
        (now, queue.counters.units, queue.counters.bytes);
    if queue.exhausted > 0 {
        queue.review = Some(Bytes::new());
    }
}

impl Queue {
    /// When the next round begins, or a message of this one is due.
    pub(super) fn rounds_due(&self, now: LogTime) -> Option<LogTime> {
        let rounds = self.rounds.as_ref().filter(|it| it.to_replace.is_none())?;
        let pass = rounds.pass.is_some().then_some(now);
        let next_round = rounds.schedule.map(|schedule| rounds.began.saturating_add(schedule.min_ms));
        let message = rounds.due_from.map(|due| if due <= rounds.horizon { now } else { due });
        [next_round, message].into_iter().flatten().filter(|at| *at <= self.due_limit()).chain(pass).min()
    }
}

impl ApplyContext<'_, '_> {
    /// Does no steps of the pass, so that the results of a crashed consumer can be resubmitted first.
    pub(super) fn set_rounds(&mut self, set: &SetRounds) -> Result<Reply> {
        let (id, now, tables) = (set.queue, self.now, self.tables);
        if set.schedule.is_some_and(|schedule| schedule.min_ms == 0 || schedule.min_ms > schedule.max_ms) {
            return invalid("a schedule's shortest interval must be at least 1 ms and at most its longest");
        }
        let Some(queue) = self.queue(id)? else { return Ok(Reply::Refused(Refusal::NoQueue(id))) };
        if set.if_new && queue.rounds.is_some() {
            return Ok(Reply::Done);
        }
        queue.head.iter_mut().for_each(|head| head.revise());
        let counters = queue.head.as_ref().map_or(queue.counters, |head| head.counters());
        let has_ended = counters.done > 0 || counters.dead > 0;
        let withdraws_leftovers = set.refresh && queue.can_withdraw_leftovers();
        let replaces = queue.rounds.is_none() && set.replace_ended && has_ended;
        let rounds = queue.rounds.get_or_insert_with(|| Rounds {
            to_replace: replaces.then_some(queue.counters.done),
            drops_untracked: replaces,
            ..Rounds::default()
        });
        let rescheduled = std::mem::replace(&mut rounds.schedule, set.schedule) != set.schedule;
        if rescheduled {
            (rounds.began, rounds.due_from, rounds.horizon) = (now, None, 0);
        }
        if set.refresh || rescheduled {
            let refresh = set.refresh || rounds.pass.as_ref().is_some_and(|pass| pass.refresh);
            let has_work = refresh || set.schedule.is_some();
            rounds.pass =
                has_work.then(|| Pass { refresh, withdraws_leftovers, began: now, ..Pass::default() });
        }
        rounds.refreshes = rounds.refreshes.saturating_add(set.refresh.into());
        // A new schedule can make messages due at once, and their dependents run only once per round.
        if queue.shard.is_none() && (set.refresh || rescheduled && set.schedule.is_some() && has_ended) {
            begin_round(queue, now);
        }
        for (table, is_obsolete) in [(Table::Done, replaces), (Table::Due, rescheduled)] {
            if is_obsolete {
                self.store.rows.delete_range(Family::State, tables.all_of_queue(table, id));
            }
        }
        self.update_state(id)?;
        Ok(Reply::Done)
    }

    pub(super) fn adopt(&mut self, Adopt { queue: id, messages, last }: &Adopt) -> Result<Reply> {
        let (id, now) = (*id, self.now);
        let is_valid = |it: &Adopted| {
            (1..=limits::KEY_BYTES).contains(&it.key.len())
                && it.priority <= limits::TOP_PRIORITY.into()
                && it.message.payload.len().max(it.message.memory.len()) <= limits::PAYLOAD_BYTES
        };
        if messages.len() > limits::PUT_MESSAGES || !messages.iter().all(is_valid) {
            return invalid("the messages to adopt exceed the limits of a put");
        }
        let Some(queue) = self.queue(id)? else { return Ok(Reply::Refused(Refusal::NoQueue(id))) };
        if queue.rounds.as_ref().is_none_or(|rounds| rounds.to_replace.is_none()) {
            return Ok(Reply::Done);
        }
        let mut adopted = 0;
        for Adopted { key, priority, message } in messages {
            let message_id = MessageId { index: self.number, ordinal: self.ordinal };
            self.ordinal = self.ordinal.saturating_add(1);
            let Some(fingerprint) = message.fingerprint.map(u128::from) else { continue };
            if self.tracked(id, fingerprint)?.is_some() {
                continue;
            }
            let mut row = Tracked::new(message_id, 0);
            (row.ended_at, row.dependent, row.memory) = (now, message.dependent, message.memory.clone());
            self.track(id, fingerprint, &row);
            self.store.rows.put(Family::Seen, self.tables.seen(id, fingerprint), Vec::new());
            self.seen.insert(id, fingerprint);
            let named = Recurring {
                payload: message.payload.clone(),
                fingerprint: message.fingerprint,
                ..Recurring::default()
            };
            let stored = Stored {
                priority: *priority as u8,
                attempts: 0,
                lost: 0,
                free: 0,
                payload: named.to_payload(),
            };
            let mut context = self.recreated_key(id, key)?;
            context.queue.counters.accepted += 1;
            context.finish(message_id, Some(stored), 0, 0, None);
            adopted += 1;
        }
        let Queue { rounds: Some(rounds), counters, .. } = self.existing(id)? else { return Ok(Reply::Done) };
        // An adopted message stands for one of the old results, as long as there are any.
        let replaced = rounds.to_replace.map_or(0, |left| if *last { left } else { left.min(adopted) });
        rounds.to_replace = rounds.to_replace.map(|left| left - replaced).filter(|_| !last);
        rounds.past_results = rounds.past_results.saturating_add(replaced.saturating_sub(adopted));
        take(&mut counters.done, replaced, "completed messages")?;
        take(&mut counters.accepted, replaced, "accepted messages")?;
        if let Some(pass) = &mut rounds.pass {
            pass.began = now;
        }
        self.update_state(id)?;
        Ok(Reply::Done)
    }

    /// When [`Self::advance_rounds`] next has work.
    pub(super) fn rounds_due(&mut self, id: QueueId) -> Result<Option<LogTime>> {
        let now = self.now;
        Ok(self.existing(id)?.rounds_due(now))
    }

    /// Starts a scheduled round if it is time, continues a pass, and requeues the messages that are due. Each row costs a step.
    pub(super) fn advance_rounds(&mut self, id: QueueId, steps: &mut usize) -> Result<()> {
        let now = self.now;
        let queue = self.existing(id)?;
        let Some(rounds) = queue.rounds.as_ref().filter(|it| it.to_replace.is_none()) else { return Ok(()) };
        if queue.shard.is_none() && rounds.is_next_due(now) {
            begin_round(queue, now);
        }
        self.continue_pass(id, steps)?;
        self.requeue_those_due(id, steps)
    }

    fn continue_pass(&mut self, id: QueueId, steps: &mut usize) -> Result<()> {
        let Some(mut pass) = self.existing(id)?.rounds.as_ref().and_then(|it| it.pass.clone()) else {
            return Ok(());
        };
        while *steps > 0
            && let Some(&table) = tables_of(&pass).get(pass.tables as usize)
        {
            let (first, to) = match table {
                Table::Done => self.tables.times(table, id, 0, pass.began),
                _ => self.tables.all_of_queue(table, id),
            };
            let from = pass.last.as_ref().map_or(first, |last| self.tables.behind(table, id, last));
            let limit = if table == Table::Delayed && !pass.refresh { 0 } else { PAGE.min(*steps) };
            let found = self.store.rows.first(Family::State, (&from, &to), limit)?;
            *steps -= found.len();
            pass.last = found.last().filter(|_| found.len() == limit).map(|(row, _)| tail(row).to_vec());
            pass.tables += u32::from(pass.last.is_none());
            for (row, value) in found {
                self.pass_row(id, table, &pass, row, value)?;
            }
        }
        if let Some(rounds) = &mut self.existing(id)?.rounds {
            rounds.pass = ((pass.tables as usize) < tables_of(&pass).len()).then_some(pass);
        }
        Ok(())
    }

    fn pass_row(
        &mut self,
        id: QueueId,
        table: Table,
        pass: &Pass,
        row: Vec<u8>,
        value: Vec<u8>,
    ) -> Result<()> {
        let mut parts = parts(&row);
        parts.u64()?;
        let (at, payload) = match table {
            Table::Message => return self.withdraw_leftover(id, pass, row, Stored::decode(value)?),
            Table::Done => (parts.u64()?, Done::decode(value)?.message.payload),
            Table::Dead => (0, Dead::decode(value)?.message.payload),
            _ => {
                parts.u64()?;
                let (name, message, now) = (Bytes::from(parts.bytes()?), read_id(&mut parts)?, self.now);
                let mut context = self.existing_key(id, &name)?;
                context.take_delayed(row)?;
                context.add_ready(message, &Stored::decode(value)?, now);
                return Ok(());
            }
        };
        let (message, queue) = (tail_id(&row)?, self.existing(id)?);
        let (round, drops) = (queue.round(), queue.rounds.as_ref().is_some_and(|it| it.drops_untracked));
        let fingerprint = Recurring::of(&payload).and_then(|it| it.fingerprint).map(u128::from);
        let tracked = fingerprint.map_or(Ok(None), |fingerprint| self.tracked(id, fingerprint))?;
        let waits = tracked.as_ref().is_some_and(|it| it.waits_for_put);
        if pass.is_sweep && !waits {
            return Ok(());
        }
        match fingerprint.zip(tracked) {
            None if drops => return self.delete_ended(id, message, at),
            Some((_, tracked)) if tracked.dependent => return Ok(()),
            Some((fingerprint, mut tracked))
                if !pass.refresh || tracked.round.saturating_add(tracked.rests.into()) >= round =>
            {
                let interval_ms = tracked.interval_ms;
                self.set_due(id, fingerprint, &mut tracked, interval_ms)?;
                self.track(id, fingerprint, &tracked);
                return Ok(());
            }
            _ => {}
        }
        if waits
            && !pass.is_sweep
            && let Some(rounds) =
                self.existing(id)?.rounds.as_mut().filter(|it| it.schedule.is_none() && it.backlog.is_some())
        {
            // The backlog keeps the queue from finishing before the sweep.
            if rounds.deferred_at.replace(pass.began) != Some(pass.began) {
                self.extend_backlog(id)?;
            }
            return Ok(());
        }
        self.take_ended(id, message, at)?.map_or(Ok(()), |ended| self.requeue_due(id, ended))
    }

    fn requeue_those_due(&mut self, id: QueueId, steps: &mut usize) -> Result<()> {
        while *steps > 0 {
            let now = self.now.min(self.existing(id)?.due_limit());
            let Some(rounds) = &self.existing(id)?.rounds else { break };
            let (follows_cut, until) = (rounds.horizon > rounds.began, now.max(rounds.horizon));
            let Some(from) = rounds.due_from.filter(|from| *from <= until) else { break };
            let (from, to) = self.tables.times(Table::Due, id, from, LogTime::MAX);
            let mut next = None;
            // One row more than is handled, for its time.
            for (at, (row, _)) in
                self.store.rows.first(Family::State, (&from, &to), PAGE + 1)?.into_iter().enumerate()
            {
                let mut parts = parts(&row);
                parts.u64()?;
                let (due, fingerprint) = (parts.u64()?, parts.u128()?);
                if due > until || at == PAGE || *steps == 0 {
                    next = Some(due);
                    break;
                }
                *steps -= 1;
                self.store.rows.delete(Family::State, row);
                let Some(mut tracked) = self.tracked(id, fingerprint)? else { continue };
                match self.take_ended(id, tracked.id(), tracked.ended_at)? {
                    // A budget that is too small is spent on the same messages in each round.
                    Some(ended) if follows_cut => self.requeue_due(id, ended)?,
                    Some(ended) => {
                        self.requeue_behind(id, ended, &mut tracked, true)?;
                        self.track(id, fingerprint, &tracked);
                    }
                    None => {}
                }
            }
            if let Some(rounds) = &mut self.existing(id)?.rounds {
                rounds.due_from = next;
            }
        }
        Ok(())
    }
}
