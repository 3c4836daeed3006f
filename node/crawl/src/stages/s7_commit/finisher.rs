//! The shell of the commit [`Pipeline`]: one task that runs its effects against the frontier, the spool and the sinks.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use dolomedes_raft::command::{Command, Consumer, NewMessage, QueueId, Reply};
use dolomedes_sink::sink::Outputs;
use dolomedes_storage::spool::Spool;
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tokio::{
    sync::mpsc,
    task::spawn_blocking,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    CommittedBatch, Effect, Finished, Pipeline, SpoolRecord,
    outbox::{FULL_RETRY_MS, Outbox},
    pipeline::MIN_LINGER_MS,
};
use crate::{frontier::Frontier, links::rules::LinkRules, observe};

const PUT_FAILED: &str = "cannot queue links";
const SPOOL_FAILED: &str = "cannot write records to the spool";
const COMPLETE_FAILED: &str = "cannot commit results";
const DELIVERY_FAILED: &str = "records cannot be delivered";

/// Commits the results of one run of a job.
pub(crate) struct Finisher {
    pub frontier: Frontier,
    pub queue: QueueId,
    pub consumer: Consumer,
    pub rules: Arc<LinkRules>,
    pub delivery: Arc<Outputs>,
    pub stop: CancellationToken,
}

type Reports = mpsc::UnboundedSender<anyhow::Result<CommittedBatch>>;

/// The result of an effect.
enum Event {
    Put(Reply),
    Synced(Box<Spool>),
    Completed(Reply),
}

impl Finisher {
    /// Starts the task. The sender buffers `depth` results, and the receiver yields each committed batch or error. After an
    /// error, or once the sender is dropped, the task finishes what it can, closes the spool and then ends the receiver.
    pub(crate) fn start(
        mut self,
        spool: Spool,
        depth: usize,
    ) -> (mpsc::Sender<Finished>, mpsc::UnboundedReceiver<anyhow::Result<CommittedBatch>>) {
        let (sender, results) = mpsc::channel(depth);
        // Bounded in effect: there is at most one report for each result that the receiver's owner has sent.
        let (reports, receiver) = mpsc::unbounded_channel();
        // A failure cancels this token, but must not look like a request to stop the crawl.
        self.stop = self.stop.child_token();
        tokio::spawn(async move {
            let run = Run {
                finisher: &self,
                reports: &reports,
                pipeline: Pipeline::new(self.queue, self.consumer, spool.last_seq()),
                spool: Some(Box::new(spool)),
                in_flight: FuturesUnordered::new(),
                started: Instant::now(),
            };
            run.until_drained(results).await;
            drop(self);
        });
        (sender, receiver)
    }

    async fn put(&self, links: Vec<NewMessage>) -> anyhow::Result<Event> {
        put(&self.frontier, self.queue, links).await.map(Event::Put)
    }

    async fn spool(&self, mut spool: Box<Spool>, records: Vec<SpoolRecord>) -> anyhow::Result<Event> {
        // A stopping crawl exceeds the limit by what is in flight, so that a sink that is down cannot hold it up.
        while spool.is_full() && !self.stop.is_cancelled() {
            self.delivery.progress.flush();
            if let Some(failure) = self.delivery.failure() {
                return Err(failure.context(DELIVERY_FAILED));
            }
            sleep(Duration::from_millis(FULL_RETRY_MS)).await;
        }
        let write = move || {
            let _spans: Vec<_> =
                records.iter().filter_map(|record| observe::write_span(record.trace_id)).collect();
            for record in records {
                record.append_to(&mut spool)?;
            }
            spool.sync()?;
            anyhow::Ok(Event::Synced(spool))
        };
        spawn_blocking(write).await?.context(SPOOL_FAILED)
    }

    async fn complete(&self, command: Command) -> anyhow::Result<Event> {
        self.frontier.submit(command).await.map(Event::Completed).context(COMPLETE_FAILED)
    }
}

/// The state of the task.
struct Run<'a> {
    finisher: &'a Finisher,
    reports: &'a Reports,
    pipeline: Pipeline,
    /// `None` during a write.
    spool: Option<Box<Spool>>,
    in_flight: FuturesUnordered<BoxFuture<'a, anyhow::Result<Event>>>,
    started: Instant,
}

