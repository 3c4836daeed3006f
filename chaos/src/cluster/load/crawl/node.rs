//! One node's share of the crawl. Models `dolomedes_server::jobs` and `dolomedes_crawl::crawl`.

use std::{sync::Arc, time::Duration};

use dolomedes_crawl::crawl::{HostScheduler, SchedulerLimits};
use dolomedes_raft::{
    command::{
        Command, QueueState, Reply,
        shards::{Action, owner, slot_of},
    },
    machine::read::QueueInfo,
};
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::sleep};

use super::{Crawl, POLL, WORKERS};
use crate::{
    cluster::{client::Client, world::Clock},
    crawler::{Context, Crawler, End, Event, Events, Files, Stop, Waiter, broken, message},
    invariant::{Violation, politeness::Moment},
};

/// The clocks that measure leases and holds run fast by at most one part in this many.
const DRIFT: u64 = 1_000;

/// A response from the cluster.
enum Answer {
    /// `reply` is `None` if the outcome is unknown.
    Replied { command: Command, waiter: Waiter, reply: Option<Reply> },
    /// The job's current state.
    JobState(Option<QueueInfo>),
}

/// The crawler of one incarnation of a node, for the URLs in one group.
pub(super) struct Node {
    crawl: Arc<Crawl>,
    number: u64,
    incarnation: u64,
    files: Arc<Mutex<Files>>,
    clock: Clock,
    client: Client,
}

impl Node {
    /// Returns `None` if the node is down.
    pub(super) fn new(crawl: &Arc<Crawl>, number: u64, group: u32) -> Option<Self> {
        let (files, incarnation) = crawl.world.files(number, group)?;
        let clock = crawl.world.clock(number)?;
        let client = Client::of(&crawl.world, number, incarnation, group);
        Some(Self { crawl: crawl.clone(), number, incarnation, files, clock, client })
    }

    /// The incarnation number, unique across nodes.
    pub(super) fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Crawls whenever the job has work, until the node stops.
    pub(super) async fn run(mut self) -> Result<(), Violation> {
        while !self.client.has_ended() {
            match self.work().await {
                Ok(Some(End::Finished)) => {}
                Ok(Some(End::Reattach)) => {
                    self.crawl.world.count("claims without an answer", 1);
                    continue;
                }
                Ok(None) | Err(Stop::Cut) => break,
                Err(Stop::Broken(violation)) => return Err(violation),
            }
            self.crawl.set_idle((self.incarnation, self.client.group), true);
            let queue = self.crawl.queue_in(self.client.group);
            while !self.client.has_ended() {
                sleep(POLL).await;
                let job = self.client.read(|state| state.queue(queue)).await.flatten();
                if job.is_some_and(|job| job.state == QueueState::Running) {
                    break;
                }
            }
            self.crawl.set_idle((self.incarnation, self.client.group), false);
        }
        Ok(())
    }

    fn now_ms(&self) -> u64 {
        self.crawl.world.now() / 1_000
    }

