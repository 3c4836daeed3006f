//! `cluster rotate-ca`.

use std::fs;
use std::path::Path;
use std::process::Command;

use dolomedes_netproto::peer::Member;
use dolomedes_netproto::peer::identity::{ClusterCa, fingerprint, fingerprints_of};
use dolomedes_netproto::wire::v1::certificates_client::CertificatesClient;
use dolomedes_netproto::wire::{Access, NodeAccess, Token, v1};
use dolomedes_tests::cluster::{Cluster, Node, TIMEOUT, node_command, up};
use dolomedes_tests::process::{Process, binary, run};
use dolomedes_tests::wait::eventually;
use serde_json::{Value, json};

use super::{client, create, refusal};

fn tls(dir: &Path, name: &str) -> String {
    fs::read_to_string(dir.join("tls").join(name)).unwrap_or_default()
}

#[track_caller]
fn rotate(cluster: &Cluster, flags: &[&str]) -> Value {
    cluster.command(&[&["cluster", "rotate-ca", "--json"], flags].concat()).expect_code(0).summary()
}

fn cluster_id(cluster: &Cluster) -> u128 {
    u128::from_str_radix(cluster.status().unwrap()["cluster"].as_str().unwrap(), 16).unwrap()
}

/// Checks that all running nodes trust only the CA in `status`, and answer a client that pins it.
#[track_caller]
fn assert_rotated(cluster: &Cluster, status: &Value) {
    assert_eq!(status["phase"], "idle");
    let token = create(cluster, &[]);
    for node in cluster.nodes.iter().filter(|node| node.runs()) {
        let ca = tls(node.dir(), "ca.pem");
        assert_eq!(fingerprint(&ca).unwrap(), status["fingerprint"], "node {}", node.id);
        assert_eq!(fingerprints_of(&ca).unwrap(), [*token.parse::<Token>().unwrap().ca()]);
        assert_eq!(tls(node.dir(), "next-ca-key.pem"), "");
        run(["cluster", "members", "--to", &node.address, "--token", &token]).expect_code(0);
    }
}

