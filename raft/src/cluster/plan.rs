//! Plans membership changes. Pure: it takes the nodes, their desired states and the groups, and returns at most one
//! step, which [`super::controller`] executes.
//!
//! With fixed placement all groups get the voters of group 0, and with spread placement each gets its own. Their number
//! is odd and at most [`MAX_VOTERS`]: a fourth voter would enlarge the quorum without tolerating another failure. A sole
//! voter gets a learner, which holds a second copy.

mod leaders;
mod spread;

use std::collections::{BTreeMap, BTreeSet};

pub(super) use self::leaders::far_nodes;
pub use self::spread::majority_zone;
use super::META;
use crate::command::{DesiredState, placement::Placement};

/// Maximum number of voters per group.
pub const MAX_VOTERS: usize = 5;
/// Learners and voters this many entries behind count as caught up.
pub const CLOSE: u64 = 512;

/// A node as the plan sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// Milliseconds since the last contact; 0 for a responsive node.
    pub silent_ms: u64,
    /// Its desired state.
    pub wish: DesiredState,
}

/// A group as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupState {
    /// The voters of the newest configuration.
    pub voters: BTreeSet<u64>,
    /// The learners.
    pub learners: BTreeSet<u64>,
    /// The group is in joint consensus.
    pub joint: bool,
    /// A change is in progress, and a leader failure could still undo it.
    pub changing: bool,
    /// The leader. Without one, the membership cannot change.
    pub leader: Option<u64>,
    /// Each member's replication lag, in entries.
    pub behind: BTreeMap<u64, u64>,
    /// Milliseconds since each member last responded to the leader.
    pub silent_ms: BTreeMap<u64, u64>,
    /// The leader's term.
    pub term: u64,
    /// Index of its last entry.
    pub last: u64,
    /// Index of the last entry that it has applied.
    pub applied: u64,
}

/// The planner's voter count and timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlanRules {
    /// Maximum number of voters. An even number is rounded down.
    pub voters: usize,
    /// A voter that is silent for this long is replaced, if there is a spare.
    pub replace_after_ms: u64,
    /// A node that was silent for no longer than this counts as healthy.
    pub healthy_ms: u64,
}

impl Default for PlanRules {
    fn default() -> Self {
        Self { voters: 3, replace_after_ms: 300_000, healthy_ms: 5_000 }
    }
}

/// One step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Leave joint consensus.
    FinishChange {
        /// The group.
        group: u32,
    },
    /// Add a node as a learner.
    AddLearner {
        /// The group.
        group: u32,
        /// The node.
        node: u64,
    },
    /// Change the voters. All new voters are already members.
    ChangeVoters {
        /// The group.
        group: u32,
        /// The complete new set of voters.
        voters: BTreeSet<u64>,
    },
    /// Remove a learner.
    RemoveLearner {
        /// The group.
        group: u32,
        /// The node.
        node: u64,
    },
    /// Transfer leadership to another voter.
    MoveLeader {
        /// The group.
        group: u32,
        /// The new leader.
        to: u64,
    },
}

impl Step {
    /// The group that it changes.
    pub fn group(&self) -> u32 {
        match self {
            Self::FinishChange { group }
            | Self::AddLearner { group, .. }
            | Self::ChangeVoters { group, .. }
            | Self::RemoveLearner { group, .. }
            | Self::MoveLeader { group, .. } => *group,
        }
    }
}

/// What the controller is doing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The next step. There is none while a learner catches up.
    pub step: Option<Step>,
    /// The group whose voters are changing, and its future voters.
    pub moving: Option<(u32, BTreeSet<u64>)>,
}

/// The nodes and the rules, which every part of the plan consults.
#[derive(Clone, Copy)]
struct Nodes<'a> {
    states: &'a BTreeMap<u64, NodeState>,
    rules: &'a PlanRules,
    /// See [`far_nodes`].
    far: &'a BTreeSet<u64>,
}

