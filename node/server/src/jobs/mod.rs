//! Runs cluster jobs on this node: polls the job list and starts a crawl for each job with work. A job's spec and state
//! are replicated with its queue. Only the spool and records are local, in `jobs/NAME.GROUP.QUEUE` of the data
//! directory. Those received from another node are beside it, in `NAME.GROUP.QUEUE@ORIGIN`.

#[doc(hidden)]
pub mod admission;
mod assignment;
mod change;
mod cleanup;
pub mod copies;
pub(crate) mod cursor;
mod departure;
mod election;
pub mod export;
pub(crate) mod files;
mod frontiers;
pub mod handover;
pub(crate) mod holders;
mod listing;
mod load;
mod policy;
pub(crate) mod requeue;
mod rollback;
mod roster;
pub mod rules;
mod runner;
mod seal;
mod settings;
pub(crate) mod shards;
pub(crate) mod shortfalls;
pub mod spec;
mod status;
pub(crate) mod timetable;
mod updates;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use dolomedes_crawl::crawl::{Frontier, JobLog, Shared, Stats, Watch};
use dolomedes_options::clock::Clock;
use dolomedes_raft::{
    cluster::ClusterNode,
    command::{QueueId, QueueState},
    machine::read::QueueInfo,
};
use dolomedes_sink::sink::SinkStatus;
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

pub(crate) use self::{
    change::Changes,
    cleanup::PartDir,
    frontiers::{FrontierName, Frontiers},
    listing::{Listed, Listing},
    settings::Settings,
};
pub use self::{
    change::{NOT_UNSETTABLE, UPDATABLE},
    cleanup::{has_restored_results, keep_leftovers, remove_directories},
    frontiers::job_of,
    policy::{Policy, PolicyFlags},
    roster::{SLEEPING, WAITING},
    spec::{PREFIX, Spec},
};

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

/// A job's group and queue id. The pair is never reused.
pub(crate) type JobId = (u32, QueueId);

/// All that one node has fetched for a job: its output files and its spool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Part {
    pub job: JobId,
    /// The node that fetched it.
    pub origin: u64,
}

impl Part {
    fn all_of(job: JobId) -> RangeInclusive<Self> {
        Self { job, origin: 0 }..=Self { job, origin: u64::MAX }
    }

    fn all_in(group: u32) -> RangeInclusive<Self> {
        Self { job: (group, 0), origin: 0 }..=Self { job: (group, QueueId::MAX), origin: u64::MAX }
    }
}

/// The jobs on this node.
pub struct Jobs {
    node: Arc<ClusterNode>,
    clock: Clock,
    pub(crate) policy: Arc<Policy>,
    /// Where the jobs' files are.
    dir: PathBuf,
    table: Mutex<BTreeMap<Part, Entry>>,
    listings: listing::Listings,
    /// Starts a poll before its time.
    wake: Notify,
    settings: settings::Cache,
    roster: roster::Roster,
    shards: shards::Shards,
    pub(crate) copying: copies::State,
    pub(crate) timetable: timetable::State,
    /// Stops the crawls and prevents new ones.
    stopping: CancellationToken,
    /// Aborts pending frontier calls.
    closing: CancellationToken,
}

/// The local state of a part.
struct Entry {
    name: FrontierName,
    log: Arc<JobLog>,
    watch: Arc<Watch>,
    working: Option<RunningJob>,
    /// The last run ended cleanly, so nothing is left to do unless the job is running.
    ended_cleanly: bool,
    /// Its directory is being copied, so no run may start.
    in_transit: bool,
    /// False once a run has found that another node holds it.
    held: bool,
    /// The last run found that the spool does not match the frontier.
    is_rolled_back: bool,
    /// When this node found that the job has ended.
    job_ended_at: Option<Instant>,
    trouble: String,
    seed_warning: Option<String>,
    /// When the current run started, and how the previous one left the sinks.
    last_sinks: Option<(Instant, Vec<SinkStatus>)>,
    /// Consecutive failures while no node made progress.
    failures: u32,
    /// The job's done and dead URLs, across all nodes.
    settled: u64,
    not_before: Instant,
}

