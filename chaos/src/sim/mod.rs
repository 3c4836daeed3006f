//! The crawl simulator: one node with simulated time, disk and web, whose power can fail between any two durable steps. The
//! state machine, codec, host scheduler, politeness, robots rules and spool records are real; their I/O shells are modelled.
//! The seed determines the trace.
//!
//! It does not cover openraft, the network between nodes, HTML or the real spool and sink files.

mod disk;
mod log;
mod node;
mod open;
mod plan;
mod world;

use std::fmt;

pub use disk::Lost;

use self::{node::Node, plan::Cut, world::World};
pub use crate::crawler::{Expected, Sabotage};
use crate::{
    crawler::{Stop, broken},
    invariant::Violation,
    shrink::Faults,
};

/// The maximum runs of the crawler in one simulation.
const MAX_RUNS: u32 = 64;

/// How often each fault and rare path occurred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// Reachable URLs.
    pub urls: u64,
    /// Requests for pages.
    pub requests: u64,
    /// Requests that were repeated because a lease was lost.
    pub repeated: u64,
    /// Power cuts that interrupted a run.
    pub cuts: u64,
    /// Power cuts while the data directory was opened.
    pub cuts_in_opening: u64,
    /// The data they lost.
    pub lost: Lost,
    /// Spooled completions that were resubmitted.
    pub taken_up: u64,
    /// Results that were refused.
    pub refused: u64,
    /// Clock jumps between runs.
    pub clock_jumps: u64,
    /// Disk stalls.
    pub stalls: u64,
    /// Simulated milliseconds.
    pub simulated_ms: u64,
}

impl Coverage {
    /// Adds what happened in another simulation.
    pub fn add(&mut self, other: &Self) {
        self.urls += other.urls;
        self.requests += other.requests;
        self.repeated += other.repeated;
        self.cuts += other.cuts;
        self.cuts_in_opening += other.cuts_in_opening;
        self.lost.writes += other.lost.writes;
        self.lost.spooled += other.lost.spooled;
        self.lost.delivered += other.lost.delivered;
        self.taken_up += other.taken_up;
        self.refused += other.refused;
        self.clock_jumps += other.clock_jumps;
        self.stalls += other.stalls;
        self.simulated_ms += other.simulated_ms;
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  {} URLs, {} requests, {} of them repeated", self.urls, self.requests, self.repeated)?;
        writeln!(
            f,
            "  {} power cuts, {} of them during recovery; lost: {} writes, {} spooled and {} delivered records",
            self.cuts, self.cuts_in_opening, self.lost.writes, self.lost.spooled, self.lost.delivered
        )?;
        writeln!(
            f,
            "  {} resubmitted completions, {} rejected results, {} clock jumps, {} disk stalls",
            self.taken_up, self.refused, self.clock_jumps, self.stalls
        )?;
        write!(f, "  {} simulated hours", self.simulated_ms / 3_600_000)
    }
}

/// The result of a simulation.
#[derive(Debug)]
pub struct SimResult<C = Coverage> {
    /// The trace, one line per event.
    pub story: Vec<String>,
    /// What it covered.
    pub coverage: C,
    /// The number of faults that a run can select from.
    pub faults: u32,
    /// The promise that was broken, if one was.
    pub violation: Option<Violation>,
}

/// Runs the simulation of `seed` with the selected power cuts.
pub fn run(seed: u64, sabotage: Sabotage, faults: &Faults) -> SimResult {
    let mut world = World::new(seed, sabotage);
    let planned = std::mem::take(&mut world.plan.cuts);
    let count = planned.len() as u32;
    world.plan.cuts =
        (0..).zip(planned).filter(|(number, _)| faults.happens(*number)).map(|(_, cut)| cut).collect();
    let violation = match simulate(&mut world) {
        Ok(()) => None,
        // `simulate` handles all planned power cuts.
        Err(Stop::Cut) => Some(Violation { promise: "power", text: "unplanned power cut".into() }),
        Err(Stop::Broken(violation)) => Some(violation),
    };
    let (trace, coverage) = world.end();
    SimResult { story: trace, coverage, faults: count, violation }
}

/// Restarts the crawler until the crawl finishes, then once more to check that nothing is left to do.
fn simulate(world: &mut World) -> Result<(), Stop> {
    let mut cuts = std::mem::take(&mut world.plan.cuts).into_iter();
    let mut finished = false;
    for _ in 0..MAX_RUNS {
        let cut = cuts.next().filter(|_| !finished);
        world.disk.files.power = match cut {
            Some(Cut::AfterSteps(steps)) => Some(steps),
            _ => None,
        };
        world.begin_run();
        let ended = Node::open(world).and_then(|mut node| {
            if let Some(Cut::AfterMs(ms)) = cut {
                node.cut_after(world, ms);
            }
            node.run(world)
        });
        match ended {
            Ok(()) if finished => return check(world),
            Ok(()) => finished = true,
            Err(Stop::Cut) => world.coverage.cuts += 1,
            Err(broken) => return Err(broken),
        }
        // Unsynced writes can be lost even after a clean exit.
        world.crash();
    }
    Err(broken("14: the end", format!("the crawl did not finish within {MAX_RUNS} runs")))
}

fn check(world: &mut World) -> Result<(), Stop> {
    let delivered = world.disk.files.records()?;
    for queue in log::state(&world.disk).queues()? {
        world.environment.check(&delivered, &queue)?;
    }
    world.coverage.repeated = world.checks.repeats.at_end(&world.environment.web.requests)?;
    world.coverage.urls = world.environment.truth.len() as u64;
    world.coverage.requests = world.environment.web.requests.values().map(|&sent| u64::from(sent)).sum();
    world.coverage.refused = world.environment.refused;
    world.coverage.simulated_ms = world.now;
    Ok(())
}