impl Nodes<'_> {
    fn is_healthy(self, node: u64) -> bool {
        self.states.get(&node).is_some_and(|state| state.silent_ms <= self.rules.healthy_ms)
    }

    /// Whether the node is eligible, or has been silent only briefly.
    fn may_return(self, node: u64) -> bool {
        let state = self.states.get(&node);
        state.is_some_and(|state| {
            state.wish == DesiredState::Any && state.silent_ms < self.rules.replace_after_ms
        })
    }

    /// Whether the node may take on replicas and leaderships.
    fn is_eligible(self, node: u64) -> bool {
        self.is_healthy(node) && self.states.get(&node).is_some_and(|state| state.wish == DesiredState::Any)
    }
}

impl GroupState {
    fn has_caught_up(&self, node: u64) -> bool {
        self.behind.get(&node).is_some_and(|behind| *behind <= CLOSE)
    }
}

/// The next step, if any, which keeps leaderships away from the `far` nodes. The plan is deterministic and converges, so any
/// leader can call this repeatedly.
pub fn plan(
    nodes: &BTreeMap<u64, NodeState>,
    groups: &BTreeMap<u32, GroupState>,
    rules: &PlanRules,
    placement: &Placement,
    far: &BTreeSet<u64>,
) -> Plan {
    let nodes = Nodes { states: nodes, rules, far };
    let mut plan =
        if placement.spread { spread::plan(nodes, groups, &placement.zones) } else { fixed(nodes, groups) };
    if let Some((group, _)) = with_leaders(groups).find(|(_, state)| state.joint) {
        plan.step = Some(Step::FinishChange { group });
    }
    plan
}

fn with_leaders(groups: &BTreeMap<u32, GroupState>) -> impl Iterator<Item = (u32, &GroupState)> + Clone {
    groups.iter().filter(|(_, state)| state.leader.is_some()).map(|(group, state)| (*group, state))
}

fn fixed(nodes: Nodes<'_>, groups: &BTreeMap<u32, GroupState>) -> Plan {
    let meta = groups.get(&META).filter(|meta| meta.leader.is_some());
    let targets = with_leaders(groups).map(|(group, state)| {
        (group, state, wanted_voters(nodes, &meta.unwrap_or(state).voters, |_, _, _| ()))
    });
    // One change at a time across all groups, starting with the first group that needs it.
    let step = targets.clone().find_map(|(group, state, wanted)| step_towards(group, state, &wanted, nodes));
    let mut moves = targets.filter(|(_, state, wanted)| !wanted.is_empty() && *wanted != state.voters);
    Plan {
        step: step.or_else(|| leaders::balance(nodes, with_leaders(groups))),
        moving: moves.next().map(|(group, _, wanted)| (group, wanted)),
    }
}

/// Counts a silent node as lost at once if a healthy node with a higher number has its address. That is how a node returns
/// after losing its disk, and waiting for the old one would only prolong the time with a voter short.
pub(super) fn give_up_displaced<'a>(
    nodes: &mut BTreeMap<u64, NodeState>,
    addresses: impl Iterator<Item = (u64, &'a str)>,
    rules: &PlanRules,
) {
    let is_healthy = |node: &u64| nodes.get(node).is_some_and(|state| state.silent_ms <= rules.healthy_ms);
    let (healthy, silent): (Vec<_>, Vec<_>) = addresses.partition(|(node, _)| is_healthy(node));
    for (node, address) in silent {
        if let Some(state) = nodes.get_mut(&node)
            && healthy.iter().any(|(other, at)| *other > node && *at == address)
        {
            state.silent_ms = state.silent_ms.max(rules.replace_after_ms);
        }
    }
}

