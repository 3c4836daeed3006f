//! The nodes of a simulated cluster with their disks and clocks, and the operations that start and crash them.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use dolomedes_netproto::peer::memory::Net;
use dolomedes_raft::group::{Group, GroupHandler, GroupMetrics, GroupOptions, GroupStart};
use dolomedes_storage::{
    engine::Engine,
    log::LogSync,
    memory::{Fault, MemoryEngine},
    watermark::Watermark,
};
use fastrand::Rng;
use parking_lot::Mutex;
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep},
};

use super::{
    CRAWL_GROUP, Coverage, Layout, Sabotage, ShardBug, SimResult, checks,
    crash_points::CrashPoints,
    placement::{self, Controller},
    votes::CheckedVotes,
};
use crate::{
    crawler::Files,
    history::Micros,
    invariant::{Violation, violation},
    shrink::Faults,
};

/// The sync latency of a healthy disk.
pub(super) const SYNC_LATENCY: Duration = Duration::from_millis(2);
/// The one-way latency of a healthy link.
pub(super) const LINK_LATENCY: Duration = Duration::from_millis(1);
/// Time allowed for recovery once all faults are healed.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
/// How often node metrics are polled.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The maximum clock drift in parts per million, which is NTP's maximum correction.
const DRIFT: i64 = 500;
/// The true time at the start, in Unix milliseconds.
const DATE: i64 = 1_700_000_000_000;

/// What a disk holds.
#[derive(Default)]
pub(super) struct DiskContents {
    /// Whether a node has run on it, and has left its watermark in a real file.
    is_used: bool,
    engine: MemoryEngine,
    /// The crawler's spool and sink, by the group of their URLs.
    files: BTreeMap<u32, Files>,
}

/// Completes pending syncs at the disk's latency.
struct Disk {
    sync: Arc<LogSync>,
    takes_ms: AtomicU64,
}

impl Disk {
    async fn turn(self: Arc<Self>) {
        loop {
            sleep(Duration::from_millis(self.takes_ms.load(Relaxed))).await;
            self.sync.step();
        }
    }
}

/// A monotonic clock that starts from the node's system time.
pub(super) type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

struct Node {
    groups: BTreeMap<u32, Group>,
    clock: Clock,
    engine: MemoryEngine,
    files: BTreeMap<u32, Arc<Mutex<Files>>>,
    disk: Arc<Disk>,
    crash_points: Arc<CrashPoints>,
    tasks: Vec<AbortHandle>,
    /// The incarnation number, unique across nodes.
    incarnation: u64,
    /// Whether a disk fault is pending, which allows the node to exit.
    failing: bool,
}

#[derive(Default)]
struct State {
    up: BTreeMap<u64, Node>,
    /// Disks of nodes that are down.
    down: BTreeMap<u64, DiskContents>,
    /// Nodes that have lost their disks and are not yet replaced.
    lost: BTreeSet<u64>,
    /// Lost nodes that have been replaced.
    replaced: BTreeSet<u64>,
    /// How far each clock is off, in milliseconds.
    clocks: BTreeMap<u64, i64>,
    /// Nodes whose system clock has jumped, which they see at their next start.
    set: BTreeSet<u64>,
    /// The drift of each clock, in parts per million.
    drifts: BTreeMap<u64, i64>,
    last_number: u64,
    incarnations: u64,
    /// Faults generated so far, including omitted ones.
    faults: u32,
    /// What happened, and when.
    trace: Vec<(Micros, String)>,
    coverage: Coverage,
    violation: Option<Violation>,
}

/// The simulated cluster.
pub(super) struct World {
    pub(super) net: Net,
    pub(super) sabotage: Sabotage,
    pub(super) shard_bug: Option<ShardBug>,
    pub(super) layout: Layout,
    /// Present unless there is one group.
    pub(super) controller: Option<Controller>,
    faults: Faults,
    begun: Instant,
    dir: PathBuf,
    options: GroupOptions,
    /// The number of voters per group.
    voters: u64,
    /// Whether clocks have offsets and drift.
    clocks_differ: bool,
    rng: Mutex<Rng>,
    /// A separate random stream, so that clocks do not depend on other events.
    clocks: Mutex<Rng>,
    state: Mutex<State>,
}

