//! Cluster formation, node failures and recovery. Every acknowledged write survives exactly once.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use dolomedes_netproto::wire::{Access, Client, ClientOptions, v1};
use dolomedes_tests::cluster::{Cluster, TIMEOUT, node_command};
use dolomedes_tests::process::{Job, Process, run};
use dolomedes_tests::site::Site;
use dolomedes_tests::wait::eventually;
use serde_json::Value;

use crate::mini;

/// A client's runtime must outlive its connections.
pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

pub(crate) fn client(cluster: &Cluster) -> Client {
    cluster.client(TIMEOUT)
}

/// Client options with the cluster's credentials.
pub(crate) fn options(cluster: &Cluster) -> ClientOptions {
    let access = cluster.token().map_or(Access::Insecure, |token| Access::Token(token.parse().unwrap()));
    ClientOptions { access, ..ClientOptions::default() }
}

/// A message whose payload is its number.
fn message(number: u64) -> v1::NewMessage {
    v1::NewMessage {
        key: format!("key-{}", number % 7).into(),
        payload: number.to_string().into(),
        ..v1::NewMessage::default()
    }
}

/// Claims and completes until everything is done; returns the payloads in the order of completion.
async fn drain(client: &Client, queue: &str) -> Vec<String> {
    let consumer = client.attach(queue, 77).await.unwrap();
    let mut done = Vec::new();
    loop {
        let claim = v1::ClaimRequest {
            queue: queue.to_owned(),
            consumer: Some(consumer),
            keys: 16,
            per_key: 100,
            wait_ms: 300,
            ..v1::ClaimRequest::default()
        };
        let grants = client.claim(claim).await.unwrap().grants;
        if grants.is_empty() {
            let counts = client.describe_queue(queue).await.unwrap().counts.unwrap();
            assert_eq!(counts.leased + counts.ready + counts.delayed, 0, "{counts:?}");
            return done;
        }
        let mut completions = Vec::new();
        for grant in grants {
            let payloads =
                grant.messages.iter().map(|message| String::from_utf8_lossy(&message.payload).into_owned());
            done.extend(payloads);
            completions.push(v1::Completion {
                lease: grant.lease,
                results: grant
                    .messages
                    .iter()
                    .map(|message| v1::Result {
                        id: message.id,
                        attempt: message.attempt,
                        outcome: Some(v1::result::Outcome::Done(v1::Done {})),
                    })
                    .collect(),
                release: true,
                hold_ms: None,
            });
        }
        let reply = client.complete(queue, consumer, completions).await.unwrap();
        assert!(reply.verdicts.iter().all(|verdict| verdict.accepted.iter().all(|ok| *ok)), "{reply:?}");
    }
}

#[track_caller]
fn assert_each_once(done: Vec<String>, messages: u64) {
    let distinct: BTreeSet<&String> = done.iter().collect();
    assert_eq!((done.len() as u64, distinct.len() as u64), (messages, messages));
}

#[test]
fn a_token_of_another_cluster_is_named_although_an_address_is_dead() {
    let (one, mut other) = (Cluster::start(1), Cluster::start(1));
    other.kill(0);
    let (live, dead) = (one.addresses(), other.addresses());
    runtime().block_on(async {
        for members in [[live.clone(), dead.clone()], [dead, live]] {
            let options = ClientOptions { deadline: Duration::from_secs(2), ..options(&other) };
            let error = Client::new(&members, options).unwrap().status().await.unwrap_err().to_string();
            assert!(error.contains("it belongs to another cluster"), "{error}");
        }
    });
}