    /// Calls `act` with this node's current context.
    fn context<T>(&self, act: impl FnOnce(&mut Context<'_>) -> T) -> T {
        let true_ms = self.now_ms();
        let run = u32::try_from(self.incarnation).unwrap_or(u32::MAX);
        let at = Moment { true_ms, clock_ms: true_ms + true_ms / DRIFT, run };
        let sync_ms = self.crawl.world.sync_ms(self.number);
        let mut environment = self.crawl.environment.lock();
        let mut files = self.files.lock();
        act(&mut Context {
            at,
            now: (self.clock)(),
            files: &mut files,
            sync_ms,
            environment: &mut environment,
        })
    }

    /// Crawls until the job is finished and all its records are delivered. Returns `None` if the node stops.
    async fn work(&mut self) -> Result<Option<End>, Stop> {
        let Some(mut crawler) = self.open().await? else { return Ok(None) };
        let mut events = Events::<Event>::default();
        let mut asked = JoinSet::new();
        asked.spawn(self.poll_job(Duration::ZERO));
        loop {
            let now = self.now_ms();
            while events.next_at().is_some_and(|at| at <= now)
                && let Some((_, event)) = events.pop()
            {
                self.context(|context| crawler.handle(context, event))?;
            }
            self.context(|context| crawler.advance(context))?;
            if let Some(end) = crawler.end() {
                return self.context(|context| crawler.deliver(context)).map(|()| Some(end));
            }
            for (command, waiter) in crawler.take_commands() {
                asked.spawn(self.submit(command, waiter));
            }
            for (at, event) in crawler.take_later() {
                events.push(at, event);
            }
            let timeout = crawler.next_timeout().map(|at| now + at.saturating_sub((self.clock)()));
            let wake = events.next_at().into_iter().chain(timeout).min().unwrap_or(u64::MAX);
            let answer = tokio::select! {
                biased;
                answer = asked.join_next() => answer,
                () = sleep(Duration::from_millis(wake.saturating_sub(now).max(1))) => None,
            };
            if self.client.has_ended() {
                return Ok(None);
            }
            match answer.transpose().map_err(|error| broken("nothing panics", error.to_string()))? {
                None => {}
                Some(Answer::JobState(job)) => {
                    if let Some(job) = job {
                        let crawlers = self.crawl.world.up().len();
                        crawler.set_share(job.waiting_keys + job.leased_keys, crawlers);
                    }
                    asked.spawn(self.poll_job(POLL));
                }
                Some(Answer::Replied { command, waiter, reply: Some(reply) }) => {
                    self.context(|context| {
                        context.environment.politeness.applied(&command, &reply);
                        crawler.answered(context, reply, waiter)
                    })?;
                }
                Some(Answer::Replied { reply: None, .. }) => {
                    self.context(|context| crawler.claim_lost(context.now));
                }
            }
        }
    }

    /// Submits a command. All but claims are retried; a repeated claim would orphan the leases of the first.
    fn submit(&self, command: Command, waiter: Waiter) -> impl Future<Output = Answer> + Send + 'static {
        let mut client = Client::of(&self.crawl.world, self.number, self.incarnation, self.client.group);
        async move {
            let reply = match &waiter {
                Waiter::Claimed { .. } => client.submit_when_available(&command).await,
                _ => client.submit_with_retries(&command).await,
            };
            Answer::Replied { command, waiter, reply }
        }
    }

    /// Reads the job's state after a delay.
    fn poll_job(&self, after: Duration) -> impl Future<Output = Answer> + Send + 'static {
        let mut client = Client::of(&self.crawl.world, self.number, self.incarnation, self.client.group);
        let queue = self.crawl.queue_in(self.client.group);
        async move {
            sleep(after).await;
            Answer::JobState(client.read(|state| state.queue(queue)).await.flatten())
        }
    }

    /// Recovers the previous incarnation's spool. Returns `None` if the node stops.
    async fn open(&mut self) -> Result<Option<Crawler>, Stop> {
        let worker = WORKERS + self.number;
        let decided_upto = loop {
            match self.client.read(|state| state.consumer(worker)).await {
                Some(known) => break known.map_or(0, |known| known.judged_upto),
                None if self.client.has_ended() => return Ok(None),
                None => {}
            }
        };
        let (commands, records) = self.context(|context| context.files.resubmissions(decided_upto))?;
        for complete in commands {
            let Some(reply) = self.client.submit_with_retries(&complete).await else { return Ok(None) };
            self.context(|context| context.environment.politeness.applied(&complete, &reply));
        }
        self.crawl.world.count("completions handed in again", records);
        let attached = match self.client.submit_with_retries(&Command::Attach { node: worker }).await {
            Some(Reply::Attached(attached)) => attached,
            Some(other) => return Err(broken("5: incarnations", format!("cannot attach: {other:?}"))),
            None => return Ok(None),
        };
        let queue = self.crawl.queue_in(self.client.group);
        let seed = self.context(|context| message(&context.environment.web.seed(), 0));
        if owner(self.crawl.world.layout.crawl_groups(), slot_of(&seed.key)) == self.client.group
            && self.client.submit_with_retries(&Command::Put { queue, messages: vec![seed] }).await.is_none()
        {
            return Ok(None);
        }
        if let Some(job) = &self.crawl.sharded
            && job.tell_shard(&mut self.client, Action::Seeded(())).await.is_none()
        {
            return Ok(None);
        }
        Ok(self.context(|context| {
            context.environment.trace.push((context.at, format!("starts on node {}", self.number)));
            let scheduler = HostScheduler::new(SchedulerLimits { worker, ..self.crawl.limits.clone() });
            Some(Crawler::new(context, queue, &attached, scheduler))
        }))
    }
}