impl World {
    pub(super) fn new(
        mut rng: Rng,
        dir: PathBuf,
        layout: Layout,
        (sabotage, shard_bug): (Sabotage, Option<ShardBug>),
        faults: Faults,
    ) -> Self {
        // In half of the simulations snapshots follow each other closely.
        let options = match rng.bool() {
            true => GroupOptions::default(),
            false => {
                GroupOptions { snapshot_log_bytes: 20_000, keep_log_bytes: 5_000, ..GroupOptions::default() }
            }
        };
        let net = Net::new(rng.u64(..));
        net.delay(LINK_LATENCY);
        let voters = if rng.u8(..4) == 0 { 5 } else { 3 };
        let clocks_differ = rng.bool();
        let controller = layout.is_spread().then(|| Controller::new(voters as usize));
        let (clocks, rng, state) = (Mutex::new(rng.fork()), Mutex::new(rng), Mutex::default());
        let begun = Instant::now();
        Self {
            net,
            sabotage,
            shard_bug,
            layout,
            controller,
            faults,
            begun,
            dir,
            options,
            voters,
            clocks_differ,
            rng,
            clocks,
            state,
        }
    }

    /// Returns an independent random stream.
    pub(super) fn fork_rng(&self) -> Rng {
        self.rng.lock().fork()
    }

