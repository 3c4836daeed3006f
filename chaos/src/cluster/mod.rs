//! The cluster simulator: real consensus (openraft, log, codecs, snapshots), the real state machine, a shared crawl and
//! clients that record histories, all in one thread. Clocks, network, disks, websites and randomness are simulated, so the
//! seed determines the trace and half an hour takes seconds.
//!
//! Sockets, RocksDB, the API, the shell of the membership controller, HTML and the real spool and sink files are left to the
//! [drills](crate::drill).

mod checks;
mod client;
mod crash_points;
mod faults;
mod jobs;
mod load;
mod placement;
mod shards;
mod votes;
mod wide_area;
mod world;

use std::{collections::BTreeMap, fmt, io, sync::Arc, time::Duration};

use fastrand::Rng;
use tokio::time::Instant;

use self::{jobs::Recrawls, load::Load, world::World};
use crate::{invariant::Violation, shrink::Faults};

/// How long faults are injected, in simulated time.
const FAULT_PERIOD: Duration = Duration::from_secs(30);

/// The group of the crawl.
const CRAWL_GROUP: u32 = 1;

/// The groups of a simulated cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// One group, in which every node votes.
    OneGroup,
    /// Four groups, which the planner moves between nodes as they join, drain, fail and change zones.
    Spread,
    /// The same, and the crawl has a shard in each queue group. A second job with shards tests budgets and the end.
    Shards,
    /// The groups of `Spread`, with only recrawls that sleep between their rounds.
    Jobs,
    /// One group, whose nodes are up to 300 ms apart.
    WideArea,
}

impl Layout {
    fn groups(self) -> &'static [u32] {
        match self {
            Self::OneGroup | Self::WideArea => &[CRAWL_GROUP],
            Self::Spread | Self::Shards | Self::Jobs => &[0, CRAWL_GROUP, 2, 3],
        }
    }

    /// The groups of the locks, the queue and the registers.
    fn other_workloads(self) -> [u32; 3] {
        match self {
            Self::OneGroup | Self::WideArea => [CRAWL_GROUP; 3],
            Self::Spread | Self::Shards | Self::Jobs => [0, 2, 3],
        }
    }

    /// The groups that store the crawl's URLs.
    fn crawl_groups(self) -> &'static [u32] {
        if matches!(self, Self::Shards | Self::Jobs) { &[CRAWL_GROUP, 2, 3] } else { &[CRAWL_GROUP] }
    }

    fn is_spread(self) -> bool {
        !matches!(self, Self::OneGroup | Self::WideArea)
    }
}

/// A bug planted in the simulated disks or clients, to test the checkers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sabotage {
    /// None.
    #[default]
    None,
    /// Disks acknowledge fsync without persisting the data.
    LyingDisks,
    /// A node whose disk is lost comes back with an empty one under its old number.
    NumberReused,
    /// Reads trust any node that believes it is the leader.
    StaleReads,
    /// Guarded writes omit the fencing token.
    NoFence,
    /// A watcher resumes near the newest revision instead of its own.
    WatchSkips,
    /// Completions omit the host's hold and politeness delay.
    HoldNotReplicated,
    /// Crawlers keep using expired leases.
    LeasesBelieved,
    /// The pages of a lost node are not requeued.
    NothingRecalled,
}

/// A bug planted between the shards and their coordinators and forwarders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardBug {
    /// Batches leave an outbox before their receiver has confirmed them.
    OutboxCompletedEarly,
    /// The end of a job is taken from one pass over its shards.
    OnePass,
    /// A shard adds a raise of its grant twice.
    GrantCountedTwice,
    /// In [`Layout::Jobs`], a node looks at its jobs and shards only when it is woken.
    OnlyWakeUps,
}

/// How often each fault and rare path occurred. The keys are stable identifiers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage(pub BTreeMap<&'static str, u64>);

