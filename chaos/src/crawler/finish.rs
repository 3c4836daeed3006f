//! A model of `dolomedes::crawl::finish`: enqueue the outlinks, sync the record to the spool, submit the completion with its
//! fencing token, then deliver the record. Each stage batches what arrived while it was busy.

use std::collections::{BTreeMap, HashSet, VecDeque};

use bytes::Bytes;
use dolomedes::{record::Envelope, totals::Class};
use dolomedes_raft::command::{
    Command, Completion, CompletionVerdict, Consumer, LeaseRef, MessageId, MessageResult, NewMessage,
    Outcome, Pace, QueueId,
};

use super::{Context, Event, Sabotage, Stop, Waiter, broken};
use crate::invariant::records;

/// The longest delay before delivered records are synced.
const SYNC_SINK_MS: u64 = 1_000;

/// The result of one message.
#[derive(Clone, Debug)]
pub(crate) struct Finished {
    pub(super) lease: LeaseRef,
    /// `None` only releases the lease.
    pub(super) id: Option<MessageId>,
    pub(super) attempt: u32,
    pub(super) outcome: Outcome,
    pub(super) outlinks: Vec<NewMessage>,
    pub(super) record: Option<(Class, String)>,
    pub(super) pace: Option<Pace>,
    pub(super) release: bool,
}

/// Results that passed a stage together.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    pub(super) results: Vec<(Finished, u64)>,
    pub(super) grew: bool,
}

/// The commit pipeline as an event-driven state machine.
pub(super) struct Finisher {
    queue: QueueId,
    consumer: Consumer,
    results: Vec<Finished>,
    putting: bool,
    put: VecDeque<Batch>,
    spooling: bool,
    spooled: VecDeque<Batch>,
    completing: bool,
    verdicts: BTreeMap<u64, bool>,
    /// The next record to deliver or skip.
    next: u64,
    delivering: bool,
}

impl Finisher {
    /// Creates the finisher of an incarnation. `verdicts` covers the records after the committed offset.
    pub(super) fn new(
        queue: QueueId,
        consumer: Consumer,
        committed_offset: u64,
        verdicts: BTreeMap<u64, bool>,
    ) -> Self {
        Self {
            queue,
            consumer,
            results: Vec::new(),
            putting: false,
            put: VecDeque::new(),
            spooling: false,
            spooled: VecDeque::new(),
            completing: false,
            verdicts,
            next: committed_offset + 1,
            delivering: false,
        }
    }

    /// Queues a result.
    pub(super) fn finish(&mut self, result: Finished) {
        self.results.push(result);
    }

    /// Starts each idle stage that has input. Appends the commands to submit and the events to schedule.
    pub(super) fn advance(
        &mut self,
        context: &mut Context<'_>,
        commands: &mut Vec<(Command, Waiter)>,
        later: &mut Vec<(u64, Event)>,
    ) -> Result<(), Stop> {
        if !self.putting && !self.results.is_empty() {
            commands.extend(self.put_outlinks());
        }
        while let Some(batch) = self.put.pop_front_if(|_| !self.spooling) {
            self.spool(context, later, batch)?;
        }
        if let Some(batch) = self.spooled.pop_front_if(|_| !self.completing) {
            self.completing = true;
            let completions =
                batch.results.iter().map(|(finished, sequence)| completion(finished, *sequence));
            let complete = Command::Complete {
                queue: self.queue,
                consumer: self.consumer,
                completions: completions.collect(),
                released_upto: context.files.committed_offset(),
            };
            commands.push((complete, Waiter::Completed(batch)));
        }
        let decided = self.verdicts.contains_key(&self.next);
        if decided && !self.delivering {
            self.delivering = true;
            later.push((context.at.true_ms + context.environment.rng.u64(1..=SYNC_SINK_MS), Event::Deliver));
        }
        Ok(())
    }

    fn put_outlinks(&mut self) -> Option<(Command, Waiter)> {
        let mut results = std::mem::take(&mut self.results);
        let mut seen = HashSet::new();
        let outlinks = results.iter_mut().flat_map(|result| std::mem::take(&mut result.outlinks));
        let messages: Vec<NewMessage> =
            outlinks.filter(|link| link.fingerprint.is_none_or(|identity| seen.insert(identity))).collect();
        let results = results.into_iter().map(|result| (result, 0)).collect();
        let batch = Batch { results, grew: false };
        if messages.is_empty() {
            self.put.push_back(batch);
            return None;
        }
        self.putting = true;
        Some((Command::Put { queue: self.queue, messages }, Waiter::Put(batch)))
    }

