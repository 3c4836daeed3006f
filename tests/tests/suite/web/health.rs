//! Health reports when nodes fail, and how commands find the cluster and its nodes.

use std::process::Command;
use std::time::Duration;

use dolomedes_tests::cluster::{Cluster, TIMEOUT};
use dolomedes_tests::process::{Process, binary, run};
use dolomedes_tests::wait::eventually;
use serde_json::Value;

use super::{Endpoint, LOCAL, cluster};

#[tokio::test]
async fn every_interface_names_the_nodes_that_are_down() {
    let mut cluster = cluster(3);
    let http = Endpoint::of(cluster.process(0));
    let dir = cluster.nodes[0].dir().display().to_string();
    let local = |args: &[&str]| run([&["cluster"], args, &["--data-dir", &dir]].concat());
    let [second, third] =
        [1, 2].map(|n| format!("node {} ({})", cluster.nodes[n].id, cluster.nodes[n].address));
    http.expect_readiness(200, "healthy: 3 of 3");
    local(&["health", "--strict"]).expect_code(0);

    cluster.kill(2);
    http.expect_readiness(200, &format!("degraded: {third} is down"));
    local(&["health"]).expect_code(0);
    local(&["health", "--strict"]).expect_code(1);

    cluster.kill(1);
    let reason = format!("no quorum: {second} and {third} are down");
    http.expect_readiness(503, &reason);
    assert_eq!(http.send("GET /healthz", &[LOCAL]).status, 200);
    assert_eq!(cluster.command(&["cluster", "health"]).expect_code(1).stdout.trim(), reason);
    let error = cluster.client(Duration::from_secs(6)).list_jobs().await.unwrap_err().to_string();
    assert!(error.contains(&reason), "{error}");
    let text = local(&["status", "--local"]).expect_code(0).stdout;
    assert!(text.contains(&reason) && !text.contains("lag 0") && !text.contains("led by"), "{text}");
    let status: Value = serde_json::from_str(&local(&["status", "--local", "--json"]).stdout).unwrap();
    let replica = &status["groups"][0]["members"][1];
    assert!(
        status["nodes"][1]["up"] == false && replica["lag"].is_null() && replica["behind"] != 0,
        "{status}"
    );

    cluster.restart(1);
    http.expect_readiness(200, "degraded");
}

#[test]
fn a_voter_that_lost_its_disk_is_not_ready_until_it_votes_again() {
    let mut cluster = cluster(3);
    let probe = |http: &Endpoint, status, text: &str| {
        eventually(text, TIMEOUT, || match http.send("GET /readyz/voter", &[LOCAL]) {
            response if response.status == status && response.body.starts_with(text) => Ok(()),
            response => Err(response),
        });
    };
    probe(&Endpoint::of(cluster.process(2)), 200, "healthy");
    cluster.kill(2);
    cluster.join();
    let spare = Endpoint::of(cluster.process(3));
    spare.expect_readiness(200, "degraded");
    probe(&spare, 503, "not a voter");
    cluster.kill(3);

    // At the old address it does not wait five minutes for the old voter.
    let address = cluster.nodes[2].address.clone();
    cluster.command(&["cluster", "drain", &cluster.nodes[3].id.to_string()]).expect_code(0);
    let id = cluster.join_at(&["--listen", &address]).id;
    probe(&Endpoint::of(cluster.process(4)), 200, "degraded");
    assert_eq!(cluster.voters(0), [1, cluster.nodes[1].id, id]);
}

#[test]
fn the_cluster_comes_from_the_environment_and_nodes_are_named_by_address() {
    let cluster = Cluster::insecure(1);
    let (address, dir) = (cluster.addresses(), cluster.nodes[0].dir().display().to_string());
    for (variable, args, code, text) in [
        (address.as_str(), &["members"][..], 0, "voter"),
        (&format!(" {address}, "), &["members"], 0, "voter"),
        ("", &["members"], 2, "DOLOMEDES_TO"),
        ("not an address", &["members", "--to", &address], 0, "voter"),
        ("not an address", &["members", "--data-dir", &dir], 0, "voter"),
        (&address, &["drain", "--undo", &address], 0, "node 1 may vote"),
        (&address, &["remove", &address], 1, "last node"),
        (&address, &["transfer", "0", "other.test:1"], 1, &format!("the nodes are 1 ({address})")),
        (&address, &["drain", "first"], 2, "HOST:PORT"),
    ] {
        let mut command = Command::new(binary());
        command.env("DOLOMEDES_TO", variable).arg("cluster").args(args).arg("--insecure");
        let ended = Process::start(command).wait(TIMEOUT).expect_code(code);
        assert!(ended.stdout.contains(text) || ended.stderr.contains(text), "{}", ended.diagnostics());
    }
}
