//! The queue service: the CLI, and streams across leader failures.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use dolomedes_netproto::wire::{Client, ClientError, DeliveryOptions, v1};
use dolomedes_tests::cluster::{Cluster, TIMEOUT};
use dolomedes_tests::process::Process;
use dolomedes_tests::wait::eventually;
use serde_json::Value;

use crate::cluster::{client, runtime};

/// The objects that a command prints, one per line.
#[track_caller]
fn lines(cluster: &Cluster, args: &[&str]) -> Vec<Value> {
    let finished = cluster.command(args).expect_code(0);
    finished.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[track_caller]
fn show(cluster: &Cluster, queue: &str) -> Value {
    lines(cluster, &["queue", "show", "--json", queue]).remove(0)
}

/// What a command prints.
#[track_caller]
fn said(cluster: &Cluster, args: &[&str]) -> String {
    cluster.command(args).expect_code(0).stdout
}

/// Runs a command with this as its standard input.
fn fed(mut command: Command, input: &str) -> (Option<i32>, String, String) {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

#[test]
fn the_cli_puts_and_takes_messages() {
    let cluster = Cluster::start(1);
    said(&cluster, &["queue", "create", "mail", "--keep", "1h"]);
    assert!(said(&cluster, &["queue", "create", "mail"]).contains("already exists"));
    assert_eq!(
        said(&cluster, &["queue", "put", "mail", "--key", "a", "one", "two"]),
        "published 2 messages\n"
    );
    let put = ["queue", "put", "mail", "--priority", "9", "--dedup-id", "import", "--json"];
    for (put_now, known) in [(3, 0), (0, 3)] {
        let (code, stdout, stderr) = fed(cluster.prepared(&put), "three\n\nfünf");
        assert_eq!(code, Some(0), "{stderr}");
        let told: Value = serde_json::from_str(&stdout).unwrap();
        assert_eq!((&told["put"], &told["known"]), (&put_now.into(), &known.into()));
    }
    assert_eq!(said(&cluster, &["queue", "put", "mail", "--delay", "1h", "later"]), "published 1 message\n");
    let counts = show(&cluster, "mail");
    assert_eq!(
        (&counts["ready"], &counts["delayed"], &counts["duplicates"]),
        (&5.into(), &1.into(), &3.into())
    );

    // The key that is due longest comes first, whatever the priority.
    let first = lines(&cluster, &["queue", "take", "mail", "--limit", "1", "--json"]).remove(0);
    assert_eq!(
        (&first["key"], &first["payload"], &first["attempt"]),
        (&"a".into(), &"one".into(), &1.into())
    );
    let rest = said(&cluster, &["queue", "take", "mail"]);
    assert_eq!(rest.split('\n').collect::<BTreeSet<_>>(), BTreeSet::from(["two", "three", "", "fünf"]));
    assert_eq!(said(&cluster, &["queue", "take", "mail"]), "");

    // Completed messages are retained and can be replayed.
    let replay = said(&cluster, &["queue", "replay", "mail", "--key", "a", "--since", "10m"]);
    assert_eq!(replay, "requeued 2 messages\n");
    said(&cluster, &["queue", "pause", "mail"]);
    assert_eq!(said(&cluster, &["queue", "take", "mail"]), "");
    said(&cluster, &["queue", "resume", "mail"]);
    assert_eq!(said(&cluster, &["queue", "take", "mail"]), "one\ntwo\n");
    let id = first["id"].as_str().unwrap();
    assert_eq!(said(&cluster, &["queue", "replay", "mail", "--from", id]), "requeued 5 messages\n");

    for (what, count) in [("ready", 5), ("delayed", 1), ("done", 0), ("dead", 0)] {
        let purged = said(&cluster, &["queue", "purge", "mail", what]);
        assert_eq!(
            purged,
            format!("deleted {count} message{}\n", if count == 1 { "" } else { "s" }),
            "{what}"
        );
    }
    let counts = show(&cluster, "mail");
    assert_eq!((&counts["accepted"], &counts["purged"]), (&6.into(), &6.into()), "{counts}");
    let listed = lines(&cluster, &["queue", "list", "--json"]);
    assert_eq!(listed.iter().map(|queue| &queue["queue"]).collect::<Vec<_>>(), ["mail"]);
    said(&cluster, &["queue", "drop", "mail"]);
    cluster.command(&["queue", "show", "mail"]).expect_code(1).says(&["no queue `mail`"]);
    cluster.command(&["queue", "take", "mail", "--lease", "1ms"]).expect_code(2).says(&["--lease"]);
    cluster.command(&["queue", "put", "mail", "--priority", "10", "x"]).expect_code(2).says(&["priority"]);
    let long = "x".repeat((64 << 10) + 1);
    let (code, _, stderr) = fed(cluster.prepared(&["queue", "put", "mail"]), &long);
    assert!(code == Some(1) && stderr.contains("message 1 exceeds the limit of 65536 bytes"), "{stderr}");
}

#[test]
fn a_full_queue_blocks_the_producer() {
    let cluster = Cluster::start(1);
    said(&cluster, &["queue", "create", "small", "--capacity", "2"]);
    let full = cluster.command(&["queue", "put", "small", "--no-wait", "1", "2", "3"]);
    full.expect_code(1).says(&["full", "publishing 2 messages", "--no-wait"]);
    let waiting = Process::start(cluster.prepared(&["queue", "put", "small", "4"]));
    eventually("the command reports that it is waiting", TIMEOUT, || {
        let said = waiting.stderr();
        if said.contains("waiting for room") { Ok(()) } else { Err(said) }
    });
    assert_eq!(said(&cluster, &["queue", "take", "small", "--limit", "1"]), "1\n");
    assert_eq!(waiting.wait(TIMEOUT).expect_code(0).stdout, "published 1 message\n");
    assert_eq!(said(&cluster, &["queue", "take", "small"]), "2\n4\n");
}

#[test]
fn a_commands_exit_code_decides_the_outcome_of_its_message() {
    let cluster = Cluster::start(1);
    said(&cluster, &["queue", "create", "work", "--max-attempts", "2", "--retry", "1ms"]);
    said(&cluster, &["queue", "put", "work", "--key", "k", "good", "bad", "hopeless"]);
    let script = r#"read -r line; echo "$line $DOLOMEDES_KEY $DOLOMEDES_ATTEMPT"
        case $line in good) exit 0;; bad) exit 3;; *) exit 65;; esac"#;
    let worked =
        cluster.command(&["queue", "take", "work", "--wait", "2s", "--", "sh", "-c", script]).expect_code(0);
    let mut runs: Vec<&str> = worked.stdout.lines().collect();
    runs.sort_unstable();
    assert_eq!(runs, ["bad k 1", "bad k 2", "good k 1", "hopeless k 1"], "{}", worked.diagnostics());
    let dead = lines(&cluster, &["queue", "dead", "work", "--json"]);
    let told = |letter: &Value| {
        (
            letter["payload"].clone(),
            letter["reason"].clone(),
            letter["attempts"].clone(),
            letter["key"].clone(),
        )
    };
    assert_eq!(
        dead.iter().map(told).collect::<Vec<_>>(),
        [
            ("bad".into(), "exit 3".into(), 2.into(), "k".into()),
            ("hopeless".into(), "exit 65".into(), 1.into(), "k".into())
        ]
    );
    let redriven = said(&cluster, &["queue", "redrive", "work", "--reason", "exit 65"]);
    assert_eq!(redriven, "requeued 1 message\n");
    let missing = cluster.command(&["queue", "take", "work", "--", "/nonexistent/program"]);
    missing.expect_code(1).says(&["cannot run"]);
    // The message was released without counting an attempt.
    assert_eq!(said(&cluster, &["queue", "take", "work", "--wait", "10s", "--limit", "1"]), "hopeless\n");
}