/// The desired voters: the `present` ones that are up or may return, then the spares with the lowest `cost`. That gets the
/// voters chosen so far, their final number and a spare.
fn wanted_voters<C: Ord>(
    Nodes { states: nodes, rules, .. }: Nodes<'_>,
    present: &BTreeSet<u64>,
    cost: impl Fn(&[u64], usize, u64) -> C,
) -> BTreeSet<u64> {
    let usable = |node: &u64| nodes.get(node).is_some_and(|state| state.wish == DesiredState::Any);
    let silent = |node: &u64| nodes.get(node).map_or(u64::MAX, |state| state.silent_ms);
    let mut staying: Vec<u64> = present
        .iter()
        .copied()
        .filter(|node| usable(node) && silent(node) < rules.replace_after_ms)
        .collect();
    let mut spares: BTreeSet<u64> = nodes
        .keys()
        .copied()
        .filter(|node| usable(node) && !present.contains(node) && silent(node) <= rules.healthy_ms)
        .collect();
    // Without a spare, a drained or silent voter stays. A smaller group would tolerate no more failures and keep fewer
    // copies.
    let drained = |node: &u64| nodes.get(node).is_some_and(|state| state.wish == DesiredState::Drain);
    let lost = |node: &u64| usable(node) && silent(node) >= rules.replace_after_ms;
    let mut others: Vec<u64> = present.iter().copied().filter(|node| drained(node) || lost(node)).collect();
    others.sort_by_key(|node| (silent(node) > rules.healthy_ms, *node));
    let well = staying.len() + spares.len();
    let enough = odd(rules.voters.min(well));
    let short = if enough < present.len() { odd(rules.voters.min(well + others.len())) } else { enough };
    staying.sort_by_key(|node| (silent(node) > rules.healthy_ms, *node));
    let (mut wanted, size) = (staying, short.max(1));
    while wanted.len() < size
        && let Some(spare) = spares.iter().copied().min_by_key(|spare| cost(&wanted, size, *spare))
    {
        spares.remove(&spare);
        wanted.push(spare);
    }
    wanted.extend(others);
    wanted.truncate(size);
    wanted.into_iter().collect()
}

fn odd(number: usize) -> usize {
    let number = number.min(MAX_VOTERS);
    if number.is_multiple_of(2) { number.saturating_sub(1) } else { number }
}

fn step_towards(group: u32, state: &GroupState, wanted: &BTreeSet<u64>, nodes: Nodes<'_>) -> Option<Step> {
    // A leader transfers its leadership before it is removed.
    let hand_over = || {
        let leader = state.leader.filter(|leader| !wanted.contains(leader))?;
        let mut heirs = state.voters.intersection(wanted).copied();
        let to =
            heirs.find(|node| *node != leader && state.has_caught_up(*node) && nodes.is_healthy(*node))?;
        Some(Step::MoveLeader { group, to })
    };
    // One voter must stay even if all are leaving.
    if *wanted != state.voters && !wanted.is_empty() {
        let coming = || wanted.difference(&state.voters).copied();
        // One at a time, because adding a learner can purge the log that another still needs.
        if coming().any(|node| state.learners.contains(&node) && !state.has_caught_up(node)) {
            return None;
        }
        if let Some(node) = coming().find(|node| !state.learners.contains(node)) {
            return Some(Step::AddLearner { group, node });
        }
        // All future voters must be healthy, or the change itself could lose the quorum.
        let ready = wanted.iter().all(|node| nodes.is_healthy(*node));
        return ready
            .then(|| hand_over().unwrap_or_else(|| Step::ChangeVoters { group, voters: wanted.clone() }));
    }
    if let Some(step) = hand_over() {
        return Some(step);
    }
    let standby = standby(state, nodes.states, nodes.rules);
    if let Some(node) = standby.filter(|node| !state.learners.contains(node)) {
        return Some(Step::AddLearner { group, node });
    }
    let node =
        state.learners.iter().copied().find(|node| !wanted.contains(node) && Some(*node) != standby)?;
    Some(Step::RemoveLearner { group, node })
}

