//! A model of `dolomedes_crawl::crawl::open`: replay the log, create or resume the job, and recover the spool. A power cut can
//! interrupt any step.

use bytes::Bytes;
use dolomedes_crawl::{
    crawl::{HostScheduler, LEASE_TTL_MS, SchedulerLimits},
    politeness::PolitenessRules,
};
use dolomedes_raft::command::{Attached, Command, QueueConfig, QueueId, QueueState, Reply};

use super::{
    Sabotage, Stop, broken,
    log::{self, Log},
    node::Node,
    plan::Plan,
    world::World,
};
use crate::crawler::{Crawler, MAX_ATTEMPTS, Waiter, message};

/// The name of the job.
const JOB: &str = "crawl";
/// The worker number of the one node.
const WORKER: u64 = 1;
/// Crashes allowed per leased URL, far more than a simulation has.
const MAX_LOST: u32 = 64;
/// Failed probes after which a host is abandoned.
const PROBES: u32 = 3;

impl Node {
    /// Recovers the node from its disk.
    pub(super) fn open(world: &mut World) -> Result<Self, Stop> {
        let mut log = Log::open(&world.disk)?;
        while let Some(applied) = log.replay(&mut world.disk)? {
            world.applied(applied.index, &applied.entry, &applied.replies)?;
        }
        world.begin_stamps()?;
        let (queue, before) = open_job(world, &mut log)?;
        let attached = recover(world, &mut log)?;
        let seed = message(&world.environment.web.seed(), 0);
        submit(world, &mut log, Command::Put { queue, messages: vec![seed] })?;
        let state = log::state(&world.disk).queue(queue)?.map(|queue| queue.state);
        let finished = QueueState::Finished;
        let already_finished = before == Some(finished) && state == Some(finished);
        world.opening = false;
        let scheduler = HostScheduler::new(limits(world));
        let mut crawler = Crawler::new(&world.context(), queue, &attached, scheduler);
        crawler.carry_links();
        Ok(Self::new(log, crawler, already_finished))
    }
}

/// Submits a command and waits for its reply.
fn submit(world: &mut World, log: &mut Log<Option<Waiter>>, command: Command) -> Result<Reply, Stop> {
    log.submit(command, None);
    let stamp = world.stamp();
    log.propose(&mut world.disk, stamp)?;
    world.now += world.environment.rng.u64(1..=5);
    let Some(mut applied) = log.flush(&mut world.disk)? else {
        return Err(broken("1: acknowledged", "a log entry is missing".into()));
    };
    world.applied(applied.index, &applied.entry, &applied.replies)?;
    match applied.replies.pop() {
        Some(reply) => Ok(reply),
        None => Err(broken("1: acknowledged", "a command has no reply".into())),
    }
}

fn open_job(world: &mut World, log: &mut Log<Option<Waiter>>) -> Result<(QueueId, Option<QueueState>), Stop> {
    let config = QueueConfig {
        max_attempts: MAX_ATTEMPTS,
        max_lost: u32::MAX,
        capacity: 1 << 40,
        key_delay_ms: world.plan.delay_ms,
        finishes: true,
        ..QueueConfig::default()
    };
    let stored = log::state(&world.disk).queue_by_name(JOB)?;
    let Some(queue) = stored else {
        let create = Command::CreateQueue { name: JOB.into(), config, spec: Bytes::new() };
        return match submit(world, log, create)? {
            Reply::Queue { queue, .. } => Ok((queue, None)),
            other => Err(broken("2: jobs", format!("cannot create the job: {other:?}"))),
        };
    };
    let before = log::state(&world.disk).queue(queue)?.map(|queue| queue.state);
    match submit(world, log, Command::ConfigureQueue { queue, config, spec: None })? {
        Reply::Done => Ok((queue, before)),
        other => Err(broken("2: jobs", format!("cannot resume the job: {other:?}"))),
    }
}

/// Resubmits undecided completions, then attaches as a new incarnation.
fn recover(world: &mut World, log: &mut Log<Option<Waiter>>) -> Result<Attached, Stop> {
    let decided_upto = log::state(&world.disk).consumer(WORKER)?.map_or(0, |consumer| consumer.judged_upto);
    let (commands, records) = world.disk.files.resubmissions(decided_upto)?;
    if world.environment.sabotage != Sabotage::NoTakeUp {
        for complete in commands {
            let reply = submit(world, log, complete)?;
            world.trace(&format!("resubmitted records after {decided_upto}: {reply:?}"));
        }
        world.coverage.taken_up += records;
    }
    let Reply::Attached(attached) = submit(world, log, Command::Attach { node: WORKER })? else {
        return Err(broken("5: incarnations", "cannot attach".into()));
    };
    world.trace(&format!("attached: {attached:?}"));
    Ok(attached)
}

fn limits(world: &World) -> SchedulerLimits {
    let Plan { delay_ms, per_host, concurrency, .. } = world.plan;
    SchedulerLimits {
        concurrency,
        robots: true,
        max_crawl_delay_ms: 60_000,
        pace: PolitenessRules {
            delay_ms,
            per_host,
            breaker_failures: MAX_ATTEMPTS,
            breaker_min_ms: 10_000,
            ..PolitenessRules::default()
        },
        give_up_probes: PROBES,
        give_up_robots: MAX_ATTEMPTS,
        max_lost: MAX_LOST,
        lease_ms: LEASE_TTL_MS,
        poll_ms: None,
        worker: WORKER,
    }
}