#[test]
fn a_command_keeps_its_lease_while_running_and_is_stopped_when_it_is_lost() {
    let mut cluster = Cluster::start(1);
    said(&cluster, &["queue", "create", "long"]);
    said(&cluster, &["queue", "put", "long", "--key", "k", "m"]);
    let take = ["queue", "take", "long", "--lease", "2s", "--limit", "1", "--", "sh", "-c"];
    let start = |script: &str| Process::start(cluster.prepared(&[&take[..], &[script]].concat()));
    let dir = tempfile::tempdir().unwrap();
    let go = dir.path().join("go");
    let begun = Instant::now();
    let working = start(&format!("echo up; until [ -e {} ]; do sleep 0.05; done", go.display()));
    eventually("the lease outlasts its first TTL", TIMEOUT, || {
        let pending = lines(&cluster, &["queue", "pending", "long", "--json"]);
        let stands = pending.first().is_some_and(|message| message["left_ms"].as_u64() > Some(0));
        let long = begun.elapsed() > Duration::from_secs(4) && working.stdout().contains("up");
        if stands && long { Ok(()) } else { Err(pending) }
    });
    let consumer = lines(&cluster, &["queue", "pending", "long", "--json"])[0]["consumer"].to_string();
    assert_eq!(lines(&cluster, &["queue", "pending", "long", "--json", "--consumer", &consumer]).len(), 1);
    assert_eq!(lines(&cluster, &["queue", "pending", "long", "--json", "--consumer", "1"]).len(), 0);
    assert_eq!(said(&cluster, &["queue", "take", "long"]), "");
    std::fs::write(&go, "").unwrap();
    working.wait(TIMEOUT).expect_code(0);
    assert_eq!(show(&cluster, "long")["done"], 1);

    // A signal releases the message without counting an attempt.
    said(&cluster, &["queue", "put", "long", "--key", "k", "n"]);
    let stopped = start("echo up; exec sleep 600");
    eventually("the command runs", TIMEOUT, || {
        if stopped.stdout().contains("up") { Ok(()) } else { Err(stopped.stderr()) }
    });
    stopped.signal("TERM");
    stopped.wait(TIMEOUT).expect_code(143);
    assert_eq!(show(&cluster, "long")["ready"], 1);

    // Unless the command still exits with 0.
    let done = start("trap 'exit 0' TERM; echo up; while :; do sleep 0.05; done");
    eventually("the command runs", TIMEOUT, || {
        if done.stdout().contains("up") { Ok(()) } else { Err(done.stderr()) }
    });
    done.signal("TERM");
    done.wait(TIMEOUT).expect_code(143);
    assert_eq!(show(&cluster, "long")["done"], 2);
    said(&cluster, &["queue", "put", "long", "--key", "k", "o"]);

    // The command's child processes are terminated with it.
    let parent = start("sleep 600 & echo $!; wait");
    let child = eventually("the command runs", TIMEOUT, || {
        parent.stdout().trim().parse::<u32>().map_err(|_| parent.stderr())
    });
    parent.signal("TERM");
    parent.wait(TIMEOUT).expect_code(143);
    eventually("the child process has exited", TIMEOUT, || {
        let state = std::fs::read_to_string(format!("/proc/{child}/stat")).unwrap_or_default();
        if state.is_empty() || state.contains(") Z ") { Ok(()) } else { Err(state) }
    });

    // With the cluster down, the client must assume that the lease is lost.
    let lost = start("echo up; exec sleep 600");
    eventually("the command runs", TIMEOUT, || {
        if lost.stdout().contains("up") { Ok(()) } else { Err(lost.stderr()) }
    });
    cluster.kill(0);
    lost.wait(TIMEOUT).expect_code(1).says(&["lost the lease"]);
}

