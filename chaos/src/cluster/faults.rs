//! Injects random, overlapping faults into the simulated cluster, and heals them at the end.

use std::{sync::Arc, time::Duration};

use dolomedes_storage::{Error, memory::Fault};
use fastrand::Rng;
use tokio::time::{Instant, sleep, timeout};

use super::{
    CRAWL_GROUP, Sabotage,
    crash_points::Operation,
    placement,
    world::{DiskContents, LINK_LATENCY, SYNC_LATENCY, TIMEOUT, World, stuck},
};
use crate::invariant::Violation;

/// The timeout of one membership change.
const CHANGE: Duration = Duration::from_secs(5);
/// How many milliseconds a targeted power cut waits for a spool write.
const SPOOL_WAIT_MS: u32 = 1_000;

/// Injects faults until the deadline.
pub(super) async fn inject(world: &Arc<World>, until: Instant) -> Result<(), Violation> {
    let mut all = world.fork_rng();
    let mut replacing = None;
    while Instant::now() < until && !world.is_broken() {
        sleep(Duration::from_millis(all.u64(20..=1_500))).await;
        // Each fault has its own random stream, so omitting one while shrinking does not change the others.
        let mut rng = all.fork();
        if !world.has_next_fault() {
            continue;
        }
        // Lose one disk at a time: losing two could destroy a quorum.
        let whole = world.lost().is_empty();
        if whole
            && rng.u8(..25) == 0
            && let Some(lost) = rng.choice(world.up())
        {
            // Mark it lost before yielding, so that healing cannot restart it.
            world.trace(format!("node {lost} is lost with its disk"));
            world.lose(lost);
            replacing = Some(tokio::spawn(replace(world.clone(), lost)));
            continue;
        }
        match &world.controller {
            Some(controller) if rng.u8(..3) == 0 => controller.disturb(world, &mut rng).await?,
            _ => inject_one(world, &mut rng).await?,
        }
    }
    if let Some(replacing) = replacing {
        heal_all(world).await?;
        let replaced = timeout(TIMEOUT, replacing).await;
        replaced
            .inspect_err(|_| world.trace_metrics())
            .map_err(|_| stuck("a lost node could not be replaced".to_owned()))?
            .map_err(panicked)??;
    }
    Ok(())
}

fn panicked(error: tokio::task::JoinError) -> Violation {
    stuck(format!("a task of the simulation panicked: {error}"))
}