#[test]
fn acknowledged_writes_survive_successive_leader_kills() {
    let mut cluster = Cluster::start(3);
    let queue = "survivor";
    let runtime = runtime();
    let client = runtime.block_on(async { client(&cluster) });
    runtime.block_on(client.create_queue(queue, v1::QueueRules::default())).unwrap();
    let mut put = 0;
    for round in 0..3_u64 {
        // There are four groups, so one kill hits the queue's leader and one hits the leader of group 0.
        let victim = cluster.leader(round);
        runtime.block_on(async {
            for number in put..put + 40 {
                let statuses = client.put(queue, vec![message(number)]).await.unwrap();
                assert_eq!(statuses, [v1::PutStatus::Accepted], "message {number}");
            }
        });
        put += 40;
        cluster.kill(victim);
        runtime.block_on(async {
            for number in put..put + 40 {
                let statuses = client.put(queue, vec![message(number)]).await.unwrap();
                assert_eq!(statuses, [v1::PutStatus::Accepted], "message {number}");
            }
        });
        put += 40;
        cluster.restart(victim);
        cluster.wait_for_voters(3);
    }
    assert_each_once(runtime.block_on(drain(&client, queue)), put);
}

#[test]
fn an_insecure_cluster_on_loopback_forms_and_answers() {
    let mut cluster = Cluster::insecure(2);
    let queue = "plain";
    runtime().block_on(async {
        let client = client(&cluster);
        client.create_queue(queue, v1::QueueRules::default()).await.unwrap();
        assert_eq!(client.put(queue, vec![message(1)]).await.unwrap(), [v1::PutStatus::Accepted]);
    });
    cluster.stop(1).expect_code(143);
    cluster.restart(1);
    cluster.command(&["cluster", "token", "create"]).expect_code(2).says(&["insecure"]);
}

#[test]
fn any_member_answers_and_a_repeated_put_happens_once() {
    let cluster = Cluster::start(3);
    let queue = "everywhere";
    runtime().block_on(async {
        client(&cluster).create_queue(queue, v1::QueueRules::default()).await.unwrap();
        for node in &cluster.nodes {
            let one = Client::new(std::slice::from_ref(&node.address), options(&cluster)).unwrap();
            let operation = one.operation(queue);
            let request = v1::PutRequest {
                queue: queue.to_owned(),
                messages: vec![message(node.id)],
                operation: Some(operation.id()),
            };
            for _ in 0..3 {
                let request = request.clone();
                let statuses = one
                    .with_members(|channel| {
                        let request = request.clone();
                        async move { v1::queues_client::QueuesClient::new(channel).put(request).await }
                    })
                    .await
                    .unwrap()
                    .into_inner()
                    .statuses;
                assert_eq!(statuses, [v1::PutStatus::Accepted as i32]);
            }
            let listed = one
                .with_members(|channel| async move {
                    v1::queues_client::QueuesClient::new(channel)
                        .list_queues(v1::ListQueuesRequest::default())
                        .await
                })
                .await
                .unwrap()
                .into_inner();
            assert_eq!(listed.queues.iter().map(|queue| queue.name.as_str()).collect::<Vec<_>>(), [queue]);
        }
        let counts = client(&cluster).describe_queue(queue).await.unwrap().counts.unwrap();
        assert_eq!((counts.accepted, counts.ready), (3, 3));
    });
}

#[test]
fn a_write_to_a_frozen_leader_is_applied_once_by_the_next() {
    let measured = dolomedes_tests::failover::measure(
        &mut Cluster::start(3),
        1,
        dolomedes_tests::failover::Fault::Frozen { at_leader: true },
    )
    .unwrap();
    assert!(measured.put >= 22 && measured.accepted == measured.put, "{measured:?}");
}

