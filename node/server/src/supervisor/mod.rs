//! The supervisor of runs: polls the job list, and starts and stops a crawl for each part on this node.

pub mod admission;
mod assignment;
mod cleanup;
pub mod decision;
mod departure;
mod fitness;
mod load;
mod retention;
mod roster;
mod runner;
mod seal;
mod shards;
mod status;
mod table;
mod updates;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dolomedes_crawl::crawl::{Frontier, Shared, Stats, Watch};
use dolomedes_options::clock::Clock;
use dolomedes_raft::{cluster::ClusterNode, command::QueueState, machine::read::QueueInfo};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::Instant;

pub(crate) use self::table::Table;
use self::{
    decision::{Action, Demand, RunState, decide},
    table::{Entry, RunningJob, Transit, has_room, open_jobs},
};
use crate::{
    jobs::{Catalog, FrontierName, Listed, Listing, Part, Policy, worker},
    results::{Store, rollback},
};

/// The metadata key with which JobOnNode says that a running job has nothing due.
pub(crate) const SLEEPING: &str = "dolomedes-sleeping";
/// The metadata key with which JobOnNode says that a running job has no slot.
pub(crate) const WAITING: &str = "dolomedes-waiting";
/// Polling interval of the job list.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Jobs that a node crawls at once, and parts that it only delivers. Further ones wait.
const MAX_RUNNING: usize = 64;
/// Runs of jobs and shards whose log and statistics stay in memory.
const MAX_REMEMBERED: usize = 1_024;
/// Delay before a failed run is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long shutdown tries to give back the turns of hosts.
const RETURN_TIMEOUT: Duration = Duration::from_millis(300);
/// How long shutdown waits for crawls to release their leases.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(8);

/// Runs the jobs on this node.
pub struct Supervisor {
    node: Arc<ClusterNode>,
    jobs: Arc<Catalog>,
    pub(crate) store: Arc<Store>,
    clock: Clock,
    pub(crate) policy: Arc<Policy>,
    table: Arc<Table>,
    roster: roster::Roster,
    fitness: fitness::Fitness,
    shards: shards::Shards,
}

dolomedes_raft::thread_safe!(Supervisor { node, jobs, store, clock, policy, table, roster, fitness, shards });

impl Supervisor {
    pub(crate) fn new(store: Arc<Store>, table: Arc<Table>, clock: Clock, policy: Policy) -> Self {
        let jobs = store.jobs.clone();
        let (roster, shards, fitness) = Default::default();
        Self {
            node: jobs.node.clone(),
            jobs,
            store,
            clock,
            policy: Arc::new(policy),
            table,
            roster,
            shards,
            fitness,
        }
    }

    /// Finds the parts on disk, and starts the background work.
    pub(crate) async fn start(self: &Arc<Self>) {
        tokio::spawn(self.clone().share_hosts());
        while let Err(error) = self.find_received().await {
            tracing::error!(%error, dir = %self.store.dir.display(), "cannot list the files of jobs; retrying");
            tokio::time::sleep(RETRY_DELAY).await;
        }
        tokio::spawn(cleanup::run(self.clone()));
        tokio::spawn(retention::run(self.clone()));
    }

    /// Polls the job list and runs the jobs until [`stop`](Self::stop).
    pub(crate) async fn run(self: Arc<Self>) {
        let mut every = dolomedes_raft::timer::interval(POLL_INTERVAL);
        // Each group has one poll in flight, so that one that is unavailable delays no other.
        let mut polls = FuturesUnordered::new();
        let mut polled = BTreeSet::new();
        let mut handled = BTreeMap::new();
        loop {
            tokio::select! {
                _ = every.tick() => self.check_disk(),
                () = self.jobs.wake.notified() => {}
                Some((group, listing)) = polls.next() => {
                    polled.remove(&group);
                    handled.insert(group, listing);
                    continue;
                }
                () = self.jobs.stopping.cancelled() => return self.forget_shards(),
            }
            for group in self.node.queue_groups().filter(|group| polled.insert(*group)) {
                polls.push(self.poll(group, handled.remove(&group).flatten()));
            }
        }
    }

