//! An idle group suspends its ticks, but still keeps its leader and detects failures.

use std::time::Duration;

use dolomedes_raft::group::{GroupOptions, GroupTimeouts};
use tokio::time::Instant;

use super::nodes::Cluster;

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
