//! Spread placement with real nodes: moves during a job, zones, backups across nodes, and restores in parts.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use dolomedes_tests::cluster::{Cluster, TIMEOUT, node_command};
use dolomedes_tests::process::{Finished, Process, run};
use dolomedes_tests::wait::eventually;
use serde_json::Value;

use super::{ok, prints, words};
use crate::jobs::{DEADLINE, Lab};

/// Enough for every group to get some.
const QUEUES: usize = 12;

fn groups(node: &Value) -> Vec<u64> {
    node["votes"].as_array().unwrap().iter().map(|group| group.as_u64().unwrap()).collect()
}

/// Waits until the placement is settled with these numbers of queue groups per node, in any order. Returns the nodes.
#[track_caller]
fn settled(cluster: &Cluster, expected: &[usize]) -> Vec<Value> {
    eventually("the placement settles", DEADLINE, || {
        let status = ok(cluster, "cluster placement --json").summary();
        let nodes = status["nodes"].as_array().unwrap();
        let mut counts: Vec<_> =
            nodes.iter().map(|node| groups(node).iter().filter(|group| **group > 0).count()).collect();
        counts.sort_unstable();
        if status["settled"] == true && counts == expected {
            Ok(nodes.clone())
        } else {
            Err(status.to_string())
        }
    })
}

fn fill_queues(cluster: &Cluster) {
    for queue in 0..QUEUES {
        ok(cluster, &format!("queue create q{queue}"));
        ok(cluster, &format!("queue put q{queue} message-{queue}"));
    }
}

#[track_caller]
fn assert_queues(cluster: &Cluster) {
    for queue in 0..QUEUES {
        prints(cluster, &format!("queue take q{queue}"), &format!("message-{queue}"));
    }
}

fn restore(from: &Path, dir: &Path, flags: &str) -> Finished {
    run(words(&format!(
        "snapshot restore latest --from {} --data-dir {} {flags}",
        from.display(),
        dir.display()
    )))
}

#[test]
fn groups_spread_during_a_job_survive_a_kill_and_gather_again() {
    let mut lab = Lab::new(3);
    fill_queues(&lab.cluster);
    let web = lab.web(1, 6, 150, Duration::from_millis(100));
    lab.submit("docs", &web, &[]);
    for _ in 0..3 {
        lab.cluster.join();
    }
    settled(&lab.cluster, &[0, 0, 0, 4, 4, 4]);
    prints(&lab.cluster, "cluster placement spread", "placement: spread");
    lab.wait_for_pages("docs", 20);
    lab.cluster.kill(1);
    lab.cluster.restart(1);
    settled(&lab.cluster, &[2; 6]);
    prints(&lab.cluster, "cluster status", "placement: spread; settled");
    eventually("the old replicas are deleted", TIMEOUT, || {
        let log = lab.cluster.process(0).stderr();
        if log.matches("deleted the replica").count() >= 2 { Ok(()) } else { Err(log) }
    });
    let backups = lab.dir.path().join("backups");
    ok(&lab.cluster, &format!("snapshot save --into {}", backups.display()));

    // The records and the groups of a removed node move to the others.
    ok(&lab.cluster, &format!("cluster remove {}", lab.cluster.nodes[5].id));
    lab.cluster.take(5).wait(TIMEOUT);
    settled(&lab.cluster, &[2, 2, 2, 3, 3]);
    lab.assert_whole("docs", &web);

    ok(&lab.cluster, "cluster placement fixed --wait").says(&["moving group"]);
    settled(&lab.cluster, &[0, 0, 4, 4, 4]);
    assert_queues(&lab.cluster);

    std::fs::remove_dir_all(lab.dir.path().join("out-docs")).unwrap();
    lab.cluster = Cluster::restored("latest", &backups);
    assert_queues(&lab.cluster);
    lab.assert_whole("docs", &web);
}

