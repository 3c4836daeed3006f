//! Models how a node follows the jobs of one group (`dolomedes_server::supervisor`). The listings, admission, the decision
//! on each run, the coordinators and the forwarders are real.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use dolomedes_raft::{
    command::{QueueState, shards::split_name},
    machine::read::{Outlook, QueueInfo, State},
    shards::{forward, keep_coordinating},
};
use dolomedes_server::{
    jobs::job_of,
    supervisor::{
        admission::{self, Phase},
        decision::{Action, Demand, RunState, decide},
    },
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    task::{AbortHandle, JoinSet},
    time::{Instant, timeout},
};

use super::{Shared, crawler::Crawler};
use crate::cluster::{
    ShardBug,
    client::Client,
    shards::{Access, local},
};

const POLL: Duration = Duration::from_millis(500);
const SLOTS: usize = 2;
/// Admission's clock runs this much faster, so that a job sleeps if nothing is due for six seconds.
const SPEED: u32 = 50;

/// What the pollers of one incarnation share.
struct Node {
    number: u64,
    incarnation: u64,
    started: Instant,
    roster: Mutex<BTreeMap<String, admission::Job>>,
    /// For each job, what wakes its coordinator.
    changes: Mutex<BTreeMap<String, Arc<Notify>>>,
}

impl Node {
    fn hastened(&self, at: Instant) -> Instant {
        self.started + (at - self.started) * SPEED
    }

    fn changed(&self, job: &str) -> Arc<Notify> {
        self.changes.lock().entry(job.to_owned()).or_default().clone()
    }
}

struct Poller {
    shared: Arc<Shared>,
    node: Arc<Node>,
    client: Client,
    /// Each queue, and when it has work.
    listing: Vec<(QueueInfo, Option<Instant>)>,
    /// The listing holds while the local replica is fresh at this index.
    holds_at: Option<u64>,
    tasks: JoinSet<()>,
    /// By queue: its coordinator or forwarder, and its crawler with the flag that stops it.
    upkeep: BTreeMap<String, AbortHandle>,
    crawlers: BTreeMap<String, (AbortHandle, Arc<AtomicBool>)>,
}

/// Starts a poller for each group. They end with the incarnation.
pub(super) fn start(shared: &Arc<Shared>, number: u64, incarnation: u64, tasks: &mut JoinSet<()>) {
    let node = Node {
        number,
        incarnation,
        started: Instant::now(),
        roster: Mutex::default(),
        changes: Mutex::default(),
    };
    let node = Arc::new(node);
    for &group in shared.world.layout.crawl_groups() {
        let waker = Arc::new(Notify::new());
        shared.wakers.lock().insert((number, group), waker.clone());
        let poller = Poller {
            shared: shared.clone(),
            node: node.clone(),
            client: Client::of(&shared.world, number, incarnation, group),
            listing: Vec::new(),
            holds_at: None,
            tasks: JoinSet::new(),
            upkeep: BTreeMap::new(),
            crawlers: BTreeMap::new(),
        };
        tasks.spawn(poller.run(waker));
    }
}

impl Poller {
    async fn run(mut self, waker: Arc<Notify>) {
        let world = self.shared.world.clone();
        let mut has_polled = false;
        while !self.client.has_ended() {
            let is_woken = timeout(POLL, waker.notified()).await.is_ok();
            if has_polled && !is_woken && world.shard_bug == Some(ShardBug::OnlyWakeUps) {
                continue;
            }
            if self.list(is_woken).await.is_some() {
                has_polled = true;
                self.admit();
                for (info, _) in self.listing.clone() {
                    self.follow(&info);
                }
            }
            world.reap(&mut self.tasks);
        }
    }

    async fn list(&mut self, asks_leader: bool) -> Option<()> {
        let world = self.shared.world.clone();
        let fresh = world.group(self.node.number, self.client.group)?.0.fresh_index();
        if !asks_leader && fresh.is_some() && fresh == self.holds_at {
            return Some(());
        }
        let now = Instant::now();
        let read = |state: &State<'_>| state.outlooks("");
        let outlooks = if fresh.is_some() && !asks_leader {
            world.count("local listings", 1);
            local(&world, self.node.number, self.client.group, read)?
        } else {
            self.client.read(read).await?
        };
        let before = std::mem::take(&mut self.listing);
        for Outlook { info, due_ms, .. } in outlooks {
            if split_name(&info.name).is_some() && before.iter().all(|(known, _)| *known != info) {
                self.notify_coordinator(&info);
            }
            self.listing.push((info, due_ms.map(|ms| now + Duration::from_millis(ms))));
        }
        self.holds_at = fresh;
        Some(())
    }

