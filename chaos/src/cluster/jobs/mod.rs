//! Recrawls that sleep between their rounds and share two slots, with and without shards. Half of the wake-ups are lost, and no
//! job may stall.

mod crawler;
mod poller;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use dolomedes_raft::command::{
    Command, QueueConfig, QueueId, QueueState, Reply,
    rounds::{Schedule, SetRounds},
    shards::{Action, Settings},
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{
    client::Client,
    world::{TIMEOUT, World, stuck},
};
use crate::invariant::{Violation, violation};

/// Each page links to the next, on another host.
const PAGES: u8 = 4;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The range of `--every`. It is long enough for a job to sleep.
const EVERY_MS: std::ops::Range<u64> = 7_000..10_000;
const MAX_REFRESH_PAUSE_MS: u64 = 8_000;

struct Job {
    /// That of its queue.
    name: String,
    group: u32,
    queue: QueueId,
    /// Without one, the operator refreshes it.
    schedule: Option<Schedule>,
    /// When each page was last granted.
    visits: Mutex<BTreeMap<u8, Instant>>,
}

impl Job {
    async fn create(
        client: &mut Client,
        name: &str,
        has_shards: bool,
        is_scheduled: bool,
    ) -> Result<Self, Violation> {
        let every_ms = client.rng.u64(EVERY_MS);
        let schedule = is_scheduled.then_some(Schedule { min_ms: every_ms, max_ms: every_ms });
        let config = QueueConfig {
            max_attempts: 1,
            max_lost: u32::MAX,
            capacity: 1_000,
            retention_ms: 365 * 24 * 3_600_000,
            finishes: true,
            ..QueueConfig::default()
        };
        let create = if has_shards {
            let groups = client.world.layout.crawl_groups().to_vec();
            Action::Create(Box::new(Settings::new(groups, &config, Some(Bytes::new()), schedule)))
                .to_command(name, 0)
        } else {
            Command::CreateQueue { name: name.to_owned(), config, spec: Bytes::new() }
        };
        let Some(Reply::Queue { queue, .. }) = client.submit_with_retries(&create).await else {
            return Err(stuck(format!("cannot create {name}")));
        };
        Ok(Self { name: name.to_owned(), group: client.group, queue, schedule, visits: Mutex::default() })
    }

    fn set_rounds(&self, refresh: bool) -> Command {
        let set = SetRounds {
            queue: self.queue,
            schedule: self.schedule,
            refresh,
            if_new: !refresh,
            replace_ended: false,
        };
        Command::SetRounds(set)
    }

    fn is_visited_since(&self, since: Instant) -> bool {
        self.visits.lock().values().filter(|at| **at >= since).count() == usize::from(PAGES)
    }
}

/// What the nodes and the operator share.
struct Shared {
    world: Arc<World>,
    jobs: Vec<Job>,
    /// For each node and group, what starts a poll before its time.
    wakers: Mutex<BTreeMap<(u64, u32), Arc<Notify>>>,
    is_healed: AtomicBool,
}

impl Shared {
    fn wake(&self, client: &mut Client) {
        for ((_, group), waker) in &*self.wakers.lock() {
            if *group != client.group {
                continue;
            }
            if client.rng.bool() {
                waker.notify_one();
            } else {
                self.world.count("lost wake-ups", 1);
            }
        }
    }

    /// Refreshes a job whenever it has finished, for the last time after the faults have ended.
    async fn refresh(&self, job: &Job) -> Result<(), Violation> {
        let mut client = Client::new(&self.world, job.group);
        let mut began = None;
        let mut is_last = false;
        loop {
            self.wake(&mut client);
            while client
                .read(|state| state.queue(job.queue))
                .await
                .flatten()
                .is_none_or(|it| it.state != QueueState::Finished)
            {
                sleep(CHECK_INTERVAL).await;
            }
            if began.is_some_and(|began| !job.is_visited_since(began)) {
                let text = format!("{} has finished a round without some of its pages", job.name);
                return Err(violation("2: no URL is lost, or left at the end", text));
            }
            if is_last {
                return Ok(());
            }
            sleep(Duration::from_millis(client.rng.u64(..MAX_REFRESH_PAUSE_MS))).await;
            is_last = self.is_healed.load(Relaxed);
            began = Some(Instant::now());
            client.submit_with_retries(&job.set_rounds(true)).await;
            self.world.count("refreshes", 1);
        }
    }

