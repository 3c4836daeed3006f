//! Balances leaders. Pure.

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
            let fits = move |to: &u64| *to != from && nodes.is_eligible(*to) && state.has_caught_up(*to);
            state.voters.iter().copied().filter(fits).map(move |to| (group, state, to))
        })
    };
    let (eligible, others): (Vec<u64>, Vec<u64>) =
        led.keys().rev().partition(|node| nodes.is_eligible(**node));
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