    fn notify_coordinator(&mut self, queue: &QueueInfo) {
        if self.client.rng.bool() {
            self.node.changed(job_of(&queue.name)).notify_one();
        }
    }

    fn admit(&self) {
        let now = self.node.hastened(Instant::now());
        let group = self.client.group;
        let mut roster = self.node.roster.lock();
        for job in roster.values_mut() {
            job.due.remove(&group);
        }
        for (info, due_at) in self.listing.iter().filter(|(info, _)| info.state == QueueState::Running) {
            let job = roster.entry(job_of(&info.name).to_owned()).or_insert_with(|| admission::Job::new(now));
            job.note_due(group, due_at.map(|at| self.node.hastened(at)));
        }
        roster.retain(|_, job| !job.due.is_empty());
        for job in roster.values_mut() {
            let was_asleep = job.phase == Phase::Asleep;
            job.wake_or_sleep(now);
            self.shared.world.count("jobs that woke", u64::from(was_asleep && job.phase != Phase::Asleep));
        }
        admission::admit(roster.values_mut(), SLOTS, now);
        let is_any_waiting = roster.values().any(|job| job.phase == Phase::Waiting);
        self.shared.world.count("polls without a free slot", u64::from(is_any_waiting));
    }

    fn follow(&mut self, info: &QueueInfo) {
        let world = self.shared.world.clone();
        let group = self.client.group;
        let job = job_of(&info.name).to_owned();
        let phase = self.node.roster.lock().get(&job).map(|job| job.phase);
        let is_running = info.state == QueueState::Running;
        let is_awake = is_running && phase != Some(Phase::Asleep);
        let leads =
            world.group(self.node.number, group).is_some_and(|(replica, _)| replica.watch().borrow().leads);
        let access = Access::new(&world, self.node.number, self.node.incarnation);
        if info.is_head() {
            let changed = self.node.changed(&job);
            self.keep(info, leads, async move {
                match keep_coordinating(&access, group, &job, &changed).await {}
            });
            if is_awake {
                self.notify_coordinator(info);
            }
            return;
        }
        if split_name(&info.name).is_some() {
            self.keep(
                info,
                leads && is_awake,
                async move { match forward(&access, group, &job, drop).await {} },
            );
        }
        self.crawl(info, phase);
    }

    /// Starts the coordinator or forwarder of a queue if it is wanted and not running, and aborts it if it is not wanted.
    fn keep(&mut self, queue: &QueueInfo, is_wanted: bool, task: impl Future<Output = ()> + Send + 'static) {
        if is_wanted {
            self.upkeep.entry(queue.name.clone()).or_insert_with(|| self.tasks.spawn(task));
        } else if let Some(running) = self.upkeep.remove(&queue.name) {
            running.abort();
        }
    }

    fn crawl(&mut self, queue: &QueueInfo, phase: Option<Phase>) {
        self.crawlers.retain(|_, (task, _)| !task.is_finished());
        let running = self.crawlers.get(&queue.name);
        let state = if running.is_some() { RunState::Running } else { RunState::Delivered };
        let demand = Demand { job: queue.state, phase, is_assigned: true, is_own: true, is_draining: false };
        let action = decide(state, demand);

        if let (Some(Action::Stop), Some((_, stop))) = (action, running) {
            stop.store(true, Relaxed);
        } else if action == Some(Action::Crawl) {
            let stop = Arc::new(AtomicBool::new(false));
            let crawler = Crawler {
                shared: self.shared.clone(),
                client: Client::of(
                    &self.shared.world,
                    self.node.number,
                    self.node.incarnation,
                    self.client.group,
                ),
                node: self.node.number,
                queue: queue.clone(),
                stop: stop.clone(),
            };
            let task = self.tasks.spawn(async move { _ = crawler.run().await });
            self.crawlers.insert(queue.name.clone(), (task, stop));
        }
    }
}
