//! What a process is given: processor, memory, descriptors, and the truth about its syncs.

use std::{path::Path, process::Command};

use dolomedes_tests::{cluster::PATIENCE, process::Process, wait::eventually};

use super::{Machines, Stop, not_here};

/// Lets a process run for 5 ms of 100. It ends with the process.
const STARVE: &str = "while kill -STOP $0; do sleep 0.095; kill -CONT $0; sleep 0.005; done 2>/dev/null";
/// What a node says at the level `info` once it has taken a snapshot in, and where.
const SNAPSHOT: &str = "goes on behind a snapshot";
const SAID_BY: &str = "dolomedes_raft::group::state=info";
/// Bytes that a process may still take when it is to get no more memory: it is to fail at its work, not at once.
const LAST_MEMORY: u64 = 16 << 20;

/// What goes on being done to a node by a program of ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Torment {
    Starving,
    FailingSyncs,
}

/// What there can be no more of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::drill) enum Limit {
    Descriptors,
    Memory,
}

/// Applies a node's launch settings, and has it log what drills wait for.
pub(super) fn told(command: &mut Command, dir: &Path) {
    super::launch::apply(command, dir);
    let log = std::env::var("DOLOMEDES_LOG").unwrap_or_else(|_| "error,openraft=off".to_owned());
    command.env("DOLOMEDES_LOG", format!("{log},{SAID_BY}"));
}

impl Machines {
    /// Waits until a node has gone on behind a snapshot since it was started.
    pub(in crate::drill) fn goes_on_behind_snapshot(&mut self, node: u64) -> Result<(), Stop> {
        let process = self.process(node)?;
        eventually("the node is sent a snapshot", PATIENCE, || {
            let said = process.stderr();
            if said.contains(SNAPSHOT) { Ok(()) } else { Err(said) }
        });
        Ok(())
    }

    /// Leaves a node a twentieth of a processor.
    pub(in crate::drill) fn starve(&mut self, node: u64) -> Result<(), Stop> {
        let mut command = Command::new("sh");
        command.args(["-c", STARVE, &self.process(node)?.id().to_string()]);
        self.tormentors.insert((node, Torment::Starving), Process::start(command));
        Ok(())
    }

    /// Gives it all of it again.
    pub(in crate::drill) fn feed(&mut self, node: u64) -> Result<(), Stop> {
        drop(self.tormentors.remove(&(node, Torment::Starving)));
        self.thaw(node)
    }

    /// Lets a process have no more of something.
    pub(in crate::drill) fn limit(&mut self, node: u64, what: Limit) -> Result<(), Stop> {
        let process = self.process(node)?;
        let limit = match what {
            Limit::Descriptors => "--nofile=10:".to_owned(),
            Limit::Memory => {
                let has = process.address_space().ok_or_else(|| not_here("its memory is not known"))?;
                format!("--as={}:", has + LAST_MEMORY)
            }
        };
        let done = Command::new("prlimit").args([&limit, "--pid", &process.id().to_string()]).output();
        let done = done.map_err(|error| not_here(format!("prlimit: {error}")))?;
        self.excused.insert(node);
        match done.status.success() {
            true => Ok(()),
            false => Err(not_here(String::from_utf8_lossy(&done.stderr).trim())),
        }
    }

    /// Lets each sync of a node's data fail, though all else succeeds.
    pub(in crate::drill) fn fail_syncs(&mut self, node: u64) -> Result<(), Stop> {
        let process = self.process(node)?.id().to_string();
        let mut command = Command::new("strace");
        if let Err(error) = Command::new("strace").arg("-V").output() {
            return Err(not_here(format!("strace, which makes syncs fail: {error} (`apt install strace`)")));
        }
        command.args(["-f", "-o", "/dev/null", "-e", "trace=fsync,fdatasync"]);
        command.args(["-e", "inject=fsync,fdatasync:error=EIO", "-p", &process]);
        let mut tracer = Process::start(command);
        eventually("strace is there", PATIENCE, || match tracer.stderr() {
            said if said.contains("attached") || !tracer.is_running() => Ok(()),
            said => Err(said),
        });
        let said = tracer.stderr();
        self.excused.insert(node);
        self.tormentors.insert((node, Torment::FailingSyncs), tracer);
        if said.contains("attached") { Ok(()) } else { Err(not_here(said)) }
    }
}
