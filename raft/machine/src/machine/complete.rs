//! Accepts or rejects results, and maintains the receipts.

use dolomedes_storage::{Error, Result, engine::Family};

use super::{
    apply::ApplyContext,
    claim::too_many_leases,
    key_context::{KeyContext, delivered},
    limits,
    records::{Delivery, Receipts, Stored},
    tables::Table,
};
use crate::command::{
    Completion, CompletionVerdict, Consumer, MessageId, Outcome, QueueId, Refusal, Reply, rounds::Visit,
    shortfalls,
};

/// The receipts during one Complete.
struct ReceiptTracker {
    /// Results up to here were decided before this command: their verdict is repeated.
    before: u64,
    /// Those of them that were refused.
    refused: Vec<u64>,
    /// Newly refused.
    newly_refused: Vec<u64>,
    /// Whether messages that end are stored with their sequence numbers.
    keeps_sequences: bool,
}

impl ReceiptTracker {
    /// The verdict on a result that was decided before.
    fn earlier(&self, sequence: u64) -> Option<bool> {
        (sequence > 0 && sequence <= self.before).then(|| self.refused.binary_search(&sequence).is_err())
    }

    fn record(&mut self, sequence: u64, accepted: bool) {
        if sequence > 0 && !accepted {
            self.newly_refused.push(sequence);
        }
    }
}

impl ApplyContext<'_, '_> {
    pub(super) fn complete(
        &mut self,
        id: QueueId,
        consumer: Consumer,
        completions: &[Completion],
        released_upto: u64,
        visits: &[Visit],
    ) -> Result<Reply> {
        if let Some(refused) = too_many_leases(completions.len()).or_else(|| validate(completions, visits)) {
            return Ok(refused);
        }
        if let Err(refused) = self.check_consumer(consumer)? {
            return Ok(refused);
        }
        let receipts = self.receipts(consumer.node)?;
        let released = receipts.released_upto.max(released_upto.min(receipts.judged_upto));
        let kept = receipts.refused.partition_point(|&sequence| sequence <= released);
        let before = receipts.judged_upto;
        let sequences = completions.iter().flat_map(|completion| &completion.results).map(|r| r.sequence);
        let mut judged_upto = before;
        for sequence in sequences.filter(|&sequence| sequence > before) {
            if sequence != judged_upto.saturating_add(1) {
                return Ok(Reply::Refused(Refusal::SequenceGap { judged_upto, sequence }));
            }
            judged_upto = sequence;
        }
        let could_be_kept = (receipts.refused.len() - kept) as u64 + (judged_upto - before);
        if could_be_kept > limits::REFUSED_KEPT as u64 {
            return Ok(Reply::Refused(Refusal::Invalid(format!(
                "up to {could_be_kept} refused results would have to be kept for worker {}, at most {} are; raise \
                 released_upto",
                consumer.node,
                limits::REFUSED_KEPT
            ))));
        }
        let mut refused = std::mem::take(&mut receipts.refused);
        refused.drain(..kept);
        let keeps_sequences = receipts.delivered_upto.is_some();
        let mut tracker = ReceiptTracker { before, refused, newly_refused: Vec::new(), keeps_sequences };
        let mut verdicts = Vec::with_capacity(completions.len());
        for completion in completions {
            verdicts.push(self.complete_one(id, consumer, completion, visits, &mut tracker)?);
        }
        let ReceiptTracker { mut refused, mut newly_refused, .. } = tracker;
        refused.append(&mut newly_refused);
        let receipts = self.receipts(consumer.node)?;
        receipts.refused = refused;
        receipts.judged_upto = judged_upto;
        receipts.released_upto = released;
        if self.queue(id)?.is_some() {
            self.update_state(id)?;
        }
        Ok(Reply::Completed(verdicts))
    }

    pub(super) fn receipts(&mut self, node: u64) -> Result<&mut Receipts> {
        let tables = self.tables;
        self.store.receipts.get_or(&self.store.rows, node, |&node| tables.consumer(node), Receipts::default)
    }

