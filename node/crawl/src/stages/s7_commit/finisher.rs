//! The shell of the commit [`Pipeline`]. The crawl loop owns it, and each effect runs in a task of its own.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::Context as _;
use dolomedes_raft::command::{Command, Consumer, NewMessage, QueueId, Reply};
use dolomedes_sink::sink::Outputs;
use dolomedes_storage::spool::Spool;
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::{
    CommittedBatch, Effect, Finished, Pipeline, SpoolRecord,
    outbox::{FULL_RETRY_MS, Outbox},
};
use crate::{
    frontier::{Answer, Frontier, Urgency},
    links::rules::LinkRules,
    observe,
    schedule::scheduler::HostScheduler,
};

const PUT_FAILED: &str = "cannot queue links";
const SPOOL_FAILED: &str = "cannot write records to the spool";
const COMPLETE_FAILED: &str = "cannot commit results";
const DELIVERY_FAILED: &str = "records cannot be delivered";

/// Where the results of one run of a job go.
pub(crate) struct Targets {
    pub frontier: Frontier,
    pub queue: QueueId,
    pub consumer: Consumer,
    pub rules: Arc<LinkRules>,
    pub delivery: Arc<Outputs>,
    pub stop: CancellationToken,
}

/// The result of an effect.
pub(crate) enum Event {
    Put(Reply),
    Synced(Box<Spool>),
    /// With the answer to the claim that followed, if one did.
    Completed(Reply, Option<Answer>),
}

/// Commits results. After any input, drain [`Self::poll`] and then call [`Self::send_completion`].
pub(crate) struct Finisher {
    targets: Arc<Targets>,
    pipeline: Pipeline,
    /// Results that the pipeline has no room for. Bounded, because no request starts while there are `max_backlog`.
    backlog: VecDeque<Finished>,
    max_backlog: usize,
    /// The command that waits for [`Self::send_completion`].
    completion: Option<Command>,
    /// That of the commands that are sent next.
    urgency: Urgency,
    /// `None` during a write.
    spool: Option<Box<Spool>>,
    is_spool_full: Arc<AtomicBool>,
    tasks: JoinSet<anyhow::Result<Event>>,
}

impl Finisher {
    pub(crate) fn new(mut targets: Targets, spool: Spool, max_backlog: usize) -> Self {
        // Closing cancels this token, which must not look like a request to stop the crawl.
        targets.stop = targets.stop.child_token();
        let mut pipeline = Pipeline::new(targets.queue, targets.consumer, spool.last_seq());
        if let Frontier::Embedded(_) = targets.frontier {
            pipeline.carry_links();
        }
        Self {
            pipeline,
            targets: Arc::new(targets),
            backlog: VecDeque::new(),
            max_backlog,
            completion: None,
            urgency: Urgency::Now,
            spool: Some(Box::new(spool)),
            is_spool_full: Arc::default(),
            tasks: JoinSet::new(),
        }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.backlog.len() < self.max_backlog
    }

    /// Whether commits wait until a sink has made room in the spool.
    pub(crate) fn awaits_sink(&self) -> bool {
        self.is_spool_full.load(Relaxed)
    }

    /// Whether the frontier's answers can be late, as of the last [`Self::poll`].
    pub(crate) fn urgency(&self) -> Urgency {
        self.urgency
    }

    pub(crate) fn push(&mut self, result: Finished) {
        self.backlog.push_back(result);
    }

    pub(crate) fn next_timeout(&self) -> Option<u64> {
        self.pipeline.next_timeout()
    }

    /// Starts the effects that are due or that `scheduler` waits for, and returns the next committed batch.
    pub(crate) fn poll(
        &mut self,
        scheduler: &mut HostScheduler,
        now: u64,
    ) -> anyhow::Result<Option<CommittedBatch>> {
        let has_spare_room = scheduler.hosts().max(self.backlog.len() * 2) <= self.max_backlog;
        self.urgency = if has_spare_room && scheduler.can_wait() { Urgency::Later } else { Urgency::Now };
        let batch = self.run_effects(now, |pipeline| pipeline.hurry(scheduler, now))?;
        self.pipeline.announce_links(scheduler, now);
        Ok(batch)
    }

    pub(super) fn run_effects(
        &mut self,
        now: u64,
        hurry: impl Fn(&mut Pipeline),
    ) -> anyhow::Result<Option<CommittedBatch>> {
        loop {
            while let Some(result) = self.backlog.pop_front_if(|_| self.pipeline.has_room()) {
                self.pipeline.push(result, now);
            }
            hurry(&mut self.pipeline);
            match self.pipeline.poll(now, self.targets.delivery.progress.released()) {
                Some(Effect::Put(links)) => {
                    let (targets, urgency) = (self.targets.clone(), self.urgency);
                    self.tasks.spawn(async move {
                        put(&targets.frontier, urgency, targets.queue, links).await.map(Event::Put)
                    });
                }
                Some(Effect::Spool(records)) => {
                    let spool = self.spool.take().context(SPOOL_FAILED)?;
                    self.tasks.spawn(write(self.targets.clone(), spool, records, self.is_spool_full.clone()));
                }
                Some(Effect::Complete(command)) => self.completion = Some(command),
                Some(Effect::Deliver(verdicts)) => {
                    self.targets.delivery.decide(verdicts).context(DELIVERY_FAILED)?
                }
                Some(Effect::Committed(batch)) => return Ok(Some(batch)),
                None if self.pipeline.has_room() && !self.backlog.is_empty() => {}
                None => return Ok(None),
            }
        }
    }