/// The deadline ends before the connection to the silent member would time out.
#[test]
fn a_client_moves_on_from_a_silent_member() {
    let (cluster, silent) = (Cluster::insecure(1), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let members = [silent.local_addr().unwrap().to_string(), cluster.addresses()];
    let options =
        ClientOptions { deadline: Duration::from_secs(5), access: Access::Insecure, ..Default::default() };
    runtime().block_on(async {
        let client = Client::new(&members, options).unwrap();
        client.create_queue("q", v1::QueueRules::default()).await.unwrap();
        assert_eq!(client.put("q", vec![message(1)]).await.unwrap(), [v1::PutStatus::Accepted]);
    });
}

#[test]
fn a_stopped_node_transfers_leadership_and_restarts_from_its_directory() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader(0);
    let id = cluster.nodes[leader].id;
    cluster.stop(leader).expect_code(143);
    eventually("another node leads", TIMEOUT, || {
        let status = cluster.status()?;
        let groups = status["groups"].as_array().cloned().unwrap_or_default();
        let led = groups.iter().all(|group| group["leader"].as_u64().is_some_and(|leader| leader != id));
        if led && !groups.is_empty() { Ok(()) } else { Err(format!("{status:#}")) }
    });
    cluster.restart(leader);
    cluster.wait_for_voters(3);
}

#[test]
fn a_member_without_quorum_reports_its_local_view() {
    let mut cluster = Cluster::start(3);
    cluster.kill(0);
    cluster.kill(1);
    let dir = cluster.nodes[2].dir().display().to_string();
    let shown = run(["cluster", "status", "--local", "--json", "--data-dir", &dir]).expect_code(0);
    let shown: Value = serde_json::from_str(&shown.stdout).unwrap();
    assert_eq!(shown["answered_by"], cluster.nodes[2].id, "{shown:#}");
    assert_eq!(shown["nodes"].as_array().map(Vec::len), Some(3), "{shown:#}");
    assert!(shown["groups"].as_array().is_some_and(|groups| groups.len() > 1), "{shown:#}");
}

#[test]
fn a_removed_node_exits_permanently_and_a_spare_replaces_it() {
    let mut cluster = Cluster::start(4);
    let status = cluster.status().unwrap();
    let role = |node: u64| {
        let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
        nodes.iter().find(|found| found["id"] == node).map_or_default(|found| found["role"].clone())
    };
    let leader = cluster.nodes[cluster.leader(0)].id;
    let voter = cluster.nodes.iter().position(|node| role(node.id) == "voter" && node.id != leader).unwrap();
    let id = cluster.nodes[voter].id;
    cluster.command(&["cluster", "remove", &id.to_string()]).expect_code(0);
    cluster.take(voter).wait(TIMEOUT).expect_code(1).says(&["removed"]);
    cluster.wait_for_voters(3);
    let nodes = cluster.status().unwrap()["nodes"].as_array().cloned().unwrap();
    assert!(nodes.iter().all(|node| node["id"] != id && node["role"] == "voter"), "{nodes:#?}");
    // It cannot restart from its data directory.
    Process::start(node_command(cluster.nodes[voter].dir())).wait(TIMEOUT).expect_code(1).says(&["removed"]);
}

#[test]
fn leadership_can_be_transferred() {
    let cluster = Cluster::start(3);
    let from = cluster.nodes[cluster.leader(0)].id;
    cluster.command(&["cluster", "drain", &from.to_string()]).expect_code(0);
    eventually("a drained node leads nothing", TIMEOUT, || {
        let status = cluster.status()?;
        let groups = status["groups"].as_array().cloned().unwrap_or_default();
        let led = groups.iter().all(|group| group["leader"].as_u64().is_some_and(|leader| leader != from));
        if led && !groups.is_empty() { Ok(()) } else { Err(format!("{status:#}")) }
    });
    cluster.command(&["cluster", "drain", "--undo", &from.to_string()]).expect_code(0);
    cluster.wait_for_voters(3);
    // Leader rebalancing may be running at the same time.
    eventually("a leader is moved", TIMEOUT, || {
        let leader = cluster.nodes[cluster.leader(0)].id;
        let to = cluster.nodes.iter().map(|node| node.id).find(|id| *id != leader).unwrap_or_default();
        let moved = cluster.command(&["cluster", "transfer", "0", &to.to_string()]);
        if moved.code == Some(0) { Ok(()) } else { Err(moved.diagnostics()) }
    });
    cluster.command(&["cluster", "transfer", "0", "999"]).expect_code(1).says(&["999"]);
}

