//! Plans membership changes. Pure: it takes the nodes, their desired states and the groups, and returns at most one
//! step, which [`super::controller`] executes.
//!
//! All groups have the same voters. Their number is odd and at most [`MAX_VOTERS`]: a fourth voter would enlarge the
//! quorum without tolerating another failure. A sole voter gets a learner, which holds a second copy.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::DesiredState;
pub use crate::compat::plan::*;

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

/// The next step, if any. The plan is deterministic and converges, so any leader can call this repeatedly.
pub fn next_step(
    nodes: &BTreeMap<u64, NodeState>,
    groups: &BTreeMap<u32, GroupState>,
    rules: &PlanRules,
) -> Option<Step> {
    if let Some((&group, _)) = groups.iter().find(|(_, state)| state.joint && state.leader.is_some()) {
        return Some(Step::FinishChange { group });
    }
    // One change at a time across all groups, starting with the first group that needs it.
    let membership = groups.iter().filter(|(_, state)| state.leader.is_some()).find_map(|(&group, state)| {
        let wanted = wanted_voters(nodes, &state.voters, rules);
        step_towards(group, state, &wanted, nodes, rules)
    });
    membership.or_else(|| balance(nodes, groups, rules))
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

/// The desired voters: the `present` ones that are up or may return, then the nodes with the lowest numbers.
fn wanted_voters(
    nodes: &BTreeMap<u64, NodeState>,
    present: &BTreeSet<u64>,
    rules: &PlanRules,
) -> BTreeSet<u64> {
    let usable = |node: &u64| nodes.get(node).is_some_and(|state| state.wish == DesiredState::Any);
    let silent = |node: &u64| nodes.get(node).map_or(u64::MAX, |state| state.silent_ms);
    let mut staying: Vec<u64> = present
        .iter()
        .copied()
        .filter(|node| usable(node) && silent(node) < rules.replace_after_ms)
        .collect();
    let spares: Vec<u64> = nodes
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
    let mut wanted: Vec<u64> = staying;
    wanted.extend(spares);
    wanted.extend(others);
    wanted.truncate(short.max(1));
    wanted.into_iter().collect()
}

fn odd(number: usize) -> usize {
    let number = number.min(MAX_VOTERS);
    if number.is_multiple_of(2) { number.saturating_sub(1) } else { number }
}

fn step_towards(
    group: u32,
    state: &GroupState,
    wanted: &BTreeSet<u64>,
    nodes: &BTreeMap<u64, NodeState>,
    rules: &PlanRules,
) -> Option<Step> {
    // One voter must stay even if all are leaving.
    if *wanted != state.voters && !wanted.is_empty() {
        let coming = || wanted.iter().copied().filter(|node| !state.voters.contains(node));
        if let Some(node) = coming().find(|node| !state.learners.contains(node)) {
            return Some(Step::AddLearner { group, node });
        }
        let close = |node: &u64| state.behind.get(node).is_some_and(|behind| *behind <= CLOSE);
        // All remaining voters must be healthy, or the change itself could lose the quorum.
        let healthy = |node: &u64| nodes.get(node).is_some_and(|node| node.silent_ms <= rules.healthy_ms);
        let staying_are_well = state.voters.intersection(wanted).all(healthy);
        if coming().all(|node| close(&node)) && staying_are_well {
            // A leader transfers its leadership before it is removed.
            if let Some(leader) = state.leader.filter(|leader| !wanted.contains(leader)) {
                let heir = state.voters.intersection(wanted).copied().find(|node| close(node));
                if let Some(to) = heir.filter(|heir| *heir != leader) {
                    return Some(Step::MoveLeader { group, to });
                }
            }
            return Some(Step::ChangeVoters { group, voters: wanted.clone() });
        }
        return None;
    }
    let standby = standby(state, nodes, rules);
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

/// Balances leaders: the counts of healthy voters differ by at most one, and other nodes lead nothing.
fn balance(
    nodes: &BTreeMap<u64, NodeState>,
    groups: &BTreeMap<u32, GroupState>,
    rules: &PlanRules,
) -> Option<Step> {
    let able = |node: u64| {
        nodes
            .get(&node)
            .is_some_and(|state| state.wish == DesiredState::Any && state.silent_ms <= rules.healthy_ms)
    };
    let mut leads: BTreeMap<u64, Vec<u32>> = BTreeMap::new();
    for (&group, state) in groups {
        for &voter in &state.voters {
            if able(voter) {
                leads.entry(voter).or_default();
            }
        }
        if let Some(leader) = state.leader {
            leads.entry(leader).or_default().push(group);
        }
    }
    let (&busiest, most) = leads.iter().max_by_key(|(node, groups)| (!able(**node), groups.len(), **node))?;
    let (&idlest, least) =
        leads.iter().filter(|(node, _)| able(**node)).min_by_key(|(node, groups)| (groups.len(), **node))?;
    if most.len() < least.len() + 2 && able(busiest) {
        return None;
    }
    let group = *most.iter().rev().find(|group| {
        groups.get(group).is_some_and(|state| {
            state.voters.contains(&idlest) && state.behind.get(&idlest).is_some_and(|behind| *behind <= CLOSE)
        })
    })?;
    (busiest != idlest).then_some(Step::MoveLeader { group, to: idlest })
}

#[cfg(test)]
mod tests {
    use super::*;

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