    /// Runs until the last crawl has ended.
    async fn share_hosts(self: Arc<Self>) {
        let hosts = &self.policy.hosts;
        let work = async { tokio::join!(hosts.clone().run_timers(), hosts.join(&self.node)) };
        self.jobs.closing.run_until_cancelled(work).await;
    }

    /// Acts on the jobs of a group. Returns its number and its listing, which the next poll gets as `last`.
    async fn poll(self: &Arc<Self>, group: u32, last: Option<Listing>) -> (u32, Option<Listing>) {
        let Ok(found) = self.jobs.poll_listing(group).await else { return (group, None) };
        if last.is_some_and(|last| last.is_same(&found)) && self.is_at_rest(group, &found) {
            // A shard's job may be deleted in another group.
            self.follow_shards(group, &found).await;
            return (group, Some(found));
        }
        self.forget_deleted(group, &found.iter().map(|it| it.info.id).collect());
        self.admit(group, &found).await;
        self.follow_shards(group, &found).await;
        found.frontiers().for_each(|frontier| self.reconcile(frontier));
        self.divide_concurrency();
        (group, Some(found))
    }

    /// Adds the parts on disk that came from other nodes, and those of shards: a job must not seem delivered while only some
    /// of its shards are listed.
    async fn find_received(&self) -> std::io::Result<()> {
        for found in self.store.directories().await? {
            if !self.store.is_own(found.part) || found.job.is_shard() {
                self.entry(&mut self.table.lock(), &found.job, found.part);
            }
        }
        Ok(())
    }

    /// Starts or stops the runs of a job's parts to match its state.
    fn reconcile(self: &Arc<Self>, Listed { name, id, info, .. }: &Listed) {
        let own = Part { job: *id, origin: self.node.number() };
        if name.is_shard() && self.shard(own.job).is_none() {
            return;
        }
        let received: Vec<Part> =
            self.table.lock().range(Part::all_of(own.job)).map(|(part, _)| *part).collect();
        for part in received.into_iter().filter(|part| *part != own).chain([own]) {
            self.reconcile_part(name, part, info);
        }
    }

