//! A crawl shared by all nodes. Each leases hosts through the cluster and stores the records of the pages it fetches. The
//! pages of a lost node are requeued.

mod node;

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use dolomedes_crawl::{crawl::SchedulerLimits, politeness::PolitenessRules};
use dolomedes_raft::{
    command::{Command, QueueConfig, QueueId, QueueState, Reply, RequeueFrom},
    machine::read::QueueInfo,
};
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use self::node::Node;
use super::{Shutdown, stuck};
use crate::{
    cluster::{
        Layout, Sabotage,
        client::Client,
        shards::Sharded,
        world::{TIMEOUT, World},
    },
    crawler::{self, Environment, MAX_ATTEMPTS, Stop, Web},
    invariant::{Violation, politeness::Politeness, violation},
};

/// The length of a second on the simulated web, shortened so that a crawl takes about a minute.
const SECOND_MS: u64 = 100;
/// The TTL of a host lease.
const LEASE_MS: u64 = 15_000;
/// How often nodes poll for work and job counters.
const POLL: Duration = Duration::from_millis(500);
/// How often the set of running nodes is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The worker number of node 0; consumers of other queues have those below.
const WORKERS: u64 = 1_000;
/// Crashes allowed per leased URL, far more than a simulation has.
const MAX_LOST: u32 = 1_000;
/// Failed probes after which a host is abandoned.
const PROBES: u32 = 3;
/// Messages requeued per command, few enough to need several commands.
const REQUEUE_BATCH: u32 = 10;
/// How long completed messages are kept, since a node can be lost at any time.
const RETENTION_MS: u64 = 24 * 3_600_000;

/// The state of the crawl that all nodes share.
struct Crawl {
    world: Arc<World>,
    /// The job's queue, which has the totals if it has shards.
    queue: QueueId,
    sharded: Option<Sharded>,
    limits: SchedulerLimits,
    environment: Mutex<Environment>,
    /// The incarnations that have no work in a group.
    idle_nodes: Mutex<BTreeSet<(u64, u32)>>,
}

/// Runs the crawl until the workload stops and the job finishes, then checks its records.
pub(super) async fn crawl(mut client: Client, shutdown: Arc<Shutdown>) -> Result<(), Violation> {
    let crawl = Arc::new(Crawl::create(&mut client).await?);
    let checked = crawl.clone().run(&mut client, &shutdown).await;
    let trace = std::mem::take(&mut crawl.environment.lock().trace);
    for (at, what) in trace {
        crawl.world.trace_at(1_000 * at.true_ms, format!("crawler {}: {what}", at.run));
    }
    checked
}

impl Crawl {
    async fn create(client: &mut Client) -> Result<Self, Violation> {
        let rng = &mut client.rng;
        let delay_ms = rng.choice([0, 100, 500]).unwrap_or_default();
        let limits = SchedulerLimits {
            concurrency: rng.usize(1..=8),
            robots: true,
            max_crawl_delay_ms: 60 * SECOND_MS,
            pace: PolitenessRules {
                delay_ms,
                per_host: rng.u32(1..=3),
                breaker_failures: MAX_ATTEMPTS,
                breaker_min_ms: 10 * SECOND_MS,
                ..PolitenessRules::default()
            },
            give_up_probes: PROBES,
            give_up_robots: MAX_ATTEMPTS,
            max_lost: MAX_LOST,
            lease_ms: LEASE_MS,
            poll_ms: Some(POLL.as_millis() as u64),
            worker: WORKERS,
        };
        let sabotage = match client.world.sabotage {
            Sabotage::HoldNotReplicated => crawler::Sabotage::HoldNotReplicated,
            Sabotage::LeasesBelieved => crawler::Sabotage::LeasesBelieved,
            _ => crawler::Sabotage::None,
        };
        let pace = Politeness::new(delay_ms, u32::MAX, limits.pace.per_host).by_rounded_clocks();
        let environment = Environment::new(rng.fork(), sabotage, Web::new(rng.fork(), SECOND_MS), pace);
        let config = QueueConfig {
            max_attempts: MAX_ATTEMPTS,
            max_lost: u32::MAX,
            capacity: 1_000_000,
            key_delay_ms: delay_ms,
            retention_ms: RETENTION_MS,
            finishes: true,
            ..QueueConfig::default()
        };
        let (queue, sharded) = if client.world.layout == Layout::Shards {
            let sharded = Sharded::create(client, "job/crawled", &config).await?;
            (sharded.head.1, Some(sharded))
        } else {
            let create = Command::CreateQueue { name: "crawled".to_owned(), config, spec: Bytes::new() };
            let Some(Reply::Queue { queue, .. }) = client.submit_with_retries(&create).await else {
                return Err(stuck("cannot create the job".to_owned()));
            };
            (queue, None)
        };
        let (world, environment, idle_nodes) =
            (client.world.clone(), Mutex::new(environment), Mutex::default());
        Ok(Self { world, queue, sharded, limits, environment, idle_nodes })
    }

