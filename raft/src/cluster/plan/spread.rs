//! Spread placement: each group has its own voters. Pure.
//!
//! One group moves at a time. First come the groups that must replace a voter or need more. Then single replicas move
//! while that takes a majority out of a zone or, at no cost to the zones, narrows a gap of two between the nodes' numbers of
//! replicas. Each such move lowers one of those measures, so the plan ends. Group 0 is small and is not counted.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::{GroupState, META, Nodes, Plan, leaders, step_towards, wanted_voters, with_leaders};

type Zones = BTreeMap<u64, String>;
/// A group and its future voters.
type Move<'a> = (u32, &'a GroupState, BTreeSet<u64>);

/// The zone whose failure would stop a group with these voters.
pub fn majority_zone<'a>(voters: &BTreeSet<u64>, zones: &'a BTreeMap<u64, String>) -> Option<&'a str> {
    let (zone, count) = fullest_zone(voters.iter().copied(), zones)?;
    (voters.len() > 1 && count > voters.len() / 2).then_some(zone)
}

/// The zone with the most of `voters`, and their number.
fn fullest_zone(voters: impl Iterator<Item = u64> + Clone, zones: &Zones) -> Option<(&str, usize)> {
    let named = voters.filter_map(|voter| zones.get(&voter));
    let count = |zone: &String| named.clone().filter(|other| *other == zone).count();
    named.clone().map(|zone| (zone.as_str(), count(zone))).max_by_key(|(_, count)| *count)
}

/// How many voters one zone has beyond a minority of `size`.
fn excess(voters: impl Iterator<Item = u64> + Clone, size: usize, zones: &Zones) -> usize {
    fullest_zone(voters, zones).map_or(0, |(_, count)| count.saturating_sub((size / 2).max(1)))
}

struct Spread<'a> {
    nodes: Nodes<'a>,
    zones: &'a Zones,
    /// The queue groups that each node votes in.
    replicas: BTreeMap<u64, usize>,
}

pub(super) fn plan(nodes: Nodes<'_>, groups: &BTreeMap<u32, GroupState>, zones: &Zones) -> Plan {
    let queue_groups = || with_leaders(groups).filter(|(group, _)| *group != META);
    let mut spread = Spread { nodes, zones, replicas: BTreeMap::new() };
    for voter in queue_groups().flat_map(|(_, state)| &state.voters) {
        *spread.replicas.entry(*voter).or_default() += 1;
    }
    // The voters of a group without a leader are unknown, which makes the counts wrong.
    let counted = groups.values().all(|state| state.leader.is_some());
    let repairs: Vec<Move<'_>> =
        with_leaders(groups).filter_map(|(group, state)| spread.repair(group, state)).collect();
    let best = counted.then(|| spread.best_move(groups)).flatten();
    let chosen = spread.most_urgent(&repairs).or(best.as_ref()).cloned();
    let is_moving = |group: u32| repairs.iter().chain(&best).any(|(moving, ..)| *moving == group);
    // A learner may belong to a move that goes on after an election.
    let can_tidy = |state: &GroupState| counted || state.learners.iter().any(|node| !nodes.may_return(*node));
    let step = with_leaders(groups)
        .filter(|(group, state)| !is_moving(*group) && can_tidy(state))
        .find_map(|(group, state)| step_towards(group, state, &state.voters, nodes))
        .or_else(|| {
            chosen.iter().find_map(|(group, state, wanted)| step_towards(*group, state, wanted, nodes))
        })
        .or_else(|| leaders::balance(nodes, queue_groups()))
        .or_else(|| leaders::balance(nodes, with_leaders(groups).filter(|(group, _)| *group == META)));
    Plan { step, moving: chosen.into_iter().chain(repairs).next().map(|(group, _, wanted)| (group, wanted)) }
}

impl Spread<'_> {
    fn replicas(&self, node: u64) -> usize {
        self.replicas.get(&node).copied().unwrap_or(0)
    }

    /// The move of a group that must replace a voter, or has too many or too few.
    fn repair<'a>(&self, group: u32, state: &'a GroupState) -> Option<Move<'a>> {
        let wanted = wanted_voters(self.nodes, &state.voters, |chosen, size, spare| {
            let excess = excess(chosen.iter().copied().chain([spare]), size, self.zones);
            (excess, !state.learners.contains(&spare), self.replicas(spare))
        });
        (!wanted.is_empty() && wanted != state.voters).then_some((group, state, wanted))
    }

    /// Among the repairs that can finish now, one that restores a lost copy, or else one that has begun.
    fn most_urgent<'r, 'a>(&self, repairs: &'r [Move<'a>]) -> Option<&'r Move<'a>> {
        let all_healthy = |voters: &BTreeSet<u64>| voters.iter().all(|node| self.nodes.is_healthy(*node));
        let has_quorum = |state: &GroupState| {
            state.voters.iter().filter(|node| self.nodes.is_healthy(**node)).count() > state.voters.len() / 2
        };
        let possible = repairs.iter().filter(|(_, state, wanted)| all_healthy(wanted) && has_quorum(state));
        possible
            .min_by_key(|(_, state, wanted)| (all_healthy(&state.voters), state.learners.is_disjoint(wanted)))
    }

    /// The move of one replica that gains the most, unless another has begun. That one outlasts a restart of its nodes.
    fn best_move<'a>(&self, groups: &'a BTreeMap<u32, GroupState>) -> Option<Move<'a>> {
        let nodes = self.nodes;
        let can_move = move |state: &GroupState, to: u64| {
            let mut involved = state.voters.iter().copied().chain([to]);
            match state.learners.contains(&to) {
                true => involved.all(|node| nodes.may_return(node)),
                false => !state.voters.contains(&to) && involved.all(|node| nodes.is_eligible(node)),
            }
        };
        // With too few nodes for a quorum, dividing the sole voters would let the failure of either node stop the cluster.
        let movable =
            with_leaders(groups).filter(|(_, state)| state.voters.len() > 1 || nodes.rules.voters == 1);
        let moves = movable.flat_map(|(group, state)| {
            let targets = nodes.states.keys().copied().filter(move |to| can_move(state, *to));
            targets.flat_map(move |to| state.voters.iter().map(move |from| (group, state, *from, to)))
        });
        let ranked = moves.filter_map(|(group, state, from, to)| {
            let (voters, size) = (state.voters.iter().copied(), state.voters.len());
            let before = excess(voters.clone(), size, self.zones);
            let after = excess(voters.map(|node| if node == from { to } else { node }), size, self.zones);
            let gap = self.replicas(from).cast_signed() - self.replicas(to).cast_signed();
            let gains = after < before || (after == before && group != META && gap >= 2);
            let rank =
                (!state.learners.contains(&to), after == before, Reverse(gap), state.leader == Some(from));
            gains.then_some((rank, group, state, from, to))
        });
        let (_, group, state, from, to) = ranked.min_by_key(|(rank, ..)| *rank)?;
        Some((group, state, state.voters.iter().copied().filter(|node| *node != from).chain([to]).collect()))
    }
}
