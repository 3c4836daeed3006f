//! Runs cluster jobs on this node: polls the job list and starts a crawl for each running job. A job's spec and state
//! are replicated with its queue. Only the spool and records are local, in `jobs/NAME.GROUP.QUEUE` of the data
//! directory.

mod cleanup;
mod departure;
pub(crate) mod files;
mod listing;
mod load;
mod policy;
mod requeue;
mod runner;
pub mod spec;
mod updates;

use std::{
    collections::BTreeMap,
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
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::{
    cleanup::{keep_leftovers, remove_directories},
    policy::{Policy, PolicyFlags},
    requeue::{requeue, requeue_restored},
    spec::{PREFIX, Spec},
};

/// Polling interval of the job list.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Jobs that a node works on at once; further ones wait for one of them to end.
const MAX_RUNNING: usize = 64;
/// Jobs whose log and statistics stay in memory.
const MAX_REMEMBERED: usize = 1_024;
/// Delay before a failed run is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Consecutive failures, while no node completes a URL, after which a job counts as stuck here.
const STUCK_AFTER_FAILURES: u32 = 3;
/// How long an export waits for a node's last records.
const WRITING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long shutdown waits for crawls to release their leases.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(8);

/// A job's group and queue id. The pair is never reused.
pub(crate) type JobId = (u32, QueueId);

/// The jobs on this node.
pub struct Jobs {
    node: Arc<ClusterNode>,
    clock: Clock,
    pub(crate) policy: Arc<Policy>,
    /// Where the jobs' files are.
    dir: PathBuf,
    table: Mutex<BTreeMap<JobId, Entry>>,
    listings: listing::Listings,
    /// Stops the crawls and prevents new ones.
    stopping: CancellationToken,
    /// Aborts pending frontier calls.
    closing: CancellationToken,
}

/// The local state of a job.
struct Entry {
    name: String,
    log: Arc<JobLog>,
    watch: Arc<Watch>,
    working: Option<RunningJob>,
    /// The last run ended cleanly, so nothing is left to do unless the job is running.
    ended_cleanly: bool,
    trouble: String,
    /// Consecutive failures while no node made progress.
    failures: u32,
    /// The job's done and dead URLs, across all nodes.
    settled: u64,
    not_before: Instant,
}

struct RunningJob {
    stop: CancellationToken,
    task: tokio::task::JoinHandle<anyhow::Result<()>>,
}

/// The status of a job on this node.
#[derive(Debug, Default)]
pub(crate) struct LocalStatus {
    pub working: bool,
    pub in_flight: u64,
    /// The concurrency limit.
    pub limit: u64,
    /// In hundredths.
    pub weight: u64,
    pub hosts: u64,
    pub pages: u64,
    pub trouble: String,
    /// Runs keep failing, and no node makes progress.
    pub stuck: bool,
    pub sinks: Vec<dolomedes_sink::sink::SinkStatus>,
    /// The last run has ended with every record in every sink.
    pub delivered: bool,
    pub log: Vec<(u64, String)>,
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
        Arc::new(Self {
            node,
            clock,
            policy: Arc::new(policy),
            dir,
            table: Mutex::default(),
            listings: listing::Listings::default(),
            stopping: CancellationToken::new(),
            closing: CancellationToken::new(),
        })
    }

    /// Polls the job list and runs the jobs until [`stop`](Self::stop).
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        // Boxing compiles the future in this crate and not in its caller, which is optimized less.
        Box::pin(async move {
            tokio::spawn(cleanup::run(self.clone()));
            let mut every = dolomedes_raft::timer::interval(POLL_INTERVAL);
            loop {
                tokio::select! {
                    _ = every.tick() => {}
                    () = self.stopping.cancelled() => return,
                }
                for group in self.node.queue_groups() {
                    // An unavailable group is retried at the next poll.
                    if let Ok(found) = self.poll_listing(group).await {
                        self.forget_deleted(group, &found.iter().map(|info| info.id).collect());
                        for info in found.iter() {
                            self.reconcile(group, info);
                        }
                    }
                }
            }
        })
    }

    /// Starts or stops the local crawl to match the job's state.
    fn reconcile(self: &Arc<Self>, group: u32, info: &QueueInfo) {
        let Some(name) = info.name.strip_prefix(spec::PREFIX) else { return };
        let id = (group, info.id);
        let mut table = self.table();
        if info.state != QueueState::Running
            && table.get(&id).is_some_and(|entry| entry.ended_cleanly && entry.working.is_none())
        {
            return;
        }
        let at_work = table.values().filter(|entry| entry.working.is_some()).count();
        if !table.contains_key(&id) && table.len() >= MAX_REMEMBERED {
            table.retain(|_, entry| entry.working.is_some() || !entry.ended_cleanly);
        }
        let entry = table.entry(id).or_insert_with(|| Entry {
            name: name.to_owned(),
            log: Arc::default(),
            watch: Arc::default(),
            working: None,
            ended_cleanly: !self.place(name, id).exists(),
            trouble: String::new(),
            failures: 0,
            settled: 0,
            not_before: Instant::now(),
        });
        let settled = info.counters.done + info.counters.dead;
        if std::mem::replace(&mut entry.settled, settled) != settled {
            entry.failures = 0;
        }
        if let Some(working) = entry.working.take_if(|working| working.task.is_finished()) {
            self.conclude(entry, working);
        }
        if let Some(working) = &entry.working {
            if Stats::get(&entry.watch.stats.pages) > 0 {
                // Progress clears the errors of earlier runs.
                entry.trouble.clear();
                entry.failures = 0;
            }
            if matches!(info.state, QueueState::Paused | QueueState::Cancelled) || self.node.is_draining() {
                working.stop.cancel();
            }
            return;
        }
        let draining = self.node.is_draining();
        let wanted = info.state == QueueState::Running && !draining || !entry.ended_cleanly;
        let may = at_work < MAX_RUNNING && !self.stopping.is_cancelled();
        if !wanted || !may || Instant::now() < entry.not_before {
            return;
        }
        let watch = Arc::new(Watch::new(entry.log.clone()).continuing(&entry.watch));
        entry.watch = watch.clone();
        let stop = self.stopping.child_token();
        if draining {
            // This run only delivers the spool.
            stop.cancel();
        }
        let run = runner::Run {
            frontier: self.frontier(group, info.name.clone()),
            job: name.to_owned(),
            worker: worker(self.node.number(), id),
            node: self.node.number(),
            dir: self.place(name, id),
            clock: self.clock,
            policy: self.policy.clone(),
            watch,
            stop: stop.clone(),
        };
        entry.working =
            Some(RunningJob { stop, task: tokio::spawn(updates::work_until_updated(run, info.id)) });
    }

    /// Records the result of a finished run.
    fn conclude(&self, entry: &mut Entry, working: RunningJob) {
        use futures_util::FutureExt as _;
        let ended = match working.task.now_or_never() {
            Some(Ok(ended)) => ended,
            Some(Err(panicked)) => Err(anyhow::anyhow!("the crawl task failed: {panicked}")),
            None => return,
        };
        match ended {
            Ok(()) => {
                entry.ended_cleanly = true;
                entry.trouble.clear();
                entry.failures = 0;
            }
            Err(error) => {
                let text = format!("{error:#}");
                tracing::warn!(job = entry.name, error = text, "the job failed on this node; retrying");
                entry.log.say(self.clock.now_ms(), format!("error: {text}"));
                entry.trouble = text;
                entry.failures = entry.failures.saturating_add(1);
                entry.ended_cleanly = false;
                entry.not_before = Instant::now() + RETRY_DELAY;
            }
        }
    }

    /// The current or last run of a job on this node.
    pub(crate) fn watch(&self, name: &str) -> Option<Arc<Watch>> {
        self.table().values().rfind(|entry| entry.name == name).map(|entry| entry.watch.clone())
    }

    /// The status of a job on this node.
    pub(crate) fn on_node(&self, name: &str, lines: usize) -> LocalStatus {
        let table = self.table();
        // The newest job with this name.
        let Some(entry) = table.values().rfind(|entry| entry.name == name) else {
            return LocalStatus::default();
        };
        let working = entry.working.as_ref().is_some_and(|working| !working.task.is_finished());
        let stats = &entry.watch.stats;
        LocalStatus {
            working,
            in_flight: if working { Stats::get(&stats.in_flight) } else { 0 },
            limit: if working { Stats::get(&stats.limit) } else { 0 },
            weight: if working { Stats::get(&stats.weight) } else { 0 },
            hosts: if working { Stats::get(&stats.hosts) } else { 0 },
            pages: Stats::get(&stats.pages),
            trouble: entry.trouble.clone(),
            stuck: entry.failures >= STUCK_AFTER_FAILURES,
            sinks: entry.watch.sinks(),
            delivered: entry.working.is_none() && entry.ended_cleanly,
            log: entry.log.newest(lines),
        }
    }

    /// Waits until this node has written its last records of a job that has ended.
    ///
    /// # Errors
    /// On timeout, the reason for the delay.
    pub(crate) async fn written_down(&self, name: &str, id: JobId) -> Result<(), String> {
        let deadline = Instant::now() + WRITING_TIMEOUT;
        loop {
            let left = match self.table().get(&id) {
                Some(entry) if entry.working.is_none() && entry.ended_cleanly => return Ok(()),
                Some(entry) if entry.watch.files_complete() => return Ok(()),
                Some(entry) if !entry.trouble.is_empty() => entry.trouble.clone(),
                None if !self.place(name, id).exists() => return Ok(()),
                Some(_) | None => "the last records are still being written".to_owned(),
            };
            if Instant::now() > deadline {
                return Err(left);
            }
            tokio::time::sleep(POLL_INTERVAL / 10).await;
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
        Frontier::Cluster(Shared {
            node: self.node.clone(),
            group,
            name: queue,
            closing: self.closing.clone(),
        })
    }

    /// Where a job's files are on this node.
    pub(crate) fn place(&self, name: &str, (group, queue): JobId) -> PathBuf {
        self.dir.join(format!("{name}.{group}.{queue}"))
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<JobId, Entry>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A node's consumer number for a job. Users choose small or random numbers, so a collision is unlikely.
pub(crate) fn worker(node: u64, (group, queue): JobId) -> u64 {
    let mut bytes = [0; 20];
    bytes[..8].copy_from_slice(&node.to_be_bytes());
    bytes[8..12].copy_from_slice(&group.to_be_bytes());
    bytes[12..].copy_from_slice(&queue.to_be_bytes());
    xxhash_rust::xxh3::xxh3_64(&bytes) | 1 << 63
}
