//! Which nodes crawl which shards of a job. A core: every node computes the same from the members.
//!
//! This is rendezvous hashing with bounded loads. Few nodes share a shard, so its batches stay large and its caches warm, and
//! few shards move when a node joins.

use std::{cmp::Reverse, collections::BTreeMap};

fn score(job: &str, shard: u32, node: u64) -> u64 {
    let key = [&shard.to_be_bytes()[..], &node.to_be_bytes(), job.as_bytes()].concat();
    xxhash_rust::xxh3::xxh3_64(&key)
}

/// The nodes of each shard, `crawlers` of them.
fn assign(job: &str, shards: &[u32], nodes: &[u64], crawlers: usize) -> BTreeMap<u32, Vec<u64>> {
    let mut pairs: Vec<(u32, u64)> =
        shards.iter().flat_map(|shard| nodes.iter().map(|node| (*shard, *node))).collect();
    pairs.sort_by_cached_key(|&(shard, node)| Reverse(score(job, shard, node)));
    let (mut assigned, mut loads) = (BTreeMap::<u32, Vec<u64>>::new(), BTreeMap::<u64, usize>::new());
    for most in 1..=shards.len() {
        // Each shard gets its first node before any gets a second, and so on.
        for wanted in 1..=crawlers {
            for &(shard, node) in &pairs {
                let (own, load) = (assigned.entry(shard).or_default(), loads.entry(node).or_default());
                if own.len() < wanted && *load < most && !own.contains(&node) {
                    own.push(node);
                    *load += 1;
                }
            }
        }
        pairs.retain(|(shard, _)| assigned.get(shard).is_none_or(|own| own.len() < crawlers));
    }
    assigned
}

/// 0 if `node` is assigned to `shard`. Otherwise its place, from 1, among the nodes that help out if the shard stalls.
pub(super) fn rank(
    job: &str,
    shards: &[u32],
    nodes: &[u64],
    crawlers: usize,
    (shard, node): (u32, u64),
) -> u32 {
    let assigned = assign(job, shards, nodes, crawlers).remove(&shard).unwrap_or_default();
    let is_ahead =
        |other: &&u64| !assigned.contains(other) && score(job, shard, **other) > score(job, shard, node);
    if assigned.contains(&node) { 0 } else { 1 + nodes.iter().filter(is_ahead).count() as u32 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shard_has_its_nodes_and_every_node_about_its_share() {
        for (shards, nodes, crawlers) in
            [(12, 1, 1), (12, 3, 2), (12, 6, 2), (12, 9, 2), (2, 9, 5), (64, 40, 2)]
        {
            for job in ["a", "b", "c", "d"] {
                let nodes: Vec<u64> = (0..nodes).map(|node| 7 * node + 1).collect();
                let assigned = assign(job, &(1..=shards).collect::<Vec<_>>(), &nodes, crawlers);
                assert!(
                    assigned.len() == shards as usize && assigned.values().all(|own| own.len() == crawlers)
                );
                let share = (assigned.len() * crawlers).div_ceil(nodes.len());
                for node in &nodes {
                    let load = assigned.values().filter(|own| own.contains(node)).count();
                    assert!((1..=share + 1).contains(&load), "{job}: {assigned:?}");
                }
            }
        }
    }

    #[test]
    fn the_other_nodes_stand_in_one_after_another() {
        let nodes = [1, 5, 9, 20, 21];
        let mut ranks = nodes.map(|node| rank("a", &[1, 2, 3], &nodes, 2, (2, node)));
        ranks.sort_unstable();
        assert_eq!(ranks, [0, 0, 1, 2, 3]);
    }
}
