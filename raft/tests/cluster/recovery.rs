//! A group comes back by itself after a second crash, on slow disks and with a damaged snapshot.

use std::{fs, time::Duration};

use dolomedes_raft::group::GroupOptions;
use tokio::time::sleep;

use super::nodes::Cluster;
use crate::group_harness::{GROUP, count, start};

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_starts_after_its_log_was_truncated() {
    let mut cluster = Cluster::new(3, GroupOptions::default()).await;
    cluster.count_somehow("n", &[1]).await;
    cluster.net.isolate(1, 1..=3);
    for _ in 0..4 {
        drop(start(&cluster.group(1), count("lost", 1)));
        sleep(Duration::from_millis(20)).await;
    }
    // The watermark rises meanwhile.
    sleep(Duration::from_secs(11)).await;
    let longest = cluster.metrics(1).last;
    cluster.net.heal();
    cluster.until("the log is truncated", || (cluster.metrics(1).last < longest).then_some(())).await;
    cluster.agree().await;
    let left = cluster.crash(1, |unsynced| unsynced);
    cluster.restart(1, left).await;
    cluster.agree().await;
}

#[tokio::test(start_paused = true)]
async fn slow_disks_elect_a_leader_and_keep_it() {
    let speeds: [&[u64]; 6] =
        [&[300; 3], &[1_000; 3], &[2_900; 3], &[1, 1, 2_900], &[1, 2_900, 1], &[1, 2_900, 1, 900, 2_000]];
    for sync_ms in speeds {
        for seed in 0..4 {
            fastrand::seed(seed);
            let mut cluster = Cluster::new(sync_ms.len() as u64, GroupOptions::default()).await;
            cluster.count_somehow("n", &[1]).await;
            cluster.agree().await;
            for (node, millis) in (1..).zip(sync_ms) {
                cluster.set_sync_time(node, Duration::from_millis(*millis));
            }
            let others = cluster.ids().split_off(1);
            if seed % 2 == 0 {
                cluster.crash(1, |_| 0);
            } else {
                cluster.net.isolate(1, cluster.ids());
            }
            let leader = cluster.leader_among(others).await;
            cluster.count_somehow("n", &[leader]).await;
            for _ in 0..5 {
                let written = cluster.group(leader).submit(count("n", 1)).await;
                assert!(written.is_ok(), "syncs of {sync_ms:?} ms, seed {seed}: {written:?}");
                cluster.group(leader).linearizable().await.unwrap();
            }
        }
    }
}

/// A sole voter that has purged its log, and an empty second node.
async fn with_a_node_that_needs_a_snapshot() -> Cluster {
    let options =
        GroupOptions { snapshot_log_bytes: 20_000, keep_log_bytes: 5_000, ..GroupOptions::default() };
    let mut cluster = Cluster::new(1, options).await;
    for _ in 0..10 {
        cluster.group(1).submit(count("n", 4_000)).await.unwrap();
    }
    cluster.until("the log is purged", || cluster.metrics(1).purged).await;
    cluster.start(2, false).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_leader_replaces_its_damaged_snapshot() {
    let cluster = with_a_node_that_needs_a_snapshot().await;
    fs::remove_dir(cluster.snapshots(1).join(format!("g{GROUP}-0/rows"))).unwrap();
    cluster.group(1).add_learner(2).await.unwrap();
    cluster.agree().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_is_reported_while_it_cannot_catch_up() {
    let cluster = with_a_node_that_needs_a_snapshot().await;
    let blocked = cluster.snapshots(2);
    fs::remove_dir(&blocked).unwrap();
    fs::write(&blocked, "").unwrap();
    let leader = cluster.group(1);
    leader.add_learner(2).await.unwrap();
    sleep(Duration::from_secs(25)).await;
    assert!(leader.stuck_members().is_empty());
    cluster.until("it is reported", || (leader.stuck_members() == [2]).then_some(())).await;
    fs::remove_file(&blocked).unwrap();
    cluster.agree().await;
    cluster.until("the report ends", || leader.stuck_members().is_empty().then_some(())).await;
}