#[test]
fn the_cluster_serves_while_a_whole_zone_is_down() {
    let mut cluster = Cluster::empty(false);
    for zone in ["a", "a", "b", "b"] {
        cluster.join_at(&["--listen", "127.0.0.1:0", "--zone", zone]);
    }
    eventually("the operator is told", TIMEOUT, || {
        let (log, health) = (cluster.process(3).stderr(), cluster.command(&["cluster", "health"]).stdout);
        let told = log.contains("has no effect on groups") && health.contains("zone a has a majority");
        if told { Ok(()) } else { Err((log, health)) }
    });
    fill_queues(&cluster);
    ok(&cluster, "cluster placement spread");
    cluster.join_at(&["--listen", "127.0.0.1:0", "--zone", "c"]);
    let nodes = settled(&cluster, &[2, 2, 2, 2, 4]);
    for zone in ["a", "b", "c"] {
        let mut held: Vec<u64> = nodes.iter().filter(|node| node["zone"] == zone).flat_map(groups).collect();
        held.sort_unstable();
        assert_eq!(held, [0, 1, 2, 3, 4], "{nodes:?}");
    }
    cluster.kill(0);
    cluster.kill(1);
    assert_queues(&cluster);
    cluster.restart(0);
    prints(&cluster, "cluster status", "zone a");
}

#[test]
fn a_snapshot_is_restored_in_parts_and_each_part_only_once() {
    let mut lab = Lab::new(1);
    fill_queues(&lab.cluster);
    let web = lab.web(2, 2, 10, Duration::ZERO);
    lab.submit("docs", &web, &["--wait"]);
    let from = lab.dir.path().join("backups");
    ok(&lab.cluster, &format!("snapshot save --into {}", from.display()));
    lab.cluster = Cluster::empty(false);
    let cluster = &mut lab.cluster;
    restore(&from, &cluster.next_dir(), "--part 1/5").expect_code(2).says(&["4 queue groups"]);

    let mut restored = BTreeSet::new();
    for part in 1..=3 {
        let summary =
            restore(&from, &cluster.next_dir(), &format!("--part {part}/3 --json")).expect_code(0).summary();
        assert!(summary["groups"].as_array().unwrap().iter().all(|group| restored.insert(group.as_u64())));
        cluster.join();
        if part == 1 {
            prints(cluster, "cluster placement", "parts of the snapshot: 2, 3");
        }
    }
    assert_eq!(restored.len(), 4);
    settled(cluster, &[4, 4, 4]);
    assert_queues(cluster);
    lab.assert_whole("docs", &web);
    let cluster = &mut lab.cluster;

    for (name, flags, reason) in [
        ("twice", "--part 2/3", "already brought part 2"),
        ("paused", "--part 2/3 --paused", "was restored from"),
    ] {
        let dir = lab.dir.path().join(name);
        restore(&from, &dir, flags).expect_code(0);
        let start = |flags: &[&str]| {
            let mut command = node_command(&dir);
            command.args(["--listen", "127.0.0.1:0"]).args(flags);
            Process::start(command).wait(TIMEOUT)
        };
        start(&[]).expect_code(2).says(&["pass --join"]);
        start(&["--token", &cluster.join_token(), "--join", &cluster.nodes[0].address])
            .expect_code(1)
            .says(&[reason]);
        start(&[]).expect_code(1).says(&["delete it"]);
        assert_eq!(ok(cluster, "cluster members").stdout.lines().count(), 3);
    }
}

#[test]
fn survivors_that_lack_a_quorum_yield_every_group_together() {
    let (mut cluster, place) = (Cluster::start(5), tempfile::tempdir().unwrap());
    fill_queues(&cluster);
    ok(&cluster, "cluster placement spread");
    let nodes = settled(&cluster, &[2, 2, 2, 3, 3]);
    let meta: Vec<usize> = (0..5).filter(|node| groups(&nodes[*node]).contains(&0)).collect();
    cluster.kill(meta[0]);
    cluster.kill(meta[1]);
    let (survivor, into) = (cluster.nodes[meta[2]].dir().display(), place.path().display());
    run(words(&format!("snapshot save --local --data-dir {survivor} --into {into}"))).expect_code(0);
    assert_queues(&Cluster::restored("latest", place.path()));
}
