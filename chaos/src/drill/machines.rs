//! The nodes of a drill and what can be done to them: processes on this machine, each perhaps on a disk of its own and behind a
//! relay, or somebody's own cluster. Nodes are known by their numbers.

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
    cluster::{Cluster, PATIENCE, node_command},
    process::{Finished, Process},
    say,
    wait::within,
};
use launch::Launch;
pub(super) use limits::Limit;
use limits::Torment;
use tokio::runtime::Handle;

use super::{
    Stop,
    disk::Disk,
    elsewhere::{Elsewhere, Hook, Hooks, Target},
    links::{End, Links, Trouble},
    plan::Plan,
};

/// What a process says that ends because it gets no memory, in Rust or in C++, and the signal by which it ends.
const OUT_OF_MEMORY: [&str; 2] = ["memory allocation of", "bad_alloc"];
const ABORTED: i32 = 6;
/// What a node says that ends because it was removed.
const REMOVED: &str = "removed from the cluster";

/// See the module.
pub(super) struct Machines {
    pub(super) cluster: Cluster,
    /// If the cluster was not started here.
    hooks: Option<Hooks>,
    launch: Launch,
    disks: Option<BTreeMap<u64, Disk>>,
    links: Option<Links>,
    /// Programs that do something to a node for as long as they run.
    tormentors: BTreeMap<(u64, Torment), Process>,
    /// Nodes that may end by themselves, for what was done to them.
    excused: BTreeSet<u64>,
    /// Where nodes had their data that were removed.
    gone: BTreeMap<u64, PathBuf>,
}

fn not_here(error: impl ToString) -> Stop {
    Stop::NotHere(error.to_string())
}

impl Machines {
    /// Starts as many nodes as the plan wants, or finds those that are there.
    pub(super) fn new(plan: &Plan, elsewhere: Option<&Elsewhere>, runtime: &Handle) -> Result<Self, Stop> {
        let own = elsewhere.is_none();
        if own && plan.needs_old_binary() && plan.old_binary.is_none() {
            return Err(not_here("pass `--old-binary PATH`, the `dolomedes` binary to upgrade from"));
        }
        let mut machines = Self {
            cluster: match elsewhere {
                Some(elsewhere) => elsewhere.cluster(plan)?,
                None => Cluster::empty(false),
            },
            hooks: elsewhere.map(Hooks::new),
            launch: Launch::new(plan),
            disks: (own && plan.breaks_disks()).then(BTreeMap::new),
            links: (own && plan.breaks_links()).then(|| Links::new(runtime.clone())),
            tormentors: BTreeMap::new(),
            excused: BTreeSet::new(),
            gone: BTreeMap::new(),
        };
        machines.cluster.prepare =
            if plan.moves_clocks() { clocks::own(&machines.cluster.next_dir())? } else { limits::told };
        for _ in 0..if own { plan.nodes } else { 0 } {
            machines.join()?;
        }
        Ok(machines)
    }

    /// Whether somebody may fail to write for what was done to the disks.
    pub(super) fn are_hurt(&self) -> bool {
        !self.excused.is_empty()
    }

    /// Whether the cluster was started here.
    pub(super) fn are_own(&self) -> bool {
        self.hooks.is_none()
    }

    /// Starts one more node, and returns its number.
    pub(super) fn join(&mut self) -> Result<u64, Stop> {
        self.launch.store(&self.cluster.next_dir())?;
        let disk = self.disks.as_ref().map(|_| Disk::new(self.cluster.next_dir())).transpose();
        let disk = disk.map_err(not_here)?;
        let node = match self.links.as_mut().map(Links::add).transpose().map_err(not_here)? {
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
        self.tell_links();
        Ok(node)
    }

    /// Removes a node from the cluster for good.
    pub(super) fn remove(&mut self, node: u64) -> Result<(), Stop> {
        let place = self.place(node)?;
        // It is not to be asked any more.
        let process = self.cluster.nodes[place].runs().then(|| self.cluster.take(place));
        let removed = self.cluster.nodes.remove(place);
        self.gone.insert(node, removed.dir().clone());
        let finished = self.cluster.command(&["cluster", "remove", &node.to_string()]);
        if finished.code != Some(0) {
            return Err(Stop::Broken(finished.story()));
        }
        let Some(process) = process else { return Ok(()) };
        self.leave_alone(node);
        // If it stood still, it hears of it now.
        process.signal("CONT");
        let ended = process.wait(PATIENCE);
        match ended.code == Some(1) && ended.stderr.contains(REMOVED) {
            true => Ok(()),
            false => Err(Stop::Broken(format!("node {node} was removed, and ended so: {}", ended.story()))),
        }
    }

    fn place(&self, node: u64) -> Result<usize, Stop> {
        let place = self.cluster.nodes.iter().position(|found| found.id == node);
        place.ok_or_else(|| not_here(format!("node {node} is not there any more")))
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
            return Err(not_here(format!("node {node} does not run")));
        }
        Ok(self.cluster.process(place))
    }

