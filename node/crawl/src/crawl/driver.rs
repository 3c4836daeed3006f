//! The crawl loop: the I/O shell of the [`HostScheduler`]. One task owns the scheduler and never blocks. Claims,
//! renewals and requests run in other tasks and report through one bounded channel.

mod bottleneck;
mod claims;
mod doubts;
mod headroom;
mod keys;
mod permits;
mod requests;

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use anyhow::{Context as _, bail};
use bytes::Bytes;
use dolomedes_fetch::AddressLimit;
use dolomedes_options::clock::{Clock, rfc3339_ms};
use dolomedes_raft::{
    command::{Command, Consumer, LeaseRef, NewMessage, QueueId, QueueState, Reply},
    group::SubmitError,
    machine::read::QueueInfo,
};
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::{Instant, sleep_until},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{preflight::Preflight, visit::Stages};
use crate::{
    frontier::{Frontier, pause_after_poll},
    politeness::FetchResult,
    reconcile::{Order, Reconciler},
    schedule::{
        doubts::Probe,
        scheduler::{HostId, HostScheduler, balance::Vacancy},
    },
    stages::{
        s2_send::request::RobotsFetched,
        s6_compare::keys::DeferredClaim,
        s7_commit::{CommittedBatch, Finished, finisher::Finisher, record::Visited},
    },
    status::{activity, summary::End, watch::Watch},
};

/// A longer pause that a host has asked for gets a warning.
const LONG_WAIT_MS: u64 = 20_000;
/// Grace period for requests in flight at shutdown.
const STOP_TIMEOUT_MS: u64 = 3_000;
/// Interval of status updates and lease renewal checks.
const HOUSEKEEPING: Duration = Duration::from_millis(500);
/// No request starts while uncommitted results take this much memory.
const MAX_UNCOMMITTED_BYTES: usize = 32 << 20;
/// Maximum number of hosts in the status output.
const HOSTS_DESCRIBED: usize = 64;

enum Event {
    QueueRead { info: Option<QueueInfo>, fresh_index: Option<u64>, took: Duration },
    Waited(Box<permits::Waited>),
    Claimed(Result<Reply, SubmitError>),
    Deferred { host: HostId, url: url::Url, claim: Box<DeferredClaim> },
    KeysClaimed,
    Concluded,
    Renewed { answer: Result<Reply, SubmitError>, leases: Vec<LeaseRef>, asked_at: u64 },
    Sent { host: HostId },
    Robots { host: HostId, key: Bytes, fetched: RobotsFetched, sitemaps: Vec<NewMessage> },
    Grouped { host: HostId, group: String },
    RobotsGivenUp { host: HostId },
    Visited { host: HostId, lease: LeaseRef, work: TaskRef, visited: Box<Visited> },
}

/// The part of a [`LeasedTask`] that is kept after its visit.
struct TaskRef {
    id: dolomedes_raft::command::MessageId,
    attempt: u32,
    /// What was requested for it, if anything.
    url: Option<url::Url>,
    probe: Option<Probe>,
    /// Whether it has given up its slot with an [`Event::Deferred`].
    is_deferred: bool,
}

/// Drives one job until it ends or is stopped.
pub(super) struct Driver {
    pub scheduler: HostScheduler,
    /// Present if the concurrency may grow.
    pub address_limit: Option<AddressLimit>,
    pub stages: Arc<Stages>,
    pub preflight: Arc<Preflight>,
    pub frontier: Frontier,
    pub queue: QueueId,
    pub consumer: Consumer,
    pub finisher: Finisher,
    /// `None` if the job has no rules.
    pub reconciler: Option<Reconciler>,
    pub watch: Arc<Watch>,
    pub clock: Clock,
    pub stop: CancellationToken,
}

