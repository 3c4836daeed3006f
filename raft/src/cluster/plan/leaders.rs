//! Balances leaders among the nodes that are near a quorum. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::{GroupState, Nodes, Step};

/// The next transfer, until only eligible nodes lead and their counts are as even as the groups' voters allow.
pub(super) fn balance<'a>(
    nodes: Nodes<'_>,
    groups: impl Iterator<Item = (u32, &'a GroupState)>,
) -> Option<Step> {
    let mut led: BTreeMap<u64, Vec<(u32, &GroupState)>> = BTreeMap::new();
    for (group, state) in groups {
        led.entry(state.leader?).or_default().push((group, state));
    }
    let count = |node: u64| led.get(&node).map_or(0, Vec::len);
    // The groups that a node can hand over, last first, each with a possible successor.
    let transfers = |from: u64| {
        led.get(&from).into_iter().flatten().rev().flat_map(move |&(group, state)| {
            let is_near_enough = move |to: &u64| !nodes.far.contains(to) || !nodes.is_eligible(from);
            let fits = move |to: &u64| {
                *to != from && is_near_enough(to) && nodes.is_eligible(*to) && state.has_caught_up(*to)
            };
            state.voters.iter().copied().filter(fits).map(move |to| (group, state, to))
        })
    };
    let (eligible, others): (Vec<u64>, Vec<u64>) =
        led.keys().rev().partition(|node| nodes.is_eligible(**node) && !nodes.far.contains(node));
    if let Some((group, _, to)) =
        others.into_iter().flat_map(transfers).min_by_key(|(.., to)| (count(*to), *to))
    {
        return Some(Step::MoveLeader { group, to });
    }
    // A busy node may share no group with an idle one, so this searches for the shortest chain of transfers between them.
    // Its last transfer goes first, which leaves a shorter chain.
    let counts: BTreeSet<usize> = eligible.iter().map(|node| count(*node)).collect();
    for most in counts.into_iter().rev() {
        let mut reached: BTreeSet<u64> =
            eligible.iter().copied().filter(|node| count(*node) >= most).collect();
        let mut senders: Vec<u64> = eligible.iter().copied().filter(|node| count(*node) == most).collect();
        while !senders.is_empty() {
            // A new leader would send a learner its snapshot from the start.
            let possible =
                senders.into_iter().flat_map(transfers).filter(|(_, state, _)| state.learners.is_empty());
            let possible: Vec<(u32, u64)> = possible.map(|(group, _, to)| (group, to)).collect();
            let ends = possible.iter().filter(|(_, to)| count(*to) + 2 <= most);
            if let Some(&(group, to)) = ends.min_by_key(|(_, to)| (count(*to), *to)) {
                return Some(Step::MoveLeader { group, to });
            }
            senders = possible.into_iter().map(|(_, to)| to).filter(|to| reached.insert(*to)).collect();
        }
    }
    None
}

/// The voters that need much longer than the best one to reach a quorum of `group_size`. A node that was `far` before must come
/// clearly nearer, so that jitter moves no leader.
pub(in crate::cluster) fn far_nodes(
    round_trips_ms: &BTreeMap<u64, BTreeMap<u64, u32>>,
    voters: &BTreeSet<u64>,
    group_size: usize,
    far: &BTreeSet<u64>,
) -> BTreeSet<u64> {
    const MARGIN_MS: u64 = 40;
    let mut commit_ms = BTreeMap::new();
    for node in voters {
        let Some(measured) = round_trips_ms.get(node) else { continue };
        let mut times: Vec<u32> =
            voters.iter().filter_map(|voter| measured.get(voter).copied()).chain([0]).collect();
        times.sort_unstable();
        if let Some(ms) = times.get(group_size.min(voters.len()) / 2) {
            commit_ms.insert(*node, u64::from(*ms));
        }
    }

    let best = commit_ms.values().copied().min().unwrap_or(0);
    let tolerance = best + MARGIN_MS;
    commit_ms.retain(|node, ms| *ms - best > if far.contains(node) { tolerance / 2 } else { tolerance });
    commit_ms.into_keys().collect()
}

#[cfg(test)]
mod tests {
    use super::{
        super::{DesiredState, NodeState, PlanRules},
        *,
    };

    #[test]
    fn a_voter_is_far_only_if_others_commit_much_sooner() {
        // Between nodes 1 and 2, from both to node 3, whether that was far, and whether it is.
        for (near, distant, was_far, is_far) in [
            (0, 30, false, false),
            (0, 30, true, true),
            (0, 10, true, false),
            (10, 150, false, true),
            (220, 300, false, false),
        ] {
            let times = BTreeMap::from([
                (1, [(2, near), (3, distant)].into()),
                (2, [(1, near), (3, distant)].into()),
                (3, [(1, distant), (2, distant)].into()),
            ]);
            let far = far_nodes(&times, &[1, 2, 3].into(), 3, &BTreeSet::from_iter(was_far.then_some(3)));
            assert_eq!(far, BTreeSet::from_iter(is_far.then_some(3)), "{near} {distant} {was_far}");
        }
    }

    #[test]
    fn leaders_leave_a_far_node_and_do_not_return() {
        let states = [1, 2, 3].map(|node| (node, NodeState { silent_ms: 0, wish: DesiredState::Any })).into();
        let nodes = Nodes { states: &states, rules: &PlanRules::default(), far: &[3].into() };
        let group = GroupState {
            leader: Some(3),
            voters: [1, 2, 3].into(),
            behind: [(1, 0), (2, 0), (3, 0)].into(),
            ..GroupState::default()
        };
        let mut groups = vec![group; 4];
        for _ in 0..4 {
            let Some(Step::MoveLeader { group, to }) = balance(nodes, (0..).zip(&groups)) else {
                panic!("{groups:?}")
            };
            groups[group as usize].leader = Some(to);
        }
        assert_eq!(balance(nodes, (0..).zip(&groups)), None);
        assert_eq!(Vec::from_iter(groups.iter().filter_map(|group| group.leader)), [2, 1, 2, 1]);
    }
}
