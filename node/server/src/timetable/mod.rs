//! On the leader of group 0: records when jobs start and end, starts the rounds of `--schedule`, and deletes the jobs whose
//! `--expire-after` is over. Each job has a [`Record`] in the checkpoint `job/NAME/times`.

mod checks;
mod record;
mod watch;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dolomedes_crawl::status::completeness::{SINK_REJECTED, TABLE_DIFFERS};
use dolomedes_netproto::wire::v1;
use dolomedes_options::clock::wall_ms;
use dolomedes_raft::{
    cluster::META,
    command::{Command, QueueState, Reply},
    group::Group,
    machine::read::QueueInfo,
    timer,
};
use futures_util::{
    StreamExt as _,
    future::{join, join_all},
    stream,
};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

use self::{
    checks::Check,
    record::{Action, Now, Observed, Record},
    watch::RoundWatch,
};
use crate::{
    health::problems::{SCHEDULE, found_by},
    jobs::{Catalog, FrontierName, JobId, Listed, Listing, PREFIX, Settings, election::despite_election},
    results::shortfalls,
    rpc::{failed, read},
    supervisor::{Supervisor, admission::Phase},
};

const INTERVAL: Duration = Duration::from_secs(1);
/// The longest time between two looks at a job that does not change, in case the clock does.
const MAX_QUIET: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// Clients wait three seconds for the times.
const LISTING_TIMEOUT: Duration = Duration::from_secs(2);
const JOB_TIMEOUT: Duration = Duration::from_secs(20);
/// In each group. The start of a round takes many round trips, and many jobs may be due in the same minute.
const JOBS_AT_ONCE: usize = 8;
/// How long a job may be unavailable before the operator is told. No election takes this long.
const MAX_UNREPORTED: Duration = Duration::from_secs(60);

/// The calls that the timetable makes for a job, as a client would.
#[tonic::async_trait]
pub(crate) trait Actions: Send + Sync {
    async fn refresh(&self, job: &str) -> Result<(), Status>;

    /// Has a job with `--every` make up for lost records.
    async fn repair(&self, job: &str) -> Result<(), Status>;

    /// Starts what is due for `--notify`, without waiting for it.
    async fn notify(&self, job: &str) -> Result<Notices, Status>;

    /// Whether deleting an ended job would cost its sinks and its webhook nothing.
    async fn has_delivered(&self, job: &str, has_sinks: bool) -> Result<bool, Status>;

    async fn delete(&self, job: &str) -> Result<(), Status>;
}

/// The state of a job's `--notify`.
pub(crate) struct Notices {
    /// Whether the last round that has ended has its message, or needs none.
    pub is_composed: bool,
    pub are_pending: bool,
    /// Why the last delivery has failed.
    pub error: Option<String>,
}

impl Default for Notices {
    fn default() -> Self {
        Self { is_composed: true, are_pending: false, error: None }
    }
}

pub(crate) struct Timetable {
    jobs: Arc<Catalog>,
    supervisor: Arc<Supervisor>,
    /// Shared while records are written, and exclusive while a job is deleted.
    pub turn: tokio::sync::RwLock<()>,
    /// What the leader remembers. All of it can be rebuilt.
    memory: Mutex<Memory>,
}

#[derive(Default)]
struct Memory {
    records: BTreeMap<JobId, Record>,
    problems: BTreeMap<JobId, v1::Problem>,
    watches: BTreeMap<JobId, RoundWatch>,
    passes: BTreeMap<u32, Pass>,
    checks: BTreeMap<JobId, Check>,
    unavailable_since: BTreeMap<JobId, Instant>,
}

/// The last look at all jobs of a group, and how long it holds.
struct Pass {
    listing: Listing,
    settings_updates: u64,
    until: Instant,
}

/// A job whose stored record is up to date.
struct Current {
    job: Observed,
    settings: Arc<Settings>,
    record: Record,
}