impl Entry {
    /// Frees the log and statistics. The entry stays, or the next poll would open the part again.
    fn forget_runs(&mut self) {
        let watch = self.name.shard().map_or_else(Watch::default, |shard| Watch::of_shard(shard, None));
        (self.log, self.watch, self.last_sinks) = (Arc::default(), Arc::new(watch), None);
    }

    /// Whether every record is in every sink, and no more are coming.
    fn is_done(&self) -> bool {
        self.ended_cleanly && self.working.is_none() && !self.in_transit
    }
}

struct RunningJob {
    /// Otherwise it only delivers what an earlier run has fetched.
    crawls: bool,
    stop: CancellationToken,
    options: updates::RunOptions,
    /// Returns whether this node holds the part.
    task: tokio::task::JoinHandle<anyhow::Result<bool>>,
}

impl Jobs {
    /// The jobs of `node`. None is running yet.
    pub fn new(node: Arc<ClusterNode>, clock: Clock) -> Arc<Self> {
        Self::with_policy(node, clock, Policy::default())
    }

    /// Like [`new`](Self::new), with the operator's limits.
    #[doc(hidden)]
    pub fn with_policy(node: Arc<ClusterNode>, clock: Clock, policy: Policy) -> Arc<Self> {
        let dir = node.dir().path().join("jobs");
        let jobs = Arc::new(Self {
            node,
            clock,
            policy: Arc::new(policy),
            dir,
            table: Mutex::default(),
            listings: listing::Listings::default(),
            wake: Notify::new(),
            settings: settings::Cache::default(),
            roster: roster::Roster::default(),
            shards: shards::Shards::default(),
            copying: copies::State::default(),
            timetable: timetable::State::default(),
            stopping: CancellationToken::new(),
            closing: CancellationToken::new(),
        });
        if let Err(error) = jobs.clear_scratch() {
            tracing::warn!(%error, "cannot remove the files of an interrupted hand-over");
        }
        jobs.policy.remember(jobs.node.dir().path());
        jobs
    }