impl Run<'_> {
    async fn until_drained(mut self, mut results: mpsc::Receiver<Finished>) {
        let (mut closed, mut failed) = (false, false);
        loop {
            let now = self.now();
            while !failed
                && self.pipeline.has_room()
                && let Ok(result) = results.try_recv()
            {
                self.pipeline.push(result, now);
            }
            let step =
                if let Some(effect) = self.pipeline.poll(now, self.finisher.delivery.progress.released()) {
                    self.execute(effect)
                } else {
                    // While a batch fills, collecting results on a timer is cheaper than waking up for each one.
                    let timeout = self.pipeline.next_timeout().filter(|_| !failed);
                    let wake = Duration::from_millis(timeout.unwrap_or(now).min(now + MIN_LINGER_MS));
                    let awaits_result = !closed && !failed && timeout.is_none() && self.pipeline.has_room();
                    tokio::select! {
                        Some(event) = self.in_flight.next() => event.and_then(|event| self.handle(event)),
                        () = sleep_until(self.started + wake), if timeout.is_some() => Ok(()),
                        result = results.recv(), if awaits_result => {
                            match result {
                                Some(result) => self.pipeline.push(result, self.now()),
                                None => closed = true,
                            }
                            Ok(())
                        }
                        else => return,
                    }
                };
            if let Err(error) = step {
                failed = true;
                self.finisher.stop.cancel();
                self.report(Err(error));
            }
        }
    }

    fn now(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    fn execute(&mut self, effect: Effect) -> anyhow::Result<()> {
        let finisher = self.finisher;
        match effect {
            Effect::Put(links) => self.in_flight.push(Box::pin(finisher.put(links))),
            Effect::Spool(records) => {
                let spool = self.spool.take().context(SPOOL_FAILED)?;
                self.in_flight.push(Box::pin(finisher.spool(spool, records)));
            }
            Effect::Complete(command) => self.in_flight.push(Box::pin(finisher.complete(command))),
            Effect::Deliver(verdicts) => finisher.delivery.decide(verdicts).context(DELIVERY_FAILED)?,
            Effect::Committed(batch) => self.report(Ok(batch)),
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) -> anyhow::Result<()> {
        match event {
            Event::Put(reply) => {
                let (known, now) = (&self.finisher.rules.known, self.now());
                let new = self.pipeline.handle_put(reply, now, |fingerprint| known.insert(fingerprint));
                observe::count_new_links(new.context(PUT_FAILED)?);
            }
            Event::Synced(spool) => {
                self.spool = Some(spool);
                self.pipeline.handle_synced();
            }
            Event::Completed(reply) => self.pipeline.handle_completed(reply).context(COMPLETE_FAILED)?,
        }
        Ok(())
    }

    fn report(&self, report: anyhow::Result<CommittedBatch>) {
        if self.reports.send(report).is_err() {
            // The crawl was dropped, so stop waiting for its sinks.
            self.finisher.stop.cancel();
        }
    }
}

/// Enqueues messages that belong to no result, such as seeds, and returns how many were new. `on_known` gets each fingerprint
/// that the frontier then has. Those of other shards are left to their own crawls.
pub(crate) async fn enqueue(
    frontier: &Frontier,
    queue: QueueId,
    mut messages: Vec<NewMessage>,
    on_known: impl Fn(u128),
) -> anyhow::Result<u64> {
    messages.retain(|message| frontier.has_host(&message.key));
    let (mut outbox, mut accepted) = (Outbox::new(messages), 0);
    while let Some(messages) = outbox.poll() {
        let reply = put(frontier, queue, messages).await?;
        let outcome = outbox.handle(reply, &on_known).context(PUT_FAILED)?;
        accepted += outcome.accepted;
        if outcome.is_full {
            sleep(Duration::from_millis(FULL_RETRY_MS)).await;
        }
    }
    Ok(accepted)
}

async fn put(frontier: &Frontier, queue: QueueId, messages: Vec<NewMessage>) -> anyhow::Result<Reply> {
    let spans = observe::Enqueue::begin(&messages);
    let reply = frontier.submit(Command::Put { queue, messages }).await.context(PUT_FAILED)?;
    if let Reply::Put(statuses) = &reply {
        spans.end(statuses);
    }
    Ok(reply)
}