/// A leader rejects writes during a transfer, so the group would stall until its next election.
#[test]
fn leadership_is_not_transferred_to_a_dead_node() {
    let mut cluster = Cluster::start(3);
    let gone = (cluster.leader(0) + 1) % 3;
    let id = cluster.nodes[gone].id.to_string();
    cluster.kill(gone);
    let term = |cluster: &Cluster| {
        let groups = cluster.status().unwrap()["groups"].as_array().cloned().unwrap_or_default();
        groups.iter().find(|group| group["group"] == 0).map(|group| group["term"].clone())
    };
    let before = term(&cluster);
    cluster.command(&["cluster", "transfer", "0", &id]).expect_code(1).says(&["cannot lead now"]);
    runtime().block_on(async {
        client(&cluster).set_checkpoint("x", Some("y".into()), None, 1, None).await.unwrap();
    });
    assert_eq!(term(&cluster), before);
}

#[test]
fn invalid_operations_are_rejected_with_a_reason() {
    let dir = tempfile::tempdir().unwrap();
    let start = |name: &str, args: &[&str]| {
        let mut command = node_command(&dir.path().join(name));
        command.args(args);
        Process::start(command).wait(TIMEOUT)
    };
    start("a", &[]).expect_code(2).says(&["--listen"]);
    start("a", &["--election-timeout", "10ms"]).expect_code(2).says(&["200ms to 5s"]);
    start("a", &["--listen", "nonsense"]).expect_code(2).says(&["nonsense"]);
    start("a", &["--listen", "0.0.0.0:0", "--insecure"]).expect_code(2).says(&["loopback"]);
    start("a", &["--listen", "0.0.0.0:0"]).expect_code(2).says(&["--advertise"]);
    start("a", &["--listen", "127.0.0.1:0", "--voters", "2"]).expect_code(2).says(&["--voters"]);
    start("a", &["--listen", "127.0.0.1:0", "--groups", "0"]).expect_code(2).says(&["--groups"]);
    start("a", &["--listen", "127.0.0.1:0", "--join", "x"]).expect_code(2).says(&["--join"]);
    let free = dolomedes_tests::port::reserve();
    let itself = format!("localhost:{}", free.port());
    start("b", &["--listen", &free.to_string(), "--insecure", "--join", &itself])
        .expect_code(2)
        .says(&["this node itself"]);
    run(["cluster", "status", "--to", "nonsense", "--insecure"]).expect_code(2).says(&["nonsense"]);

    let cluster = Cluster::start(1);
    let second = Process::start(node_command(cluster.nodes[0].dir())).wait(TIMEOUT);
    second.expect_code(1).says(&["in use"]);

    // A crawl's directory is not a node's.
    let site = Site::start();
    let web = mini::one_host(&site, 90, 3, Duration::ZERO);
    let mut job = Job::new(&site);
    job.seed(site.url(&web.hosts()[0], "/"));
    job.complete(mini::DEADLINE);
    let mut command = node_command(&job.data());
    command.args(["--listen", "127.0.0.1:0"]);
    Process::start(command).wait(TIMEOUT).expect_code(1).says(&["crawl"]);
}

#[test]
fn the_failover_tool_measures_a_gap_and_loses_nothing() {
    let mut tool = Command::new(env!("CARGO_BIN_EXE_dolomedes-failover"));
    tool.args(["--kills", "1", "--json"]);
    let finished = Process::start(tool).wait(TIMEOUT * 2).expect_code(0);
    let report: Value = serde_json::from_str(&finished.stdout).unwrap();
    assert_eq!(report["kills"], 1, "{report}");
    assert!(report["put"].as_u64().is_some_and(|put| put > 20), "{report}");
    assert_eq!(report["put"], report["accepted"], "{report}");
}
