//! The state that survives a restart of the crawler: time, disk, web, invariants and trace.

use dolomedes_raft::{
    command::{Entry, Reply},
    stamp::Stamps,
};
use fastrand::Rng;

use super::{Coverage, Sabotage, Stop, disk::Disk, log, plan::Plan};
use crate::{
    crawler::{Context, Environment, Web},
    invariant::{
        Checks,
        politeness::{Moment, Politeness},
    },
};

/// The wall-clock time at which a simulation starts: a day in 2027.
const EPOCH_MS: u64 = 1_800_000_000_000;
/// The longest outage.
const MAX_OUTAGE_MS: u64 = 20_000;
/// The longest time that a sync of the crawler's files takes.
const SYNC_FILES_MS: u64 = 8;
/// The largest forward clock jump during an outage.
const FORWARD_MS: u64 = 2 * 3_600_000;
/// The largest backward clock jump during an outage.
const BACKWARD_MS: u64 = 48 * 3_600_000;

/// The state of one crawl simulation.
pub(super) struct World {
    /// True time in milliseconds.
    pub(super) now: u64,
    /// The time on the node's clock at true time 0.
    clock_base: u64,
    /// The source of entry timestamps in this run.
    stamps: Stamps,
    /// Which run of the crawler this is.
    pub(super) run: u32,
    pub(super) plan: Plan,
    pub(super) disk: Disk,
    pub(super) environment: Environment,
    pub(super) checks: Checks,
    pub(super) coverage: Coverage,
    /// Whether the crawler of this run is still opening its data directory.
    pub(super) opening: bool,
}

impl World {
    pub(super) fn new(seed: u64, sabotage: Sabotage) -> Self {
        let mut rng = Rng::with_seed(seed);
        let web = Web::new(rng.fork(), 1_000);
        let plan = Plan::new(rng.fork());
        // Leases expire while the disk is stalled.
        let per_host = if plan.stalls { u32::MAX } else { plan.per_host };
        let politeness = Politeness::new(plan.delay_ms, per_host, plan.per_host);
        let mut stamps = Stamps::default();
        stamps.begin(0, EPOCH_MS, false);
        let mut world = Self {
            now: 0,
            clock_base: EPOCH_MS,
            stamps,
            run: 0,
            disk: Disk::default(),
            environment: Environment::new(rng, sabotage, web, politeness),
            plan,
            checks: Checks::default(),
            coverage: Coverage::default(),
            opening: true,
        };
        world.trace(&format!("seed {seed}: {:?}", world.plan));
        world
    }

    /// The crawler's current context.
    pub(super) fn context(&mut self) -> Context<'_> {
        Context {
            at: self.moment(),
            now: self.clock(),
            files: &mut self.disk.files,
            sync_ms: SYNC_FILES_MS,
            environment: &mut self.environment,
        }
    }

    /// The time on the node's clock.
    pub(super) fn clock(&self) -> u64 {
        self.clock_base + self.now
    }

    /// The timestamp for an entry that is proposed now.
    pub(super) fn stamp(&self) -> u64 {
        let mut stamps = self.stamps;
        stamps.stamp(self.clock())
    }

    /// The node leads its group, and everything that was acknowledged is applied.
    pub(super) fn begin_stamps(&mut self) -> Result<(), Stop> {
        self.stamps = Stamps::default();
        self.stamps.begin(log::state(&self.disk).log_time()?, self.clock(), false);
        Ok(())
    }

    /// The true time at which the node's clock shows `clock_ms`.
    pub(super) fn true_time(&self, clock_ms: u64) -> u64 {
        clock_ms.saturating_sub(self.clock_base)
    }

    pub(super) fn moment(&self) -> Moment {
        Moment { true_ms: self.now, clock_ms: self.clock(), run: self.run }
    }

    pub(super) fn trace(&mut self, what: &str) {
        self.environment.trace.push((self.moment(), what.to_owned()));
    }

    pub(super) fn begin_run(&mut self) {
        self.run += 1;
        self.opening = true;
        self.trace("starts");
    }

    /// Cuts the power and advances time to the end of the outage.
    pub(super) fn crash(&mut self) {
        let lost = self.disk.crash(&mut self.environment.rng);
        self.environment.politeness.cut();
        self.coverage.cuts_in_opening += u64::from(self.opening);
        self.coverage.lost.writes += lost.writes;
        self.coverage.lost.spooled += lost.spooled;
        self.coverage.lost.delivered += lost.delivered;
        self.trace(&format!("power cut: {lost:?}"));
        self.now += self.environment.rng.u64(1..=MAX_OUTAGE_MS);
        let jump = match self.environment.rng.u8(..8) {
            0 => {
                let forward = self.environment.rng.u64(1..=FORWARD_MS);
                self.clock_base += forward;
                format!("{forward} ms forward")
            }
            1 => {
                let backward = self.environment.rng.u64(1..=BACKWARD_MS);
                self.clock_base -= backward;
                format!("{backward} ms backward")
            }
            _ => return,
        };
        self.coverage.clock_jumps += 1;
        self.trace(&format!("the clock was set {jump}"));
    }

    /// An entry was applied.
    pub(super) fn applied(&mut self, index: u64, entry: &Entry, replies: &[Reply]) -> Result<(), Stop> {
        let queues = log::state(&self.disk).queues()?;
        let kinds: Vec<String> = entry
            .commands
            .iter()
            .map(|command| {
                let text = format!("{command:?}");
                text.split([' ', '{']).next().unwrap_or_default().to_owned()
            })
            .collect();
        self.trace(&format!("entry {index}: {}", kinds.join(", ")));
        if self.checks.applied(index, entry, replies, &queues)? {
            for (command, reply) in entry.commands.iter().zip(replies) {
                self.environment.politeness.applied(command, reply);
            }
        }
        Ok(())
    }

    pub(super) fn end(self) -> (Vec<String>, Coverage) {
        let line = |(at, what): (Moment, String)| format!("{:>9} run {} {what}", at.true_ms, at.run);
        (self.environment.trace.into_iter().map(line).collect(), self.coverage)
    }
}
