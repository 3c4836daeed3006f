//! The test rig of a drill: a cluster, its workload and the timeline of events.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use dolomedes_raft::cluster::group_of;
use dolomedes_tests::{
    cluster::{Cluster, Node, TIMEOUT},
    say,
    wait::{eventually, is_interrupted, pause},
};
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use super::{
    Stop,
    crawl::{Crawled, Crawls},
    external::ExternalCluster,
    leaders,
    load::{Histories, Kind, Load, Storm},
    machines::Machines,
    plan::{Plan, StormKind},
};
use crate::{
    history::Micros,
    invariant::{Violation, violation},
};

/// How often a wait checks for an interrupt.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The timeout of client requests.
const DEADLINE: Duration = Duration::from_secs(15);
/// How long load runs before the first fault and after the last.
pub(super) const QUIET: Duration = Duration::from_secs(2);

/// The kind of a timeline event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EventKind {
    /// A fault was injected.
    Fault,
    /// A fault ended.
    Healed,
    /// A group started an election.
    Election,
    /// A group has a new leader.
    Leader,
    /// Any other observation.
    Seen,
}

/// An entry in the timeline.
#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) at: Micros,
    pub(super) what: EventKind,
    pub(super) text: String,
}

pub(super) type Events = Arc<Mutex<Vec<Event>>>;

/// The state of a running drill.
pub(super) struct Rig {
    /// The expected voters per group, or `None` to derive it from the cluster's size.
    voters: Option<usize>,
    /// Nodes by the names that the plan gives them.
    pub(super) names: BTreeMap<String, Vec<u64>>,
    /// The nodes that the last step selected.
    pub(super) it: Vec<u64>,
    load: Load,
    crawls: Option<Crawls>,
    events: Events,
    /// Violations found before the final check.
    pub(super) found: Vec<Violation>,
    /// When the workload was asked to stop.
    ended: Option<Micros>,
    /// Runs the relays, and must be dropped before `machines`.
    pub(super) runtime: Runtime,
    pub(super) machines: Machines,
}

/// The data that a completed drill leaves for the checkers.
pub(super) struct Outcome {
    pub(super) seen: Histories,
    pub(super) crawled: Option<Crawled>,
    /// Violations found while the drill ran.
    pub(super) violations: Vec<Violation>,
}

/// The events and writes of a drill, even one that ended early.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    pub(super) events: Vec<Event>,
    /// Writes, by when they were acknowledged.
    pub(super) acknowledged: Vec<(Micros, Kind)>,
    pub(super) ended: Micros,
}