async fn inject_one(world: &Arc<World>, rng: &mut Rng) -> Result<(), Violation> {
    let up = world.up();
    let Some(node) = rng.choice(up.iter().copied()) else { return start_one(world, rng).await };
    match rng.u8(..100) {
        0..3 => {
            let node = next_spool_writer(world).await.unwrap_or(node);
            cut_power(world, node, rng);
        }
        3..15 => {
            let count = rng.usize(1..=up.len());
            rng.choose_multiple(up, count).into_iter().for_each(|node| cut_power(world, node, rng));
        }
        15..25 => {
            world.trace(format!("node {node} is killed"));
            world.crash(node, |unsynced| unsynced);
            world.count("kills", 1);
        }
        25..50 => start_one(world, rng).await?,
        50..60 => {
            world.trace(format!("node {node} is isolated"));
            world.net.isolate(node, up);
            world.count("partitions", 1);
            maybe_arm_crash(world, node, rng);
        }
        60..66 => {
            for (from, to) in links(&up).filter(|_| rng.u8(..3) == 0) {
                world.trace(format!("traffic from node {from} to {to} is blocked"));
                world.net.cut(from, to);
                world.count("ways cut", 1);
            }
        }
        66..68 if up.len() > 4 => {
            world.trace("ring partition: each node reaches only its two neighbours");
            let place = |node| up.iter().position(|other| *other == node).unwrap_or_default();
            let apart = |(from, to): &(u64, u64)| {
                let between = place(*from).abs_diff(place(*to));
                between.min(up.len() - between) > 1
            };
            links(&up).filter(apart).for_each(|(from, to)| world.net.cut(from, to));
            world.count("rings", 1);
        }
        66..71 => {
            for (from, to) in links(&up).filter(|_| rng.bool()) {
                world.trace(format!("traffic from node {from} to {to} is unblocked"));
                world.net.mend(from, to);
            }
        }
        71..77 => {
            world.trace("all partitions are healed");
            world.net.heal();
        }
        77..82 => {
            let (delay, lost) = (rng.u64(0..=120), rng.u32(0..=150));
            world.trace(format!("links have {delay} ms of latency and drop {lost} in 1000 requests"));
            world.net.delay(Duration::from_millis(delay));
            world.net.lose(lost);
            world.count("bad networks", 1);
        }
        82..87 => {
            let sync = rng.choice([2, 30, 300, 6_000]).unwrap_or_default();
            world.trace(format!("each sync of node {node} takes {sync} ms"));
            world.slow_down(node, Duration::from_millis(sync));
            world.count("slow disks", u64::from(sync > 2));
        }
        87..90 => {
            let error = || Error::Engine("the simulated disk has failed".to_owned());
            let after = rng.u64(..200);
            let fault = match rng.u8(..3) {
                0 => Fault::Write { after, error: error() },
                1 => Fault::Sync { after, error: error() },
                _ => Fault::Capacity { bytes: after * 100 },
            };
            world.trace(format!("the disk of node {node} is going to fail: {fault:?}"));
            world.inject_disk_fault(node, fault);
        }
        90..95 => {
            let by_ms = rng.choice([-3_600_000, -5_000, -500, 500, 5_000, 3_600_000]).unwrap_or_default();
            world.trace(format!("the clock of node {node} jumps by {by_ms} ms"));
            world.set_clock(node, by_ms);
        }
        _ => {
            let groups = world.layout.groups();
            if let Some((leader, group)) = world.leader(groups[node as usize % groups.len()])
                && leader != node
            {
                world.trace(format!("node {leader} transfers group {} to {node}", group.number()));
                let world = world.clone();
                tokio::spawn(async move {
                    let transfer = timeout(CHANGE, group.transfer_leadership(node)).await;
                    world.count("transfers", u64::from(matches!(transfer, Ok(Ok(_)))));
                });
            }
        }
    }
    Ok(())
}

fn cut_power(world: &World, node: u64, rng: &mut Rng) {
    world.trace(format!("node {node} loses power"));
    world.crash(node, |unsynced| rng.usize(..=unsynced));
    world.count("power cuts", 1);
}

/// Waits for a node that has appended to its spool but not synced it. That state is too brief for a random cut to hit it.
async fn next_spool_writer(world: &World) -> Option<u64> {
    let is_writing = |node: &u64| {
        let files = world.files(*node, CRAWL_GROUP);
        files.is_some_and(|(files, _)| files.lock().unsynced_records() > 0)
    };
    for _ in 0..SPOOL_WAIT_MS {
        if let Some(node) = world.up().into_iter().find(is_writing) {
            return Some(node);
        }
        sleep(Duration::from_millis(1)).await;
    }
    None
}

/// All ordered pairs of distinct nodes.
fn links(nodes: &[u64]) -> impl Iterator<Item = (u64, u64)> {
    let from_each = |from: &u64| {
        let from = *from;
        nodes.iter().map(move |to| (from, *to))
    };
    nodes.iter().flat_map(from_each).filter(|(from, to)| from != to)
}

async fn start_one(world: &Arc<World>, rng: &mut Rng) -> Result<(), Violation> {
    if let Some(node) = rng.choice(world.down()) {
        world.start_again(node).await?;
        maybe_arm_crash(world, node, rng);
    }
    Ok(())
}

/// Sometimes prepares a second crash for a node that will have to catch up.
fn maybe_arm_crash(world: &World, node: u64, rng: &mut Rng) {
    let Some(crash_points) = world.crash_points(node).filter(|_| rng.bool()) else { return };
    let mut points = vec![(Operation::Truncation, rng.u8(..4)), (Operation::Installation, rng.u8(..10))];
    // Purges are far more frequent.
    if rng.u8(..3) == 0 {
        points.push((Operation::Purge, rng.u8(..4)));
    }
    world.trace(format!("node {node} is going to lose power at one of these steps: {points:?}"));
    crash_points.arm(points);
}