#[test]
fn completed_messages_expire_after_their_retention() {
    let cluster = Cluster::start(1);
    let applied = || {
        let status: Value = lines(&cluster, &["cluster", "status", "--json"]).remove(0);
        let groups = status["groups"].as_array().unwrap().iter().skip(1);
        groups.map(|group| group["applied_index"].as_u64().unwrap()).sum::<u64>()
    };
    let at_rest = || {
        let mut last = (0, Instant::now());
        eventually("nothing is written", TIMEOUT, || {
            let now = applied();
            if now != last.0 {
                last = (now, Instant::now());
            }
            if last.1.elapsed() > Duration::from_secs(1) { Ok(now) } else { Err(now) }
        })
    };
    at_rest();
    said(&cluster, &["queue", "create", "kept", "--keep", "5s"]);
    said(&cluster, &["queue", "put", "kept", "m"]);
    said(&cluster, &["queue", "take", "kept"]);
    let before = at_rest();
    eventually("the leader writes the expiry", TIMEOUT, || {
        if applied() > before { Ok(()) } else { Err(before) }
    });
    assert_eq!(said(&cluster, &["queue", "replay", "kept"]), "requeued 0 messages\n");
}

#[test]
fn job_queues_are_read_only() {
    let cluster = Cluster::start(1);
    let seed = "http://127.0.0.1:1/";
    cluster.command(&["job", "submit", "--name", "docs", "--seed", seed]).expect_code(0);
    for args in [
        &["configure", "job/docs", "--key-delay", "5s"][..],
        &["put", "job/docs", "x"],
        &["take", "job/docs"],
        &["purge", "job/docs", "ready"],
        &["replay", "job/docs"],
        &["pause", "job/docs"],
        &["drop", "job/docs"],
        &["create", "job/other"],
    ] {
        cluster.command(&[&["queue"], args].concat()).expect_code(1).says(&["dolomedes job"]);
    }
    // Reads are allowed. A node enqueues the seed when it starts on the job.
    eventually("the seed is enqueued", TIMEOUT, || {
        let shown = show(&cluster, "job/docs");
        if shown["accepted"] == 1 { Ok(()) } else { Err(shown) }
    });
}