struct Run {
    driver: Driver,
    events_in: mpsc::Sender<Event>,
    events: mpsc::Receiver<Event>,
    keys: keys::KeyBatch,
    meter: bottleneck::Meter,
    /// When the last claim was sent.
    claimed_at: u64,
    /// Results that are not committed yet.
    outstanding: usize,
    /// Their approximate size.
    outstanding_bytes: usize,
    /// Sitemaps listed in a host's robots.txt. They are queued with the host's next result, before the host state that
    /// stores the rules, so a crash in between only refetches robots.txt.
    sitemaps: HashMap<Bytes, Vec<NewMessage>>,
    /// Claims, renewals and conclusions in flight.
    submitted: usize,
    renewing: bool,
    /// When the queue's counters may be read again. `None` while a read is in flight.
    next_read: Option<Instant>,
    /// If the local replica was fresh before the last read: its index, and the number of hosts with work.
    last_read: Option<(u64, u64)>,
    /// Requests that have waited for other jobs, and now wait for a slot.
    waited: VecDeque<permits::Waited>,
    stopping_since: Option<u64>,
    /// Cancels requests when the grace period ends.
    visits: CancellationToken,
    /// Cancels robots.txt requests and waits for other jobs as soon as the crawl stops.
    robots: CancellationToken,
    state: Option<QueueState>,
    /// What the reconciler asks for.
    orders: mpsc::Receiver<anyhow::Result<Order>>,
    /// Its record that is not committed yet.
    ordered: Option<(LeaseRef, oneshot::Sender<()>)>,
    /// Tells it that the pass may have ended.
    idle: Arc<Notify>,
    /// Whether results were committed since it was last told.
    has_committed: bool,
    /// Whether this run has changed the queue since it began its last claim, or with that claim.
    has_changed_queue: bool,
}

impl Driver {
    /// Runs to the end. On return, every claimed URL is completed or released.
    pub(super) async fn run(mut self) -> anyhow::Result<End> {
        let (events_in, events) = mpsc::channel(1_024);
        let visits = CancellationToken::new();
        let (orders_in, orders) = mpsc::channel(1);
        let idle = Arc::new(Notify::new());
        let reconciling = self
            .reconciler
            .take()
            .map(|it| AbortOnDropHandle::new(tokio::spawn(it.run(idle.clone(), orders_in))));
        let clock = self.clock;
        let run = Run {
            orders,
            ordered: None,
            idle,
            has_committed: false,
            has_changed_queue: true,
            driver: self,
            events_in,
            events,
            keys: keys::KeyBatch::default(),
            meter: bottleneck::Meter::new(),
            claimed_at: 0,
            outstanding: 0,
            outstanding_bytes: 0,
            sitemaps: HashMap::new(),
            submitted: 0,
            renewing: false,
            next_read: Some(Instant::now()),
            last_read: None,
            waited: VecDeque::new(),
            stopping_since: None,
            robots: visits.child_token(),
            visits: visits.clone(),
            state: None,
        };
        let (ended, finisher) = run.run().await;
        visits.cancel();
        if let Some(task) = reconciling {
            // It must let go of the frontier before that is closed.
            task.abort();
            let _ = task.await;
        }
        finisher.close(clock.now_ms()).await;
        ended
    }
}

impl Run {
    /// Runs to the end, then drops everything but the finisher.
    async fn run(mut self) -> (anyhow::Result<End>, Finisher) {
        let ended = self.until_end().await;
        self.driver.stages.reporter.warn_of_dead_seeds();
        (ended, self.driver.finisher)
    }

    async fn until_end(&mut self) -> anyhow::Result<End> {
        let mut housekeeping = tokio::time::interval(HOUSEKEEPING);
        housekeeping.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        self.driver.scheduler.set_portion(self.driver.watch.control().portion());
        if self.driver.stop.is_cancelled() {
            self.begin_stop();
        }
        loop {
            self.advance()?;
            if let Some(end) = self.end() {
                return Ok(end);
            }
            let wake = self.wake_at();
            let stopping = self.stopping_since.is_some();
            tokio::select! {
                Some(event) = self.events.recv() => {
                    self.handle(event)?;
                    while let Ok(event) = self.events.try_recv() {
                        self.handle(event)?;
                    }
                }
                Some(event) = self.driver.finisher.next_event() => {
                    let now = self.driver.clock.now_ms();
                    if let Some(answer) = self.driver.finisher.handle(event?, now)? {
                        // The completion came first, and its count of ready URLs includes those of the claim.
                        while let Some(batch) = self.driver.finisher.poll(&mut self.driver.scheduler, now)? {
                            self.settle(batch);
                        }
                        self.handle_claimed(answer, now)?;
                    }
                }
                Some(order) = self.orders.recv(), if !stopping => match order? {
                    Order::Commit(result, committed) => {
                        self.ordered = Some((result.lease().clone(), committed));
                        self.finish(*result);
                    }
                    Order::Claim => {
                        self.has_changed_queue = true;
                        self.driver.scheduler.want_claim(self.driver.clock.now_ms());
                    }
                },
                _ = sleep_until(wake) => {}
                due = housekeeping.tick() => self.housekeep(due),
                () = self.driver.stop.cancelled(), if !stopping => self.begin_stop(),
            }
        }
    }

