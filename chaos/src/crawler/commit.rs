//! Runs the effects of the real commit [`Pipeline`](dolomedes_crawl::stages::s7_commit::Pipeline) on the simulated spool and sink.

use dolomedes_crawl::stages::s7_commit::{CommittedBatch, Effect, ReplyError, SpoolRecord};
use dolomedes_raft::command::{Command, PutStatus, Reply};

use super::{Context, Crawler, Event, Sabotage, Stop, Waiter, broken};
use crate::invariant::records;

/// The longest delay before delivered records are synced.
const SYNC_SINK_MS: u64 = 1_000;

impl From<ReplyError> for Stop {
    fn from(error: ReplyError) -> Self {
        broken("2: answers", error.to_string())
    }
}

impl Crawler {
    /// Makes it commit as an embedded crawl does. Its commands must be applied in order.
    pub(crate) fn carry_links(&mut self) {
        self.pipeline.carry_links();
    }

    /// Feeds the backlog to the pipeline and runs its effects.
    pub(super) fn commit(&mut self, context: &mut Context<'_>) -> Result<(), Stop> {
        loop {
            while let Some(result) = self.backlog.pop_front_if(|_| self.pipeline.has_room()) {
                self.pipeline.push(result, context.now);
            }
            self.pipeline.hurry(&self.scheduler, context.now);
            match self.pipeline.poll(context.now, context.files.committed_offset()) {
                Some(Effect::Put(messages)) => {
                    self.commands.push((Command::Put { queue: self.queue, messages }, Waiter::Put));
                }
                Some(Effect::Spool(records)) => self.spool(context, records)?,
                Some(Effect::Complete(command)) => {
                    let messages = self.pipeline.take_carried();
                    if !messages.is_empty() {
                        self.commands
                            .push((Command::Put { queue: self.queue, messages }, Waiter::CarriedPut));
                    }
                    self.commands.push((command, Waiter::Completed));
                }
                Some(Effect::Deliver(verdicts)) => self.add_verdicts(context, verdicts),
                Some(Effect::Committed(batch)) => self.committed(&batch, context.now),
                None if self.pipeline.has_room() && !self.backlog.is_empty() => {}
                None => break,
            }
        }
        self.pipeline.announce_links(&mut self.scheduler, context.now);
        if !self.verdicts.is_empty() && !self.delivering {
            self.delivering = true;
            let at = context.at.true_ms + context.environment.rng.u64(1..=SYNC_SINK_MS);
            self.later.push((at, Event::Deliver));
        }
        Ok(())
    }

    pub(super) fn handle_put(&mut self, context: &mut Context<'_>, reply: Reply) -> Result<(), Stop> {
        if let Reply::Put(statuses) = &reply
            && statuses.iter().any(|status| matches!(status, PutStatus::Full | PutStatus::Invalid))
        {
            return Err(broken("2: URLs", format!("links were rejected: {statuses:?}")));
        }
        self.pipeline.handle_put(reply, context.now, |_| {})?;
        Ok(())
    }

    fn spool(&mut self, context: &mut Context<'_>, records: Vec<SpoolRecord>) -> Result<(), Stop> {
        let sequences = records.into_iter().map(|record| context.files.append(record.encode()));
        let sequences = sequences.collect::<Result<_, _>>()?;
        let mut at = context.at.true_ms + context.environment.rng.u64(1..=context.sync_ms);
        if context.environment.sabotage == Sabotage::CompleteBeforeSync {
            self.pipeline.handle_synced();
            at += 100;
        }
        self.later.push((at, Event::SpoolSynced(sequences)));
        Ok(())
    }

    pub(super) fn handle_synced(
        &mut self,
        context: &mut Context<'_>,
        sequences: Vec<u64>,
    ) -> Result<(), Stop> {
        context.files.sync_spool()?;
        if context.environment.sabotage == Sabotage::DeliverBeforeCompletion {
            self.verdicts.extend(sequences.into_iter().map(|sequence| (sequence, true)));
        }
        self.pipeline.handle_synced();
        Ok(())
    }

    pub(super) fn handle_completed(&mut self, context: &mut Context<'_>, reply: Reply) -> Result<(), Stop> {
        if let Reply::Completed(verdicts) = &reply {
            let results = verdicts.iter().flat_map(|verdict| &verdict.accepted);
            context.environment.refused += results.filter(|accepted| !**accepted).count() as u64;
        }
        Ok(self.pipeline.handle_completed(reply)?)
    }

    fn add_verdicts(&mut self, context: &mut Context<'_>, verdicts: Vec<(u64, bool)>) {
        for &(sequence, _) in verdicts.iter().filter(|(_, accepted)| !accepted) {
            context.trace(format!("record {sequence} was rejected"));
        }
        if context.environment.sabotage != Sabotage::DeliverBeforeCompletion {
            self.verdicts.extend(verdicts);
        }
    }

    fn committed(&mut self, batch: &CommittedBatch, now: u64) {
        self.outstanding -= batch.results;
        for (lease, held, ready_left) in &batch.leases {
            self.scheduler.handle_verdict(lease, *held, *ready_left, now);
        }
        if batch.made_work() || self.outstanding == 0 {
            self.scheduler.want_claim(now);
        }
    }

    /// Writes all accepted records to the sink and syncs it.
    pub(crate) fn deliver(&mut self, context: &mut Context<'_>) -> Result<(), Stop> {
        self.delivering = false;
        let mut offset = context.files.committed_offset();
        for (sequence, accepted) in self.verdicts.drain(..) {
            if sequence != offset + 1 {
                return Err(broken(
                    "6: one record per URL",
                    format!("record {sequence} was decided right after {offset}"),
                ));
            }
            offset = sequence;
            if accepted {
                let Some(body) = context.files.spooled(sequence) else {
                    let text = format!("record {sequence} was accepted but is missing from the spool");
                    return Err(broken("11: damage", text));
                };
                context.files.deliver(sequence, body)?;
            }
        }
        if context.environment.sabotage == Sabotage::MarkBeforeSync {
            context.files.commit_without_sync(offset)?;
        }
        context.files.sync_sink(offset)?;
        records::so_far(&context.files.records()?, &context.environment.truth)?;
        Ok(())
    }
}
