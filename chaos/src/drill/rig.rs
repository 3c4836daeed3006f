//! A cluster under load, started here or somebody's own, and what is known of it. Everything is noted with its time.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use dolomedes_raft::cluster::group_of;
use dolomedes_tests::{
    cluster::{Cluster, Node, PATIENCE},
    say,
    wait::{eventually, is_interrupted, pause},
};
use tokio::runtime::Runtime;

use super::{
    Stop,
    crawl::{Crawled, Crawls},
    elsewhere::Elsewhere,
    leaders,
    load::{Kind, Load, Seen, Storm},
    machines::Machines,
    plan::{Much, Plan},
};
use crate::{
    history::Micros,
    invariant::{Violation, violation},
};

/// How often it is looked whether somebody wants all to end.
const LOOK_EVERY: Duration = Duration::from_millis(25);
/// How long a client waits for an answer before it counts as lost.
const DEADLINE: Duration = Duration::from_secs(15);
/// How long load runs before the first fault and after the last.
pub(super) const QUIET: Duration = Duration::from_secs(2);

/// What an event is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum What {
    /// Something was broken.
    Fault,
    /// It was mended.
    Mended,
    /// Members of a group have noticed that they need a leader.
    Election,
    /// Another node leads a group.
    Leader,
    /// Something happened that had to.
    Seen,
}

/// Something that happened.
#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) at: Micros,
    pub(super) what: What,
    pub(super) text: String,
}

pub(super) type Events = Arc<Mutex<Vec<Event>>>;

/// See the module.
pub(super) struct Rig {
    /// Voters of each group when all is well; `None`: as the cluster's size has it.
    voters: Option<usize>,
    /// Nodes by the names that the plan gives them.
    pub(super) names: BTreeMap<String, Vec<u64>>,
    /// The nodes that the last step spoke of.
    pub(super) it: Vec<u64>,
    load: Load,
    crawls: Option<Crawls>,
    events: Events,
    /// Promises that were broken, as far as that is known before the end.
    pub(super) found: Vec<Violation>,
    /// When the load was told to end.
    ended: Option<Micros>,
    /// Goes before the machines: relays run on it.
    pub(super) runtime: Runtime,
    pub(super) machines: Machines,
}

/// All that is left of it.
pub(super) struct Outcome {
    pub(super) seen: Seen,
    pub(super) crawled: Option<Crawled>,
    /// What nodes did that they must not.
    pub(super) violations: Vec<Violation>,
}

/// What happened when; also of a drill that did not get to its end.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    pub(super) events: Vec<Event>,
    /// Writes, by when they were acknowledged.
    pub(super) acknowledged: Vec<(Micros, Kind)>,
    pub(super) ended: Micros,
}