    /// Has the command run that the owner of the cluster gave; `None` if the cluster was started here.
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
        self.leave_alone(node);
        self.process(node)?;
        if let Ok(disk) = self.disk(node) {
            // Whoever waits for its disk does not die.
            disk.wake();
        }
        let place = self.place(node)?;
        let finished = self.cluster.kill(place);
        match finished.signal == Some(9) || self.excused.remove(&node) {
            true => Ok(()),
            false => Err(Stop::Broken(format!("node {node} had ended by itself: {}", finished.story()))),
        }
    }

    /// Stops a node in good order.
    pub(super) fn stop(&mut self, node: u64) -> Result<(), Stop> {
        if let Some(place) = self.hook(Hook::Stop, node) {
            self.cluster.set_running(place?, false);
            return Ok(());
        }
        self.process(node)?;
        let place = self.place(node)?;
        let finished = self.cluster.stop(place);
        if finished.code == Some(143) { Ok(()) } else { Err(Stop::Broken(finished.story())) }
    }

    /// Starts a node again that is down.
    pub(super) fn start(&mut self, node: u64) -> Result<(), Stop> {
        if let Some(place) = self.hook(Hook::Start, node) {
            self.cluster.set_running(place?, true);
            return Ok(());
        }
        let place = self.place(node)?;
        if self.cluster.nodes[place].runs() {
            return Err(not_here(format!("node {node} runs already")));
        }
        self.excused.remove(&node);
        if self.disks.is_some() {
            self.disk(node)?.mend().map_err(not_here)?;
        }
        self.cluster.launch(place);
        // Ways that are cut are so from its first word on.
        self.tell_links();
        self.cluster.wait_until_up(place);
        self.has_own_clock(place)
    }

    /// Lets a process stand still.
    pub(super) fn freeze(&mut self, node: u64) -> Result<(), Stop> {
        match self.hook(Hook::Freeze, node) {
            Some(done) => done.map(drop),
            None => self.process(node).map(|process| process.signal("STOP")),
        }
    }

    /// Lets a process stand still, and waits until it does: of a disk that is shut down under a sync, ext4 may say that it is done.
    pub(super) fn halt(&mut self, node: u64) -> Result<(), Stop> {
        self.process(node).map(|process| process.halt())
    }

    /// Lets it go on.
    pub(super) fn thaw(&mut self, node: u64) -> Result<(), Stop> {
        match self.hook(Hook::Thaw, node) {
            Some(done) => done.map(drop),
            None => self.process(node).map(|process| process.signal("CONT")),
        }
    }

    /// Ends what goes on being done to a node.
    fn leave_alone(&mut self, node: u64) {
        self.tormentors.retain(|(tormented, _), _| *tormented != node);
    }

    /// Waits until a node has ended by itself, as one does whose disk fails, or that gets no memory.
    pub(super) fn ended(&mut self, node: u64) -> Result<(), Stop> {
        self.process(node)?;
        let place = self.place(node)?;
        let finished = self.cluster.take(place).wait(PATIENCE);
        self.leave_alone(node);
        let has_no_memory = OUT_OF_MEMORY.iter().any(|said| finished.stderr.contains(said));
        match finished.code == Some(1) || finished.signal == Some(ABORTED) && has_no_memory {
            true => Ok(()),
            false => Err(Stop::Broken(finished.story())),
        }
    }

    /// Starts a node that has to refuse, or to stop soon, and returns what it says.
    pub(super) fn refused(&mut self, node: u64) -> Result<Finished, Stop> {
        let finished = Process::start(node_command(&self.dir(node)?)).wait(PATIENCE);
        if finished.code == Some(1) { Ok(finished) } else { Err(Stop::Broken(finished.story())) }
    }
}