#[test]
fn messages_of_any_size_can_be_taken_in_any_number() {
    let cluster = Cluster::start(1);
    runtime().block_on(async {
        let client = client(&cluster);
        client.create_queue("large", v1::QueueRules::default()).await.unwrap();
        let large = |n: usize| v1::NewMessage {
            key: format!("key-{}", n % 3).into(),
            payload: vec![b'x'; 64 << 10].into(),
            ..v1::NewMessage::default()
        };
        for batch in 0..10 {
            client.put("large", (0..30).map(|n| large(batch + n)).collect()).await.unwrap();
        }
        let consumer = client.attach("large", 1).await.unwrap();
        let mut taken = 0;
        while taken < 300 {
            let request = v1::ClaimRequest {
                queue: "large".to_owned(),
                consumer: Some(consumer),
                keys: 1_000,
                per_key: 1_000,
                ..v1::ClaimRequest::default()
            };
            let grants = client.claim(request).await.unwrap().grants;
            taken += grants.iter().map(|grant| grant.messages.len()).sum::<usize>();
            assert!(!grants.is_empty(), "after {taken}");
            let given_up = |grant: v1::Grant| {
                let mut completion = done(grant);
                for result in &mut completion.results {
                    let reason = "too large".to_owned();
                    result.outcome = Some(v1::result::Outcome::Dead(v1::GiveUp { reason }));
                }
                completion
            };
            let completions = grants.into_iter().map(given_up).collect();
            client.complete("large", consumer, completions).await.unwrap();
        }
    });
    // Dead letters are listed in pages and redriven in batches.
    let (code, dead, _) = fed(cluster.prepared(&["queue", "dead", "large", "--json"]), "");
    assert_eq!((code, dead.lines().count()), (Some(0), 300));
    assert_eq!(said(&cluster, &["queue", "redrive", "large"]), "requeued 300 messages\n");
}

#[test]
fn a_delayed_put_succeeds_however_many_overtake_it() {
    let cluster = Cluster::start(1);
    runtime().block_on(async {
        let client = client(&cluster);
        client.create_queue("busy", v1::QueueRules::default()).await.unwrap();
        let late = client.operation("busy");
        let mut stream = client.put_stream("busy");
        for n in 0..3_000 {
            stream.put(vec![message("key", n)]).await.unwrap();
        }
        while stream.answer().await.unwrap().is_some() {}
        let request = v1::PutRequest {
            queue: "busy".to_owned(),
            messages: vec![message("key", 3_000)],
            operation: Some(late.id()),
        };
        let put = client.with_members(|connection| {
            let request = request.clone();
            async move { v1::queues_client::QueuesClient::new(connection).put(request).await }
        });
        assert_eq!(put.await.unwrap().into_inner().statuses, [v1::PutStatus::Accepted as i32]);
    });
    assert_eq!(show(&cluster, "busy")["ready"], 3_001);
}

#[test]
fn buffered_grants_with_expired_leases_are_not_delivered() {
    let cluster = Cluster::start(1);
    runtime().block_on(async {
        let client = client(&cluster);
        client.create_queue("slow", v1::QueueRules::default()).await.unwrap();
        client.put("slow", (0..3).map(|n| message(&format!("key-{n}"), n)).collect()).await.unwrap();
        let lease = Duration::from_secs(1);
        let options = DeliveryOptions { consumer: 1, in_hand: 3, lease, ..DeliveryOptions::default() };
        let mut slow = client.consume("slow", options).await.unwrap();
        let first = slow.next().await.unwrap();
        // The consumer is slow, so another receives its buffered messages, and then the first one too.
        let options = DeliveryOptions { consumer: 2, ..options };
        let mut other =
            client.consume("slow", DeliveryOptions { lease: 60 * lease, ..options }).await.unwrap();
        let mut taken = BTreeSet::new();
        while taken.len() < 3 {
            taken.extend(payloads(&other.next().await.unwrap()));
        }
        let verdicts = slow.complete(vec![done(first)]).await.unwrap().verdicts;
        assert_eq!(verdicts[0].accepted, [false]);
        client.put("slow", vec![message("new", 7)]).await.unwrap();
        assert_eq!(payloads(&slow.next().await.unwrap()), [7]);
    });
}

