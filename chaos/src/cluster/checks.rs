//! Checks on the replicas of a simulated cluster.

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

use dolomedes_raft::group::Group;
use dolomedes_storage::engine::Family;
use tokio::time::sleep;

use super::world::{CHECK_INTERVAL, World};
use crate::invariant::{Violation, violation};

const SAME: &str = "10: all nodes come to the same";

type Row = (Family, Vec<u8>, Vec<u8>);

/// The nodes that are up and must have a group's rows.
fn holders(world: &World, group: u32) -> Option<Vec<u64>> {
    let mut nodes = world.up();
    if world.layout.is_spread() {
        let metrics = world.leader(group)?.1.metrics();
        nodes.retain(|node| metrics.voters.contains(node) || metrics.learners.contains(node));
    }
    Some(nodes)
}

/// The holders of a group, if all of them have applied the longest log.
pub(super) fn caught_up(world: &World, group: u32) -> Option<Vec<(u64, Group)>> {
    let replica = |node: u64| Some((node, world.group(node, group)?.0));
    let replicas: Vec<(u64, Group)> =
        holders(world, group)?.into_iter().map(replica).collect::<Option<_>>()?;
    let last = replicas.iter().map(|(_, replica)| replica.metrics().last).max()?;
    replicas
        .iter()
        .all(|(_, replica)| replica.metrics().applied == last && !replica.is_discarded())
        .then_some(replicas)
}

/// Waits until the holders of each group have caught up, and compares their rows. Other nodes must delete theirs.
pub(super) async fn convergence(world: &World) -> Result<(), Violation> {
    for &group in world.layout.groups() {
        let replicas =
            world.wait_for("all nodes have applied everything", |world| caught_up(world, group)).await?;
        compare(&replicas)?;
        let is_empty = |node: u64| {
            world
                .group(node, group)
                .is_none_or(|(replica, _)| rows(&replica).is_ok_and(|rows| rows.is_empty()))
        };
        let others_are_empty = |world: &World| {
            let holders = holders(world, group)?;
            world.up().into_iter().filter(|node| !holders.contains(node)).all(is_empty).then_some(())
        };
        world.wait_for("the replicas that have moved are deleted", others_are_empty).await?;
    }
    Ok(())
}

fn compare(replicas: &[(u64, Group)]) -> Result<(), Violation> {
    let mut first: Option<(u64, Vec<Row>)> = None;
    for (number, replica) in replicas {
        let rows = rows(replica).map_err(|error| violation(SAME, format!("node {number}: {error}")))?;
        let Some((other, theirs)) = &first else {
            first = Some((*number, rows));
            continue;
        };
        if let Some((own, theirs)) = rows.iter().zip(theirs).find(|(one, another)| one != another) {
            return Err(violation(
                SAME,
                format!("nodes {other} and {number} differ: {theirs:?} and {own:?}"),
            ));
        }
        if rows.len() != theirs.len() {
            let text = format!("node {other} has {} rows and node {number} {}", theirs.len(), rows.len());
            return Err(violation(SAME, text));
        }
    }
    Ok(())
}

/// A node's rows without their generation prefix, which changes when a snapshot is installed.
fn rows(group: &Group) -> dolomedes_storage::Result<Vec<Row>> {
    group.view(|reader, generation| {
        let prefix =
            |generation: u64| [&group.number().to_be_bytes()[..], &generation.to_be_bytes()].concat();
        let (from, to) = (prefix(generation), prefix(generation + 1));
        let mut rows = Vec::new();
        for family in [Family::State, Family::Seen] {
            reader.scan(family, &from, &to, &mut |key, value| {
                rows.push((family, key[from.len()..].to_vec(), value.to_vec()));
                ControlFlow::Continue(())
            })?;
        }
        Ok(rows)
    })
}

/// Checks continuously that no term of a group has two leaders, and that no discarded replica leads.
pub(super) async fn leaders(world: Arc<World>) {
    let mut leaders = BTreeMap::new();
    loop {
        for &group in world.layout.groups() {
            for (number, metrics) in world.metrics(group).into_iter().filter(|(_, metrics)| metrics.leads) {
                let term = metrics.term;
                let first = *leaders.entry((group, term)).or_insert_with(|| {
                    world.trace(format!("node {number} leads group {group} in term {term}"));
                    world.count("leaders", 1);
                    number
                });
                if first != number {
                    let text = format!("nodes {first} and {number} both lead group {group} in term {term}");
                    world.broke(violation("1: one leader in each term", text));
                }
                if world.group(number, group).is_some_and(|(replica, _)| replica.is_discarded()) {
                    world.broke(violation(
                        SAME,
                        format!("node {number} leads group {group} without its rows"),
                    ));
                }
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}