    fn complete_one(
        &mut self,
        id: QueueId,
        consumer: Consumer,
        completion: &Completion,
        visits: &[Visit],
        tracker: &mut ReceiptTracker,
    ) -> Result<CompletionVerdict> {
        let tables = self.tables;
        let (mut accepted, mut dead, mut ended) = (Vec::new(), Vec::new(), Vec::new());
        let (mut released, mut stands, mut ready_left) = (false, false, 0);
        if let Some(mut context) = self.key_context(id, &completion.lease.key)? {
            let held = context.is_held(consumer, completion.lease.fence);
            let needed = if held { needed(&mut context, completion, tracker)? } else { Vec::new() };
            let mut needed = needed.into_iter();
            for result in &completion.results {
                if let Some(verdict) = tracker.earlier(result.sequence) {
                    let row = tables.dead(id, result.id);
                    accepted.push(verdict);
                    dead.push(verdict && context.rows.get(Family::State, &row)?.is_some());
                    continue;
                }
                let mut message = needed.next().flatten();
                let delivery = if held { context.take_leased(result.id, result.attempt)? } else { None };
                tracker.record(result.sequence, delivery.is_some());
                accepted.push(delivery.is_some());
                let sequence = tracker.keeps_sequences.then_some(result.sequence);
                let Some(delivery) = delivery else {
                    dead.push(false);
                    continue;
                };
                let visit = visits.binary_search_by_key(&result.sequence, |visit| visit.sequence).ok();
                let visit = visit.and_then(|at| visits.get(at));
                let recurring = message.as_mut().and_then(|message| context.name_message(message, visit));
                let is_dead = apply(&mut context, result.id, delivery, message, &result.outcome, sequence)?;
                dead.push(is_dead);
                if is_dead || matches!(result.outcome, Outcome::Done { .. }) {
                    ended.extend(recurring.map(|recurring| (result.id, recurring, visit)));
                }
            }
            if held {
                released = update_key(&mut context, completion)?;
                stands = !released;
            }
            ready_left = context.ready_left();
        } else {
            for result in &completion.results {
                let earlier = tracker.earlier(result.sequence);
                let is_batch = earlier.is_none() && self.accept_batch(id, &completion.lease)?;
                if earlier.is_none() {
                    tracker.record(result.sequence, is_batch);
                }
                accepted.push(earlier.unwrap_or(is_batch));
                dead.push(false);
            }
        }
        if !ended.is_empty() {
            for (message, recurring, visit) in ended {
                self.after_visit(id, message, &recurring, visit)?;
            }
            ready_left = self.existing_key(id, &completion.lease.key)?.ready_left();
        }
        Ok(CompletionVerdict { accepted, dead, released, stands, ready_left })
    }
}

/// Loads the messages of undecided results, in order, if their outcome needs the payload.
fn needed(
    context: &mut KeyContext<'_, '_>,
    completion: &Completion,
    tracker: &ReceiptTracker,
) -> Result<Vec<Option<Stored>>> {
    let now = completion.results.iter().filter(|result| tracker.earlier(result.sequence).is_none());
    let keeps_done = context.keeps_done();
    let mut rows = Vec::new();
    let mut deliveries = Vec::with_capacity(completion.results.len());
    for result in now {
        let is_needed = keeps_done || !matches!(result.outcome, Outcome::Done { .. });
        let delivery = if is_needed { context.leased()?.0.get(&result.id).copied() } else { None };
        let delivery = delivery.filter(|delivery| delivery.is_named(result.attempt));
        rows.extend(delivery.map(|delivery| context.row(delivery.priority, result.id)));
        deliveries.push(delivery);
    }
    let mut found = context.rows.get_many(Family::State, &rows)?.into_iter();
    let mut read = |delivery| delivered(delivery, found.next().flatten());
    deliveries.into_iter().map(|delivery| delivery.map(&mut read).transpose()).collect()
}