    /// Polls the job list and runs the jobs until [`stop`](Self::stop).
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        // Boxing compiles the future in this crate and not in its caller, which is optimized less.
        Box::pin(async move {
            tokio::spawn(self.clone().share_hosts());
            while let Err(error) = self.find_received().await {
                tracing::error!(%error, dir = %self.dir.display(), "cannot list the files of jobs; retrying");
                tokio::time::sleep(RETRY_DELAY).await;
            }
            tokio::spawn(cleanup::run(self.clone()));
            tokio::spawn(copies::run(self.clone()));
            tokio::spawn(timetable::run(self.clone()));
            let mut every = dolomedes_raft::timer::interval(POLL_INTERVAL);
            // Each group has one poll in flight, so that one that is unavailable delays no other.
            let mut polls = FuturesUnordered::new();
            let mut polled = BTreeSet::new();
            let mut handled = BTreeMap::new();
            loop {
                tokio::select! {
                    _ = every.tick() => {}
                    () = self.wake.notified() => {}
                    Some((group, listing)) = polls.next() => {
                        polled.remove(&group);
                        handled.insert(group, listing);
                        continue;
                    }
                    () = self.stopping.cancelled() => return self.forget_shards(),
                }
                for group in self.node.queue_groups().filter(|group| polled.insert(*group)) {
                    polls.push(self.poll(group, handled.remove(&group).flatten()));
                }
            }
        })
    }

    /// Runs until the last crawl has ended.
    async fn share_hosts(self: Arc<Self>) {
        let hosts = &self.policy.hosts;
        let work = async { tokio::join!(hosts.clone().run_timers(), hosts.join(&self.node)) };
        self.closing.run_until_cancelled(work).await;
    }

    /// Acts on the jobs of a group. Returns its number and its listing, which the next poll gets as `last`.
    async fn poll(self: &Arc<Self>, group: u32, last: Option<Listing>) -> (u32, Option<Listing>) {
        let Ok(found) = self.poll_listing(group).await else { return (group, None) };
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
        for found in self.directories().await? {
            if !self.is_own(found.part) || found.job.is_shard() {
                self.entry(&mut self.table(), &found.job, found.part);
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
        let received: Vec<Part> = self.table().range(Part::all_of(own.job)).map(|(part, _)| *part).collect();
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
            working: None,
            ended_cleanly: !self.place(name, part).exists(),
            in_transit: false,
            held: true,
            is_rolled_back: false,
            job_ended_at: None,
            trouble: String::new(),
            seed_warning: None,
            last_sinks: None,
            failures: 0,
            settled: 0,
            not_before: Instant::now(),
        })
    }

    fn reconcile_part(self: &Arc<Self>, name: &FrontierName, part: Part, info: &QueueInfo) {
        let shard = self.shard(part.job);
        let is_held_back =
            info.state == QueueState::Running && self.phase(name) != Some(admission::Phase::Admitted);
        let is_assigned = self.is_assigned(part.job) && !is_held_back;
        let mut table = self.table();
        let crawls = info.state == QueueState::Running && self.is_own(part) && is_assigned;
        if !crawls && table.get(&part).is_some_and(Entry::is_done) {
            return;
        }
        let is_open = table
            .get(&part)
            .is_some_and(|entry| entry.working.as_ref().is_some_and(|run| run.crawls == crawls));
        let has_room = is_open || has_room(&table, name.job(), crawls);
        let entry = self.entry(&mut table, name, part);
        let has_ended = !matches!(info.state, QueueState::Running | QueueState::Paused);
        entry.job_ended_at = has_ended.then(|| entry.job_ended_at.unwrap_or_else(Instant::now));
        let settled = info.counters.done + info.counters.dead;
        // A run that only delivers fails while its sink is down, which does not make the job a failed one.
        if std::mem::replace(&mut entry.settled, settled) != settled
            || is_held_back && !entry.blocked_sinks().is_empty()
        {
            entry.failures = 0;
        }
        if let Some(working) = entry.working.take_if(|working| working.task.is_finished()) {
            self.conclude(entry, working);
        }
        if let Some(working) = &entry.working {
            if Stats::get(&entry.watch.stats.pages) > 0 {
                // Progress clears the errors of earlier runs.
                entry.trouble.clear();
                entry.is_rolled_back = false;
                entry.failures = 0;
            }
            if is_held_back && !working.stop.is_cancelled() {
                let text = "closing until it has work and a slot on this node".to_owned();
                entry.watch.say(name.job(), self.clock.now_ms(), text);
            }
            if matches!(info.state, QueueState::Paused | QueueState::Cancelled)
                || self.node.is_draining()
                || !is_assigned
            {
                working.stop.cancel();
            }
            return;
        }
        let delivers_only = self.node.is_draining() || !self.is_own(part) || !is_assigned;
        let wanted = crawls && entry.held && !delivers_only || !entry.ended_cleanly;
        let may = has_room && !entry.in_transit && !self.stopping.is_cancelled();
        if !wanted || !may || Instant::now() < entry.not_before {
            return;
        }
        let watch = Arc::new(Watch::new(entry.log.clone()).continuing(&entry.watch));
        if shard.is_some() {
            watch.control().set_portion(0.0, 0);
        }
        entry.last_sinks = Some((Instant::now(), entry.watch.sinks()));
        entry.watch = watch.clone();
        let stop = self.stopping.child_token();
        if delivers_only {
            stop.cancel();
        }
        let run = runner::Run {
            frontier: Frontier::Cluster(Shared { shard, ..self.queue(part.job.0, info.name.clone()) }),
            job: name.job().to_owned(),
            shard: name.shard(),
            worker: worker(part.origin, part.job),
            origin: part.origin,
            received: !self.is_own(part),
            dir: self.place(name, part),
            clock: self.clock,
            policy: self.policy.clone(),
            watch,
            stop: stop.clone(),
        };
        let (jobs, name) = (self.clone(), name.clone());
        let options = updates::RunOptions::default();
        let used = options.clone();
        let task = tokio::spawn(async move { jobs.run_part(&name, part, run, crawls, used).await });
        entry.working = Some(RunningJob { crawls, stop, options, task });
        if table.values().filter(|entry| entry.last_sinks.is_some()).count() > MAX_REMEMBERED {
            table.values_mut().filter(|entry| entry.is_done()).for_each(Entry::forget_runs);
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
        let holder = self.settle(name, part).await?;
        if holder != self.node.number() {
            run.say(format!("node {holder} holds the records of node {}", part.origin));
            return Ok(false);
        }
        if self.part_record(&part.id(name)).await?.is_some_and(|record| record.end.is_some()) {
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
            Err(error) => return Err(self.diagnose(name, part, error).await),
        };
        if let Some(options) = used.get() {
            self.seal(name, part, options, end, watch.sinks()).await;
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
                entry.not_before = Instant::now() + RETRY_DELAY;
            }
        }
    }

    /// Stops all crawls and waits, with a timeout, until they release their leases.
    pub async fn stop(&self) {
        self.stopping.cancel();
        let working: Vec<RunningJob> =
            self.table().values_mut().filter_map(|entry| entry.working.take()).collect();
        let mut ending = futures_util::future::join_all(working.into_iter().map(|working| working.task));
        if tokio::time::timeout(CLOSE_TIMEOUT, &mut ending).await.is_err() {
            tracing::info!(
                "aborting the remaining crawls; their hosts become available when the leases expire"
            );
        }
        let _ = tokio::time::timeout(RETURN_TIMEOUT, self.policy.hosts.return_turns(&self.node)).await;
        self.closing.cancel();
    }

    /// Aborts all crawls, for a node that can no longer use the cluster.
    pub fn abort(&self) {
        self.stopping.cancel();
        for working in self.table().values_mut().filter_map(|entry| entry.working.take()) {
            working.task.abort();
        }
        self.closing.cancel();
    }

    /// A handle to a job's queue.
    pub(crate) fn frontier(&self, group: u32, queue: String) -> Frontier {
        Frontier::Cluster(self.queue(group, queue))
    }

    fn queue(&self, group: u32, name: String) -> Shared {
        Shared {
            node: self.node.clone(),
            group,
            name,
            closing: self.closing.clone(),
            shard: None,
            hosts: None,
        }
    }

    /// Where a part's files are on this node.
    fn place(&self, name: &str, part: Part) -> PathBuf {
        let (group, queue) = part.job;
        let origin = if self.is_own(part) { String::new() } else { format!("@{}", part.origin) };
        self.dir.join(format!("{name}.{group}.{queue}{origin}"))
    }

    fn is_own(&self, part: Part) -> bool {
        part.origin == self.node.number()
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<Part, Entry>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The number of other jobs that crawl. The shards of a job count as one, because they end only together.
fn open_jobs(table: &BTreeMap<Part, Entry>, job: &str) -> usize {
    let crawling = table.values().filter(|entry| entry.working.as_ref().is_some_and(|run| run.crawls));
    let mut jobs: BTreeSet<&str> = crawling.map(|entry| entry.name.job()).collect();
    jobs.remove(job);
    jobs.len()
}

/// Whether another run may start. A job that has lost its slot, or has ended, keeps its files open until its sinks have all records.
fn has_room(table: &BTreeMap<Part, Entry>, job: &str, crawls: bool) -> bool {
    if crawls {
        return open_jobs(table, job) < MAX_RUNNING;
    }
    table.values().filter(|entry| entry.working.as_ref().is_some_and(|run| !run.crawls)).count() < MAX_RUNNING
}

/// A node's consumer number for a job. Users choose small or random numbers, so a collision is unlikely.
pub(crate) fn worker(node: u64, (group, queue): JobId) -> u64 {
    let mut bytes = [0; 20];
    bytes[..8].copy_from_slice(&node.to_be_bytes());
    bytes[8..12].copy_from_slice(&group.to_be_bytes());
    bytes[12..].copy_from_slice(&queue.to_be_bytes());
    xxhash_rust::xxh3::xxh3_64(&bytes) | 1 << 63
}