    /// Sends the completion that is due, with `claim` behind it. If there is none, returns `claim`.
    pub(crate) fn send_completion(&mut self, claim: Option<Command>) -> Option<Command> {
        let Some(completion) = self.completion.take() else { return claim };
        let links = self.pipeline.take_carried();
        self.tasks.spawn(complete(self.targets.clone(), self.urgency, links, completion, claim));
        None
    }

    /// Waits for an effect to end; `None` if none runs. Safe to cancel.
    pub(crate) async fn next_event(&mut self) -> Option<anyhow::Result<Event>> {
        Some(self.tasks.join_next().await?.context("the commit pipeline stopped").flatten())
    }

    /// Returns the answer to a claim that [`Self::send_completion`] has taken.
    pub(crate) fn handle(&mut self, event: Event, now: u64) -> anyhow::Result<Option<Answer>> {
        match event {
            Event::Put(reply) => {
                let known = &self.targets.rules.known;
                let new = self.pipeline.handle_put(reply, now, |fingerprint| known.insert(fingerprint));
                observe::count_new_links(new.context(PUT_FAILED)?);
            }
            Event::Synced(spool) => {
                self.spool = Some(spool);
                self.pipeline.handle_synced();
            }
            Event::Completed(reply, claimed) => {
                self.pipeline.handle_completed(reply).context(COMPLETE_FAILED)?;
                return Ok(claimed);
            }
        }
        Ok(None)
    }

    /// Commits what a failure has left, as far as that is possible, and closes the spool. Further errors follow from the first.
    pub(crate) async fn close(mut self, now: u64) {
        self.targets.stop.cancel();
        self.urgency = Urgency::Now;
        loop {
            while let Ok(Some(_)) = self.run_effects(now, Pipeline::flush) {}
            self.send_completion(None);
            let Some(event) = self.next_event().await else { return };
            let _ = event.and_then(|event| self.handle(event, now));
        }
    }
}

/// Submits the carried `links`, a completion and a claim, in this order and in as few entries as possible.
async fn complete(
    targets: Arc<Targets>,
    urgency: Urgency,
    links: Vec<NewMessage>,
    completion: Command,
    claim: Option<Command>,
) -> anyhow::Result<Event> {
    let Targets { frontier, queue, rules, .. } = &*targets;
    let handle_put = |outbox: &mut Outbox, reply| {
        let outcome =
            outbox.handle(reply, |fingerprint| rules.known.insert(fingerprint)).context(PUT_FAILED)?;
        anyhow::ensure!(!outcome.is_full, "{PUT_FAILED}: the frontier is full");
        observe::count_new_links(outcome.accepted);
        Ok(())
    };
    let mut outbox = Outbox::new(links);
    let mut commands = Vec::new();
    let mut spans = None;
    while let Some(messages) = outbox.poll() {
        if outbox.has_unsent() {
            handle_put(&mut outbox, put(frontier, urgency, *queue, messages).await?)?;
        } else {
            spans = Some(observe::Enqueue::begin(&messages));
            commands.push(Command::Put { queue: *queue, messages });
        }
    }
    commands.push(completion);
    commands.extend(claim);
    let mut answers = frontier.submit_in_order(urgency, commands).await.into_iter();
    if let Some(spans) = spans {
        let reply = answers.next().context(PUT_FAILED)?.context(PUT_FAILED)?;
        if let Reply::Put(statuses) = &reply {
            spans.end(statuses);
        }
        handle_put(&mut outbox, reply)?;
    }
    let reply = answers.next().context(COMPLETE_FAILED)?.context(COMPLETE_FAILED)?;
    Ok(Event::Completed(reply, answers.next()))
}

async fn write(
    targets: Arc<Targets>,
    mut spool: Box<Spool>,
    records: Vec<SpoolRecord>,
    is_full: Arc<AtomicBool>,
) -> anyhow::Result<Event> {
    // A stopping crawl exceeds the limit by what is in flight, so that a sink that is down cannot hold it up.
    while spool.is_full() && !targets.stop.is_cancelled() {
        is_full.store(true, Relaxed);
        targets.delivery.progress.flush();
        if let Some(failure) = targets.delivery.failure() {
            return Err(failure.context(DELIVERY_FAILED));
        }
        sleep(Duration::from_millis(FULL_RETRY_MS)).await;
    }
    is_full.store(false, Relaxed);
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
        let reply = put(frontier, Urgency::Now, queue, messages).await?;
        let outcome = outbox.handle(reply, &on_known).context(PUT_FAILED)?;
        accepted += outcome.accepted;
        if outcome.is_full {
            sleep(Duration::from_millis(FULL_RETRY_MS)).await;
        }
    }
    Ok(accepted)
}

async fn put(
    frontier: &Frontier,
    urgency: Urgency,
    queue: QueueId,
    messages: Vec<NewMessage>,
) -> anyhow::Result<Reply> {
    let spans = observe::Enqueue::begin(&messages);
    let reply = frontier.submit_with(urgency, Command::Put { queue, messages }).await.context(PUT_FAILED)?;
    if let Reply::Put(statuses) = &reply {
        spans.end(statuses);
    }
    Ok(reply)
}
