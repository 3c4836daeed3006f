//! Deleting the replica of a removed node.

use std::collections::BTreeSet;

use dolomedes_raft::group::GroupOptions;

use super::nodes::Cluster;
use crate::group_harness::{GROUP, count};

/// Moves the replica on node 3 to node 4.
async fn move_to_node_4(cluster: &mut Cluster) {
    let leader = cluster.group(1);
    cluster.start(4, false).await;
    leader.add_learner(4).await.unwrap();
    cluster.caught_up(GROUP, [1, 2, 4]).await;
    leader.change_voters(BTreeSet::from([1, 2, 4]), None).await.unwrap();
    leader.remove(3).await.unwrap();
}

async fn written() -> Cluster {
    let cluster = Cluster::new(3, GroupOptions::default()).await;
    cluster.group(1).submit(count("before", 100)).await.unwrap();
    cluster.caught_up(GROUP, 1..=3).await;
    cluster
}

async fn discard_on_node_3(cluster: &Cluster) {
    let index = cluster.group(1).excluded_at(3).await.unwrap().unwrap();
    assert!(cluster.group(3).discard(index).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_discarded_replica_stays_empty_after_a_crash_and_is_refilled_from_a_snapshot() {
    let mut cluster = written().await;
    assert_eq!(cluster.group(1).excluded_at(3).await, Ok(None));
    // It misses the move, and still counts itself as a voter.
    cluster.net.isolate(3, [1, 2, 4]);
    move_to_node_4(&mut cluster).await;
    discard_on_node_3(&cluster).await;
    let left = cluster.crash(3, |_| 0);
    assert_eq!(std::fs::read_dir(left.dir.path().join("snapshots")).unwrap().count(), 0);
    cluster.restart(3, left).await;
    assert!(cluster.group(3).is_discarded() && cluster.rows(3, GROUP).is_empty());

    cluster.net.heal();
    cluster.group(1).submit(count("meanwhile", 100)).await.unwrap();
    cluster.group(1).add_learner(3).await.unwrap();
    cluster.agree().await;
    assert!(!cluster.group(3).is_discarded());
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_was_taken_back_is_not_discarded() {
    let mut cluster = written().await;
    move_to_node_4(&mut cluster).await;
    let index = cluster.group(1).excluded_at(3).await.unwrap().unwrap();
    cluster.group(1).add_learner(3).await.unwrap();
    cluster.caught_up(GROUP, 1..=4).await;
    assert!(!cluster.group(3).discard(index).await.unwrap());
    cluster.agree().await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_that_only_a_deposed_leader_has_added_is_discarded() {
    let mut cluster = written().await;
    cluster.start(4, false).await;
    let deposed = cluster.group(1);
    for node in [1, 4] {
        cluster.net.isolate(node, [2, 3]);
    }
    tokio::spawn(async move { deposed.add_learner(4).await });
    cluster.until("node 4 has the entry that adds it", || cluster.metrics(4).learners.first().copied()).await;
    cluster.crash(1, |unsynced| unsynced);
    let leader = cluster.group(cluster.leader_among([2, 3]).await);
    cluster.count_somehow("after", &[2, 3]).await;
    let index = leader.excluded_at(4).await.unwrap().unwrap();
    assert!(cluster.group(4).discard(index).await.unwrap());
    assert!(cluster.rows(4, GROUP).is_empty());
}
