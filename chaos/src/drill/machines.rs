//! Controls the nodes of a drill, by node number. They are either local processes, with disk images and relays if the plan
//! needs them, or members of an external cluster.

mod clocks;
mod disks;
mod launch;
mod limits;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use dolomedes_tests::{
    cluster::{Cluster, TIMEOUT, node_command},
    process::{Finished, Process},
    say,
    wait::within,
};
use launch::Launch;
use limits::Injector;
pub(super) use limits::Limit;
use tokio::runtime::Handle;

use super::{
    Stop,
    disk::Disk,
    external::{ExternalCluster, Hook, Hooks, Target},
    links::{End, LinkFaults, Links},
    plan::Plan,
};

/// The Rust and C++ messages for a failed allocation, and the signal that follows. The last is for a C++ exception that
/// has reached Rust's frames.
const OUT_OF_MEMORY: [&str; 4] =
    ["Cannot allocate memory", "memory allocation of", "bad_alloc", "cannot catch foreign exceptions"];
const ABORTED: i32 = 6;
/// Part of the error with which a removed node exits.
const REMOVED: &str = "removed from the cluster";

/// The nodes of a drill and their active faults.
pub(super) struct Machines {
    pub(super) cluster: Cluster,
    /// Set for an external cluster.
    hooks: Option<Hooks>,
    launch: Launch,
    disks: Option<BTreeMap<u64, Disk>>,
    links: Option<Links>,
    /// Helper processes that inject a fault for as long as they run.
    injectors: BTreeMap<(u64, Injector), Process>,
    /// Nodes that are allowed to exit because of an injected fault.
    may_exit: BTreeSet<u64>,
    /// The data directories of removed nodes.
    gone: BTreeMap<u64, PathBuf>,
}

fn unsupported(error: impl ToString) -> Stop {
    Stop::Unavailable(error.to_string())
}

impl Machines {
    /// Starts the plan's nodes, or connects to the external cluster.
    pub(super) fn new(
        plan: &Plan,
        external: Option<&ExternalCluster>,
        runtime: &Handle,
    ) -> Result<Self, Stop> {
        let own = external.is_none();
        if own && plan.needs_old_binary() && plan.old_binary.is_none() {
            return Err(unsupported("pass `--old-binary PATH`, the `dolomedes` binary to upgrade from"));
        }
        if plan.etcd && !own {
            return Err(unsupported("a plan with `etcd` starts its own cluster; run it without `--on`"));
        }
        let mut machines = Self {
            cluster: match external {
                Some(external) => external.cluster(plan)?,
                None => Cluster::empty(plan.etcd),
            },
            hooks: external.map(Hooks::new),
            launch: Launch::new(plan),
            disks: (own && plan.breaks_disks()).then(BTreeMap::new),
            links: (own && plan.breaks_links()).then(|| Links::new(runtime.clone())),
            injectors: BTreeMap::new(),
            may_exit: BTreeSet::new(),
            gone: BTreeMap::new(),
        };
        machines.cluster.prepare = if plan.moves_clocks() {
            clocks::own(&machines.cluster.next_dir())?
        } else {
            limits::prepare_command
        };
        for _ in 0..if own { plan.nodes } else { 0 } {
            machines.join()?;
        }
        Ok(machines)
    }

    /// Whether a disk or resource fault is active, so that writes may fail.
    pub(super) fn may_fail_writes(&self) -> bool {
        !self.may_exit.is_empty()
    }

    /// Whether the cluster was started here.
    pub(super) fn are_local(&self) -> bool {
        self.hooks.is_none()
    }

    /// Starts one more node, and returns its number.
    pub(super) fn join(&mut self) -> Result<u64, Stop> {
        self.launch.store(&self.cluster.next_dir())?;
        let disk = self.disks.as_ref().map(|_| Disk::new(self.cluster.next_dir())).transpose();
        let disk = disk.map_err(unsupported)?;
        let node = match self.links.as_mut().map(Links::add).transpose().map_err(unsupported)? {
            None => self.cluster.join().id,
            Some((listen, reached)) => {
                self.cluster
                    .join_at(&["--listen", &listen.to_string(), "--advertise", &reached.to_string()])
                    .id
            }
        };
        if let (Some(disks), Some(disk)) = (&mut self.disks, disk) {
            disks.insert(node, disk);
        }
        self.update_relays();
        Ok(node)
    }