impl Machines {
    /// Makes good what is still broken, as far as a plan could do it.
    pub(super) fn make_good(&mut self) -> Result<(), Stop> {
        if let Some(hooks) = &mut self.hooks {
            for node in hooks.make_good()? {
                let place = self.place(node)?;
                self.cluster.set_running(place, true);
            }
            return Ok(());
        }
        if self.links.is_some() {
            self.heal()?;
        }
        self.tormentors.clear();
        for (node, runs) in self.cluster.nodes.iter().map(|node| (node.id, node.runs())).collect::<Vec<_>>() {
            if self.disks.is_some() {
                self.disk(node)?.wake();
            }
            if runs { self.thaw(node)? } else { self.start(node)? }
        }
        Ok(())
    }
}

/// Processes go first, then what they stand on, then their directories.
impl Drop for Machines {
    fn drop(&mut self) {
        if std::thread::panicking() {
            say(self.cluster.stories());
        }
        self.tormentors.clear();
        // Whoever waits for its disk does not die.
        self.disks.iter_mut().flat_map(BTreeMap::values_mut).for_each(Disk::wake);
        self.cluster.nodes.clear();
        self.disks = None;
    }
}

/// What lies between them.
impl Machines {
    fn links(&self) -> Result<&Links, Stop> {
        self.links.as_ref().ok_or_else(|| not_here("the ways between these nodes cannot be broken"))
    }

    /// A node that is started again is another process.
    fn tell_links(&mut self) {
        let Some(links) = &self.links else { return };
        let mut processes = BTreeMap::new();
        for place in 0..self.cluster.nodes.len() {
            let relay = links.relay(&self.cluster.nodes[place].address);
            if let Some(relay) = relay.filter(|_| self.cluster.nodes[place].runs()) {
                processes.insert(self.cluster.process(place).id(), relay);
            }
        }
        links.change(|trouble| trouble.processes = processes);
    }

    fn end(&self, node: Option<u64>) -> Result<End, Stop> {
        let Some(node) = node else { return Ok(End::Clients) };
        let address = &self.cluster.nodes[self.place(node)?].address;
        let relay = self.links()?.relay(address);
        relay.map(End::Relay).ok_or_else(|| not_here(format!("node {node} has no relay")))
    }

    /// Lets nothing pass from the first to the second of each pair any more, in which `None` stands for clients.
    pub(super) fn cut(&mut self, ways: &[(Option<u64>, Option<u64>)]) -> Result<(), Stop> {
        if self.are_own() {
            let ends = |(from, to): &(Option<u64>, Option<u64>)| Ok((self.end(*from)?, self.end(*to)?));
            let cut: Vec<(End, End)> = ways.iter().map(ends).collect::<Result<_, Stop>>()?;
            return self.trouble(|trouble| trouble.cut.extend(cut));
        }
        for way in ways {
            let (Some(from), Some(to)) = *way else { continue };
            let [from, to] = [(from, self.place(from)?), (to, self.place(to)?)]
                .map(|(node, place)| (node, self.cluster.nodes[place].address.clone()));
            if let Some(hooks) = &mut self.hooks {
                hooks.run(Hook::Cut, Target::Way(from, to))?;
            }
        }
        Ok(())
    }

    /// Changes what is wrong with the ways, and waits until it is felt: nodes say something all the time.
    pub(super) fn trouble(&self, change: impl FnOnce(&mut Trouble)) -> Result<(), Stop> {
        let links = self.links()?;
        let before = links.felt();
        links.change(change);
        let felt = within(PATIENCE, || if links.felt() > before { Ok(()) } else { Err(()) });
        felt.map_err(|()| not_here("nothing wanted to pass where something was to go wrong"))
    }

    /// Changes a byte in each of the next pieces, and waits until that is done.
    pub(super) fn flip(&self, pieces: u64) -> Result<(), Stop> {
        let links = self.links()?;
        let wanted = links.felt() + pieces;
        links.flip(pieces);
        let flipped = within(PATIENCE, || {
            wanted.checked_sub(links.felt()).filter(|left| *left > 0).map_or(Ok(()), Err)
        });
        flipped.map_err(|left| not_here(format!("{left} of {pieces} pieces did not come to be changed")))
    }

    /// Makes all ways whole again.
    pub(super) fn heal(&mut self) -> Result<(), Stop> {
        match &mut self.hooks {
            Some(hooks) => hooks.heal(),
            None => {
                self.links()?.change(|trouble| {
                    trouble.cut.clear();
                    trouble.delay = Duration::ZERO;
                });
                Ok(())
            }
        }
    }
}
