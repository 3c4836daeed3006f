//! Short drills, run through the `dolomedes-chaos` command line. `tests/run --long` also runs every drill at its full size, and
//! `rolling-upgrade` from the latest release.

use std::{fs, path::Path, process::Command, time::Duration};

use dolomedes_tests::{
    cluster::Cluster,
    process::{Process, binary},
};
use serde_json::Value;

/// Longer than a drill's own limits, after which it prints the cause and the nodes' logs.
const TIMEOUT: Duration = Duration::from_secs(540);

/// Runs one round of a drill under a light load, and returns its report.
#[track_caller]
fn drill(args: &[&str]) -> Value {
    let mut command = Command::new(env!("CARGO_BIN_EXE_dolomedes-chaos"));
    command.args(["drill", "--rounds", "1", "--think-ms", "50", "--json"]).args(args);
    let finished = Process::start(command).wait(TIMEOUT);
    let report = finished.stdout.lines().last().and_then(|line| serde_json::from_str(line).ok());
    report.unwrap_or_else(|| panic!("{}", finished.diagnostics()))
}

#[track_caller]
fn is_kept(args: &[&str]) {
    let report = drill(args);
    assert_eq!(report["verdict"], "kept", "{report:#}");
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn a_cluster_survives_its_leader() {
    is_kept(&["leader-kill"]);
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn a_frozen_leader_resumes_safely() {
    is_kept(&["leader-freeze"]);
}

#[test]
fn distant_voters_survive_a_broken_link() {
    is_kept(&[concat!(env!("CARGO_MANIFEST_DIR"), "/tests/distant.yaml")]);
}

#[test]
fn a_leader_that_is_cut_off_is_replaced() {
    is_kept(&["leader-cut-off"]);
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn a_cluster_survives_one_way_partitions() {
    is_kept(&["one-way"]);
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn a_lost_node_is_replaced() {
    is_kept(&["node-lost"]);
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn a_node_that_was_away_for_long_is_sent_a_snapshot() {
    is_kept(&["long-absence"]);
}

#[test]
fn the_etcd_port_keeps_its_promises() {
    is_kept(&["etcd"]);
}

#[test]
fn a_node_with_an_old_disk_is_refused() {
    is_kept(&["old-disk"]);
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn a_node_with_a_damaged_log_is_refused() {
    is_kept(&["damaged-log"]);
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn all_nodes_can_be_restarted_one_after_the_other() {
    is_kept(&["rolling-restart"]);
}

#[test]
fn a_busy_neighbour_causes_no_election() {
    is_kept(&["busy-neighbour"]);
}

#[test]
fn an_upgrade_drill_asks_for_the_old_binary() {
    let report = drill(&["rolling-upgrade"]);
    assert!(
        report["verdict"] == "unknown" && report["found"].to_string().contains("--old-binary"),
        "{report:#}"
    );
}

#[test]
fn a_job_crawls_more_hosts_than_the_nodes_have_descriptors() {
    let dir = tempfile::tempdir().unwrap();
    let plan = dir.path().join("small.yaml");
    let text = "about: a small broad crawl\nopen-files: 256\nsteps: [broad-crawl: {hosts: 1500, pages: 2}]";
    fs::write(&plan, text).unwrap();
    is_kept(&[plan.to_str().unwrap()]);
}

#[test]
fn a_power_cut_loses_nothing_needs_root() {
    is_kept(&["power-cut"]);
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn a_failed_disk_stops_only_its_own_node_needs_root() {
    is_kept(&["dead-disk"]);
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn a_stalled_disk_does_not_block_the_cluster_needs_root() {
    is_kept(&["hung-disk"]);
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn full_disks_are_survived_needs_root() {
    is_kept(&["full-disk"]);
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn messages_complete_after_consumers_overrun_their_leases() {
    is_kept(&["late-consumers"]);
}

/// Hooks for an external cluster. Each node has a pid file and a symlink to its data directory.
const KILL: &str = "kill -9 $(cat pid.$DOLOMEDES_NODE) && while [ -e /proc/$(cat pid.$DOLOMEDES_NODE)/fd/0 ]; do sleep 0.02; done";
const START: &str =
    "{ BINARY node --data-dir data.$DOLOMEDES_NODE >/dev/null 2>&1 & echo $! >pid.$DOLOMEDES_NODE; }";

/// Kills the nodes that the hooks started.
struct Started<'a>(&'a Path);

impl Drop for Started<'_> {
    fn drop(&mut self) {
        let _ = Command::new("sh").args(["-c", "kill -9 $(cat pid.*)"]).current_dir(self.0).status();
    }
}

#[test]
fn a_cluster_that_is_in_use_can_be_drilled() {
    let mut cluster = Cluster::start(3);
    let owner = tempfile::tempdir().unwrap();
    for place in 0..3 {
        let id = cluster.nodes[place].id;
        // Without the newline, `cat pid.*` would join two numbers.
        let pid = format!("{}\n", cluster.process(place).id());
        fs::write(owner.path().join(format!("pid.{id}")), pid).unwrap();
        std::os::unix::fs::symlink(cluster.nodes[place].dir(), owner.path().join(format!("data.{id}")))
            .unwrap();
    }
    let _started = Started(owner.path());
    fs::write(owner.path().join("token"), cluster.token().unwrap()).unwrap();
    let inside = format!("cd '{}' && ", owner.path().display());
    let description = serde_json::json!({
        "to": [cluster.nodes[0].address],
        "token-file": owner.path().join("token"),
        "hooks": {
            "kill": format!("{inside}{KILL}"),
            "start": format!("{inside}{}", START.replace("BINARY", &binary().display().to_string())),
        },
    });
    // JSON is YAML, too.
    let file = owner.path().join("cluster.yaml");
    fs::write(&file, description.to_string()).unwrap();
    let on = ["--on", file.to_str().unwrap()];

    is_kept(&[&["leader-kill"], &on[..]].concat());
    let report = drill(&[&["leader-freeze"], &on[..]].concat());
    assert_eq!(report["verdict"], "unknown", "{report:#}");
    let why = report["found"][0]["text"].as_str().unwrap_or_default();
    assert!(why.contains("hook"), "{report:#}");
    let left = cluster.command(&["queue", "list", "--json"]).expect_code(0);
    assert!(!left.stdout.contains("drill-"), "{}", left.stdout);
}

#[test]
fn clickhouse_gets_each_record_once_despite_kills_needs_servers() {
    is_kept(&["sink-down"]);
}
