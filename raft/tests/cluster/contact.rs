//! A group that is in contact suspends its ticks and batches its work, but still keeps its leader and detects failures.

use std::time::Duration;

use dolomedes_raft::{
    command::shards::{Action, Delivery},
    group::{GroupOptions, GroupTimeouts},
};
use tokio::time::{Instant, sleep};

use super::nodes::Cluster;
use crate::group_harness::{count, start};

/// Waits until all replicas have reported the same idle index for `duration`, and returns it.
async fn idle_for(cluster: &Cluster, duration: Duration) -> u64 {
    let mut since = Instant::now();
    let idle = || {
        let index = cluster.group(1).idle_index();
        if index.is_none() || (2..=3).any(|node| cluster.group(node).idle_index() != index) {
            since = Instant::now();
        }
        index.filter(|_| since.elapsed() > duration)
    };
    cluster.until("the group is idle", idle).await
}

#[tokio::test(start_paused = true)]
async fn an_idle_group_keeps_its_leader_and_a_write_changes_its_index() {
    let (cluster, lease) =
        (Cluster::new(3, GroupOptions::default()).await, GroupTimeouts::default().election_max);
    let term = cluster.metrics(1).term;
    let before = idle_for(&cluster, lease * 2).await;
    assert_eq!(cluster.metrics(1).term, term);
    cluster.count_somehow("n", &[1]).await;
    assert!(idle_for(&cluster, lease).await > before);
}

#[tokio::test(start_paused = true)]
async fn an_idle_leader_is_replaced_after_a_partition_or_a_disk_stall() {
    let faults: [fn(&Cluster); 2] = [
        |cluster| cluster.net.isolate(1, 1..=3),
        |cluster| cluster.group(1).leadership_switch().allow(false),
    ];
    for fault in faults {
        let cluster = Cluster::new(3, GroupOptions::default()).await;
        idle_for(&cluster, GroupTimeouts::default().election_max).await;
        fault(&cluster);
        let leader = cluster.leader_among([2, 3]).await;
        assert_eq!(cluster.group(1).idle_index(), None);
        assert_eq!(cluster.count_somehow("n", &[leader]).await, (1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn groups_that_share_a_heartbeat_fail_separately() {
    let cluster = Cluster::of_groups(3, vec![1, 2, 3], GroupOptions::default()).await;
    let lease = GroupTimeouts::default().election_max;
    idle_for(&cluster, lease).await;
    let term = cluster.metrics(1).term;
    cluster.group_of(3, 2).shutdown().await.unwrap();
    idle_for(&cluster, lease * 2).await;
    assert_eq!(cluster.metrics(1).term, term);
    assert_eq!(cluster.group_of(1, 2).idle_index(), None);
}

#[tokio::test(start_paused = true)]
async fn a_busy_group_makes_five_calls_a_second_to_each_peer() {
    let cluster = Cluster::new(3, GroupOptions::default()).await;
    idle_for(&cluster, GroupTimeouts::default().election_max).await;
    let (calls, started) = (cluster.net.calls(), Instant::now());
    while started.elapsed() < Duration::from_secs(10) {
        cluster.count_somehow("n", &[1]).await;
        sleep(Duration::from_millis(70)).await;
    }
    let per_peer = (cluster.net.calls() - calls) / 2;
    assert!((30..=51).contains(&per_peer), "{per_peer} calls in ten seconds");
}

#[tokio::test(start_paused = true)]
async fn a_replica_is_fresh_only_while_it_has_what_is_committed() {
    let cluster = Cluster::new(3, GroupOptions::default()).await;
    let lease = GroupTimeouts::default().election_max;
    let before = idle_for(&cluster, lease).await;
    cluster.net.isolate(3, 1..=3);
    cluster.count_somehow("n", &[1]).await;
    sleep(lease / 2).await;
    let fresh = |node| cluster.group(node).fresh_index();
    assert_eq!([1, 2, 3].map(fresh), [Some(before + 1), Some(before + 1), None]);
    cluster.net.heal();
    assert_eq!(cluster.until("node 3 is fresh", || fresh(3)).await, before + 1);
    cluster.net.isolate(1, 1..=3);
    sleep(lease / 2).await;
    assert_eq!([1, 2, 3].map(fresh), [None; 3]);
}

#[tokio::test(start_paused = true)]
async fn deliveries_share_the_next_entry_or_get_one_per_tick() {
    let cluster = Cluster::new(3, GroupOptions::default()).await;
    let group = cluster.group(1);
    let deliver = || start(&group, Action::Deliver(Delivery::default()).to_command("job/a#1", 1));
    let entries = || group.metrics().last.unwrap();
    let before = idle_for(&cluster, GroupTimeouts::default().election_max).await;
    let mut replies = Vec::new();
    for _ in 0..100 {
        replies.push(deliver());
        sleep(Duration::from_millis(9)).await;
    }
    for reply in replies {
        reply.await.unwrap();
    }
    assert_eq!(entries() - before, 5);

    let waiting = deliver();
    sleep(Duration::from_millis(50)).await;
    let started = Instant::now();
    group.submit(count("n", 10)).await.unwrap();
    waiting.await.unwrap();
    assert_eq!(entries() - before, 6);
    assert!(started.elapsed() < Duration::from_millis(50), "the other command waited for the tick");
}

#[tokio::test(start_paused = true)]
async fn any_command_that_can_wait_shares_the_tick() {
    let cluster = Cluster::new(3, GroupOptions::default()).await;
    let group = cluster.group(1);
    let before = idle_for(&cluster, GroupTimeouts::default().election_max).await;
    let submit = async |number: u64| {
        sleep(Duration::from_millis(9 * number)).await;
        let started = Instant::now();
        group.submit_as(count("n", 10), true).await.unwrap();
        started.elapsed()
    };
    let waits = futures_util::future::join_all((0..100).map(submit)).await;
    assert_eq!(group.metrics().last.unwrap() - before, 5);
    assert!(waits[0] < Duration::from_millis(50), "an idle group waited for its tick");
    assert!(waits.iter().all(|wait| *wait < Duration::from_millis(300)), "{waits:?}");
}