#[test]
fn members_are_listed_one_per_line() {
    let cluster = Cluster::start(3);
    let members = lines(&cluster, &["cluster", "members", "--json"]);
    let told =
        |member: &Value| (member["id"].as_u64().unwrap(), member["address"].as_str().unwrap().to_owned());
    let expected: BTreeSet<_> = cluster.nodes.iter().map(|node| (node.id, node.address.clone())).collect();
    assert_eq!(members.iter().map(told).collect::<BTreeSet<_>>(), expected);
    let text = said(&cluster, &["cluster", "members"]);
    assert!(text.lines().count() == 3 && text.lines().all(|line| line.contains("voter")), "{text}");
}

fn message(key: &str, number: u64) -> v1::NewMessage {
    v1::NewMessage {
        key: key.to_owned().into(),
        payload: number.to_string().into(),
        ..v1::NewMessage::default()
    }
}

fn done(grant: v1::Grant) -> v1::Completion {
    let result = |message: v1::Message| v1::Result {
        id: message.id,
        attempt: message.attempt,
        outcome: Some(v1::result::Outcome::Done(v1::Done {})),
    };
    v1::Completion {
        lease: grant.lease,
        results: grant.messages.into_iter().map(result).collect(),
        release: true,
        hold_ms: None,
    }
}

fn payloads(grant: &v1::Grant) -> Vec<u64> {
    grant.messages.iter().map(|message| String::from_utf8_lossy(&message.payload).parse().unwrap()).collect()
}

/// The index of the node that leads a queue's group.
fn leader_of(cluster: &Cluster, runtime: &tokio::runtime::Runtime, client: &Client, queue: &str) -> usize {
    for group in 1..=4 {
        let request = v1::ListQueuesRequest { group };
        let listed = runtime.block_on(client.with_members(|connection| async move {
            v1::queues_client::QueuesClient::new(connection).list_queues(request).await
        }));
        if listed.unwrap().into_inner().queues.iter().any(|found| found.name == queue) {
            return cluster.leader(group.into());
        }
    }
    panic!("no group has the queue {queue}");
}

#[test]
fn streams_lose_and_duplicate_nothing_across_leader_kills() {
    const BATCHES: u64 = 300;
    const BATCH: u64 = 5;
    let mut cluster = Cluster::start(3);
    let runtime = runtime();
    let client = runtime.block_on(async { client(&cluster) });
    runtime.block_on(client.create_queue("stream", v1::QueueRules::default())).unwrap();
    let (halfway, told) = std::sync::mpsc::channel();

    let producer = client.clone();
    let putting = runtime.spawn(async move {
        let mut stream = producer.put_stream("stream");
        let (mut answers, mut statuses) = (0, Vec::new());
        for batch in 0..BATCHES {
            // One key, so that the order can be seen.
            let messages = (0..BATCH).map(|n| message("one", batch * BATCH + n)).collect();
            if let Some(answer) = stream.put(messages).await.unwrap() {
                answers += 1;
                statuses.extend(answer);
            }
            if batch % 100 == 50 {
                halfway.send(()).unwrap();
            }
        }
        while let Some(answer) = stream.answer().await.unwrap() {
            answers += 1;
            statuses.extend(answer);
        }
        assert_eq!(answers, BATCHES);
        assert!(statuses.iter().all(|status| *status == v1::PutStatus::Accepted), "{statuses:?}");
        assert_eq!(statuses.len() as u64, BATCHES * BATCH);
    });
    let consumer = client.clone();
    let consuming = runtime.spawn(async move {
        let options =
            DeliveryOptions { consumer: 5, in_hand: 20, per_key: 10, lease: Duration::from_secs(20) };
        let mut deliveries = consumer.consume("stream", options).await.unwrap();
        let mut seen = Vec::new();
        while (seen.len() as u64) < BATCHES * BATCH {
            let grant = deliveries.next().await.unwrap();
            assert!(grant.messages.len() <= 10);
            let numbers = payloads(&grant);
            let reply = deliveries.complete(vec![done(grant)]).await.unwrap();
            let accepted = reply.verdicts.into_iter().flat_map(|verdict| verdict.accepted);
            seen.extend(numbers.into_iter().zip(accepted).filter(|(_, accepted)| *accepted).map(|(n, _)| n));
        }
        seen
    });
    // Until the producer has finished.
    while told.recv().is_ok() {
        let victim = leader_of(&cluster, &runtime, &client, "stream");
        cluster.kill(victim);
        cluster.restart(victim);
        cluster.wait_for_voters(3);
    }
    runtime.block_on(putting).unwrap();
    // In the order in which they were put, each once.
    let seen = runtime.block_on(consuming).unwrap();
    assert_eq!(seen, (0..BATCHES * BATCH).collect::<Vec<_>>());
}