    /// Waits for two rounds after the faults have ended.
    async fn follow_schedule(&self, job: &Job) {
        while !self.is_healed.load(Relaxed) {
            sleep(CHECK_INTERVAL).await;
        }
        for _ in 0..2 {
            let began = Instant::now();
            while !job.is_visited_since(began) {
                sleep(CHECK_INTERVAL).await;
            }
            self.world.count("scheduled rounds", 1);
        }
    }
}

/// The running jobs.
pub(super) struct Recrawls {
    shared: Arc<Shared>,
    /// One for each job. It ends when the job has shown that it goes on.
    operators: JoinSet<Result<(), Violation>>,
    _nodes: JoinSet<()>,
}

impl Recrawls {
    pub(super) async fn start(world: &Arc<World>) -> Result<Self, Violation> {
        let mut jobs = Vec::new();
        for (name, group, has_shards, is_scheduled) in [
            ("job/daily", 1, false, true),
            ("job/daily-shards", 2, true, true),
            ("job/refreshed", 3, false, false),
            ("job/refreshed-shards", 1, true, false),
        ] {
            jobs.push(Job::create(&mut Client::new(world, group), name, has_shards, is_scheduled).await?);
        }
        let shared = Arc::new(Shared {
            world: world.clone(),
            jobs,
            wakers: Mutex::default(),
            is_healed: false.into(),
        });
        let mut operators = JoinSet::new();
        for number in 0..shared.jobs.len() {
            let shared = shared.clone();
            operators.spawn(async move {
                let job = &shared.jobs[number];
                if job.schedule.is_none() {
                    return shared.refresh(job).await;
                }
                shared.follow_schedule(job).await;
                Ok(())
            });
        }
        let mut nodes = JoinSet::new();
        nodes.spawn(run_nodes(shared.clone()));
        Ok(Self { shared, operators, _nodes: nodes })
    }

    /// For a cluster whose faults are healed.
    pub(super) async fn finish(mut self) -> Result<(), Violation> {
        self.shared.is_healed.store(true, Relaxed);
        loop {
            match timeout(TIMEOUT, self.operators.join_next()).await {
                Ok(None) => return Ok(()),
                Ok(Some(ended)) => {
                    ended.map_err(|error| violation("nothing panics", error.to_string()))??
                }
                Err(_) => break,
            }
        }
        for &group in self.shared.world.layout.crawl_groups() {
            let outlooks = Client::new(&self.shared.world, group).read(|state| state.outlooks("")).await;
            self.shared.world.trace(format!("the jobs of group {group}: {outlooks:?}"));
        }
        let mut stalled = Vec::new();
        for job in &self.shared.jobs {
            if !job.is_visited_since(Instant::now() - TIMEOUT / 2) {
                stalled.push(job.name.as_str());
            }
        }
        Err(stuck(format!("a job has stalled; these have pages without a recent visit: {stalled:?}")))
    }
}

/// Starts the pollers of each node that comes up.
async fn run_nodes(shared: Arc<Shared>) {
    let world = &shared.world;
    let mut begun = BTreeSet::new();
    let mut pollers = JoinSet::new();
    loop {
        for number in world.up() {
            if let Some((_, incarnation)) = world.group(number, 0)
                && begun.insert(incarnation)
            {
                poller::start(&shared, number, incarnation, &mut pollers);
            }
        }
        world.reap(&mut pollers);
        sleep(CHECK_INTERVAL).await;
    }
}
