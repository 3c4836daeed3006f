//! Saturates the machine with other processes. Consensus has the same priority as they have, so no leader may be lost.

use std::{collections::BTreeMap, process::Command, time::Duration};

use dolomedes_tests::{
    cluster::TIMEOUT,
    process::Process,
    wait::{eventually, pause},
};

use super::{
    Stop,
    rig::{EventKind, Rig},
};

const LOOPS_PER_CORE: usize = 2;
/// It ends with the drill, even if that is killed.
const BUSY_LOOP: &str = "while kill -0 $PPID; do :; done 2>/dev/null";
/// How long the terms must stay the same before the loops start. A new cluster spreads its leaders, which also takes new terms.
const SETTLE_TIME: Duration = Duration::from_secs(3);

impl Rig {
    pub(super) fn busy_neighbour(&mut self, time: Duration) -> Result<(), Stop> {
        let before = self.settled_terms();
        let count = LOOPS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from);
        self.note(EventKind::Fault, format!("{count} busy loops start"));
        let mut loops = Vec::new();
        for _ in 0..count {
            let mut command = Command::new("sh");
            command.args(["-c", BUSY_LOOP]);
            loops.push(Process::start(command));
        }
        pause(time);
        if !loops.iter_mut().all(Process::is_running) {
            return Err(Stop::Unavailable("a busy loop ended early".to_owned()));
        }
        drop(loops);
        self.note(EventKind::Healed, "the busy loops end");
        self.expect_terms(&before)
    }

    pub(super) fn settled_terms(&self) -> BTreeMap<u64, u64> {
        eventually("the leaders settle", TIMEOUT, || {
            let earlier = self.terms();
            pause(SETTLE_TIME);
            let later = self.terms();
            if earlier == later { Ok(later) } else { Err(later) }
        })
    }

    pub(super) fn expect_terms(&self, before: &BTreeMap<u64, u64>) -> Result<(), Stop> {
        let after = self.terms();
        if after != *before {
            return Err(Stop::Broken(format!(
                "the groups held elections: their terms went from {before:?} to {after:?}"
            )));
        }
        Ok(())
    }

    /// The term of each group.
    fn terms(&self) -> BTreeMap<u64, u64> {
        eventually("the cluster answers", TIMEOUT, || {
            let status = self.machines.cluster.status()?;
            let mut terms = BTreeMap::new();
            for group in status["groups"].as_array().into_iter().flatten() {
                terms.extend(group["group"].as_u64().zip(group["term"].as_u64()));
            }
            if terms.is_empty() { Err(format!("{status:#}")) } else { Ok(terms) }
        })
    }
}