/// Consumer numbers are scoped to a queue, because users cannot see which queues share a Raft group.
#[test]
fn consumers_of_different_queues_are_independent() {
    let cluster = Cluster::start(1);
    let queues: Vec<String> = (0..8).map(|number| format!("queue-{number}")).collect();
    runtime().block_on(async {
        let client = client(&cluster);
        let mut attached = Vec::new();
        for queue in &queues {
            assert!(client.attach(queue, 1).await.is_err(), "there is no such queue yet");
            client.create_queue(queue, v1::QueueRules::default()).await.unwrap();
            client.put(queue, vec![message("key", 7)]).await.unwrap();
            attached.push(client.attach(queue, 1).await.unwrap());
        }
        for (queue, me) in queues.iter().zip(attached) {
            assert_eq!(me.number, 1);
            let request =
                v1::ClaimRequest { queue: queue.clone(), consumer: Some(me), ..v1::ClaimRequest::default() };
            assert_eq!(client.claim(request).await.unwrap().grants.len(), 1);
            let held = client.pending(queue, Some(1), None).await.unwrap();
            assert_eq!(held.iter().map(|held| held.consumer).collect::<Vec<_>>(), [Some(me)]);
        }
    });
}

#[test]
fn a_batch_that_is_too_large_is_refused_at_once() {
    let cluster = Cluster::insecure(1);
    let put = async {
        let client = client(&cluster);
        client.create_queue("q", v1::QueueRules::default()).await.unwrap();
        let message = v1::NewMessage { payload: vec![0; 3 << 20].into(), ..v1::NewMessage::default() };
        client.put("q", vec![message; 3]).await
    };
    let answer = runtime().block_on(put);
    let says = |status: &tonic::Status| status.message().contains("too large");
    std::assert_matches!(&answer, Err(ClientError::Refused(status)) if says(status), "{answer:?}");
}

#[test]
fn a_consumer_gets_no_more_than_it_has_credit_for() {
    let cluster = Cluster::start(3);
    runtime().block_on(async {
        let client = client(&cluster);
        client.create_queue("credit", v1::QueueRules::default()).await.unwrap();
        let messages = (0..50).map(|n| message(&format!("key-{n}"), n)).collect();
        client.put("credit", messages).await.unwrap();
        let options = DeliveryOptions { consumer: 9, in_hand: 7, ..DeliveryOptions::default() };
        let mut deliveries = client.consume("credit", options).await.unwrap();
        let mut grants = Vec::new();
        for _ in 0..7 {
            grants.push(deliveries.next().await.unwrap());
        }
        let leases = grants.iter().filter_map(|grant| grant.lease.clone()).collect::<Vec<_>>();
        assert_eq!(deliveries.renew(leases).await.unwrap(), [true; 7]);
        // A later request has been answered, and no further grant has arrived.
        let pending = client.pending("credit", Some(9), None).await.unwrap();
        assert_eq!(pending.len(), 7);
        deliveries.complete(grants.drain(..3).map(done).collect()).await.unwrap();
        for _ in 0..3 {
            grants.push(deliveries.next().await.unwrap());
        }
        assert_eq!(client.pending("credit", None, None).await.unwrap().len(), 7);
        // A new consumer with the same number fences this one out and receives its messages.
        let mut other = client.consume("credit", options).await.unwrap();
        let error = deliveries.complete(vec![done(grants.remove(0))]).await.unwrap_err();
        assert!(error.to_string().contains("same number"), "{error}");
        other.next().await.unwrap();

        let missing = client.consume("nowhere", options).await.unwrap_err();
        assert!(missing.to_string().contains("no queue `nowhere`"), "{missing}");
        let mut nowhere = client.put_stream("nowhere");
        nowhere.put(vec![message("k", 1)]).await.unwrap();
        let missing = nowhere.answer().await.unwrap_err();
        assert!(missing.to_string().contains("no queue `nowhere`"), "{missing}");
    });
}