impl Timetable {
    pub(crate) fn new(jobs: Arc<Catalog>, supervisor: Arc<Supervisor>) -> Self {
        Self { jobs, supervisor, turn: Default::default(), memory: Mutex::default() }
    }

    /// Empty unless this node leads group 0.
    pub(crate) fn problems(&self) -> Vec<v1::Problem> {
        self.memory.lock().problems.values().cloned().collect()
    }

    /// Empty unless this node leads group 0.
    pub(crate) fn watches(&self) -> Vec<RoundWatch> {
        self.memory.lock().watches.values().cloned().collect()
    }

    /// Runs until the node stops.
    pub(crate) async fn run(self: Arc<Self>, actions: impl Actions) {
        let Catalog { node, stopping, .. } = &*self.jobs;
        let Ok(meta) = self.meta() else { return };
        let passes = async {
            loop {
                timer::next_tick(INTERVAL).await;
                if meta.watch().borrow().leads {
                    join_all(node.queue_groups().map(|group| self.pass(group, &actions))).await;
                } else {
                    *self.memory.lock() = Memory::default();
                }
            }
        };
        let checks = async {
            loop {
                timer::next_tick(INTERVAL).await;
                self.check_results(&actions).await;
            }
        };
        stopping.run_until_cancelled(join(passes, checks)).await;
    }

    fn meta(&self) -> Result<Group, Status> {
        self.jobs.node.group(META).ok_or_else(|| Status::unavailable("this node is stopping"))
    }

    fn now(&self) -> Result<Now, Status> {
        Ok(Now { wall_ms: wall_ms(), log_ms: self.meta()?.now(), cluster: self.jobs.node.cluster() as u64 })
    }

    fn observe(&self, info: &QueueInfo, refreshes: u64) -> Observed {
        let phase = self.supervisor.phase(&FrontierName::of_queue(info));
        Observed::of(info, refreshes, phase == Some(Phase::Admitted))
    }

    async fn listing(&self, group: u32) -> Option<Listing> {
        timeout(self.jobs.node.extend(LISTING_TIMEOUT), despite_election(|| self.jobs.poll_listing(group)))
            .await
            .ok()?
            .ok()
    }

    async fn pass(&self, group: u32, actions: &dyn Actions) {
        let settings_updates = self.jobs.settings_updates();
        let Some(listing) = self.listing(group).await else { return };
        let started = Instant::now();
        if self.memory.lock().passes.get(&group).is_some_and(|last| {
            last.listing.is_same(&listing)
                && last.settings_updates == settings_updates
                && started < last.until
        }) {
            return;
        }

        self.forget_deleted(group, &listing);
        let turns = Vec::from_iter(listing.jobs().map(|job| self.take_turn(job, actions)));
        let waits: Vec<Duration> = stream::iter(turns).buffer_unordered(JOBS_AT_ONCE).collect().await;
        let quiet = waits.into_iter().fold(MAX_QUIET, Duration::min);
        self.memory.lock().passes.insert(group, Pass { listing, settings_updates, until: started + quiet });
    }

    fn forget_deleted(&self, group: u32, listing: &Listing) {
        let listed: BTreeSet<u64> = listing.iter().map(|it| it.info.id).collect();
        let exists = |(of, queue): &JobId| *of != group || listed.contains(queue);
        let mut memory = self.memory.lock();
        memory.records.retain(|job, _| exists(job));
        memory.problems.retain(|job, _| exists(job));
        memory.watches.retain(|job, _| exists(job));
        memory.checks.retain(|job, _| exists(job));
        memory.unavailable_since.retain(|job, _| exists(job));
    }

