//! Nodes that restart at new addresses find each other.

use std::net::TcpListener;
use std::process::Command;

use dolomedes_tests::cluster::{Cluster, TIMEOUT, node_command};
use dolomedes_tests::process::{Process, run};
use dolomedes_tests::wait::eventually;
use serde_json::{Value, json};

const ANY_PORT: &str = "127.0.0.1:0";

/// A cluster with one queue group, which starts quickly.
fn start(nodes: usize, insecure: bool) -> Cluster {
    let mut cluster = Cluster::empty(insecure);
    cluster.join_at(&["--listen", ANY_PORT, "--groups", "1"]);
    (1..nodes).for_each(|_| _ = cluster.join());
    cluster.wait_for_voters(if nodes < 3 { 1 } else { 3 });
    wait_until_all_agree(&cluster);
    cluster
}

/// Kills all nodes. The listeners keep their addresses from being used again.
fn kill_all(cluster: &mut Cluster) -> Vec<TcpListener> {
    (0..cluster.nodes.len()).filter_map(|place| kill_and_block(cluster, place)).collect()
}

fn kill_and_block(cluster: &mut Cluster, place: usize) -> Option<TcpListener> {
    cluster.kill(place);
    TcpListener::bind(&cluster.nodes[place].address).ok()
}

/// Waits until `status` lists every node at its present address, and as up if it runs.
#[track_caller]
fn wait_for_status(cluster: &Cluster, status: impl Fn() -> Result<Value, String>) {
    let expected: Vec<_> =
        cluster.nodes.iter().map(|node| json!([node.id, node.address, node.runs()])).collect();
    eventually("the nodes are found", TIMEOUT, || {
        let status = status()?;
        let nodes = status["nodes"].as_array().unwrap().iter();
        let listed: Vec<_> = nodes.map(|node| json!([node["id"], node["address"], node["up"]])).collect();
        let led = status["groups"].as_array().unwrap().iter().all(|group| group["leader"].is_u64());
        let serves = status["health"].as_str().is_some_and(|health| !health.starts_with("no "));
        let has_replica = status["groups"][0]["members"] != json!([]);
        if listed == expected && serves && (led || !has_replica) { Ok(()) } else { Err(status.to_string()) }
    });
}

/// Waits until group 0 and each running node know all addresses.
#[track_caller]
fn wait_until_all_agree(cluster: &Cluster) {
    for node in cluster.nodes.iter().filter(|node| node.runs()) {
        wait_for_status(cluster, || {
            let dir = node.dir().display().to_string();
            let local = run(["cluster", "status", "--local", "--json", "--data-dir", &dir]);
            serde_json::from_str(&local.stdout).map_err(|_| local.diagnostics())
        });
    }
    wait_for_status(cluster, || cluster.status());
}

#[test]
fn two_moved_nodes_meet_through_the_third() {
    for insecure in [false, true] {
        let mut cluster = start(3, insecure);
        (0..3).for_each(|place| _ = cluster.kill(place));
        cluster.restart_at(0, &["--listen", ANY_PORT]);
        cluster.restart_at(1, &["--listen", ANY_PORT]);
        cluster.restart(2);
        wait_until_all_agree(&cluster);

        // The moved nodes have stored each other's addresses.
        (0..3).for_each(|place| _ = cluster.kill(place));
        (0..2).for_each(|place| cluster.restart(place));
        wait_until_all_agree(&cluster);
    }
}