    fn begin_stop(&mut self) {
        self.stopping_since = Some(self.driver.clock.now_ms());
        self.driver.scheduler.stop();
        self.robots.cancel();
    }

    /// Does all work that needs no waiting.
    fn advance(&mut self) -> anyhow::Result<()> {
        let now = self.driver.clock.now_ms();
        self.resume_waited(now)?;
        while let Some((host, key)) = self.driver.scheduler.poll_ungrouped() {
            let preflight = self.driver.preflight.clone();
            let events = self.events_in.clone();
            tokio::spawn(async move {
                let group = preflight.group(&String::from_utf8_lossy(&key)).await;
                let _ = events.send(Event::Grouped { host, group }).await;
            });
        }
        // Each step can make work for the others: a start may find its lease expiring, and a commit may free a host.
        loop {
            self.return_urls(now);
            if self.may_start() && !self.driver.watch.control().is_paused() {
                while let Some(start) = self.driver.scheduler.poll_start(now) {
                    self.start_when_permitted(start);
                }
            }
            if let Some(batch) = self.driver.finisher.poll(&mut self.driver.scheduler, now)? {
                self.settle(batch);
            } else if !self.return_urls(now) {
                break;
            }
        }
        self.act_on_conclusions(now);
        self.complete_and_claim(now);
        self.claim_keys(now);
        self.meter.set(self.bottleneck(now));
        if self.stopping_since.is_some_and(|since| now >= since + STOP_TIMEOUT_MS) {
            self.visits.cancel();
        }
        let stats = &self.driver.watch.stats;
        stats.in_flight.store(self.driver.scheduler.in_flight() as u64, Relaxed);
        stats.hosts.store(self.driver.scheduler.hosts() as u64, Relaxed);
        stats.limit.store(self.driver.scheduler.slots() as u64, Relaxed);
        stats.weight.store(self.driver.scheduler.weight().into(), Relaxed);
        if let Some(change) = self.driver.scheduler.take_change() {
            self.driver.watch.say(&self.driver.stages.reporter.job, now, change.to_string());
        }
        Ok(())
    }

    /// Back-pressure from the commit stages.
    fn may_start(&self) -> bool {
        self.driver.finisher.has_room()
            && self.keys.has_room()
            && self.outstanding_bytes < MAX_UNCOMMITTED_BYTES
    }

    /// Commits the URLs and leases that the scheduler gives back, and returns whether there were any.
    fn return_urls(&mut self, now: u64) -> bool {
        let before = self.outstanding;
        while let Some(returned) = self.driver.scheduler.poll_return(now) {
            self.finish(returned.into());
        }
        self.outstanding > before
    }

    fn ask(&self, request: impl Future<Output = Event> + Send + 'static) {
        let events = self.events_in.clone();
        tokio::spawn(async move {
            // The send fails only if the loop has ended.
            let _ = events.send(request.await).await;
        });
    }