    /// The entry of a part, which is added if it is new.
    fn entry<'a>(
        &self,
        table: &'a mut BTreeMap<Part, Entry>,
        name: &FrontierName,
        part: Part,
    ) -> &'a mut Entry {
        let shard = name.shard();
        let is_sibling = |entry: &&Entry| entry.name.is_shard() && entry.name.job() == name.job();
        // An entry that exists finds itself here.
        let sibling = table.range(Part::all_of(part.job)).next().map(|(_, entry)| entry);
        let sibling = sibling.or_else(|| shard.and_then(|_| table.values().find(is_sibling)));
        let sibling = sibling.map(|entry| (entry.log.clone(), entry.watch.clone()));
        let (log, watch) = sibling.unzip();
        table.entry(part).or_insert_with(|| Entry {
            name: name.clone(),
            log: log.unwrap_or_default(),
            watch: Arc::new(
                shard.map_or_else(Watch::default, |shard| Watch::of_shard(shard, watch.as_deref())),
            ),
            ended_cleanly: !self.store.place(name, part).exists(),
            held: true,
            ..Entry::default()
        })
    }

    fn reconcile_part(self: &Arc<Self>, name: &FrontierName, part: Part, info: &QueueInfo) {
        let demand = Demand {
            job: info.state,
            phase: self.phase(name),
            is_assigned: self.is_assigned(part.job),
            is_own: self.store.is_own(part),
            is_draining: self.node.is_draining(),
        };
        let mut table = self.table.lock();
        if table.get(&part).is_some_and(Entry::is_done) && decide(RunState::Delivered, demand).is_none() {
            return;
        }

        let entry = self.entry(&mut table, name, part);
        self.observe(entry, info, demand);
        match (decide(entry.run_state(Instant::now()), demand), &entry.working) {
            (None, _) => {}
            (Some(Action::Stop), Some(working)) => {
                if demand.is_held_back() && !working.stop.is_cancelled() {
                    let text = "closing until it has work and a slot on this node".to_owned();
                    entry.watch.say(name.job(), self.clock.now_ms(), text);
                }
                working.stop.cancel();
            }
            (Some(action), _) => self.start_run(&mut table, part, info, action),
        }
    }

    /// Brings an entry up to date with its job and its run.
    fn observe(&self, entry: &mut Entry, info: &QueueInfo, demand: Demand) {
        let has_ended = !matches!(info.state, QueueState::Running | QueueState::Paused);
        entry.job_ended_at = has_ended.then(|| entry.job_ended_at.unwrap_or_else(Instant::now));

        let settled = info.counters.done + info.counters.dead;
        let has_progressed = std::mem::replace(&mut entry.settled, settled) != settled;
        // A run that only delivers fails while its sink is down, which does not make the job a failed one.
        if has_progressed || demand.is_held_back() && !entry.blocked_sinks().is_empty() {
            entry.failures = 0;
        }

        if let Some(working) = entry.working.take_if(|working| working.task.is_finished()) {
            self.conclude(entry, working);
        }
        if entry.working.is_some() && Stats::get(&entry.watch.stats.pages) > 0 {
            // Progress clears the errors of earlier runs.
            entry.trouble.clear();
            entry.is_rolled_back = false;
            entry.failures = 0;
        }
    }

    /// Does nothing while the node has too many runs; a later poll tries again.
    fn start_run(
        self: &Arc<Self>,
        table: &mut BTreeMap<Part, Entry>,
        part: Part,
        info: &QueueInfo,
        action: Action,
    ) {
        let name = FrontierName::of_queue(info);
        let crawls = action == Action::Crawl;
        if self.jobs.stopping.is_cancelled() || !has_room(table, name.job(), crawls) {
            return;
        }

        let entry = self.entry(table, &name, part);
        let shard = self.shard(part.job);
        let watch = Arc::new(Watch::new(entry.log.clone()).continuing(&entry.watch));
        if shard.is_some() {
            watch.control().set_portion(0.0, 0);
        }
        entry.last_sinks = Some((Instant::now(), entry.watch.sinks()));
        entry.watch = watch.clone();

        let stop = self.jobs.stopping.child_token();
        if action == Action::Deliver {
            stop.cancel();
        }
        let store = self.store.clone();
        let run = runner::Run {
            frontier: Frontier::Cluster(Shared {
                shard,
                zone: self.zone(),
                items: Some(Arc::new(move |job| Box::pin(store.clone().item_lines(job)))),
                ..self.jobs.queue(part.job.0, info.name.clone())
            }),
            job: name.job().to_owned(),
            shard: name.shard(),
            worker: worker(part.origin, part.job),
            origin: part.origin,
            received: !self.store.is_own(part),
            dir: self.store.place(&name, part),
            clock: self.clock,
            policy: self.policy.clone(),
            watch,
            stop: stop.clone(),
        };
        let options = updates::RunOptions::default();
        let (supervisor, used) = (self.clone(), options.clone());
        let task = tokio::spawn(async move { supervisor.run_part(&name, part, run, crawls, used).await });
        entry.working = Some(RunningJob { crawls, stop, options, task });

        if table.values().filter(|entry| entry.last_sinks.is_some()).count() > MAX_REMEMBERED {
            table.values_mut().filter(|entry| entry.is_done()).for_each(Entry::forget_runs);
        }
    }

    /// Stops the part's run for a hand-over or for retention, and waits for its end.
    pub(crate) async fn begin_transit(&self, job: &str, part: Part) -> anyhow::Result<Transit> {
        let name = FrontierName::new(job);
        if std::mem::replace(&mut self.entry(&mut self.table.lock(), &name, part).in_transit, true) {
            anyhow::bail!(
                "these records are already being handed over or pruned; try again when that has ended"
            );
        }

        let transit = Transit(self.table.clone(), part);
        loop {
            match self.table.lock().get(&part).and_then(|entry| entry.working.as_ref()) {
                Some(working) => working.stop.cancel(),
                None => return Ok(transit),
            }
            tokio::time::sleep(POLL_INTERVAL / 5).await;
        }
    }

    /// Returns whether this node holds the part.
    async fn run_part(
        &self,
        name: &str,
        part: Part,
        run: runner::Run,
        crawls: bool,
        used: updates::RunOptions,
    ) -> anyhow::Result<bool> {
        let holder = self.store.settle(name, part).await?;
        if holder != self.node.number() {
            run.say(format!("node {holder} holds the records of node {}", part.origin));
            return Ok(false);
        }
        if self.store.part_record(&part.id(name)).await?.is_some_and(|record| record.end.is_some()) {
            run.say("this node has lost files of the job, and leaves it to the others".to_owned());
            return Ok(false);
        }
        if !crawls && let Some(sinks) = self.sealed_sinks(name, part, &run.frontier).await {
            run.watch.set_closed_sinks(sinks);
            return Ok(true);
        }
        let watch = run.watch.clone();
        let end = match updates::work_until_updated(run, part.job.1, used.clone()).await {
            Ok(end) => end,
            Err(error) => return Err(self.store.diagnose(name, part, error).await),
        };
        if let Some(spec) = used.get() {
            self.seal(name, part, &spec.options, end, watch.sinks()).await;
        }
        Ok(true)
    }

    /// Records the result of a finished run.
    fn conclude(&self, entry: &mut Entry, working: RunningJob) {
        use futures_util::FutureExt as _;
        let ended = match working.task.now_or_never() {
            Some(Ok(ended)) => ended,
            Some(Err(panicked)) => Err(anyhow::anyhow!("the crawl task failed: {panicked}")),
            None => return,
        };
        entry.seed_warning = entry.watch.seed_warning().or(entry.seed_warning.take());
        entry.has_declined = ended.as_ref().is_err_and(|error| error.is::<runner::Declined>());
        entry.is_rolled_back = ended.as_ref().is_err_and(|error| error.is::<rollback::RolledBack>());
        match ended {
            Ok(held) => {
                entry.held = held;
                entry.ended_cleanly = true;
                entry.trouble.clear();
                entry.failures = 0;
            }
            Err(error) => {
                let text = format!("{error:#}");
                if text != entry.trouble {
                    tracing::warn!(job = &*entry.name, error = text, "the job failed on this node; retrying");
                    entry.log.say(self.clock.now_ms(), format!("error: {text}"));
                }
                entry.trouble = text;
                entry.failures = entry.failures.saturating_add(1);
                entry.ended_cleanly = false;
                entry.not_before = Some(Instant::now() + RETRY_DELAY);
            }
        }
    }

    /// Stops all crawls and waits, with a timeout, until they release their leases.
    pub async fn stop(&self) {
        self.jobs.stopping.cancel();
        let working: Vec<RunningJob> =
            self.table.lock().values_mut().filter_map(|entry| entry.working.take()).collect();
        let mut ending = futures_util::future::join_all(working.into_iter().map(|working| working.task));
        if tokio::time::timeout(self.node.extend(CLOSE_TIMEOUT), &mut ending).await.is_err() {
            tracing::info!(
                "aborting the remaining crawls; their hosts become available when the leases expire"
            );
        }
        let _ = tokio::time::timeout(
            self.node.extend(RETURN_TIMEOUT),
            self.policy.hosts.return_turns(&self.node),
        )
        .await;
        self.jobs.closing.cancel();
    }

    /// Aborts all crawls, for a node that can no longer use the cluster.
    pub fn abort(&self) {
        self.jobs.stopping.cancel();
        for working in self.table.lock().values_mut().filter_map(|entry| entry.working.take()) {
            working.task.abort();
        }
        self.jobs.closing.cancel();
    }
}
