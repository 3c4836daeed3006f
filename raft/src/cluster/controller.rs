//! The membership controller: collects the state of all groups and executes the steps of [`super::plan`]. It runs on
//! every node but acts only on the leader of group 0.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{
    heartbeat, idle_keys,
    node::{ClusterNode, META, Shared},
    plan::{self, GroupState, NodeState, Plan, Step},
    wire::{NodeRequest, NodeResponse},
    worker::is_worker,
};
use crate::{
    command::{DesiredState, placement::Placement},
    group::{ChangeError, Group, GroupMetrics},
    machine::read::NodeInfo,
};

/// Time between two rounds.
const INTERVAL: Duration = Duration::from_millis(200);
/// Rounds that are skipped in a row while the cluster is stable and no log changes.
const IDLE_ROUNDS: u32 = 4;
/// A node that has been silent for longer may need a step soon.
const MAX_STABLE_SILENCE_MS: u64 = 1_000;
/// Timeout of the liveness check before a leadership transfer.
const LIVENESS_TIMEOUT: Duration = Duration::from_millis(500);
/// A step waits for ever if its group loses the quorum. This is longer than a leadership transfer can take.
const STEP_TIMEOUT: Duration = Duration::from_secs(6);
/// openraft keeps a leader that has lost its quorum. After this long, the group counts as having none.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a round waits for a node whose heartbeats have stopped. Other nodes learn new leaders only after the round.
const SILENT_NODE_TIMEOUT: Duration = Duration::from_millis(250);

/// Rounds between two looks at the links.
const LINK_ROUNDS: u64 = 10;

pub(super) async fn run(shared: Arc<Shared>) {
    let mut every = crate::timer::interval(INTERVAL);
    let mut led = false;
    let (mut last_indexes, mut skippable) = (None, 0);
    for round in 0.. {
        every.tick().await;
        if round % LINK_ROUNDS == 0 {
            let voters = local_group_states(&shared).into_values().flat_map(|group| group.voters).collect();
            shared.findings.lock().update(&shared, &voters);
        }
        let leads = shared.leader(META) == Some(shared.number);
        if led && !leads {
            shared.picture.lock().clear();
        }
        led = leads;
        if !leads {
            continue;
        }
        let indexes: Option<Vec<u64>> = shared.groups.values().map(Group::idle_index).collect();
        if skippable > 0 && indexes.is_some() && indexes == last_indexes {
            skippable -= 1;
            continue;
        }
        (last_indexes, skippable) = (indexes, 0);
        let reading = shared.clone();
        let nodes = match tokio::task::spawn_blocking(move || reading.refresh_from_rows()).await {
            Ok(Ok(nodes)) => nodes,
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot read the member list");
                continue;
            }
            Err(_) => return,
        };
        let own = nodes.iter().find(|node| node.node == shared.number);
        if own.is_some_and(|own| own.address != shared.config.advertise || own.life != shared.life)
            && let Err(reason) = heartbeat::register_self(&shared).await
        {
            tracing::info!(reason, "cannot record this node's incarnation yet");
        }
        shared.heartbeats.keep(&shared.directory.addresses());
        let groups = picture(&shared, &nodes).await;
        let states = states(&shared, &nodes, &groups);
        *shared.picture.lock() = groups.clone();
        let own_outside = outside(&shared, shared.number);
        *shared.outside.lock() = own_outside;
        let Some(meta) = shared.meta() else { return };
        let Some(placement) = idle_keys::read(meta, |state| state.placement()).await else { continue };
        let far = shared.findings.lock().far();
        if let Some(step) = plan::plan(&states, &groups, &shared.options.plan, &placement, &far).step {
            tracing::info!(?step, "changing a membership");
            if let Err(reason) = execute(&shared, step.clone()).await {
                // The next round plans again.
                tracing::info!(?step, reason, "a membership step failed");
            }
        } else if is_stable(&states, &groups) {
            skippable = IDLE_ROUNDS;
        }
    }
}