/// Replaces a node that has lost its disk.
async fn replace(world: Arc<World>, lost: u64) -> Result<(), Violation> {
    if world.sabotage == Sabotage::NumberReused {
        world.replace(lost);
        return world.start(lost, DiskContents::default(), false).await;
    }
    let fresh = world.new_number();
    world.start(fresh, DiskContents::default(), false).await?;
    while !has_taken_over(&world, lost, fresh).await {
        sleep(Duration::from_millis(200)).await;
    }
    world.replace(lost);
    world.trace(format!("node {fresh} has replaced {lost}"));
    world.count("replaced nodes", 1);
    Ok(())
}

/// Makes the next membership change of a replacement, unless the controller does. Returns whether it is complete.
async fn has_taken_over(world: &World, lost: u64, fresh: u64) -> bool {
    if world.layout.is_spread() {
        return placement::has_left_all_groups(world, lost);
    }
    let Some((number, leader)) = world.leader(CRAWL_GROUP) else { return false };
    let metrics = leader.metrics();
    let is_member = |node| metrics.voters.contains(&node) || metrics.learners.contains(&node);
    let step = async {
        if !is_member(fresh) {
            return leader.add_learner(fresh).await.is_ok_and(|()| false);
        }
        if metrics.voters.contains(&lost) || !metrics.voters.contains(&fresh) {
            let matched = metrics.followers.get(&fresh).and_then(|follower| follower.matched);
            // Promote only a learner that has caught up. It may already be the leader during joint consensus.
            if number == fresh || matched.map(|matched| matched + 100) >= metrics.last {
                let voters = metrics.voters.iter().copied().filter(|node| *node != lost).chain([fresh]);
                let _ = leader.change_voters(voters.collect(), metrics.membership).await;
            }
            return false;
        }
        if is_member(lost) {
            let _ = leader.remove(lost).await;
            return false;
        }
        metrics.membership_committed && !metrics.joint
    };
    timeout(CHANGE, step).await.unwrap_or(false)
}

/// Heals all faults and waits for a leader.
pub(super) async fn heal(world: &Arc<World>) -> Result<(), Violation> {
    heal_all(world).await?;
    let all_are_led =
        |world: &World| world.layout.groups().iter().try_for_each(|group| world.leader(*group).map(drop));
    world.wait_for("a leader is elected", all_are_led).await
}

/// In some healed clusters, slows all disks and restarts the leader. A new one must commit an entry while they stay slow.
pub(super) async fn fail_over_on_slow_disks(world: &Arc<World>) -> Result<(), Violation> {
    let mut rng = world.fork_rng();
    if !world.has_next_fault() || rng.u8(..4) != 0 {
        return Ok(());
    }
    let Some((leader, _)) = world.leader(CRAWL_GROUP) else { return Ok(()) };
    cut_power(world, leader, &mut rng);
    world.start_again(leader).await?;
    let sync = rng.choice([300, 1_000, 2_900]).unwrap_or_default();
    world.trace(format!("each sync of every node takes {sync} ms"));
    for node in world.up() {
        world.slow_down(node, Duration::from_millis(sync));
    }
    let has_committed = |world: &World| world.leader(CRAWL_GROUP)?.1.watch().borrow().settled.then_some(());
    world.wait_for("slow disks have elected a leader", has_committed).await?;
    world.count("elections on slow disks", 1);
    heal(world).await
}

async fn heal_all(world: &Arc<World>) -> Result<(), Violation> {
    world.trace("all faults are healed");
    world.net.heal();
    world.net.delay(LINK_LATENCY);
    world.net.lose(0);
    if let Some(controller) = &world.controller {
        controller.end_drains();
    }
    // A restart clears a pending disk fault and keeps the data.
    for node in world.with_disk_faults() {
        world.crash(node, |unsynced| unsynced);
    }
    for node in world.up() {
        world.slow_down(node, SYNC_LATENCY);
        if let Some(crash_points) = world.crash_points(node) {
            crash_points.disarm();
        }
    }
    for node in world.down() {
        world.start_again(node).await?;
    }
    Ok(())
}