    fn handle(&mut self, event: Event) -> anyhow::Result<()> {
        let now = self.driver.clock.now_ms();
        match event {
            Event::Claimed(answer) => self.handle_claimed(answer, now)?,
            Event::Deferred { host, url, claim } => self.defer(host, &url, *claim, now),
            Event::Concluded => {
                self.submitted -= 1;
                self.state = None;
                self.has_changed_queue = true;
                self.driver.scheduler.want_claim(now);
            }
            Event::KeysClaimed => self.keys.on_answered(),
            Event::Waited(waited) => self.waited.push_back(*waited),
            Event::QueueRead { info, fresh_index, took } => {
                self.next_read = Some(Instant::now());
                if let Some(info) = info {
                    self.driver.watch.set_counters(info.counters);
                    let hosts = info.waiting_keys + info.leased_keys;
                    // With more hosts, the nodes need fresh counters to share them.
                    if hosts <= 1 {
                        self.next_read = Some(Instant::now() + pause_after_poll(took));
                    }
                    // A host whose URLs are all delayed is not among those.
                    let tail = self.driver.scheduler.tail(hosts + info.counters.delayed, now);
                    self.driver.watch.set_tail(tail);
                    self.last_read = fresh_index.map(|index| (index, hosts));
                    self.driver.scheduler.rebalance(hosts, self.driver.frontier.crawlers(), now);
                }
            }
            Event::Renewed { answer, leases, asked_at } => {
                self.submitted -= 1;
                self.renewing = false;
                let stand = match answer.context("cannot renew leases")? {
                    Reply::Renewed(stand) => stand,
                    Reply::Refused(refusal) => bail!("cannot renew leases: {refusal}"),
                    other => bail!("cannot renew leases: unexpected reply {other:?}"),
                };
                for (lease, stands) in leases.iter().zip(stand) {
                    self.driver.scheduler.handle_renewed(lease, stands, asked_at, now);
                }
            }
            Event::Sent { host } => self.driver.scheduler.handle_sent(host, now),
            Event::Grouped { host, group } => self.driver.scheduler.handle_group(host, group, now),
            Event::Robots { host, key, fetched, sitemaps } => {
                if let Some(times) = fetched.times {
                    self.driver.scheduler.handle_times(host, times, now);
                }
                if let Some(wait_ms) = fetched.free_retry_ms {
                    self.driver.scheduler.postpone_robots(host, wait_ms, now);
                    return Ok(());
                }
                self.driver.watch.failing.lock().on_robots(&key, fetched.result, activity::now_ms());
                self.driver.scheduler.handle_robots_answer(host, fetched.answer);
                if !sitemaps.is_empty() {
                    self.sitemaps.insert(key, sitemaps);
                }
                self.driver.scheduler.handle_robots(
                    host,
                    fetched.verdict,
                    fetched.result,
                    fetched.redirected,
                    now,
                );
            }
            Event::RobotsGivenUp { host } => self.driver.scheduler.handle_robots_given_up(host, now),
            Event::Visited { host, lease, work, mut visited } => {
                if let Some(times) = visited.times {
                    self.driver.scheduler.handle_times(host, times, now);
                }
                if let Some(feedback) = visited.feedback.take() {
                    self.driver.scheduler.handle_feedback(host, feedback);
                }
                self.weigh(host, &work, &mut visited, now);
                if let Some(tally) = visited.tally {
                    tally.count(&self.driver.stages.reporter);
                }
                let scheduler = &mut self.driver.scheduler;
                if visited.yields_host {
                    scheduler.yield_host(host);
                }
                scheduler.handle_links(host, &visited.outlinks, now);
                let after = if work.is_deferred {
                    self.keys.on_visited();
                    scheduler.end_url(host, now)
                } else {
                    scheduler.handle_result(host, visited.host, now)
                };
                let is_fast = scheduler.is_fast(host);
                let hold_ms = after.pace.as_ref().map_or(0, |pace| pace.hold_ms);
                if let Some(result) = visited.host {
                    self.driver.watch.failing.lock().on_page(&lease.key, result, hold_ms, activity::now_ms());
                }
                if let Some(FetchResult::Response { status: status @ (429 | 503), .. }) = visited.host
                    && hold_ms > LONG_WAIT_MS
                {
                    self.warn_of_wait(&lease.key, &format!("answered {status}"), hold_ms, now);
                }
                let result = Finished::new(lease, work.id, work.attempt, visited.outcome, after);
                let result = result.with_record(visited.record).with_extras(visited.extras);
                self.finish(result.with_outlinks(visited.outlinks).of_fast_host(is_fast));
            }
        }
        Ok(())
    }

    fn warn_of_wait(&self, host: &[u8], cause: &str, wait_ms: u64, now: u64) {
        let host = String::from_utf8_lossy(host);
        let until = rfc3339_ms(now.saturating_add(wait_ms));
        let text = format!("{host} {cause}; its URLs wait until {}Z", until.get(..19).unwrap_or_default());
        self.driver.watch.warn("waits", &self.driver.stages.reporter.job, now, text);
    }

    fn finish(&mut self, mut result: Finished) {
        self.outstanding += 1;
        if let Some(sitemaps) = self.sitemaps.remove(&result.lease().key) {
            // Ahead of a plain link to the same URL, to which depth limits and robots.txt would apply.
            result.prepend_outlinks(sitemaps);
        }
        self.outstanding_bytes += result.bytes();
        self.driver.finisher.push(result);
    }