    /// Starts a worker whose advertised address drops all connections.
    pub(super) fn join_behind_nat(&mut self) -> Result<u64, Stop> {
        self.launch.store(&self.cluster.next_dir())?;
        let links = self.links.as_mut().ok_or_else(|| unsupported("this cluster has no relays"))?;
        let advertised = links.add_closed().map_err(unsupported)?.to_string();
        let node = self.cluster.join_at(&["--worker", "--advertise", &advertised]).id;
        self.update_relays();
        Ok(node)
    }

    /// Removes a node from the cluster permanently.
    pub(super) fn remove(&mut self, node: u64) -> Result<(), Stop> {
        let place = self.place(node)?;
        // Stop sending commands to it.
        let process = self.cluster.nodes[place].runs().then(|| self.cluster.take(place));
        let removed = self.cluster.nodes.remove(place);
        self.gone.insert(node, removed.dir().clone());
        let finished = self.cluster.command(&["cluster", "remove", &node.to_string()]);
        if finished.code != Some(0) {
            return Err(Stop::Broken(finished.diagnostics()));
        }
        let Some(process) = process else { return Ok(()) };
        self.stop_injectors(node);
        // A frozen node must resume to learn of its removal.
        process.signal("CONT");
        let ended = process.wait(TIMEOUT);
        match ended.code == Some(1) && ended.stderr.contains(REMOVED) {
            true => Ok(()),
            false => Err(Stop::Broken(format!(
                "node {node} did not exit as a removed node should: {}",
                ended.diagnostics()
            ))),
        }
    }

    fn place(&self, node: u64) -> Result<usize, Stop> {
        let place = self.cluster.nodes.iter().position(|found| found.id == node);
        place.ok_or_else(|| unsupported(format!("node {node} is no longer a member")))
    }

    fn dir(&self, node: u64) -> Result<PathBuf, Stop> {
        match self.gone.get(&node) {
            Some(dir) => Ok(dir.clone()),
            None => Ok(self.cluster.nodes[self.place(node)?].dir().clone()),
        }
    }

    fn process(&mut self, node: u64) -> Result<&mut Process, Stop> {
        let place = self.place(node)?;
        if !self.cluster.nodes[place].runs() {
            return Err(unsupported(format!("node {node} is not running")));
        }
        Ok(self.cluster.process(place))
    }

    /// Runs a hook and returns the node's index, or `None` for a local cluster.
    fn hook(&mut self, hook: Hook, node: u64) -> Option<Result<usize, Stop>> {
        let place = match self.place(node) {
            Ok(place) => place,
            Err(stop) => return Some(Err(stop)),
        };
        let address = self.cluster.nodes[place].address.clone();
        let ran = self.hooks.as_mut()?.run(hook, Target::Node((node, address)));
        Some(ran.map(|()| place))
    }

    /// Kills a process as `kill -9` does.
    pub(super) fn kill(&mut self, node: u64) -> Result<(), Stop> {
        if let Some(place) = self.hook(Hook::Kill, node) {
            self.cluster.set_running(place?, false);
            return Ok(());
        }
        self.stop_injectors(node);
        self.process(node)?;
        if let Ok(disk) = self.disk(node) {
            // A process blocked on a frozen disk cannot be killed.
            disk.wake();
        }
        let place = self.place(node)?;
        let finished = self.cluster.kill(place);
        match finished.signal == Some(9) || self.may_exit.remove(&node) {
            true => Ok(()),
            false => {
                Err(Stop::Broken(format!("node {node} exited unexpectedly: {}", finished.diagnostics())))
            }
        }
    }

