//! Drills inject the faults of a [`Plan`] into a cluster of real processes under load, then check the promises in
//! `docs/guarantees.md`.
//!
//! The verdict is `kept`, `broken` or `unknown`. A fault that could not be injected gives `unknown`, since the run proves
//! nothing.

mod broad;
mod chart;
mod crawl;
mod disk;
mod external;
mod leaders;
mod links;
mod load;
mod machines;
mod neighbour;
mod page;
mod plan;
mod report;
mod rig;
mod sink;
mod steps;
mod totals;
mod upgrade;
mod wide_area;

use std::{
    os::unix::process::CommandExt as _,
    panic::{AssertUnwindSafe, catch_unwind},
    process::Command,
};

use dolomedes_tests::{
    say,
    wait::{is_interrupted, pause},
};
pub use external::{ExternalCluster, read as read_cluster};
pub use plan::{Plan, plans, read as read_plan};
pub use report::{Report, Verdict};
use rig::{Rig, Timeline};
pub use totals::Totals;

use crate::invariant::text_of_panic;

/// Set once the process runs in a private mount namespace.
const MOUNTS: &str = "DOLOMEDES_CHAOS_MOUNTS";

/// Why a drill ended early.
#[derive(Debug)]
enum Stop {
    /// A step is not possible on this machine or cluster. The verdict is `unknown`.
    Unavailable(String),
    /// The cluster misbehaved. The verdict is `broken`.
    Broken(String),
}

impl Plan {
    /// Runs the plan `rounds` times, against `on` or a new local cluster.
    pub fn run(&self, rounds: u32, seed: u64, on: Option<&ExternalCluster>) -> Report {
        let on = on.or(self.on.as_ref());
        match caught(|| Rig::start(self, seed, on)) {
            Ok(mut rig) => {
                let ended = caught(|| {
                    pause(rig::QUIET);
                    (0..rounds).try_for_each(|_| rig.follow(&self.steps))?;
                    rig.finish()
                });
                let timeline = rig.timeline();
                if ended.is_err() {
                    rig.give_up();
                }
                Report::new(self, rounds, ended, timeline)
            }
            // No fault was injected yet, so the failure says nothing about recovery.
            Err(Stop::Broken(text)) if on.is_some() => {
                Report::new(self, rounds, Err(Stop::Unavailable(text)), Timeline::default())
            }
            Err(stop) => Report::new(self, rounds, Err(stop), Timeline::default()),
        }
    }
}

/// Turns a panic, which is how the test kit reports an unmet expectation, into a violation.
fn caught<T>(work: impl FnOnce() -> Result<T, Stop>) -> Result<T, Stop> {
    let ended = catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|panic| Err(Stop::Broken(text_of_panic(&*panic))));
    match ended {
        Err(_) if is_interrupted() => Err(Stop::Unavailable("interrupted".to_owned())),
        ended => ended,
    }
}

/// Re-executes this process in a private mount namespace if a plan needs disk images, so that mounts never outlive it.
/// Returns if no plan needs them or the namespace cannot be created.
pub fn own_mounts(plans: &[Plan], on: Option<&ExternalCluster>) {
    let needed = on.is_none() && plans.iter().any(|plan| plan.on.is_none() && plan.breaks_disks());
    if !needed || std::env::var_os(MOUNTS).is_some() {
        return;
    }
    let able =
        Command::new("unshare").args(["--mount", "true"]).output().is_ok_and(|out| out.status.success());
    if let (true, Ok(program)) = (able, std::env::current_exe()) {
        let mut again = Command::new("unshare");
        again.arg("--mount").arg(program).args(std::env::args_os().skip(1)).env(MOUNTS, "1");
        let error = again.exec();
        say(format_args!("dolomedes-chaos: cannot run `unshare`: {error}"));
    }
}