    pub(super) fn now(&self) -> Micros {
        u64::try_from(self.begun.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Adds a line to the trace.
    pub(super) fn trace(&self, text: impl AsRef<str>) {
        self.trace_at(self.now(), text.as_ref().to_owned());
    }

    /// Adds a line to the trace at an earlier time.
    pub(super) fn trace_at(&self, at: Micros, text: String) {
        self.state.lock().trace.push((at, text));
    }

    /// Increments a coverage counter.
    pub(super) fn count(&self, what: &'static str, times: u64) {
        if times > 0 {
            *self.state.lock().coverage.0.entry(what).or_default() += times;
        }
    }

    /// Records a violation. Only the first is reported.
    pub(super) fn broke(&self, violation: Violation) {
        self.trace(format!("violation: {violation}"));
        self.state.lock().violation.get_or_insert(violation);
    }

    /// Removes the tasks that have ended, and reports any that has panicked.
    pub(super) fn reap(&self, tasks: &mut JoinSet<()>) {
        while let Some(ended) = tasks.try_join_next() {
            if let Some(error) = ended.err().filter(tokio::task::JoinError::is_panic) {
                self.broke(violation("nothing panics", error.to_string()));
            }
        }
    }

    pub(super) fn is_broken(&self) -> bool {
        self.state.lock().violation.is_some()
    }

    /// Numbers the next fault and returns whether to inject it.
    pub(super) fn has_next_fault(&self) -> bool {
        let mut state = self.state.lock();
        state.faults += 1;
        self.faults.happens(state.faults - 1)
    }

    pub(super) fn end(&self) -> SimResult {
        self.count("bytes of snapshots", self.net.snapshot_bytes() as u64);
        let mut state = self.state.lock();
        let mut trace = std::mem::take(&mut state.trace);
        trace.sort_by_key(|(at, _)| *at);
        let line = |(at, text): (Micros, String)| format!("{:>8.3} s  {text}", at as f64 / 1e6);
        SimResult {
            story: trace.into_iter().map(line).collect(),
            coverage: std::mem::take(&mut state.coverage),
            faults: state.faults,
            violation: state.violation.take(),
        }
    }

    /// Bootstraps the cluster on one node and adds the others.
    pub(super) async fn bootstrap(self: &Arc<Self>) -> Result<(), Violation> {
        tokio::spawn(checks::leaders(self.clone()));
        for _ in 0..self.voters {
            let number = self.new_number();
            self.start(number, DiskContents::default(), number == 1).await?;
        }
        if self.layout.is_spread() {
            return placement::bootstrap(self).await;
        }
        let first = self
            .wait_for("a leader is elected", |world| world.leader(CRAWL_GROUP).map(|(_, group)| group))
            .await?;
        for number in 2..=self.voters {
            first
                .add_learner(number)
                .await
                .map_err(|error| stuck(format!("node {number} cannot join: {error}")))?;
        }
        self.wait_for("the new nodes have caught up", |world| checks::caught_up(world, CRAWL_GROUP)).await?;
        let voters = (1..=self.voters).collect();
        let changed = first.change_voters(voters, first.metrics().membership).await;
        changed.map_err(|error| stuck(format!("cannot promote the learners: {error}")))
    }

    /// The number of a new node, whose clock may be wrong.
    pub(super) fn new_number(&self) -> u64 {
        let mut rng = self.clocks.lock();
        let mut state = self.state.lock();
        state.last_number += 1;
        let number = state.last_number;
        if self.clocks_differ {
            state
                .clocks
                .insert(number, rng.choice([0, -3_600_000, -5_000, 5_000, 3_600_000]).unwrap_or_default());
            state.drifts.insert(number, rng.i64(-DRIFT..=DRIFT));
        }
        number
    }

    /// Starts a node with this disk.
    pub(super) async fn start(
        self: &Arc<Self>,
        number: u64,
        held: DiskContents,
        first: bool,
    ) -> Result<(), Violation> {
        let DiskContents { is_used, engine, mut files } = held;
        if self.layout == Layout::WideArea && !is_used {
            super::wide_area::place(self, number);
        }
        if self.sabotage == Sabotage::LyingDisks {
            engine.inject(Fault::Lie);
        }
        let crash_points = Arc::new(CrashPoints::new(engine.clone()));
        let shared: Arc<dyn Engine> = crash_points.clone();
        let sync = LogSync::stepped(shared.clone());
        let disk =
            Arc::new(Disk { sync: sync.clone(), takes_ms: AtomicU64::new(SYNC_LATENCY.as_millis() as u64) });
        let turning = tokio::spawn(disk.clone().turn()).abort_handle();
        let incarnation = {
            let mut state = self.state.lock();
            state.incarnations += 1;
            state.incarnations
        };
        let snapshots = self.dir.join(number.to_string());
        // What a crash may leave behind.
        let left = snapshots.join(format!("g{CRAWL_GROUP}-{incarnation}"));
        std::fs::create_dir_all(left)
            .map_err(|error| stuck(format!("no directory for snapshots: {error}")))?;
        let watermark = snapshots.join("FLOOR");
        if !is_used {
            Watermark::create(&watermark, number).map_err(|error| cannot_start(number, error))?;
        }
        let watermark = Watermark::open(watermark, number).map_err(|error| cannot_start(number, error))?;
        let watermark = Arc::new(Mutex::new(watermark));
        // Like a real node, read the system clock only at startup.
        let set = self.state.lock().set.remove(&number);
        self.count("clocks set", u64::from(set));
        let skew = self.state.lock().clocks.get(&number).copied().unwrap_or_default();
        let drift = self.state.lock().drifts.get(&number).copied().unwrap_or_default();
        let begun = self.begun;
        let clock: Clock = Arc::new(move || {
            let passed = i64::try_from(begun.elapsed().as_millis()).unwrap_or(i64::MAX);
            u64::try_from(DATE + passed + passed * drift / 1_000_000 + skew).unwrap_or_default()
        });
        let transport = dolomedes_raft::group::batch_heartbeats(self.net.transport(number));
        let (handler, mut groups) = (Arc::new(GroupHandler::new()), BTreeMap::new());
        for &group in self.layout.groups() {
            let start = GroupStart {
                group,
                node: number,
                engine: shared.clone(),
                sync: sync.clone(),
                snapshots: snapshots.clone(),
                floor: Some(watermark.clone()),
                clock: clock.clone(),
                transport: Some(transport.clone()),
                bootstrap: first,
                options: self.options.clone(),
            };
            let opened = Group::open(start).await.map_err(|error| cannot_start(number, error))?;
            handler.add(&opened);
            groups.insert(group, opened);
        }
        if self.sabotage == Sabotage::LyingDisks {
            self.net.join(number, handler);
        } else {
            let (engine, world) = (engine.clone(), Arc::downgrade(self));
            self.net.join(
                number,
                Arc::new(CheckedVotes { inner: handler, engine, world, node: number, incarnation }),
            );
        }
        let mut tasks = vec![turning];
        for group in groups.values() {
            let (world, failed) = (self.clone(), group.failed());
            let failing = tokio::spawn(async move { world.died(number, incarnation, &failed.await) });
            tasks.push(failing.abort_handle());
            if self.layout.is_spread() {
                let discarding =
                    placement::discard_when_moved(self.clone(), group.clone(), number, incarnation);
                tasks.push(tokio::spawn(discarding).abort_handle());
            }
        }
        let open = |group: &u32| (*group, Arc::new(Mutex::new(files.remove(group).unwrap_or_default())));
        let files = self.layout.crawl_groups().iter().map(open).collect();
        let node =
            Node { groups, clock, engine, files, disk, crash_points, tasks, incarnation, failing: false };
        self.state.lock().up.insert(number, node);
        self.trace(format!("node {number} is up"));
        Ok(())
    }

    /// Handles a fatal error in a node.
    pub(super) fn died(&self, number: u64, incarnation: u64, reason: &str) {
        let (expected, crashed_in) = match self.state.lock().up.get(&number) {
            Some(node) if node.incarnation == incarnation => (node.failing, node.crash_points.crashed_in()),
            _ => return,
        };
        self.trace(format!("node {number} exits: {reason}"));
        if let Some(operation) = crashed_in {
            self.count(operation.counter(), 1);
            let mut rng = self.fork_rng();
            self.crash(number, |unsynced| rng.usize(..=unsynced));
        } else if expected {
            self.count("failed disks", 1);
            self.crash(number, |unsynced| unsynced);
        } else {
            let text = format!("node {number} exited without an injected fault: {reason}");
            self.broke(violation("11: damage is found, and only damage", text));
        }
    }

    /// Crashes a node. For each file, `keep` receives the number of unsynced writes and returns how many survive.
    pub(super) fn crash(&self, number: u64, mut keep: impl FnMut(usize) -> usize) {
        let Some(node) = self.state.lock().up.remove(&number) else { return };
        self.net.leave(number);
        node.tasks.iter().for_each(AbortHandle::abort);
        let mut lost = 0;
        let engine = node.engine.crash(|unsynced| {
            let kept = keep(unsynced).min(unsynced);
            lost = unsynced - kept;
            kept
        });
        self.count("lost writes", lost as u64);
        // Detach the files, so that later writes by the old incarnation have no effect.
        let mut files = BTreeMap::new();
        for (group, open) in &node.files {
            let mut detached = std::mem::take(&mut *open.lock());
            let (spooled, _) = detached.crash(&mut keep);
            self.count("lost records", spooled);
            files.insert(*group, detached);
        }
        self.state.lock().down.insert(number, DiskContents { is_used: true, engine, files });
        // Other tasks may still hold the groups, but they can no longer reach the disk or the network.
        drop(node.groups);
    }

    /// Restarts a node. Returns whether it was down.
    pub(super) async fn start_again(self: &Arc<Self>, number: u64) -> Result<bool, Violation> {
        let Some(held) = self.state.lock().down.remove(&number) else { return Ok(false) };
        self.start(number, held, false).await.map(|()| true)
    }

    /// Crashes a node and destroys its disk.
    pub(super) fn lose(&self, number: u64) {
        self.crash(number, |_| 0);
        let mut state = self.state.lock();
        state.down.remove(&number);
        state.lost.insert(number);
    }

    /// Marks a lost node as replaced.
    pub(super) fn replace(&self, number: u64) {
        let mut state = self.state.lock();
        state.lost.remove(&number);
        state.replaced.insert(number);
    }

    pub(super) fn up(&self) -> Vec<u64> {
        self.state.lock().up.keys().copied().collect()
    }

    pub(super) fn down(&self) -> Vec<u64> {
        self.state.lock().down.keys().copied().collect()
    }

    pub(super) fn lost(&self) -> Vec<u64> {
        self.state.lock().lost.iter().copied().collect()
    }

    pub(super) fn replaced(&self) -> Vec<u64> {
        self.state.lock().replaced.iter().copied().collect()
    }

    /// A node's replica of a group, and its incarnation.
    pub(super) fn group(&self, number: u64, group: u32) -> Option<(Group, u64)> {
        self.state
            .lock()
            .up
            .get(&number)
            .and_then(|node| Some((node.groups.get(&group)?.clone(), node.incarnation)))
    }

    /// A node's crawler files for a group, and its incarnation.
    pub(super) fn files(&self, number: u64, group: u32) -> Option<(Arc<Mutex<Files>>, u64)> {
        self.state
            .lock()
            .up
            .get(&number)
            .and_then(|node| Some((node.files.get(&group)?.clone(), node.incarnation)))
    }

    /// The clock of a node.
    pub(super) fn clock(&self, number: u64) -> Option<Clock> {
        self.state.lock().up.get(&number).map(|node| node.clock.clone())
    }

    /// Whether this incarnation is still running.
    pub(super) fn is_up(&self, incarnation: u64) -> bool {
        self.state.lock().up.values().any(|node| node.incarnation == incarnation)
    }

    /// Sets a node's sync latency.
    pub(super) fn slow_down(&self, number: u64, sync: Duration) {
        if let Some(node) = self.state.lock().up.get(&number) {
            node.disk.takes_ms.store(sync.as_millis() as u64, Relaxed);
        }
    }

    /// How long each sync of a node's disk takes, in milliseconds.
    pub(super) fn sync_ms(&self, number: u64) -> u64 {
        let takes = |node: &Node| node.disk.takes_ms.load(Relaxed);
        self.state.lock().up.get(&number).map_or(SYNC_LATENCY.as_millis() as u64, takes)
    }

    /// Makes a node's disk fail soon.
    pub(super) fn inject_disk_fault(&self, number: u64, fault: Fault) {
        if let Some(node) = self.state.lock().up.get_mut(&number) {
            node.failing = true;
            node.engine.inject(fault);
        }
    }

    /// The crash points of a node that is up.
    pub(super) fn crash_points(&self, number: u64) -> Option<Arc<CrashPoints>> {
        self.state.lock().up.get(&number).map(|node| node.crash_points.clone())
    }

    /// Nodes with a pending disk fault.
    pub(super) fn with_disk_faults(&self) -> Vec<u64> {
        let fails = |node: &Node| node.failing || node.crash_points.crashed_in().is_some();
        self.state.lock().up.iter().filter(|(_, node)| fails(node)).map(|(number, _)| *number).collect()
    }

    /// Sets the clock of a node's machine forward, or back.
    pub(super) fn set_clock(&self, number: u64, by_ms: i64) {
        let mut state = self.state.lock();
        *state.clocks.entry(number).or_default() += by_ms;
        state.set.insert(number);
    }

    /// The metrics of a group on every node that is up.
    pub(super) fn metrics(&self, group: u32) -> Vec<(u64, GroupMetrics)> {
        let of = |(number, node): (&u64, &Node)| Some((*number, node.groups.get(&group)?.metrics()));
        self.state.lock().up.iter().filter_map(of).collect()
    }

    /// The leader of a group's newest term.
    pub(super) fn leader(&self, group: u32) -> Option<(u64, Group)> {
        let leads = self.metrics(group).into_iter().filter(|(_, metrics)| metrics.leads);
        let (number, _) = leads.max_by_key(|(_, metrics)| metrics.term)?;
        Some((number, self.group(number, group)?.0))
    }

    /// Adds the state of every replica to the trace.
    pub(super) fn trace_metrics(&self) {
        for &group in self.layout.groups() {
            for (number, metrics) in self.metrics(group) {
                self.trace(format!("group {group} on node {number}: {metrics:?}"));
            }
        }
    }

    /// Waits until `found` finds something.
    pub(super) async fn wait_for<T>(
        &self,
        what: &str,
        mut found: impl FnMut(&Self) -> Option<T>,
    ) -> Result<T, Violation> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(found) = found(self) {
                return Ok(found);
            }
            if Instant::now() > deadline {
                self.trace_metrics();
                return Err(stuck(format!("timed out after {} s waiting until {what}", TIMEOUT.as_secs())));
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// A node whose disk has kept all synced writes always starts.
fn cannot_start(number: u64, error: impl std::fmt::Display) -> Violation {
    violation("11: damage is found, and only damage", format!("node {number} cannot start: {error}"))
}

pub(super) fn stuck(text: String) -> Violation {
    violation("14: all comes to its end", text)
}