#[test]
fn nodes_that_all_moved_meet_through_any_join_address() {
    for insecure in [false, true] {
        let mut cluster = start(4, insecure);
        cluster.join_at(&["--listen", ANY_PORT, "--worker"]);
        wait_until_all_agree(&cluster);
        let roles = |text: String| -> Vec<String> {
            let nodes = text.lines().filter_map(|line| line.strip_prefix("  node "));
            nodes.filter_map(|line| Some(line.split_whitespace().nth(1)?.to_owned())).collect()
        };
        let text = cluster.command(&["cluster", "status"]).stdout;
        assert_eq!(roles(text), ["voter", "voter", "voter", "spare", "worker"]);
        let dir = cluster.nodes[4].dir().display().to_string();
        let text = run(["cluster", "status", "--local", "--data-dir", &dir]).stdout;
        assert_eq!(roles(text), ["voter", "voter", "voter", "nonvoter", "nonvoter"]);

        let _old = kill_all(&mut cluster);
        // A chain through the worker and the spare. The first voter names a node that starts later.
        let late = TcpListener::bind(dolomedes_tests::port::reserve()).unwrap();
        let spare = late.local_addr().unwrap().to_string();
        cluster.restart_at(0, &["--listen", ANY_PORT, "--join", &spare]);
        let worker = cluster.restart_at(4, &["--listen", ANY_PORT]).address.clone();
        let voter = cluster.restart_at(1, &["--listen", ANY_PORT, "--join", &worker]).address.clone();
        cluster.restart_at(2, &["--listen", ANY_PORT, "--join", &voter]);
        drop(late);
        cluster.restart_at(3, &["--listen", &spare, "--join", &format!("{spare},{worker}")]);
        wait_until_all_agree(&cluster);
        let log = cluster.process(2).stderr();
        assert!(log.contains(&format!("--join {voter}")), "{log}");
    }
}

#[test]
fn the_leader_finds_a_worker_that_missed_its_move() {
    let mut cluster = start(1, false);
    cluster.join_at(&["--listen", ANY_PORT, "--worker"]);
    cluster.kill(1);
    let _old = kill_and_block(&mut cluster, 0);
    cluster.restart_at(0, &["--listen", ANY_PORT]);
    wait_until_all_agree(&cluster);
    cluster.restart(1);
    wait_until_all_agree(&cluster);
}

#[test]
fn nodes_take_over_each_others_addresses() {
    for insecure in [false, true] {
        let mut cluster = start(3, insecure);
        let old: Vec<String> = cluster.nodes.iter().map(|node| node.address.clone()).collect();
        drop(kill_all(&mut cluster));
        cluster.restart_at(0, &["--listen", &old[1]]);
        cluster.restart_at(1, &["--listen", &old[2]]);
        // The third node counts as down, although another one answers at its address.
        wait_until_all_agree(&cluster);
        cluster.restart_at(2, &["--listen", &old[0]]);
        wait_until_all_agree(&cluster);
    }
}

#[test]
fn an_old_copy_of_a_directory_does_not_take_the_address() {
    let mut cluster = start(2, false);
    let copy = cluster.next_dir();
    cluster.kill(1);
    assert!(Command::new("cp").arg("-a").args([cluster.nodes[1].dir(), &copy]).status().unwrap().success());
    cluster.restart_at(1, &["--listen", ANY_PORT]);
    wait_until_all_agree(&cluster);
    let _old = kill_and_block(&mut cluster, 0);
    let leader = cluster.restart_at(0, &["--listen", ANY_PORT]).address.clone();
    wait_until_all_agree(&cluster);

    let mut command = node_command(&copy);
    command.args(["--listen", ANY_PORT, "--join", &leader]);
    Process::start(command).wait(TIMEOUT).expect_code(1).says(&["older"]);
    wait_until_all_agree(&cluster);
    assert!(!cluster.process(0).stderr().contains("new address"), "{}", cluster.diagnostics());
}

#[test]
fn a_useless_join_address_is_reported() {
    for (insecure, reason) in [(false, "another cluster"), (true, "the sender is in cluster")] {
        let (mut one, other) = (start(1, insecure), start(1, insecure));
        one.kill(0);
        let mut malformed = node_command(one.nodes[0].dir());
        malformed.args(["--join", "nowhere"]).args(insecure.then_some("--insecure"));
        Process::start(malformed).wait(TIMEOUT).expect_code(2).says(&["--join", "HOST:PORT"]);

        one.restart_at(0, &["--join", &other.addresses()]);
        eventually("the warning", TIMEOUT, || {
            let log = one.process(0).stderr();
            let warns = |line: &str| line.contains("--join") && line.contains(reason);
            if log.lines().any(warns) { Ok(()) } else { Err(log) }
        });
        wait_until_all_agree(&one);
        wait_until_all_agree(&other);
    }
}