    /// Follows a job and reports its failures. Returns when to look at it again.
    async fn take_turn(&self, job: &Listed, actions: &dyn Actions) -> Duration {
        let turn = timeout(self.jobs.node.extend(JOB_TIMEOUT), self.follow(job, actions)).await;
        let wait = match turn
            .unwrap_or_else(|_| Err(Status::unavailable("the cluster does not answer in time")))
        {
            Ok(wait) => wait,
            Err(status) if matches!(status.code(), Code::Unavailable | Code::Unknown) => {
                let since = *self.memory.lock().unavailable_since.entry(job.id).or_insert_with(Instant::now);
                if since.elapsed() >= MAX_UNREPORTED {
                    self.report(&job.name, job.id, Some(status.message().to_owned()));
                }
                return Duration::ZERO;
            }
            Err(status) => {
                self.report(&job.name, job.id, Some(status.message().to_owned()));
                RETRY_DELAY
            }
        };
        self.memory.lock().unavailable_since.remove(&job.id);
        wait
    }

    /// Does what is due for a job, and returns how long nothing else is.
    async fn follow(&self, listed: &Listed, actions: &dyn Actions) -> Result<Duration, Status> {
        let (name, id) = (&*listed.name, listed.id);
        let mut current = self.current(listed).await?;
        if let Some(known) = &current
            && known.record.action(&known.job, self.now()?).is_some()
        {
            // Nothing is done on the word of a cache.
            current = self.update(name).await?;
        }
        let Some(Current { job, settings, record }) = current else { return Ok(Duration::MAX) };
        self.watch(listed, job, &settings, record.is_late(&job));
        let notices = if settings.notifies { actions.notify(name).await? } else { Notices::default() };
        let now = self.now()?;
        match record.action(&job, now) {
            Some(Action::Refresh) if !notices.is_composed => {}
            Some(Action::Delete) if notices.are_pending => {}
            Some(Action::Refresh) => {
                actions.refresh(name).await?;
                tracing::info!(job = name, "started a scheduled round");
            }
            Some(Action::Delete) => return self.expire(listed, &settings, actions).await,
            None => {}
        }
        let skipped = if job.state == QueueState::Running { record.skipped_rounds() } else { 0 };
        let cause = (skipped > 0).then(|| {
            format!("its round is still running, and has made it skip {skipped}; speed it up, or change --schedule")
        });
        self.report(name, id, cause.or(notices.error));
        Ok(if notices.are_pending { RETRY_DELAY } else { Duration::from_millis(record.quiet_ms(now)) })
    }

    /// Keeps the job's gauges up to date, and has its results checked when that is due.
    fn watch(&self, listed: &Listed, job: Observed, settings: &Settings, is_late: bool) {
        let (now, is_continuous) = (Instant::now(), settings.every_ms.is_some());
        let mut memory = self.memory.lock();
        let watch =
            memory.watches.entry(listed.id).or_insert_with(|| RoundWatch::new(&listed.name, job, now));
        watch.is_late = is_late;
        if watch.observe(job, settings.cron.is_some(), is_continuous, now) {
            memory.checks.insert(listed.id, Check { listed: listed.clone(), is_continuous });
        }
    }

    /// Deletes a job unless it has the only copy of a record for a sink or its webhook. Returns when to look again.
    async fn expire(
        &self,
        listed: &Listed,
        settings: &Settings,
        actions: &dyn Actions,
    ) -> Result<Duration, Status> {
        let (name, id) = (&*listed.name, listed.id);
        if actions.has_delivered(name, settings.has_sinks).await? {
            // After the delivery, so that it has the last rejection.
            let account = shortfalls::of_job(&self.supervisor.store, &listed.info).await?;
            if account.shortfalls.iter().any(|it| [SINK_REJECTED, TABLE_DIFFERS].contains(&&*it.kind)) {
                let cause = "it has expired, but is kept because a sink has rejected records; save them with `job export`, then \
                             run `job delete`";
                self.report(name, id, Some(cause.to_owned()));
                return Ok(MAX_QUIET);
            }
            actions.delete(name).await?;
            tracing::info!(job = name, "deleted an expired job");
        }
        self.report(name, id, None);
        Ok(RETRY_DELAY)
    }

