//! [Reconciliation](dolomedes_raft::command::reconcile): at the end of a pass, decides which items are gone, repairs keys that the
//! wrong page has won, audits each site and publishes it. This file decides when, `pass` does the I/O, and [`dolomedes_recrawl`] decides what.

pub(crate) mod history;
mod pass;
pub(crate) mod publisher;
mod tables;

use std::{collections::HashSet, sync::Arc, time::Duration};

use anyhow::Context as _;
use dolomedes_document::url::ScopeKind;
use dolomedes_raft::command::{
    QueueId, Reply,
    reconcile::{LEASE_MS, Status, Step, Survey},
};
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::{Instant, sleep, timeout},
};

use crate::{
    config::RunConfig,
    frontier::{Frontier, pause_after_poll},
    links::rules::LinkRules,
    model::contents::short,
    stages::{s5_extract::extractor::Extractor, s7_commit::Finished},
    status::reporter::Reporter,
};

/// How often the queue is read without a hint from the crawl loop, and while it only waits for other shards or workers.
const POLL: Duration = Duration::from_secs(2);
const WAITING_POLL: Duration = Duration::from_millis(200);
/// Under a schedule, a pass has ended if nothing is due for this fraction of the interval.
const QUIET_DIVISOR: u64 = 8;
/// A job that is never that quiet is reconciled after so many intervals.
const MAX_INTERVALS: u64 = 2;

/// What the crawl loop does for the reconciler.
pub(crate) enum Order {
    /// Commit this record, and then say so.
    Commit(Box<Finished>, oneshot::Sender<()>),
    /// The queue has new work, or has ended.
    Claim,
}

type Orders = mpsc::Sender<anyhow::Result<Order>>;

pub(crate) struct Reconciler {
    pub frontier: Frontier,
    pub queue: QueueId,
    pub worker: u64,
    pub run: RunConfig,
    pub scope: ScopeKind,
    /// See [`History::loss_round`](crate::config::History::loss_round).
    pub loss_round: u64,
    /// See [`LinkRules::seed_ids`].
    pub seeds: HashSet<u64>,
    /// Whether the seeds that were added later, which are not among those, still count. A job keeps its seeds until one is removed.
    pub keeps_seeds: bool,
    /// Has the requests of `start`, which may change with the day.
    pub links: Arc<LinkRules>,
    pub extractor: Arc<Extractor>,
    pub reporter: Reporter,
    pub output: publisher::Output,
}

impl Reconciler {
    fn seeds_and_starts(&self) -> Vec<u64> {
        self.seeds.iter().copied().chain(self.links.starts().iter().copied().map(short)).collect()
    }

    /// Runs until it is dropped or fails. It may stop anywhere, because the next run starts over.
    pub(crate) async fn run(self, idle: Arc<Notify>, orders: Orders) {
        let mut has_hint = true;
        loop {
            match self.poll(&orders, has_hint).await.context("cannot reconcile the items") {
                Ok(wait) => has_hint = timeout(wait, idle.notified()).await.is_ok(),
                Err(error) => return drop(orders.send(Err(error)).await),
            }
        }
    }

    /// Reconciles if it is time, and returns how long to wait.
    async fn poll(&self, orders: &Orders, has_hint: bool) -> anyhow::Result<Duration> {
        // After a hint, the local replica may lack this run's last change.
        if !has_hint && self.frontier.poll_survey().await.is_some_and(|local| !self.may_be_due(&local.status))
        {
            return Ok(POLL);
        }
        let asked = Instant::now();
        let own = self.frontier.survey(Survey::default()).await?.map(|it| it.status);
        let Some(own) = own.filter(|own| self.may_be_due(own)) else { return Ok(POLL) };
        let is_overdue = self.is_overdue(&own);
        let Some(first) = self.statuses().await? else { return Ok(POLL) };
        if !is_overdue && !self.has_ended(&first) {
            // Other shards may go on for days.
            return Ok(WAITING_POLL * first.len().div_ceil(4) as u32);
        }
        if !self.lease(Step::Lease).await? {
            // Another worker is reconciling, and each refusal costs a log entry.
            return Ok(pause_after_poll(asked.elapsed()).max(WAITING_POLL * first.len().div_ceil(4) as u32));
        }
        // Shards are not read at one moment, so all were idle at once only if none has had a visit since.
        let Some(second) = self.statuses().await? else { return Ok(POLL) };
        let is_same = first.iter().zip(&second).all(|(a, b)| a.backlog.visits == b.backlog.visits);
        let has_ended = is_same && self.has_ended(&first) && self.has_ended(&second);
        let started = Instant::now();
        if (is_overdue || has_ended) && second.iter().any(|status| status.backlog.since.is_some()) {
            tokio::select! {
                done = pass::run(self, orders, second, has_ended, is_overdue) => done?,
                lost = self.renew_lease() => lost?,
            }
        }
        self.lease(Step::Release).await?;
        let _ = orders.send(Ok(Order::Claim)).await;
        if !has_ended {
            // Leaves most of the time to the crawl.
            sleep(started.elapsed() * 4).await;
        }
        Ok(POLL)
    }

    fn may_be_due(&self, status: &Status) -> bool {
        status.backlog.since.is_some() && (self.is_overdue(status) || self.is_quiet(status))
    }

    fn is_overdue(&self, status: &Status) -> bool {
        let waiting = status.backlog.since.zip(self.run.every_ms);
        waiting.is_some_and(|(since, every)| status.now.saturating_sub(since) / MAX_INTERVALS >= every)
    }

    fn is_quiet(&self, status: &Status) -> bool {
        let next = status.next_due.zip(self.run.every_ms);
        !status.is_busy
            && next.is_none_or(|(due, every)| due.saturating_sub(status.now) > every / QUIET_DIVISOR)
    }

    fn has_ended(&self, statuses: &[Status]) -> bool {
        let spent = |of: fn(&Status) -> u64| statuses.iter().map(of).fold(0, u64::saturating_add);
        // A shard without a grant may get one from the others.
        let is_spent = statuses.len() == 1
            || self.run.max_pages.is_some_and(|budget| spent(|it| it.spent.units) >= budget)
            || self.run.max_bytes.is_some_and(|budget| spent(|it| it.spent.bytes) >= budget);
        statuses.iter().all(|it| self.is_quiet(it) && (is_spent || !it.is_starved))
            && statuses.windows(2).all(|pair| pair[0].round == pair[1].round)
    }

    /// `None` while a shard does not exist.
    async fn statuses(&self) -> anyhow::Result<Option<Vec<Status>>> {
        let mut statuses = Vec::new();
        for frontier in self.frontier.with_siblings() {
            let Some(surveyed) = frontier.survey(Survey::default()).await? else { return Ok(None) };
            statuses.push(surveyed.status);
        }
        Ok(Some(statuses))
    }

    async fn lease(&self, step: fn(u64) -> Step) -> anyhow::Result<bool> {
        if matches!(self.frontier, Frontier::Embedded(_)) {
            return Ok(true);
        }
        let (head, queue) = self.frontier.head(self.queue);
        Ok(head.submit(step(self.worker).to_command(queue)).await? == Reply::Done)
    }

    /// Returns when the lease is lost.
    async fn renew_lease(&self) -> anyhow::Result<()> {
        loop {
            sleep(Duration::from_millis(LEASE_MS / 3)).await;
            if !self.lease(Step::Lease).await? {
                return Ok(());
            }
        }
    }
}