impl Rig {
    pub(super) fn start(plan: &Plan, seed: u64, elsewhere: Option<&Elsewhere>) -> Result<Self, Stop> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| Stop::NotHere(error.to_string()))?;
        let machines = Machines::new(plan, elsewhere, runtime.handle())?;
        let cluster = &machines.cluster;
        let voters = elsewhere.map(|_| members(cluster));
        cluster.wait_for_voters(voters.unwrap_or_else(|| voters_of(cluster)));
        let begun = Instant::now();
        let client = {
            let _inside = runtime.enter();
            cluster.client(DEADLINE)
        };
        // Nobody else's, on a cluster that is in use.
        let name = format!("drill-{:08x}", fastrand::u32(..));
        let events = Events::default();
        let load = runtime.block_on(Load::start(client.clone(), (begun, events.clone()), name));
        let load = load.map_err(|error| Stop::Broken(format!("the load cannot begin: {error}")))?;
        runtime.spawn(leaders::watch(client.clone(), begun, events.clone()));
        // Nodes elsewhere could not reach a web on this machine.
        let crawls =
            machines.are_own().then(|| Crawls::start(&machines, client, &runtime, (seed, plan.pages)));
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

    pub(super) fn note(&self, what: What, text: impl Into<String>) {
        let event = Event { at: self.load.now(), what, text: text.into() };
        say(format_args!("{:>8.2} s  {}", event.at as f64 / 1e6, event.text));
        self.events.lock().unwrap_or_else(PoisonError::into_inner).push(event);
    }

    /// When something was broken last.
    pub(super) fn last_fault(&self) -> Micros {
        let events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        events.iter().filter(|event| event.what == What::Fault).map(|event| event.at).max().unwrap_or(0)
    }

    /// Waits for something, unless all is to end.
    pub(super) fn wait_for<T>(&self, work: impl Future<Output = T>) -> T {
        wait_for(&self.runtime, work)
    }

    /// Lets the cluster write a lot: so much, unless disks are full.
    pub(super) fn flood(&self, megabytes: u64) -> Result<(), Stop> {
        let written = self.wait_for(self.load.flood(megabytes));
        self.note(What::Seen, format!("{written} megabytes more were written"));
        match written >= megabytes || self.machines.are_hurt() {
            true => Ok(()),
            false => Err(Stop::Broken(format!("of {megabytes} megabytes only {written} could be written"))),
        }
    }

    /// Puts many messages that are to come up at once.
    pub(super) fn gather(&self, what: Much, messages: u32) -> Result<Storm, Stop> {
        self.wait_for(self.load.gather(what, messages))
    }

    /// Lets consumers take longer than their leases last, for so long.
    pub(super) fn late(&self, time: Duration) {
        self.load.set_late(true);
        pause(time);
        self.load.set_late(false);
    }

    /// Waits until messages and keys are written that were not before: the cluster serves again.
    pub(super) fn serves(&self) {
        let since = self.load.now();
        eventually("writes are acknowledged again", PATIENCE, || {
            let acknowledged = self.load.acknowledged();
            let again = |kind| {
                acknowledged.iter().rev().take_while(|(at, _)| *at > since).any(|(_, one)| *one == kind)
            };
            match [Kind::Message, Kind::Key, Kind::Guarded].map(again) {
                [true, true, true] => Ok(()),
                wrote => {
                    let (gave_up, groups) = (self.load.gave_up(), self.machines.cluster.status());
                    let groups = groups.map(|status| status["groups"].to_string());
                    Err(format!(
                        "messages, keys, checkpoints under a lock: {wrote:?}; clients that gave up: {gave_up:?}; groups: {groups:?}"
                    ))
                }
            }
        });
    }

    /// Waits until everybody is there and close to the leaders.
    pub(super) fn whole(&self) {
        let cluster = &self.machines.cluster;
        cluster.wait_for_voters(self.voters.unwrap_or_else(|| voters_of(cluster)));
        self.serves();
    }

    /// Who leads group 0, which keeps locks and registry, by its place.
    pub(super) fn leader(&self) -> usize {
        self.machines.cluster.leader(0)
    }

    /// Who leads the group that keeps the queue which most is done with at present.
    pub(super) fn queue_leader(&self) -> usize {
        let cluster = &self.machines.cluster;
        let groups = eventually("the cluster answers", PATIENCE, || {
            let groups = cluster.status()?["groups"].as_array().map(Vec::len);
            groups.ok_or_else(|| "it tells of no groups".to_owned())
        });
        cluster.leader(group_of(&self.load.busiest_queue(), groups).into())
    }

    /// Lets the load come to its end, and says what was seen.
    pub(super) fn finish(&mut self) -> Result<Outcome, Stop> {
        self.machines.make_good()?;
        self.whole();
        pause(QUIET);
        let mut violations = std::mem::take(&mut self.found);
        for node in &mut self.machines.cluster.nodes {
            if let Some(said) = node.ended_by_itself() {
                let text = format!("node {} ended by itself:\n{said}", node.id);
                violations.push(violation("11: damage is found, and only damage", text));
            }
        }
        let cluster = &self.machines.cluster;
        let out = cluster.next_dir().with_extension("out");
        let crawls = self.crawls.take();
        let crawled = crawls.map(|crawls| crawls.finish(cluster, &self.runtime, &out)).transpose()?;
        self.ended = Some(self.load.now());
        let seen = wait_for(&self.runtime, self.load.finish()).map_err(Stop::Broken)?;
        Ok(Outcome { seen, crawled, violations })
    }

    pub(super) fn timeline(&self) -> Timeline {
        let ended = self.ended.unwrap_or_else(|| self.load.now());
        let mut acknowledged = self.load.acknowledged();
        acknowledged.retain(|(at, _)| *at <= ended);
        let mut events = self.events.lock().unwrap_or_else(PoisonError::into_inner).clone();
        events.sort_by_key(|event| event.at);
        Timeline { events, acknowledged, ended }
    }

    /// Leaves a drill before its end: a cluster that is somebody's own is left as it was.
    pub(super) fn give_up(&mut self) {
        if self.machines.are_own() {
            say(self.machines.cluster.stories());
            return;
        }
        if let Err(Stop::NotHere(error) | Stop::Broken(error)) = self.machines.make_good() {
            say(format_args!("dolomedes-chaos: not all is good again: {error}"));
        }
        if let Err(left) = self.runtime.block_on(self.load.give_up()) {
            say(format_args!("dolomedes-chaos: these are left in the cluster: {left}"));
        }
    }
}

pub(super) fn wait_for<T>(runtime: &Runtime, work: impl Future<Output = T>) -> T {
    runtime.block_on(async {
        let mut work = std::pin::pin!(work);
        loop {
            match tokio::time::timeout(LOOK_EVERY, work.as_mut()).await {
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
    eventually("the cluster answers", PATIENCE, || {
        let status = cluster.status()?;
        let group =
            status["groups"].as_array().and_then(|groups| groups.iter().find(|group| group["group"] == 0));
        let members = group.and_then(|group| group["members"].as_array());
        members.map(Vec::len).ok_or_else(|| format!("{status:#}"))
    })
}