impl ClusterNode {
    /// On the leader of group 0: what the controller does with these [groups](Self::group_states), nodes and settings.
    pub fn plan(
        &self,
        groups: &BTreeMap<u32, GroupState>,
        nodes: &[NodeInfo],
        placement: &Placement,
    ) -> Plan {
        let shared = self.shared();
        let far = shared.findings.lock().far();
        plan::plan(&states(shared, nodes, groups), groups, &shared.options.plan, placement, &far)
    }
}

/// Whether all nodes respond, and all groups have a leader and no lag.
fn is_stable(nodes: &BTreeMap<u64, NodeState>, groups: &BTreeMap<u32, GroupState>) -> bool {
    nodes.values().all(|node| node.silent_ms < MAX_STABLE_SILENCE_MS)
        && groups.values().all(GroupState::is_in_sync)
}

/// The groups that did not include `node` in the last round.
pub(super) fn outside(shared: &Shared, node: u64) -> BTreeSet<u32> {
    let picture = shared.picture.lock();
    let is_outside = |state: &GroupState| {
        state.leader.is_some() && !state.voters.contains(&node) && !state.learners.contains(&node)
    };
    picture.iter().filter(|(_, state)| is_outside(state)).map(|(group, _)| *group).collect()
}

/// The groups that this node leads, as it sees them.
pub(super) fn own_groups(shared: &Shared) -> BTreeMap<u32, GroupState> {
    let mut seen = local_group_states(shared);
    seen.retain(|_, state| state.leader == Some(shared.number));
    seen
}

/// The local view of all groups. Only a leader knows the replication lag.
pub(super) fn local_group_states(shared: &Shared) -> BTreeMap<u32, GroupState> {
    // The membership that a discarded replica remembers is outdated.
    let metrics =
        |group: &Group| if group.is_discarded() { GroupMetrics::default() } else { group.metrics() };
    shared
        .groups
        .values()
        .map(|group| (group.number(), GroupState::of(metrics(group), shared.number)))
        .collect()
}

impl GroupState {
    pub(super) fn is_in_sync(&self) -> bool {
        self.leader.is_some() && !self.changing && self.behind.values().all(|lag| *lag == 0)
    }

    /// The group as the replica on node `own` sees it.
    pub fn of(metrics: GroupMetrics, own: u64) -> Self {
        let last = metrics.last.unwrap_or(0);
        let has_quorum =
            metrics.voters.len() == 1 || metrics.quorum_answered.is_none_or(|age| age < QUORUM_TIMEOUT);
        let mut state = Self {
            joint: metrics.joint,
            changing: metrics.joint || !metrics.membership_committed,
            // A node that no longer leads must not report itself as the leader.
            leader: if metrics.leads && has_quorum {
                Some(own)
            } else {
                metrics.leader.filter(|leader| *leader != own)
            },
            term: metrics.term,
            last,
            applied: metrics.applied.unwrap_or(0),
            voters: metrics.voters,
            learners: metrics.learners,
            ..Self::default()
        };
        for (&node, follower) in &metrics.followers {
            if let Some(matched) = follower.matched {
                state.behind.insert(node, last.saturating_sub(matched));
            }
            if let Some(answered) = follower.answered {
                state.silent_ms.insert(node, millis(answered));
            }
        }
        state.behind.insert(own, 0);
        state.silent_ms.insert(own, 0);
        state
    }
}

/// Collects each group's state from its leader. A group without one gets an empty state.
async fn picture(shared: &Arc<Shared>, nodes: &[NodeInfo]) -> BTreeMap<u32, GroupState> {
    let mut groups = own_groups(shared);
    if groups.len() < shared.groups.len() {
        let others = nodes.iter().filter(|node| node.node != shared.number && !is_worker(&node.version));
        let asked = others.map(|node| async move {
            let is_silent = millis(shared.silent(node.node)) > MAX_STABLE_SILENCE_MS;
            let timeout = if is_silent { SILENT_NODE_TIMEOUT } else { heartbeat::TIMEOUT };
            heartbeat::ask_within(shared, node.node, NodeRequest::GroupStates, timeout).await
        });
        for answer in futures_util::future::join_all(asked).await {
            let Ok(NodeResponse::GroupStates(theirs)) = answer else { continue };
            for (number, state) in theirs {
                // A deposed leader may not know it yet.
                let newer = groups.get(&number).is_none_or(|known: &GroupState| known.term < state.term);
                if newer {
                    groups.insert(number, state);
                }
            }
        }
    }
    let mut leaders = shared.leaders.lock();
    leaders.clear();
    leaders.extend(groups.iter().filter_map(|(group, state)| Some((*group, state.leader?))));
    drop(leaders);
    for group in shared.groups.values() {
        groups.entry(group.number()).or_default();
    }
    groups
}