    fn settle(&mut self, settled: CommittedBatch) {
        let now = self.driver.clock.now_ms();
        self.has_committed = true;
        self.has_changed_queue = true;
        self.outstanding -= settled.results;
        self.outstanding_bytes = self.outstanding_bytes.saturating_sub(settled.bytes);
        for (lease, stands, ready_left) in &settled.leases {
            if let Some((_, committed)) = self.ordered.take_if(|(own, _)| own == lease) {
                let _ = committed.send(());
            }
            self.driver.scheduler.handle_verdict(lease, *stands, *ready_left, now);
        }
        if settled.made_work() || self.outstanding == 0 {
            self.driver.scheduler.want_claim(now);
        }
    }

    /// `due` is when the timer should have fired.
    fn housekeep(&mut self, due: Instant) {
        let now = self.driver.clock.now_ms();
        let lag_ms = u64::try_from(due.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.review_load(lag_ms, now);
        self.refresh_watch(now);
        self.balance(now);
        if self.driver.watch.control().take_requeued() {
            self.has_changed_queue = true;
            self.driver.scheduler.want_claim(now);
        }
        if self.renewing || self.stopping_since.is_some() {
            return;
        }
        let leases = self.driver.scheduler.renew_plan(now);
        if !leases.is_empty() {
            self.renewing = true;
            self.submitted += 1;
            let command = Command::Renew {
                queue: self.driver.queue,
                consumer: self.driver.consumer,
                leases: leases.clone(),
                ttl_ms: self.driver.scheduler.lease_ms(),
            };
            let frontier = self.driver.frontier.clone();
            self.ask(async move {
                Event::Renewed { answer: frontier.submit(command).await, leases, asked_at: now }
            });
        }
    }

    fn balance(&mut self, now: u64) {
        let Driver { frontier, scheduler, watch, .. } = &mut self.driver;
        let (total, largest) = frontier.free_slots();
        let offer = scheduler.balance(Vacancy { total, largest }, now);
        if !watch.control().is_paused() && self.state == Some(QueueState::Running) {
            frontier.offer_slots(offer);
        }
    }

    fn refresh_watch(&mut self, now: u64) {
        let (frontier, queue, events) =
            (self.driver.frontier.clone(), self.driver.queue, self.events_in.clone());
        let fresh_index = frontier.fresh_index();
        if let Some((_, hosts)) = self.last_read.filter(|(index, _)| Some(*index) == fresh_index) {
            self.driver.scheduler.rebalance(hosts, frontier.crawlers(), now);
        } else if self.next_read.take_if(|at| *at <= Instant::now()).is_some() {
            tokio::spawn(async move {
                let asked = Instant::now();
                // Only a refresh is missed if this fails; a group reports a broken engine itself.
                let info = frontier.poll_described(queue).await.ok().map(|(info, _)| info);
                let _ = events.send(Event::QueueRead { info, fresh_index, took: asked.elapsed() }).await;
            });
        }
        self.driver.watch.expire_blocked(now);
        self.driver.watch.set_hosts(self.driver.scheduler.describe(now, HOSTS_DESCRIBED));
    }

    fn wake_at(&self) -> Instant {
        let now = self.driver.clock.now_ms();
        // Without any timer, housekeeping wakes the loop.
        let timer = self.driver.scheduler.next_timeout().filter(|_| !self.driver.watch.control().is_paused());
        let mut at = timer.unwrap_or(now + 60_000);
        if !self.may_start() {
            at = at.max(now + 1);
        }
        if let Some(since) = self.stopping_since {
            at = at.min(since + STOP_TIMEOUT_MS).max(now + 1);
        }
        for timer in self.driver.finisher.next_timeout().into_iter().chain(self.keys.next_timeout()) {
            at = at.min(timer);
        }
        Instant::from_std(self.driver.clock.instant(at))
    }

    fn end(&self) -> Option<End> {
        let idle = self.outstanding == 0 && self.keys.is_empty() && self.submitted == 0;
        if !idle {
            return None;
        }
        if self.stopping_since.is_some() {
            return self.driver.scheduler.holds_nothing().then_some(End::Stopped);
        }
        if !self.driver.scheduler.is_empty() {
            return None;
        }
        match self.state? {
            QueueState::Finished => Some(End::Finished),
            QueueState::BudgetReached => Some(End::BudgetReached),
            QueueState::Paused | QueueState::Cancelled => Some(End::Stopped),
            QueueState::Running => None,
        }
    }
}