    /// Stops a node gracefully.
    pub(super) fn stop(&mut self, node: u64) -> Result<(), Stop> {
        if let Some(place) = self.hook(Hook::Stop, node) {
            self.cluster.set_running(place?, false);
            return Ok(());
        }
        self.process(node)?;
        let place = self.place(node)?;
        let finished = self.cluster.stop(place);
        if finished.code == Some(143) { Ok(()) } else { Err(Stop::Broken(finished.diagnostics())) }
    }

    /// Restarts a stopped node.
    pub(super) fn start(&mut self, node: u64) -> Result<(), Stop> {
        if let Some(place) = self.hook(Hook::Start, node) {
            self.cluster.set_running(place?, true);
            return Ok(());
        }
        let place = self.place(node)?;
        if self.cluster.nodes[place].runs() {
            return Err(unsupported(format!("node {node} is already running")));
        }
        self.may_exit.remove(&node);
        if self.disks.is_some() {
            self.disk(node)?.repair().map_err(unsupported)?;
        }
        self.cluster.launch(place);
        // Apply existing partitions before it sends anything.
        self.update_relays();
        self.cluster.wait_until_up(place);
        self.has_own_clock(place)
    }

    /// Suspends a process.
    pub(super) fn freeze(&mut self, node: u64) -> Result<(), Stop> {
        match self.hook(Hook::Freeze, node) {
            Some(done) => done.map(drop),
            None => self.process(node).map(|process| process.signal("STOP")),
        }
    }

    /// Suspends a process and waits until it has stopped. Do this before failing its disk: ext4 can report success for an
    /// fsync that a shutdown interrupts, and the node would acknowledge a lost write, which a real power cut does not allow.
    pub(super) fn halt(&mut self, node: u64) -> Result<(), Stop> {
        self.process(node).map(|process| process.halt())
    }

    /// Resumes a process.
    pub(super) fn thaw(&mut self, node: u64) -> Result<(), Stop> {
        match self.hook(Hook::Thaw, node) {
            Some(done) => done.map(drop),
            None => self.process(node).map(|process| process.signal("CONT")),
        }
    }

    /// Stops the fault injectors of a node.
    fn stop_injectors(&mut self, node: u64) {
        self.injectors.retain(|(target, _), _| *target != node);
    }

    /// Waits for a node to exit after a disk error or a failed allocation.
    pub(super) fn ended(&mut self, node: u64) -> Result<(), Stop> {
        self.process(node)?;
        let place = self.place(node)?;
        let finished = self.cluster.take(place).wait(TIMEOUT);
        self.stop_injectors(node);
        let has_no_memory = OUT_OF_MEMORY.iter().any(|said| finished.stderr.contains(said));
        match finished.code == Some(1) || finished.signal == Some(ABORTED) && has_no_memory {
            true => Ok(()),
            false => Err(Stop::Broken(finished.diagnostics())),
        }
    }

    /// Starts a node that must exit with an error, and returns its output.
    pub(super) fn refused(&mut self, node: u64) -> Result<Finished, Stop> {
        let finished = Process::start(node_command(&self.dir(node)?)).wait(TIMEOUT);
        if finished.code == Some(1) { Ok(finished) } else { Err(Stop::Broken(finished.diagnostics())) }
    }
}

impl Machines {
    /// Undoes the faults that the plan left active.
    pub(super) fn undo_faults(&mut self) -> Result<(), Stop> {
        if let Some(hooks) = &mut self.hooks {
            for node in hooks.undo_faults()? {
                let place = self.place(node)?;
                self.cluster.set_running(place, true);
            }
            return Ok(());
        }
        if self.links.is_some() {
            self.heal()?;
        }
        self.injectors.clear();
        for (node, runs) in self.cluster.nodes.iter().map(|node| (node.id, node.runs())).collect::<Vec<_>>() {
            if self.disks.is_some() {
                self.disk(node)?.wake();
            }
            if runs { self.thaw(node)? } else { self.start(node)? }
        }
        Ok(())
    }
}