impl Rig {
    pub(super) fn start(plan: &Plan, seed: u64, external: Option<&ExternalCluster>) -> Result<Self, Stop> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| Stop::Unavailable(error.to_string()))?;
        let machines = Machines::new(plan, external, runtime.handle())?;
        let cluster = &machines.cluster;
        let voters = external.map(|_| members(cluster));
        cluster.wait_for_voters(voters.unwrap_or_else(|| voters_of(cluster)));
        let begun = Instant::now();
        let client = {
            let _inside = runtime.enter();
            cluster.client(DEADLINE)
        };
        // A random name avoids collisions on a cluster that is in use.
        let name = format!("drill-{:08x}", fastrand::u32(..));
        let events = Events::default();
        let think_time = Duration::from_millis(plan.think_ms);
        let load = runtime.block_on(Load::start(
            client.clone(),
            &machines.etcd_ports(),
            (begun, events.clone()),
            name,
            think_time,
        ));
        let load = load.map_err(|error| Stop::Broken(format!("cannot start the workload: {error}")))?;
        runtime.spawn(leaders::watch(client.clone(), begun, events.clone()));
        // External nodes cannot reach a site on this machine's loopback interface.
        let crawls =
            machines.are_local().then(|| Crawls::start(&machines, client, &runtime, (seed, plan.pages)));
        let named = |(place, node): (usize, &Node)| (format!("n{}", place + 1), vec![node.id]);
        let names = cluster.nodes.iter().enumerate().map(named).collect();
        Ok(Self {
            machines,
            voters,
            names,
            it: Vec::new(),
            load,
            crawls,
            events,
            found: Vec::new(),
            ended: None,
            runtime,
        })
    }

    pub(super) fn note(&self, what: EventKind, text: impl Into<String>) {
        let event = Event { at: self.load.now(), what, text: text.into() };
        self.say(&event.text);
        self.events.lock().push(event);
    }

    fn say(&self, text: &str) {
        say(format_args!("{:>8.2} s  {text}", self.load.now() as f64 / 1e6));
    }

    /// The time of the last fault.
    pub(super) fn last_fault(&self) -> Micros {
        let events = self.events.lock();
        events.iter().filter(|event| event.what == EventKind::Fault).map(|event| event.at).max().unwrap_or(0)
    }

    /// Blocks on a future until it completes or the drill is interrupted.
    pub(super) fn wait_for<T>(&self, work: impl Future<Output = T>) -> T {
        wait_for(&self.runtime, work)
    }

    /// Writes `megabytes` MiB, which must succeed unless a disk or resource fault is active.
    pub(super) fn flood(&self, megabytes: u64) -> Result<(), Stop> {
        let written = self.wait_for(self.load.flood(megabytes));
        self.note(EventKind::Seen, format!("wrote {written} MiB of messages"));
        match written >= megabytes || self.machines.may_fail_writes() {
            true => Ok(()),
            false => Err(Stop::Broken(format!("only {written} of {megabytes} MiB could be written"))),
        }
    }

    /// Enqueues the messages of a storm.
    pub(super) fn prepare_storm(&self, what: StormKind, messages: u32) -> Result<Storm, Stop> {
        self.wait_for(self.load.prepare_storm(what, messages))
    }

    /// Makes consumers overrun their leases for `time`.
    pub(super) fn late(&self, time: Duration) {
        self.load.set_late(true);
        pause(time);
        self.load.set_late(false);
    }

    /// Waits until a new write of each kind is acknowledged.
    pub(super) fn serves(&self) {
        let since = self.load.now();
        eventually("writes are acknowledged again", TIMEOUT, || {
            let acknowledged = self.load.acknowledged();
            let again = |kind| {
                acknowledged.iter().rev().take_while(|(at, _)| *at > since).any(|(_, one)| *one == kind)
            };
            let etcd = [Kind::EtcdKey, Kind::EtcdGuarded].map(|kind| !self.load.uses_etcd() || again(kind));
            match ([Kind::Message, Kind::Key, Kind::Guarded].map(again), etcd) {
                ([true, true, true], [true, true]) => Ok(()),
                wrote => {
                    let (gave_up, groups) = (self.load.gave_up(), self.machines.cluster.status());
                    let groups = groups.map(|status| status["groups"].to_string());
                    Err(format!(
                        "queue, registry and checkpoint writes, and those of etcd's clients, succeeded: {wrote:?}; client errors: {gave_up:?}; groups: {groups:?}"
                    ))
                }
            }
        });
    }

    /// Waits until all voters are up and have caught up.
    pub(super) fn whole(&self) {
        let cluster = &self.machines.cluster;
        cluster.wait_for_voters(self.voters.unwrap_or_else(|| voters_of(cluster)));
        self.serves();
    }

    /// The index of the node that leads group 0.
    pub(super) fn leader(&self) -> usize {
        self.machines.cluster.leader(0)
    }

    /// The index of the node that leads the busiest queue's group.
    pub(super) fn queue_leader(&self) -> usize {
        let cluster = &self.machines.cluster;
        let groups = eventually("the cluster answers", TIMEOUT, || {
            let groups = cluster.status()?["groups"].as_array().map(Vec::len);
            groups.ok_or_else(|| "the status lists no groups".to_owned())
        });
        cluster.leader(group_of(&self.load.busiest_queue(), groups).into())
    }

    /// Undoes all faults, drains the workload and collects the histories.
    pub(super) fn finish(&mut self) -> Result<Outcome, Stop> {
        self.machines.undo_faults()?;
        self.whole();
        pause(QUIET);
        let mut violations = std::mem::take(&mut self.found);
        for node in &mut self.machines.cluster.nodes {
            if let Some(said) = node.ended_by_itself() {
                let text = format!("node {} exited unexpectedly:\n{said}", node.id);
                violations.push(violation("11: damage is found, and only damage", text));
            }
        }
        let cluster = &self.machines.cluster;
        let out = cluster.next_dir().with_extension("out");
        let crawls = self.crawls.take();
        self.say("checking the crawls");
        let crawled = crawls.map(|crawls| crawls.finish(cluster, &self.runtime, &out)).transpose()?;
        self.ended = Some(self.load.now());
        self.say("draining the workload");
        let seen = wait_for(&self.runtime, self.load.finish()).map_err(Stop::Broken)?;
        self.say("checking the histories");
        Ok(Outcome { seen, crawled, violations })
    }

    pub(super) fn timeline(&self) -> Timeline {
        let ended = self.ended.unwrap_or_else(|| self.load.now());
        let mut acknowledged = self.load.acknowledged();
        acknowledged.retain(|(at, _)| *at <= ended);
        let mut events = self.events.lock().clone();
        events.sort_by_key(|event| event.at);
        Timeline { events, acknowledged, ended }
    }

    /// Aborts the drill. On an external cluster, undoes the faults and deletes the workload's data.
    pub(super) fn give_up(&mut self) {
        if self.machines.are_local() {
            say(self.machines.cluster.diagnostics());
            return;
        }
        if let Err(Stop::Unavailable(error) | Stop::Broken(error)) = self.machines.undo_faults() {
            say(format_args!("dolomedes-chaos: cannot undo all faults: {error}"));
        }
        if let Err(left) = self.runtime.block_on(self.load.give_up()) {
            say(format_args!("dolomedes-chaos: cannot delete this drill data from the cluster: {left}"));
        }
    }
}

pub(super) fn wait_for<T>(runtime: &Runtime, work: impl Future<Output = T>) -> T {
    runtime.block_on(async {
        let mut work = std::pin::pin!(work);
        loop {
            match tokio::time::timeout(POLL_INTERVAL, work.as_mut()).await {
                Ok(done) => return done,
                Err(_) => assert!(!is_interrupted(), "interrupted"),
            }
        }
    })
}

/// Voters of each group in a cluster of this size.
fn voters_of(cluster: &Cluster) -> usize {
    if cluster.nodes.len() >= 3 { 3 } else { 1 }
}

/// Members of group 0.
fn members(cluster: &Cluster) -> usize {
    eventually("the cluster answers", TIMEOUT, || {
        let status = cluster.status()?;
        let group =
            status["groups"].as_array().and_then(|groups| groups.iter().find(|group| group["group"] == 0));
        let members = group.and_then(|group| group["members"].as_array());
        members.map(Vec::len).ok_or_else(|| format!("{status:#}"))
    })
}