impl Coverage {
    /// Adds what happened in another simulation.
    pub fn add(&mut self, other: &Self) {
        for (what, times) in &other.0 {
            *self.0.entry(what).or_default() += times;
        }
    }
}

/// The printed name of a coverage counter.
fn label(key: &str) -> &str {
    match key {
        "ways cut" => "one-way partitions",
        "rings" => "ring partitions",
        "bad networks" => "slow or lossy networks",
        "clocks set" => "clock jumps",
        "transfers" => "leadership transfers",
        "commands that were repeated" => "retried commands",
        "sessions that ended" => "expired sessions",
        "times that a queue was full" => "puts into a full queue",
        "pages that were recalled" => "requeued pages",
        "completions handed in again" => "resubmitted completions",
        "watches that came too late" => "watches of compacted revisions",
        _ => key,
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<String> =
            self.0.iter().map(|(key, times)| format!("{times} {}", label(key))).collect();
        write!(f, "  {}", counts.join(", "))
    }
}

/// The result of a simulation.
pub type SimResult = crate::sim::SimResult<Coverage>;

/// Runs the simulation of `seed` with the selected faults.
///
/// # Errors
/// If the temporary directory for snapshots cannot be created.
pub fn run(layout: Layout, seed: u64, sabotage: Sabotage, faults: &Faults) -> io::Result<SimResult> {
    run_world(layout, seed, (sabotage, None), faults)
}

/// Runs the simulation of `seed` with a bug, in [`Layout::Shards`] unless the bug names another.
///
/// # Errors
/// Those of [`run`].
pub fn run_shard_bug(seed: u64, bug: ShardBug) -> io::Result<SimResult> {
    let layout = if bug == ShardBug::OnlyWakeUps { Layout::Jobs } else { Layout::Shards };
    run_world(layout, seed, (Sabotage::None, Some(bug)), &Faults::default())
}

fn run_world(
    layout: Layout,
    seed: u64,
    bugs: (Sabotage, Option<ShardBug>),
    faults: &Faults,
) -> io::Result<SimResult> {
    // Received snapshots are real files. A tmpfs makes syncing them cheap.
    let dir = tempfile::Builder::new().prefix("dolomedes-sim-").tempdir_in(
        match std::fs::metadata("/dev/shm") {
            Ok(found) if found.is_dir() => "/dev/shm".into(),
            _ => std::env::temp_dir(),
        },
    )?;
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    // Without a seed, tokio wakes tasks that wait for the same value in random order.
    #[cfg(tokio_unstable)]
    runtime.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_be_bytes()));
    let runtime = runtime.enable_time().start_paused(true).build()?;
    // Elections take their random numbers from this thread.
    fastrand::seed(seed);
    let world = runtime.block_on(async {
        let world =
            Arc::new(World::new(Rng::with_seed(seed), dir.path().to_owned(), layout, bugs, faults.clone()));
        if let Err(violation) = simulate(&world).await {
            world.broke(violation);
        }
        world
    });
    // Abort the remaining tasks.
    drop(runtime);
    Ok(world.end())
}

async fn simulate(world: &Arc<World>) -> Result<(), Violation> {
    world.bootstrap().await?;
    if world.layout == Layout::Jobs {
        let recrawls = Recrawls::start(world).await?;
        disturb(world).await?;
        recrawls.finish().await?;
    } else {
        let load = Load::start(world).await?;
        disturb(world).await?;
        load.finish(world).await?;
    }
    if let Some(controller) = &world.controller {
        controller.settle(world).await?;
    }
    if world.layout == Layout::WideArea {
        wide_area::keeps_its_leader(world).await?;
    }
    checks::convergence(world).await
}

/// Injects faults, and heals them.
async fn disturb(world: &Arc<World>) -> Result<(), Violation> {
    faults::inject(world, Instant::now() + FAULT_PERIOD).await?;
    faults::heal(world).await?;
    faults::fail_over_on_slow_disks(world).await
}