#[test]
fn a_rotation_locks_out_the_old_ca_and_keeps_clients_working() {
    let mut cluster = Cluster::start(3);
    cluster.join_at(&["--listen", "127.0.0.1:0", "--worker"]);
    let (id, first, worker) =
        (cluster_id(&cluster), cluster.nodes[0].dir().clone(), cluster.nodes[3].dir().clone());
    let old = ClusterCa::from_pem(id, &tls(&first, "ca.pem"), &tls(&first, "ca-key.pem")).unwrap();
    let local = worker.display().to_string();
    let mut watch = Command::new(binary());
    watch.args(["checkpoint", "watch", "--from", "1", "--data-dir", &local]);
    let watch = Process::start(watch);

    // What a removed voter can do with the old key: connect as any member.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _context = runtime.enter();
    let member = Member { cluster: id, node: cluster.nodes[1].id };
    let access =
        NodeAccess { member, ca: old.certificate().to_owned(), identity: old.issue(member.node).unwrap() };
    let connect = |node: &Node| client(&node.address, Access::Node(Box::new(access.clone())));
    let connected: Vec<_> = cluster.nodes.iter().map(connect).collect();
    rotate(&cluster, &["--prepare"]);
    let trusted = tls(&first, "ca.pem");
    let ca = &trusted[old.certificate().len()..];
    for client in &connected {
        runtime.block_on(client.status_seen_by_member()).unwrap();
        let asked = runtime.block_on(client.with_members(|channel| async move {
            CertificatesClient::new(channel).get_ca_key(v1::GetCaKeyRequest { ca: ca.to_owned() }).await
        }));
        assert!(refusal(asked).1.contains("no member has enrolled"));
    }

    let mut rotation =
        Process::start(cluster.prepared(&["cluster", "rotate-ca", "--json", "--data-dir", &local]));
    let writer = cluster.client(TIMEOUT);
    runtime.block_on(writer.create_queue("q", v1::QueueRules::default())).unwrap();
    eventually("the rotation ends while every call succeeds", TIMEOUT, || {
        runtime.block_on(writer.describe_queue("q")).unwrap();
        if rotation.is_running() { Err(rotation.stderr()) } else { Ok(()) }
    });
    let status = rotation.wait(TIMEOUT).expect_code(0).says(&["phase 3 of 3", "revoke --old-ca"]).summary();
    let calls = connected.iter().cloned().chain(cluster.nodes.iter().map(connect));
    let calls: Vec<_> =
        calls.map(|client| runtime.spawn(async move { client.status_seen_by_member().await })).collect();
    assert_eq!(status["fingerprint"], fingerprint(ca).unwrap());
    assert_eq!(status["old_tokens"].as_array().unwrap().len(), 2, "the initial token and the join token");
    assert_rotated(&cluster, &status);
    for node in &cluster.nodes[..3] {
        ClusterCa::from_pem(id, ca, &tls(node.dir(), "ca-key.pem")).unwrap();
    }
    assert_eq!(tls(&worker, "ca-key.pem"), "");
    cluster.command(&["checkpoint", "set", "seen", "after the rotation"]).expect_code(0);
    eventually("a running --data-dir client continues", TIMEOUT, || {
        if watch.stdout().contains("seen") { Ok(()) } else { Err(watch.stderr()) }
    });

    // A service passes the same join token at every start.
    cluster.join();
    cluster.kill(4);
    let mut command = node_command(cluster.nodes[4].dir());
    command.args(["--join", &cluster.addresses(), "--token", &cluster.join_token()]);
    assert_eq!(up(&Process::start(command)).0, cluster.nodes[4].id);
    for call in calls {
        let answer = runtime.block_on(call).unwrap();
        assert!(answer.is_err(), "a certificate of the old CA was accepted: {answer:?}");
    }

    let listed = cluster.command(&["cluster", "token", "list"]).expect_code(0).stdout;
    assert_eq!((listed.lines().count(), listed.matches("(old CA)").count()), (4, 2), "{listed}");
    let revoke = ["cluster", "token", "revoke", "--old-ca"];
    cluster.command(&revoke).expect_code(1).says(&["nothing is revoked", "own token"]);
    let token = create(&cluster, &[]);
    let revoked = cluster.command(&[&revoke[..], &["--token", &token]].concat()).expect_code(0).stdout;
    assert_eq!(revoked.lines().count(), 2, "{revoked}");
    eventually("the old token is refused", TIMEOUT, || match cluster.status() {
        Err(said) if said.contains("revoked") => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
fn a_rotation_waits_for_missing_nodes_and_resumes_after_kills_in_every_phase() {
    let mut cluster = Cluster::start(3);
    let waits_for = |cluster: &Cluster, place: usize, phase: &str| {
        eventually("the rotation waits for one node", TIMEOUT, || {
            let status = rotate(cluster, &["--status"]);
            let pending: Vec<_> =
                status["pending"].as_array().unwrap().iter().map(|it| &it["node"]).collect();
            let waits = status["phase"] == phase && pending == [cluster.nodes[place].id];
            if waits { Ok(()) } else { Err(status) }
        });
    };
    cluster.kill(2);
    let prepare = cluster.command(&["cluster", "rotate-ca", "--prepare", "--timeout", "1s"]);
    prepare.expect_code(1).says(&["continues"]);
    waits_for(&cluster, 2, "trust");
    cluster.kill(0);
    cluster.restart(0);
    cluster.restart(2);
    cluster.join();
    let prepared = rotate(&cluster, &["--prepare"]);
    assert_eq!((&prepared["phase"], &prepared["pending"]), (&json!("trust"), &json!([])));

    // The spare can store the CAs but no certificate, which holds the rotation in its second phase.
    let obstacle = cluster.nodes[3].dir().join("tls/node.tmp");
    fs::create_dir(&obstacle).unwrap();
    let gone = cluster.leader(0);
    cluster.kill(gone);
    let remedy = format!("dolomedes cluster remove {}", cluster.nodes[gone].id);
    let waiting = Process::start(cluster.prepared(&["cluster", "rotate-ca"]));
    eventually("the command names the remedy", TIMEOUT, || {
        if waiting.stderr().contains(&remedy) { Ok(()) } else { Err(waiting.stderr()) }
    });
    waiting.kill();
    cluster.command(&["cluster", "remove", &cluster.nodes[gone].id.to_string()]).expect_code(0);
    waits_for(&cluster, 3, "switch");
    cluster.command(&["cluster", "rotate-ca", "--prepare"]).expect_code(1).says(&["no longer be paused"]);
    cluster.join_at(&["--listen", "127.0.0.1:0", "--worker"]);
    for place in [cluster.leader(0), 4] {
        cluster.kill(place);
        cluster.restart(place);
    }
    waits_for(&cluster, 3, "switch");
    fs::remove_dir(&obstacle).unwrap();

    let leader = cluster.leader(0);
    eventually("the leader retires the old CA", TIMEOUT, || {
        let ca = fingerprint(&tls(cluster.nodes[leader].dir(), "ca.pem")).unwrap();
        if ca == prepared["next_fingerprint"] { Ok(()) } else { Err(ca) }
    });
    cluster.kill(leader);
    cluster.restart(leader);
    let status = eventually("the rotation ends without a command", TIMEOUT, || {
        let status = rotate(&cluster, &["--status"]);
        if status["phase"] == "idle" { Ok(status) } else { Err(status) }
    });
    assert_eq!(status["fingerprint"], prepared["next_fingerprint"]);
    assert_eq!(status["removed_key_holders"], json!([cluster.nodes[gone].id]));
    assert_rotated(&cluster, &status);
}

#[test]
fn a_lost_key_is_replaced_and_a_restored_cluster_has_no_rotation() {
    let mut cluster = Cluster::start(1);
    let first = rotate(&cluster, &[]);
    let prepared = rotate(&cluster, &["--prepare"]);
    let backups = tempfile::tempdir().unwrap();
    let into = backups.path().display().to_string();
    let saved = cluster.command(&["snapshot", "save", "--json", "--into", &into]).expect_code(0).summary();
    cluster.kill(0);
    fs::remove_file(cluster.nodes[0].dir().join("tls/next-ca-key.pem")).unwrap();
    cluster.restart(0);
    // The initial token now pins a CA that was replaced twice.
    let second = rotate(&cluster, &[]);
    assert!(
        second["fingerprint"] != first["fingerprint"]
            && second["fingerprint"] != prepared["next_fingerprint"]
    );
    assert_rotated(&cluster, &second);

    let restored = Cluster::restored(saved["name"].as_str().unwrap(), backups.path());
    let status = rotate(&restored, &["--status"]);
    assert_eq!(status["old_tokens"], json!([]));
    assert_rotated(&restored, &status);
}

#[test]
fn an_insecure_cluster_has_no_ca_to_rotate() {
    let cluster = Cluster::insecure(1);
    cluster.command(&["cluster", "rotate-ca"]).expect_code(1).says(&["insecure", "no CA"]);
    cluster.command(&["cluster", "token", "list"]).expect_code(0);
}
