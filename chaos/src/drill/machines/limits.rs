//! Resource faults: CPU throttling, memory and descriptor limits, and fsync errors.

use std::{path::Path, process::Command};

use dolomedes_tests::{cluster::TIMEOUT, process::Process, wait::eventually};

use super::{Machines, Stop, unsupported};

/// Lets a process run for 5 ms in every 100, until it exits.
const STARVE: &str = "while kill -STOP $0; do sleep 0.095; kill -CONT $0; sleep 0.005; done 2>/dev/null";
/// The log message for an installed snapshot, and the filter that enables it.
const SNAPSHOT: &str = "installed a snapshot";
const SNAPSHOT_FILTER: &str = "dolomedes_raft::group::state=info";
/// Headroom under a memory limit, so that the node fails under load instead of at once.
const MEMORY_HEADROOM: u64 = 16 << 20;

/// A helper process that injects a fault continuously.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Injector {
    Starving,
    FailingSyncs,
}

/// A resource to exhaust.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::drill) enum Limit {
    Descriptors,
    Memory,
}

/// Applies a node's launch settings, and has it log what drills wait for.
pub(super) fn prepare_command(command: &mut Command, dir: &Path) {
    super::launch::apply(command, dir);
    let log = std::env::var("DOLOMEDES_LOG").unwrap_or_else(|_| "error,openraft=off".to_owned());
    command.env("DOLOMEDES_LOG", format!("{log},{SNAPSHOT_FILTER}"));
}

impl Machines {
    /// Waits until a node has installed a snapshot since it started.
    pub(in crate::drill) fn wait_for_snapshot(&mut self, node: u64) -> Result<(), Stop> {
        let process = self.process(node)?;
        eventually("the node is sent a snapshot", TIMEOUT, || {
            let said = process.stderr();
            if said.contains(SNAPSHOT) { Ok(()) } else { Err(said) }
        });
        Ok(())
    }

    /// Throttles a node to 5% of its CPU time.
    pub(in crate::drill) fn starve(&mut self, node: u64) -> Result<(), Stop> {
        let mut command = Command::new("sh");
        command.args(["-c", STARVE, &self.process(node)?.id().to_string()]);
        self.injectors.insert((node, Injector::Starving), Process::start(command));
        Ok(())
    }

    /// Ends the throttling.
    pub(in crate::drill) fn feed(&mut self, node: u64) -> Result<(), Stop> {
        drop(self.injectors.remove(&(node, Injector::Starving)));
        self.thaw(node)
    }

    /// Lowers a resource limit of a running node.
    pub(in crate::drill) fn limit(&mut self, node: u64, what: Limit) -> Result<(), Stop> {
        let process = self.process(node)?;
        let limit = match what {
            Limit::Descriptors => "--nofile=10:".to_owned(),
            Limit::Memory => {
                let has = process
                    .address_space()
                    .ok_or_else(|| unsupported("cannot read the node's memory use"))?;
                format!("--as={}:", has + MEMORY_HEADROOM)
            }
        };
        let done = Command::new("prlimit").args([&limit, "--pid", &process.id().to_string()]).output();
        let done = done.map_err(|error| unsupported(format!("prlimit: {error}")))?;
        self.may_exit.insert(node);
        match done.status.success() {
            true => Ok(()),
            false => Err(unsupported(String::from_utf8_lossy(&done.stderr).trim())),
        }
    }

    /// Makes every fsync and fdatasync of a node fail.
    pub(in crate::drill) fn fail_syncs(&mut self, node: u64) -> Result<(), Stop> {
        let process = self.process(node)?.id().to_string();
        let mut command = Command::new("strace");
        if let Err(error) = Command::new("strace").arg("-V").output() {
            return Err(unsupported(format!(
                "cannot run `strace`, which fsync faults need: {error} (`apt install strace`)"
            )));
        }
        command.args(["-f", "-o", "/dev/null", "-e", "trace=fsync,fdatasync"]);
        command.args(["-e", "inject=fsync,fdatasync:error=EIO", "-p", &process]);
        let mut tracer = Process::start(command);
        eventually("strace attaches", TIMEOUT, || match tracer.stderr() {
            said if said.contains("attached") || !tracer.is_running() => Ok(()),
            said => Err(said),
        });
        let said = tracer.stderr();
        self.may_exit.insert(node);
        self.injectors.insert((node, Injector::FailingSyncs), tracer);
        if said.contains("attached") { Ok(()) } else { Err(unsupported(said)) }
    }
}
