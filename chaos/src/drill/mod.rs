//! Drills: a cluster of real processes is put under load, broken, mended, and asked whether it kept its promises. What is done to
//! it stands in a [`Plan`].
//!
//! A verdict is `kept`, `broken`, or `unknown` where a fault could not be made here: what did not happen proves nothing.

mod broad;
mod crawl;
mod disk;
mod elsewhere;
mod leaders;
mod links;
mod load;
mod machines;
mod page;
mod plan;
mod report;
mod rig;
mod steps;
mod totals;
mod upgrade;

use std::{
    os::unix::process::CommandExt as _,
    panic::{AssertUnwindSafe, catch_unwind},
    process::Command,
};

use dolomedes_tests::{
    say,
    wait::{is_interrupted, pause},
};

pub use elsewhere::{Elsewhere, read as read_cluster};
pub use plan::{Plan, plans, read as read_plan};
pub use report::{Report, Verdict};
use rig::{Rig, Timeline};

use crate::invariant::text_of_panic;
pub use totals::Totals;

/// Set in the process that has mounts of its own.
const MOUNTS: &str = "DOLOMEDES_CHAOS_MOUNTS";

/// Why a drill ended before its end.
#[derive(Debug)]
enum Stop {
    /// Something cannot be done here, or to this cluster.
    NotHere(String),
    /// The cluster did not do what it has to.
    Broken(String),
}

impl Plan {
    /// Goes through the plan `rounds` times, on a cluster that is started for it or on that one.
    pub fn run(&self, rounds: u32, seed: u64, on: Option<&Elsewhere>) -> Report {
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
            // Nothing was done to it yet.
            Err(Stop::Broken(text)) if on.is_some() => {
                Report::new(self, rounds, Err(Stop::NotHere(text)), Timeline::default())
            }
            Err(stop) => Report::new(self, rounds, Err(stop), Timeline::default()),
        }
    }
}

/// The test kit says by a panic what did not come about; here that is a finding.
fn caught<T>(work: impl FnOnce() -> Result<T, Stop>) -> Result<T, Stop> {
    let ended = catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|panic| Err(Stop::Broken(text_of_panic(&*panic))));
    match ended {
        Err(_) if is_interrupted() => Err(Stop::NotHere("interrupted".to_owned())),
        ended => ended,
    }
}

/// Begins this process anew with mounts of its own, which end with it however it ends, if one of the plans needs disks for a cluster
/// that is started here. Returns if none does, or if that is not possible here.
pub fn own_mounts(plans: &[Plan], on: Option<&Elsewhere>) {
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