    /// The queue that has the URLs of a group.
    fn queue_in(&self, group: u32) -> QueueId {
        self.sharded.as_ref().and_then(|job| job.shards.get(&group).copied()).unwrap_or(self.queue)
    }

    /// Each node that is up, with each group of the crawl.
    fn places(&self) -> Vec<(u64, u32)> {
        let groups = self.world.layout.crawl_groups();
        self.world.up().into_iter().flat_map(|node| groups.iter().map(move |group| (node, *group))).collect()
    }

    async fn run(self: Arc<Self>, client: &mut Client, shutdown: &Shutdown) -> Result<(), Violation> {
        let (mut working, mut begun, mut requeued) = (JoinSet::new(), BTreeSet::new(), BTreeSet::new());
        let mut deadline = None;
        while !self.world.is_broken() {
            while let Some(ended) = working.try_join_next() {
                ended.map_err(|error| violation("nothing panics", error.to_string()))??;
            }
            for (node, group) in self.places() {
                if let Some(node) = Node::new(&self, node, group)
                    && begun.insert((node.incarnation(), group))
                {
                    working.spawn(node.run());
                }
            }
            for node in self.world.replaced() {
                if self.world.sabotage != Sabotage::NothingRecalled && requeued.insert(node) {
                    let own = client.group;
                    for &group in self.world.layout.crawl_groups() {
                        client.group = group;
                        self.requeue(client, node).await?;
                    }
                    client.group = own;
                    if let Some(job) = &self.sharded {
                        job.reopen(&self.world).await;
                    }
                }
            }
            if shutdown.stop.load(Relaxed) {
                let job = client.read(|state| state.queue(self.queue)).await.flatten();
                // No node starts new work once the job has finished.
                if let Some(job) =
                    job.as_ref().filter(|job| job.state == QueueState::Finished && self.all_idle())
                {
                    return self.check(job);
                }
                if Instant::now() > *deadline.get_or_insert_with(|| Instant::now() + TIMEOUT) {
                    return Err(stuck(format!(
                        "the crawl did not finish within {} s: {job:?}",
                        TIMEOUT.as_secs()
                    )));
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
        Ok(())
    }

    /// Records whether an incarnation is idle.
    fn set_idle(&self, crawler: (u64, u32), idle: bool) {
        let mut idle_nodes = self.idle_nodes.lock();
        if idle {
            idle_nodes.insert(crawler)
        } else {
            idle_nodes.remove(&crawler)
        };
    }

    /// Whether all nodes are up and idle.
    fn all_idle(&self) -> bool {
        let idle_nodes = self.idle_nodes.lock();
        let missing = !self.world.down().is_empty() || !self.world.lost().is_empty();
        let idle = |(node, group)| {
            self.world
                .files(node, group)
                .is_some_and(|(_, incarnation)| idle_nodes.contains(&(incarnation, group)))
        };
        !missing && self.places().into_iter().all(idle)
    }

    /// Requeues the pages whose records were lost with a node.
    async fn requeue(&self, client: &mut Client, node: u64) -> Result<(), Violation> {
        let (worker, mut next) = (WORKERS + node, Some(RequeueFrom::default()));
        // Fence out the node first, so that its completions in flight are rejected.
        match client.submit_with_retries(&Command::Attach { node: worker }).await {
            Some(Reply::Attached(attached)) if attached.judged_upto == 0 => return Ok(()),
            _ => {}
        }
        while let Some(from) = next {
            let requeue =
                Command::Recall { queue: self.queue_in(client.group), worker, from, limit: REQUEUE_BATCH };
            match client.submit_with_retries(&requeue).await {
                Some(Reply::Recalled { moved, next: on }) => {
                    self.world.count("pages that were recalled", moved);
                    next = on;
                }
                other => {
                    return Err(stuck(format!("cannot requeue the pages of node {node}: {other:?}")));
                }
            }
        }
        Ok(())
    }

    /// Checks the combined records of all nodes and the job's counters.
    fn check(&self, job: &QueueInfo) -> Result<(), Violation> {
        let mut found = Vec::new();
        for (files, _) in self.places().into_iter().filter_map(|(node, group)| self.world.files(node, group))
        {
            match files.lock().records() {
                Ok(records) => found.extend(records),
                Err(Stop::Broken(violation)) => return Err(violation),
                Err(Stop::Cut) => {}
            }
        }
        let environment = self.environment.lock();
        environment.check(&found, job)?;
        self.world.count("pages with a record", found.len() as u64);
        self.world.count("hosts that changed nodes", environment.moves);
        Ok(())
    }
}