    /// The outlinks of a batch are in the frontier.
    pub(super) fn outlinks_put(&mut self, batch: Batch) {
        self.putting = false;
        self.put.push_back(batch);
    }

    fn spool(
        &mut self,
        context: &mut Context<'_>,
        later: &mut Vec<(u64, Event)>,
        mut batch: Batch,
    ) -> Result<(), Stop> {
        let mut wrote = false;
        for (finished, sequence) in &mut batch.results {
            if let (Some(id), Some((class, line))) = (finished.id, finished.record.take()) {
                let envelope = Envelope {
                    queue: self.queue,
                    consumer: self.consumer,
                    lease: finished.lease.clone(),
                    message: id,
                    attempt: finished.attempt,
                    class,
                    outcome: finished.outcome.clone(),
                    pace: finished.pace.as_ref().map(|pace| Pace { note: None, ..*pace }),
                    line: Bytes::from(line),
                    exchange: None,
                };
                *sequence = context.files.append(envelope.encode())?;
                wrote = true;
            }
        }
        if !wrote {
            self.spooled.push_back(batch);
            return Ok(());
        }
        self.spooling = true;
        let mut at = context.at.true_ms + context.environment.rng.u64(1..=context.sync_ms);
        let mut waiting = Some(batch);
        if context.environment.sabotage == Sabotage::CompleteBeforeSync {
            self.spooled.extend(waiting.take());
            at += 100;
        }
        later.push((at, Event::SpoolSynced(waiting)));
        Ok(())
    }

    /// The sync of the spool is done.
    pub(super) fn spool_synced(
        &mut self,
        context: &mut Context<'_>,
        batch: Option<Batch>,
    ) -> Result<(), Stop> {
        context.files.sync_spool()?;
        self.spooling = false;
        if context.environment.sabotage == Sabotage::DeliverBeforeCompletion {
            let sequences = batch.iter().flat_map(|batch| &batch.results).map(|(_, sequence)| *sequence);
            self.verdicts.extend(sequences.filter(|&sequence| sequence > 0).map(|sequence| (sequence, true)));
        }
        self.spooled.extend(batch);
        Ok(())
    }

    /// Records the state machine's verdicts on a batch.
    pub(super) fn completed(
        &mut self,
        context: &mut Context<'_>,
        batch: &Batch,
        verdicts: &[CompletionVerdict],
    ) {
        self.completing = false;
        for ((finished, sequence), verdict) in batch.results.iter().zip(verdicts) {
            let accepted = verdict.accepted.first().copied().unwrap_or(true);
            if !accepted {
                context.environment.refused += 1;
                context.trace(format!("rejected: {finished:?}"));
            }
            if *sequence >= self.next {
                self.verdicts.entry(*sequence).or_insert(accepted);
            }
        }
    }

    /// Writes accepted records to the sink and syncs it.
    pub(super) fn deliver(&mut self, context: &mut Context<'_>) -> Result<(), Stop> {
        self.delivering = false;
        while let Some(accepted) = self.verdicts.remove(&self.next) {
            if accepted {
                let Some(body) = context.files.spooled(self.next) else {
                    let text = format!("record {} was accepted but is missing from the spool", self.next);
                    return Err(broken("11: damage", text));
                };
                context.files.deliver(self.next, body)?;
            }
            self.next += 1;
        }
        if context.environment.sabotage == Sabotage::MarkBeforeSync {
            context.files.commit_without_sync(self.next - 1)?;
        }
        context.files.sync_sink(self.next - 1)?;
        records::so_far(&context.files.records()?, &context.environment.truth)?;
        Ok(())
    }
}

fn completion(finished: &Finished, sequence: u64) -> Completion {
    let (attempt, outcome) = (finished.attempt, finished.outcome.clone());
    Completion {
        lease: finished.lease.clone(),
        results: finished.id.map(|id| MessageResult { id, attempt, outcome, sequence }).into_iter().collect(),
        pace: finished.pace.clone(),
        release: finished.release,
    }
}