#[test]
fn per_key_delay_and_limit_are_enforced() {
    let cluster = Cluster::start(1);
    runtime().block_on(async {
        let client = client(&cluster);
        let rules = v1::QueueRules { key_delay_ms: 600_000, key_concurrency: 2, ..v1::QueueRules::default() };
        client.create_queue("paced", rules).await.unwrap();
        for key in ["done", "lost"] {
            client.put("paced", (0..5).map(|n| message(key, n)).collect()).await.unwrap();
        }
        let consumer = client.attach("paced", 1).await.unwrap();
        let request = |consumer| v1::ClaimRequest {
            queue: "paced".to_owned(),
            consumer: Some(consumer),
            keys: 9,
            per_key: 9,
            ..v1::ClaimRequest::default()
        };
        let mut grants = client.claim(request(consumer)).await.unwrap().grants;
        assert_eq!(grants.iter().map(|grant| grant.messages.len()).collect::<Vec<_>>(), [2, 2]);
        // One message is completed, and the other's lease is lost with its consumer.
        client.complete("paced", consumer, vec![done(grants.remove(0))]).await.unwrap();
        let consumer = client.attach("paced", 1).await.unwrap();
        assert_eq!(client.claim(request(consumer)).await.unwrap().grants, []);
        let counts = client.describe_queue("paced").await.unwrap().counts.unwrap();
        assert_eq!((counts.ready, counts.done, counts.leased), (8, 2, 0));
        // After the delay is removed, new messages are not held.
        let rules = v1::QueueRules { key_delay_ms: 0, ..rules };
        client.configure_queue("paced", rules).await.unwrap();
        client.put("paced", vec![message("new", 1)]).await.unwrap();
        let grants = client.claim(request(consumer)).await.unwrap().grants;
        client.complete("paced", consumer, grants.into_iter().map(done).collect()).await.unwrap();
        client.put("paced", vec![message("new", 2)]).await.unwrap();
        assert_eq!(client.claim(request(consumer)).await.unwrap().grants.len(), 1);
    });
}

#[test]
fn a_queue_name_can_be_reused() {
    let cluster = Cluster::start(3);
    runtime().block_on(async {
        let client = client(&cluster);
        for round in 0..5 {
            client.create_queue("again", v1::QueueRules::default()).await.unwrap();
            client.put("again", vec![message("key", round)]).await.unwrap();
            // Only what was put into this one.
            let me = Some(client.attach("again", 1).await.unwrap());
            let request =
                v1::ClaimRequest { queue: "again".into(), consumer: me, ..v1::ClaimRequest::default() };
            let claimed = client.claim(request).await.unwrap().grants;
            assert_eq!(claimed.iter().flat_map(payloads).collect::<Vec<_>>(), [round]);
            client.drop_queue("again").await.unwrap();
            assert!(client.put("again", vec![message("key", round)]).await.is_err(), "it was dropped");
        }
    });
}

#[test]
fn put_drops_bom_and_cr_unless_raw() {
    let cluster = Cluster::start(1);
    said(&cluster, &["queue", "create", "lines"]);
    for (flags, expected) in [(&[][..], ["a", "b\rc"]), (&["--raw"], ["\u{feff}a\r", "b\rc\r"])] {
        let put = cluster.prepared(&[&["queue", "put", "lines", "--key", "k"], flags].concat());
        assert_eq!(fed(put, "\u{feff}a\r\nb\rc\r\n").1, "published 2 messages\n");
        let taken = lines(&cluster, &["queue", "take", "lines", "--json"]);
        assert_eq!(taken.iter().map(|it| it["payload"].clone()).collect::<Vec<_>>(), expected);
    }
}