/// Drops processes first, then their disks, then their directories.
impl Drop for Machines {
    fn drop(&mut self) {
        if std::thread::panicking() {
            say(self.cluster.diagnostics());
        }
        self.injectors.clear();
        // A process blocked on a frozen disk cannot be killed.
        self.disks.iter_mut().flat_map(BTreeMap::values_mut).for_each(Disk::wake);
        self.cluster.nodes.clear();
        self.disks = None;
    }
}

/// Network faults.
impl Machines {
    fn links(&self) -> Result<&Links, Stop> {
        self.links.as_ref().ok_or_else(|| unsupported("this cluster has no relays to inject network faults"))
    }

    /// Gives the relays the current process ids.
    fn update_relays(&mut self) {
        let Some(links) = &self.links else { return };
        let mut processes = BTreeMap::new();
        for place in 0..self.cluster.nodes.len() {
            let relay = links.relay(&self.cluster.nodes[place].address);
            if let Some(relay) = relay.filter(|_| self.cluster.nodes[place].runs()) {
                processes.insert(self.cluster.process(place).id(), relay);
            }
        }
        links.change(|link_faults| link_faults.processes = processes);
    }

    pub(super) fn end(&self, node: Option<u64>) -> Result<End, Stop> {
        let Some(node) = node else { return Ok(End::Clients) };
        let address = &self.cluster.nodes[self.place(node)?].address;
        let relay = self.links()?.relay(address);
        relay.map(End::Relay).ok_or_else(|| unsupported(format!("node {node} has no relay")))
    }

    /// Blocks traffic for each (source, destination) pair. `None` stands for clients.
    pub(super) fn cut(&mut self, pairs: &[(Option<u64>, Option<u64>)]) -> Result<(), Stop> {
        if self.are_local() {
            let ends = |(from, to): &(Option<u64>, Option<u64>)| Ok((self.end(*from)?, self.end(*to)?));
            let cut: Vec<(End, End)> = pairs.iter().map(ends).collect::<Result<_, Stop>>()?;
            return self.link_faults(|link_faults| link_faults.cut.extend(cut));
        }
        for pair in pairs {
            let (Some(from), Some(to)) = *pair else { continue };
            let [from, to] = [(from, self.place(from)?), (to, self.place(to)?)]
                .map(|(node, place)| (node, self.cluster.nodes[place].address.clone()));
            if let Some(hooks) = &mut self.hooks {
                hooks.run(Hook::Cut, Target::Link(from, to))?;
            }
        }
        Ok(())
    }

    /// Changes the network faults and waits until they affect traffic, which heartbeats ensure.
    pub(super) fn link_faults(&self, change: impl FnOnce(&mut LinkFaults)) -> Result<(), Stop> {
        let links = self.links()?;
        let before = links.affected();
        links.change(change);
        let affected = within(TIMEOUT, || if links.affected() > before { Ok(()) } else { Err(()) });
        affected.map_err(|()| unsupported("the network fault affected no traffic"))
    }

    /// Corrupts one byte in each of the next `chunks` chunks and waits until they have passed.
    pub(super) fn flip(&self, chunks: u64) -> Result<(), Stop> {
        let links = self.links()?;
        let wanted = links.affected() + chunks;
        links.flip(chunks);
        let flipped = within(TIMEOUT, || {
            wanted.checked_sub(links.affected()).filter(|left| *left > 0).map_or(Ok(()), Err)
        });
        flipped.map_err(|left| {
            unsupported(format!("too little traffic: {left} of {chunks} chunks were not corrupted"))
        })
    }

    /// Ends all partitions and added latency.
    pub(super) fn heal(&mut self) -> Result<(), Stop> {
        match &mut self.hooks {
            Some(hooks) => hooks.heal(),
            None => {
                self.links()?.change(|link_faults| {
                    link_faults.cut.clear();
                    link_faults.delay = Duration::ZERO;
                });
                Ok(())
            }
        }
    }
}