    /// Sets or clears the problem of a job.
    fn report(&self, name: &str, id: JobId, cause: Option<String>) {
        let problems = &mut self.memory.lock().problems;
        let Some(cause) = cause else {
            problems.remove(&id);
            return;
        };
        if problems.get(&id).is_none_or(|known| known.cause != cause) {
            tracing::warn!(job = name, cause, "the job is behind schedule");
            problems.insert(id, found_by(self.jobs.node.number(), SCHEDULE, name, cause));
        }
    }

    /// Reads and writes only if the listing does not match the remembered record. `None` if the job is deleted.
    async fn current(&self, listed: &Listed) -> Result<Option<Current>, Status> {
        let (name, id) = (&*listed.name, listed.id);
        let known = self.memory.lock().records.get(&id).cloned();
        if let Some(record) = known
            && let Some(settings) = self.jobs.settings(name, id).await.map_err(failed)?
        {
            let job = self.observe(&listed.info, listed.refreshes);
            if record.advanced(&job, &settings, self.now()?) == record {
                return Ok(Some(Current { job, settings, record }));
            }
        }
        self.update(name).await
    }

    /// Brings a job's record up to date from linearizable reads.
    async fn update(&self, name: &str) -> Result<Option<Current>, Status> {
        let queue = format!("{PREFIX}{name}");
        let group = self.jobs.node.group_of(&queue);
        let key = format!("{queue}/times");
        let deletions = self.jobs.settings_updates();
        let stored = {
            let key = key.clone();
            read(&self.meta()?, move |state| state.checkpoint(&key)).await?
        };
        let Some(outlook) = self.jobs.node.outlook(&queue).await.map_err(failed)? else { return Ok(None) };
        let id = (group, outlook.info.id);
        let Some(settings) = self.jobs.read_settings(name, id).await.map_err(failed)? else {
            return Ok(None);
        };
        let job = self.observe(&outlook.info, outlook.refreshes);
        let version = stored.as_ref().map_or(0, |stored| stored.version);
        // One that a user has overwritten starts again.
        let old = stored.and_then(|stored| Record::decode(stored.value).ok()).unwrap_or_default();
        let record = old.advanced(&job, &settings, self.now()?);
        if record != old {
            let _turn = self.turn.read().await;
            // A deleted job must leave no checkpoint.
            if deletions != self.jobs.settings_updates()
                && self.jobs.read_settings(name, id).await.map_err(failed)?.is_none()
            {
                return Ok(None);
            }
            let value = Some(record.encode_to_vec().into());
            let set =
                Command::SetCheckpoint { name: key, expect: Some(version), value, keep: 0, guard: None };
            match self.meta()?.submit(set).await.map_err(failed)? {
                Reply::Checkpoint { written: true, .. } => {}
                Reply::Refused(refusal) => return Err(Status::failed_precondition(refusal.to_string())),
                _ => return Err(Status::unavailable("the job's times have just changed; try again")),
            }
        }
        self.memory.lock().records.insert(id, record.clone());
        Ok(Some(Current { job, settings, record }))
    }

    /// Answers ListTimes.
    pub(crate) async fn list(&self, only: &str) -> Result<Vec<v1::JobTimes>, Status> {
        let describe = |name: &str, it: Current| Some(it.record.times(name, &it.settings, self.now().ok()?));
        if !only.is_empty() {
            return Ok(Vec::from_iter(self.update(only).await?.and_then(|it| describe(only, it))));
        }
        let listings = join_all(self.jobs.node.queue_groups().map(|group| self.listing(group))).await;
        let mut found = Vec::new();
        for listing in listings {
            let listing = listing.unwrap_or_default();
            for job in listing.jobs() {
                found.extend(self.current(job).await?.and_then(|it| describe(&job.name, it)));
            }
        }
        Ok(found)
    }
}