/// Applies an outcome, and returns whether the message is a dead letter now.
fn apply(
    context: &mut KeyContext<'_, '_>,
    id: MessageId,
    delivery: Delivery,
    message: Option<Stored>,
    outcome: &Outcome,
    sequence: Option<u64>,
) -> Result<bool> {
    let row = context.row(delivery.priority, id);
    context.rows.delete(Family::State, row);
    let read = |message: Option<Stored>| {
        message.ok_or_else(|| Error::corrupt("leased messages", "a required message was not loaded"))
    };
    match outcome {
        Outcome::Done { units, bytes } => {
            context.charge(*units, *bytes);
            context.finish(id, message, *units, *bytes, sequence);
            Ok(false)
        }
        Outcome::Dead { reason, units, bytes } => {
            context.charge(*units, *bytes);
            context.add_dead(id, read(message)?, reason, (*units, *bytes), sequence);
            Ok(true)
        }
        Outcome::Retry { after_ms, reason, free } => {
            let mut message = read(message)?;
            if *free {
                message.free = message.free.saturating_add(1);
            } else if message.is_spent(&context.queue.config) {
                context.add_dead(id, message, reason, (0, 0), sequence);
                return Ok(true);
            } else {
                context.queue.counters.retries += 1;
            }
            if *after_ms == 0 {
                context.add_ready(id, &message, context.now);
            } else {
                let due = context.now.saturating_add(*after_ms);
                context.add_delayed(id, &message, due);
                if context.queue.config.is_strict {
                    context.key.hold_until = context.key.hold_until.max(due);
                }
            }
            Ok(false)
        }
    }
}

/// Stores the key's delay and host state, and releases the key if requested and possible. Returns whether it was released.
fn update_key(context: &mut KeyContext<'_, '_>, completion: &Completion) -> Result<bool> {
    if let Some(pace) = &completion.pace {
        context.key.hold_until = context.key.hold_until.max(context.now.saturating_add(pace.hold_ms));
        context.key.delay_ms = pace.delay_ms;
        if let Some(note) = &pace.note {
            context.key.noted = true;
            let row = context.tables.of_key(Table::Note, context.id, context.name);
            context.rows.put(Family::State, row, note.to_vec());
        }
    }
    context.check_budget()?;
    let lease = context
        .key
        .lease
        .as_mut()
        .ok_or_else(|| Error::corrupt("key record", "an active lease is missing"))?;
    lease.release |= completion.release;
    let released = lease.release && context.key.leased == 0;
    if released {
        context.end_lease()?;
    }
    Ok(released)
}

/// Rejects completions that exceed a limit.
fn validate(completions: &[Completion], visits: &[Visit]) -> Option<Reply> {
    let results = || completions.iter().flat_map(|completion| &completion.results);
    let reason = |outcome: &Outcome| match outcome {
        Outcome::Retry { reason, .. } | Outcome::Dead { reason, .. } => reason.len(),
        Outcome::Done { .. } => 0,
    };
    let note = |c: &Completion| c.pace.as_ref().and_then(|p| p.note.as_ref()).map_or(0, |note| note.len());
    let memory = |visit: &Visit| visit.memory.as_ref().map_or(0, |memory| memory.len());
    let shortfall_bytes = visits.iter().flat_map(|visit| &visit.shortfalls).map(prost::Message::encoded_len);
    let checks = [
        (
            "shortfalls of a visit",
            visits.iter().map(|it| it.shortfalls.len()).max().unwrap_or(0),
            shortfalls::MAX_PER_VISIT,
        ),
        ("bytes in a shortfall", shortfall_bytes.max().unwrap_or(0), shortfalls::MAX_BYTES),
        ("bytes in a visit's memory", visits.iter().map(memory).max().unwrap_or(0), limits::PAYLOAD_BYTES),
        ("results at once", results().count(), limits::COMPLETE_RESULTS),
        ("bytes in a reason", results().map(|r| reason(&r.outcome)).max().unwrap_or(0), limits::REASON_BYTES),
        ("bytes in a key's note", completions.iter().map(note).max().unwrap_or(0), limits::KEY_STATE_BYTES),
    ];
    let (what, found, most) = checks.into_iter().find(|(_, found, most)| found > most)?;
    Some(Reply::Refused(Refusal::Invalid(format!("{found} {what}, at most {most} are allowed"))))
}