/// The learner that keeps a second copy while there are too few nodes for three voters.
fn standby(state: &GroupState, nodes: &BTreeMap<u64, NodeState>, rules: &PlanRules) -> Option<u64> {
    if state.voters.len() != 1 || rules.voters == 1 {
        return None;
    }
    let candidates = nodes.iter().filter_map(|(id, node)| {
        let (learns, healthy) = (state.learners.contains(id), node.silent_ms <= rules.healthy_ms);
        let eligible = !state.voters.contains(id) && node.wish != DesiredState::Leave && (learns || healthy);
        eligible.then_some((node.silent_ms >= rules.replace_after_ms, !learns, *id))
    });
    candidates.min().map(|(.., id)| id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next_step(
        nodes: &BTreeMap<u64, NodeState>,
        groups: &BTreeMap<u32, GroupState>,
        rules: &PlanRules,
    ) -> Option<Step> {
        plan(nodes, groups, rules, &Placement::default(), &BTreeSet::new()).step
    }

    fn nodes(silent: &[(u64, u64)]) -> BTreeMap<u64, NodeState> {
        silent
            .iter()
            .map(|&(node, silent_ms)| (node, NodeState { silent_ms, wish: DesiredState::Any }))
            .collect()
    }

    fn group(voters: &[u64], learners: &[u64], leader: u64) -> GroupState {
        let voters: BTreeSet<u64> = voters.iter().copied().collect();
        let learners: BTreeSet<u64> = learners.iter().copied().collect();
        let behind = voters.union(&learners).map(|node| (*node, 0)).collect();
        GroupState { voters, learners, leader: Some(leader), behind, ..GroupState::default() }
    }

    fn one(state: GroupState) -> BTreeMap<u32, GroupState> {
        BTreeMap::from([(0, state)])
    }

    fn set(nodes: &[u64]) -> BTreeSet<u64> {
        nodes.iter().copied().collect()
    }

    #[test]
    fn two_nodes_do_not_vote_together_but_three_do() {
        let rules = PlanRules::default();
        let two = nodes(&[(1, 0), (2, 0)]);
        let alone = one(group(&[1], &[], 1));
        assert_eq!(next_step(&two, &alone, &rules), Some(Step::AddLearner { group: 0, node: 2 }));
        assert_eq!(next_step(&two, &one(group(&[1], &[2], 1)), &rules), None);
        assert_eq!(next_step(&two, &alone, &PlanRules { voters: 1, ..rules }), None);
        let three = nodes(&[(1, 0), (2, 0), (3, 0)]);
        let mut groups = one(group(&[1], &[], 1));
        assert_eq!(next_step(&three, &groups, &rules), Some(Step::AddLearner { group: 0, node: 2 }));
        groups = one(group(&[1], &[2], 1));
        assert_eq!(next_step(&three, &groups, &rules), Some(Step::AddLearner { group: 0, node: 3 }));
        groups = one(group(&[1], &[2, 3], 1));
        let all = set(&[1, 2, 3]);
        assert_eq!(next_step(&three, &groups, &rules), Some(Step::ChangeVoters { group: 0, voters: all }));
    }

    #[test]
    fn a_silent_voter_is_replaced_at_once_by_a_new_node_at_its_address() {
        let (rules, groups) = (PlanRules::default(), one(group(&[1, 2, 3], &[], 1)));
        for (old, new, address, replaced) in
            [(6_000, 0, "c", true), (6_000, 0, "d", false), (0, 0, "c", false), (6_000, 6_000, "c", false)]
        {
            let mut nodes = nodes(&[(1, 0), (2, 0), (3, old), (4, new)]);
            give_up_displaced(&mut nodes, [(1, "a"), (2, "b"), (3, "c"), (4, address)].into_iter(), &rules);
            let expected = replaced.then_some(Step::AddLearner { group: 0, node: 4 });
            assert_eq!(next_step(&nodes, &groups, &rules), expected, "{old} {new} {address}");
        }
    }

    #[test]
    fn a_learner_that_lags_is_waited_for() {
        let three = nodes(&[(1, 0), (2, 0), (3, 0)]);
        let mut state = group(&[1], &[2, 3], 1);
        state.behind.insert(3, CLOSE + 1);
        assert_eq!(next_step(&three, &one(state), &PlanRules::default()), None);
    }

    #[test]
    fn a_long_silent_voter_is_replaced_by_a_spare_only() {
        let rules = PlanRules::default();
        let gone = rules.replace_after_ms;
        let without = nodes(&[(1, 0), (2, 0), (3, gone)]);
        assert_eq!(next_step(&without, &one(group(&[1, 2, 3], &[], 1)), &rules), None);
        let with = nodes(&[(1, 0), (2, 0), (3, gone), (4, 0)]);
        assert_eq!(
            next_step(&with, &one(group(&[1, 2, 3], &[], 1)), &rules),
            Some(Step::AddLearner { group: 0, node: 4 })
        );
        assert_eq!(
            next_step(&with, &one(group(&[1, 2, 3], &[4], 1)), &rules),
            Some(Step::ChangeVoters { group: 0, voters: set(&[1, 2, 4]) })
        );
        let back_soon = nodes(&[(1, 0), (2, 0), (3, gone - 1), (4, 0)]);
        assert_eq!(next_step(&back_soon, &one(group(&[1, 2, 3], &[], 1)), &rules), None);
    }

    #[test]
    fn nothing_is_changed_while_another_voter_is_away() {
        let rules = PlanRules::default();
        let two_away = nodes(&[(1, 0), (2, rules.healthy_ms + 1), (3, rules.replace_after_ms), (4, 0)]);
        assert_eq!(next_step(&two_away, &one(group(&[1, 2, 3], &[4], 1)), &rules), None);
    }

    #[test]
    fn a_pending_change_finishes_first_and_one_group_changes_at_a_time() {
        let three = nodes(&[(1, 0), (2, 0), (3, 0)]);
        let mut groups = one(group(&[1], &[], 1));
        groups.insert(1, GroupState { joint: true, ..group(&[1, 2, 3], &[], 1) });
        let rules = PlanRules::default();
        assert_eq!(next_step(&three, &groups, &rules), Some(Step::FinishChange { group: 1 }));
        groups.insert(1, group(&[1], &[], 1));
        assert_eq!(next_step(&three, &groups, &rules), Some(Step::AddLearner { group: 0, node: 2 }));
    }

    #[test]
    fn a_leader_that_leaves_hands_over_first() {
        let rules = PlanRules::default();
        let mut four = nodes(&[(1, 0), (2, 0), (3, 0), (4, 0)]);
        four.insert(1, NodeState { silent_ms: 0, wish: DesiredState::Drain });
        let state = group(&[1, 2, 3], &[4], 1);
        assert_eq!(next_step(&four, &one(state), &rules), Some(Step::MoveLeader { group: 0, to: 2 }));
        let state = group(&[1, 2, 3], &[4], 2);
        assert_eq!(
            next_step(&four, &one(state), &rules),
            Some(Step::ChangeVoters { group: 0, voters: set(&[2, 3, 4]) })
        );
    }

    #[test]
    fn a_drained_node_without_a_spare_keeps_voting_but_does_not_lead() {
        let rules = PlanRules::default();
        let three = |wish| {
            let mut three = nodes(&[(1, 0), (2, 0), (3, 0)]);
            three.insert(1, NodeState { silent_ms: 0, wish });
            three
        };
        let mut groups: BTreeMap<u32, GroupState> = (0..3).map(|n| (n, group(&[1, 2, 3], &[], 2))).collect();
        groups.insert(3, group(&[1, 2, 3], &[], 1));
        let step = next_step(&three(DesiredState::Drain), &groups, &rules);
        assert_eq!(step, Some(Step::MoveLeader { group: 3, to: 3 }));
        let led_by_others = one(group(&[1, 2, 3], &[], 2));
        assert_eq!(next_step(&three(DesiredState::Drain), &led_by_others, &rules), None);
        assert_eq!(
            next_step(&three(DesiredState::Leave), &led_by_others, &rules),
            Some(Step::ChangeVoters { group: 0, voters: set(&[2]) })
        );
    }

    #[test]
    fn leaders_are_spread_over_the_voters() {
        let rules = PlanRules::default();
        let three = nodes(&[(1, 0), (2, 0), (3, 0)]);
        let mut groups: BTreeMap<u32, GroupState> = (0..5).map(|n| (n, group(&[1, 2, 3], &[], 1))).collect();
        let mut moves = 0;
        while let Some(step) = next_step(&three, &groups, &rules) {
            let Step::MoveLeader { group, to } = step else { panic!("{step:?}") };
            groups.get_mut(&group).unwrap().leader = Some(to);
            moves += 1;
            assert!(moves < 10, "it never ends");
        }
        let count = |node| groups.values().filter(|state| state.leader == Some(node)).count();
        let counts = [count(1), count(2), count(3)];
        assert!(counts.iter().all(|count| (1..=2).contains(count)), "{counts:?}");
    }

    #[test]
    fn without_a_leader_there_is_nothing_to_do() {
        let three = nodes(&[(1, 0), (2, 0), (3, 0)]);
        let state = GroupState { leader: None, ..group(&[1], &[], 1) };
        assert_eq!(next_step(&three, &one(state), &PlanRules::default()), None);
    }

    /// From random states, the plan converges on an odd number of healthy voters.
    #[test]
    fn the_plan_converges() {
        use std::collections::VecDeque;
        let rules = PlanRules { voters: 5, ..PlanRules::default() };
        for seed in 0_u64..2_000 {
            let mut bits: VecDeque<bool> =
                (0..64).map(|n| seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> n & 1 == 1).collect();
            let mut bit = || bits.pop_front().unwrap_or_default();
            let picture: BTreeMap<u64, NodeState> = (1..=7)
                .map(|node| {
                    let silent_ms = if node > 2 && bit() { rules.replace_after_ms } else { 0 };
                    let wish = match (node > 2 && bit(), bit()) {
                        (true, true) => DesiredState::Leave,
                        (true, false) => DesiredState::Drain,
                        _ => DesiredState::Any,
                    };
                    (node, NodeState { silent_ms, wish })
                })
                .collect();
            let voters: Vec<u64> = if bit() { vec![1, 2, 3] } else { vec![1] };
            let mut groups: BTreeMap<u32, GroupState> = (0..3).map(|n| (n, group(&voters, &[], 1))).collect();
            for round in 0.. {
                assert!(round < 100, "seed {seed} never ends: {groups:?}");
                let Some(step) = next_step(&picture, &groups, &rules) else { break };
                match step {
                    Step::FinishChange { group } => groups.get_mut(&group).unwrap().joint = false,
                    Step::AddLearner { group, node } => {
                        let state = groups.get_mut(&group).unwrap();
                        state.learners.insert(node);
                        state.behind.insert(node, 0);
                    }
                    Step::ChangeVoters { group, voters } => {
                        let state = groups.get_mut(&group).unwrap();
                        assert!(voters.iter().all(|node| state.behind.contains_key(node)), "{state:?}");
                        state.learners.retain(|node| !voters.contains(node));
                        state.voters = voters;
                    }
                    Step::RemoveLearner { group, node } => {
                        groups.get_mut(&group).unwrap().learners.remove(&node);
                    }
                    Step::MoveLeader { group, to } => groups.get_mut(&group).unwrap().leader = Some(to),
                }
            }
            for state in groups.values() {
                assert!(!state.voters.len().is_multiple_of(2), "seed {seed}: {state:?}");
                let wishes = |wish| state.voters.iter().filter(|node| picture[node].wish == wish).count();
                assert_eq!(wishes(DesiredState::Leave), 0, "seed {seed}: {state:?}");
                assert_eq!(picture[&state.leader.unwrap()].wish, DesiredState::Any, "seed {seed}: {state:?}");
                let idle = picture.iter().any(|(node, it)| {
                    it.wish == DesiredState::Any && it.silent_ms == 0 && !state.voters.contains(node)
                });
                assert!(wishes(DesiredState::Drain) == 0 || !idle, "seed {seed}: {state:?}");
            }
        }
    }
}