fn states(
    shared: &Shared,
    nodes: &[NodeInfo],
    groups: &BTreeMap<u32, GroupState>,
) -> BTreeMap<u64, NodeState> {
    let mut states: BTreeMap<u64, NodeState> = nodes
        .iter()
        .filter(|node| !is_worker(&node.version))
        .map(|node| {
            // Both Raft responses and node heartbeats show liveness.
            let answered = groups.values().filter_map(|group| group.silent_ms.get(&node.node)).min().copied();
            let reported = millis(shared.silent(node.node));
            let silent_ms = answered.map_or(reported, |answered| answered.min(reported));
            (node.node, NodeState { silent_ms, wish: node.wish })
        })
        .collect();
    plan::give_up_displaced(
        &mut states,
        nodes.iter().map(|node| (node.node, &*node.address)),
        &shared.options.plan,
    );
    shared.findings.lock().exclude_unreachable(shared, &mut states, groups);
    // A group member without a node record must be removed.
    for voter in groups.values().flat_map(|group| group.voters.iter().chain(&group.learners)) {
        states.entry(*voter).or_insert(NodeState { silent_ms: u64::MAX, wish: DesiredState::Leave });
    }
    states
}

/// Sends a step to the leader of its group.
pub(super) async fn execute(shared: &Arc<Shared>, step: Step) -> Result<(), String> {
    let group = step.group();
    match shared.leader(group) {
        Some(leader) if leader == shared.number => execute_locally(shared, step).await,
        Some(leader) => match heartbeat::ask(shared, leader, NodeRequest::Execute(step)).await {
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        },
        None => Err(format!("group {group} has no known leader")),
    }
}

/// Executes a step as the leader of its group.
pub(super) async fn execute_locally(shared: &Shared, step: Step) -> Result<(), String> {
    let number = step.group();
    let group = shared.groups.get(number).ok_or_else(|| format!("there is no group {number} here"))?;
    if let Step::MoveLeader { to, .. } = step
        && to != shared.number
    {
        // A leader rejects writes once a transfer starts, so a dead target would block the group until the next
        // election.
        let answer = heartbeat::ask_within(shared, to, NodeRequest::GroupStates, LIVENESS_TIMEOUT).await;
        answer.map_err(|error| format!("node {to} cannot lead now: {error}"))?;
    }
    let executed = tokio::time::timeout(group.extend(STEP_TIMEOUT), step.execute(group)).await;
    executed
        .map_err(|_| format!("group {number} did not commit the step in time"))?
        .map_err(|error| error.to_string())
}

impl Step {
    /// Executes the step on the leader of its group.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn execute(self, group: &Group) -> Result<(), ChangeError> {
        match self {
            Self::FinishChange { .. } => group.finish_joint().await,
            Self::AddLearner { node, .. } => group.add_learner(node).await,
            Self::ChangeVoters { voters, .. } => {
                // A node that has the entry that added it can no longer discard its replica.
                let metrics = group.metrics();
                let added = metrics.membership.map(|id| id.index);
                let lacks_it = |node: &&u64| metrics.followers.get(node).is_some_and(|it| it.matched < added);
                match voters.difference(&metrics.voters).find(lacks_it) {
                    Some(node) => {
                        Err(ChangeError::Refused { detail: format!("node {node} has not caught up") })
                    }
                    None => group.change_voters(voters, None).await,
                }
            }
            // The plan may be older than a promotion, and removing a voter would shrink the group.
            Self::RemoveLearner { node, .. } if group.metrics().voters.contains(&node) => {
                Err(ChangeError::Changed { detail: format!("node {node} is a voter") })
            }
            Self::RemoveLearner { node, .. } => group.remove(node).await,
            Self::MoveLeader { to, .. } => group.transfer_leadership(to).await,
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
