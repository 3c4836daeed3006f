//! Placement in the simulated cluster. The planner, its steps and the deletion of replicas are real. This models the
//! controller that runs them, and an operator who adds, drains and rezones nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dolomedes_raft::{
    cluster::{
        META,
        plan::{GroupState, NodeState, PlanRules, Step, plan},
    },
    command::{DesiredState, placement::Placement},
    group::Group,
};
use fastrand::Rng;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::world::{DiskContents, World};
use crate::invariant::Violation;

/// Time between two rounds of the controller.
const INTERVAL: Duration = Duration::from_millis(200);
/// The timeout of one step or request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The operator adds no more nodes than this.
const MAX_NODES: usize = 7;
/// The longest delay of the leader's permission to discard a replica, during which the group may take the node back.
const MAX_DISCARD_DELAY_MS: u64 = 3_000;

/// What group 0 and its leader know in a real cluster.
pub(super) struct Controller {
    rules: PlanRules,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    placement: Placement,
    draining: BTreeSet<u64>,
    /// The last round in which the controller had nothing to do.
    settled_at: Option<Instant>,
}

impl Controller {
    pub(super) fn new(voters: usize) -> Self {
        // Short, so that nodes are replaced and return within one simulation.
        let rules = PlanRules { voters, replace_after_ms: 4_000, healthy_ms: 1_500 };
        let placement = Placement { spread: true, ..Placement::default() };
        Self { rules, state: Mutex::new(State { placement, ..State::default() }) }
    }

    /// Changes the nodes or the settings at random.
    pub(super) async fn disturb(&self, world: &Arc<World>, rng: &mut Rng) -> Result<(), Violation> {
        let Some(node) = rng.choice(world.up()) else { return Ok(()) };
        match rng.u8(..10) {
            0..2 if world.up().len() + world.down().len() < MAX_NODES => return join(world).await,
            0..5 => {
                world.trace(format!("node {node} is drained, and any other drain ends"));
                self.state.lock().draining = BTreeSet::from([node]);
                world.count("drains", 1);
            }
            5..9 => {
                let zone = rng.char('a'..='c');
                world.trace(format!("node {node} is now in zone {zone}"));
                self.state.lock().placement.zones.insert(node, zone.into());
            }
            _ => {
                let spread = !self.state.lock().placement.spread;
                world.trace(format!("placement is {}", if spread { "spread" } else { "fixed" }));
                self.state.lock().placement.spread = spread;
            }
        }
        Ok(())
    }

    pub(super) fn end_drains(&self) {
        self.state.lock().draining.clear();
    }

    /// Waits until the controller has nothing left to do.
    pub(super) async fn settle(&self, world: &World) -> Result<(), Violation> {
        let since = Some(Instant::now() + INTERVAL);
        world
            .wait_for("the placement settles", |_| (self.state.lock().settled_at > since).then_some(()))
            .await
    }
}

async fn join(world: &Arc<World>) -> Result<(), Violation> {
    world.count("added nodes", 1);
    world.start(world.new_number(), DiskContents::default(), false).await
}

/// Waits until every group has all its voters, then adds a node so that groups begin to move.
pub(super) async fn bootstrap(world: &Arc<World>) -> Result<(), Violation> {
    let Some(controller) = &world.controller else { return Ok(()) };
    tokio::spawn(control(world.clone()));
    sleep(INTERVAL).await;
    controller.settle(world).await?;
    join(world).await
}

/// Whether every group has committed a membership without `node`.
pub(super) fn has_left_all_groups(world: &World, node: u64) -> bool {
    world.layout.groups().iter().all(|group| {
        let metrics = world.leader(*group).map(|(_, leader)| leader.metrics());
        metrics.is_some_and(|it| {
            it.membership_committed && !it.voters.contains(&node) && !it.learners.contains(&node)
        })
    })
}

/// Runs the controller on the leader of group 0. It learns of nodes and groups through the simulated network.
async fn control(world: Arc<World>) {
    let Some(controller) = &world.controller else { return };
    let mut heard = BTreeMap::new();
    loop {
        sleep(INTERVAL).await;
        let Some((own, _)) = world.leader(META) else { continue };
        let mut groups = BTreeMap::new();
        for &group in world.layout.groups() {
            let state = world.leader(group).map(|(node, leader)| GroupState::of(leader.metrics(), node));
            groups.insert(group, state.unwrap_or_default());
        }
        let net = &world.net;
        let asked = world
            .up()
            .into_iter()
            .map(|node| async move { (node == own || net.pass(node, own).await).then_some(node) });
        let reached: BTreeSet<u64> = join_all(asked).await.into_iter().flatten().collect();
        heard.extend(reached.iter().map(|node| (*node, Instant::now())));
        for state in
            groups.values_mut().filter(|state| state.leader.is_none_or(|node| !reached.contains(&node)))
        {
            *state = GroupState::default();
        }
        let step = {
            let mut state = controller.state.lock();
            let node_state = |(node, at): (&u64, &Instant)| {
                let wish =
                    if state.draining.contains(node) { DesiredState::Drain } else { DesiredState::Any };
                (*node, NodeState { silent_ms: at.elapsed().as_millis() as u64, wish })
            };
            let plan = plan(
                &heard.iter().map(node_state).collect(),
                &groups,
                &controller.rules,
                &state.placement,
                &Default::default(),
            );
            let are_stable = groups.values().all(|group| group.leader.is_some() && !group.changing);
            if plan.step.is_none() && plan.moving.is_none() && are_stable {
                state.settled_at = Some(Instant::now());
            }
            plan.step
        };
        if let Some(step) = step {
            execute(&world, step).await;
        }
    }
}

async fn execute(world: &World, step: Step) {
    let Some((node, leader)) = world.leader(step.group()) else { return };
    world.trace(format!("node {node} executes {step:?}"));
    let changes_voters = matches!(step, Step::ChangeVoters { .. });
    let executed = timeout(TIMEOUT, step.execute(&leader)).await;
    world.count("changes of voters", u64::from(changes_voters && matches!(executed, Ok(Ok(())))));
}

/// Discards a node's replica whenever its group has removed the node.
pub(super) async fn discard_when_moved(world: Arc<World>, replica: Group, node: u64, incarnation: u64) {
    let (group, mut rng) = (replica.number(), world.fork_rng());
    let mut was_discarded = replica.is_discarded();

    loop {
        sleep(INTERVAL).await;
        let is_discarded = replica.is_discarded();
        world.count("refilled replicas", u64::from(was_discarded && !is_discarded));
        was_discarded = is_discarded;
        let is_member = |leader: &Group| {
            let metrics = leader.metrics();
            metrics.voters.contains(&node) || metrics.learners.contains(&node)
        };
        let has_data = !is_discarded && replica.metrics().applied.is_some();
        let Some((_, leader)) = world.leader(group).filter(|(_, leader)| has_data && !is_member(leader))
        else {
            continue;
        };
        let Ok(Ok(Some(index))) = timeout(TIMEOUT, leader.excluded_at(node)).await else { continue };
        drop(leader);
        sleep(Duration::from_millis(rng.u64(..MAX_DISCARD_DELAY_MS))).await;
        match replica.discard(index).await {
            Ok(true) => {
                world.trace(format!("node {node} has deleted its replica of group {group}"));
                world.count("deleted replicas", 1);
            }
            Ok(false) => world.count("replicas taken back in time", 1),
            Err(error) => return world.died(node, incarnation, &error.to_string()),
        }
    }
}
