//! Sessions, locks, registry and checkpoints of a cluster, also while its leader dies.

use std::time::Duration;

use dolomedes_netproto::wire::{Client, ClientError, v1};
use dolomedes_tests::cluster::{Cluster, TIMEOUT};
use dolomedes_tests::process::Process;
use dolomedes_tests::wait::eventually;

use crate::cluster::{client, runtime};

const TTL: Duration = Duration::from_secs(5);

fn set(key: &str, value: &str, session: u64) -> v1::Operation {
    let set =
        v1::SetKey { key: key.to_owned().into(), value: value.to_owned().into(), expect: None, session };
    v1::Operation { operation: Some(v1::operation::Operation::Set(set)) }
}

async fn put(client: &Client, key: &str, value: &str) -> u64 {
    let reply = client.txn(Vec::new(), vec![set(key, value, 0)]).await.unwrap();
    assert!(reply.written, "{reply:?}");
    reply.revisions[0]
}

#[test]
fn a_lock_is_granted_in_fifo_order_across_leader_kills() {
    let mut cluster = Cluster::start(3);
    let runtime = runtime();
    let client = runtime.block_on(async { client(&cluster) });
    let (told, heard) = std::sync::mpsc::channel();
    let first = runtime.block_on(async {
        let session = client.open_session(TTL).await.unwrap();
        session.acquire("one", TIMEOUT).await.unwrap().unwrap()
    });
    for number in 0..5_u64 {
        let (waiter, told) = (client.clone(), told.clone());
        runtime.spawn(async move {
            let session = waiter.open_session(TTL).await.unwrap();
            let lock = session.acquire("one", TIMEOUT).await.unwrap().unwrap();
            told.send((number, lock.fence())).unwrap();
            assert!(lock.release().await.unwrap());
        });
        // Start the next waiter only once this one is queued.
        eventually("the waiter is queued", TIMEOUT, || {
            let found = runtime.block_on(client.describe_lock("one")).map_err(|error| error.to_string())?;
            if found.waiters > number { Ok(()) } else { Err(format!("{found:?}")) }
        });
    }
    let victim = cluster.leader(0);
    cluster.kill(victim);
    let mut fence = first.fence();
    assert!(runtime.block_on(first.release()).unwrap());
    for number in 0..5_u64 {
        let (next, granted) = heard.recv_timeout(TIMEOUT).unwrap();
        assert_eq!(next, number);
        assert!(granted > fence, "{granted} after {fence}");
        fence = granted;
    }
}

#[test]
fn ending_a_session_releases_its_locks_and_keys() {
    let cluster = Cluster::start(3);
    runtime().block_on(async {
        let client = client(&cluster);
        // This session gets no keepalives.
        let opened = client
            .with_members(|channel| async move {
                let short = v1::OpenSessionRequest { ttl_ms: 1_500, operation: None };
                v1::locks_client::LocksClient::new(channel).open_session(short).await
            })
            .await
            .unwrap()
            .into_inner();
        let taken = v1::AcquireRequest {
            lock: "brief".to_owned(),
            session: opened.session,
            ..v1::AcquireRequest::default()
        };
        let reply = client
            .with_members(|channel| {
                let taken = taken.clone();
                async move { v1::locks_client::LocksClient::new(channel).acquire(taken).await }
            })
            .await
            .unwrap()
            .into_inner();
        assert_ne!(reply.fence, 0);
        client.txn(Vec::new(), vec![set("brief", "x", opened.session)]).await.unwrap();
        let mut watch = client.watch_keys("brief", 0).await.unwrap();
        let session = client.open_session(TTL).await.unwrap();
        let lock = session.acquire("brief", TIMEOUT).await.unwrap().unwrap();
        assert!(lock.fence() > reply.fence);
        let changes = watch.changes().await.unwrap();
        assert!(changes[0].value.is_none(), "{changes:?}");
        assert!(client.get_key("brief").await.unwrap().is_none());
        // A write with the current fencing token succeeds, and one with a stale token fails.
        let held = |fence| v1::Condition {
            condition: Some(v1::condition::Condition::Held(v1::LockHeld { lock: "brief".to_owned(), fence })),
        };
        let stale = client.txn(vec![held(reply.fence)], vec![set("guarded", "old", 0)]).await.unwrap();
        assert!(!stale.written && stale.found == lock.fence(), "{stale:?}");
        let fresh = client.txn(vec![held(lock.fence())], vec![set("guarded", "new", 0)]).await.unwrap();
        assert!(fresh.written, "{fresh:?}");
    });
}

#[test]
fn a_watch_delivers_every_change_once_in_order_across_leader_kills() {
    const CHANGES: u64 = 120;
    let mut cluster = Cluster::start(3);
    let runtime = runtime();
    let client = runtime.block_on(async { client(&cluster) });
    let mut watch = runtime.block_on(client.watch_keys("w/", 1)).unwrap();
    let watching = runtime.spawn(async move {
        let mut seen = Vec::new();
        while (seen.len() as u64) < CHANGES {
            for change in watch.changes().await.unwrap() {
                seen.push((change.revision, String::from_utf8(change.value.unwrap().to_vec()).unwrap()));
            }
        }
        seen
    });
    let mut written = Vec::new();
    for number in 0..CHANGES {
        if number % 50 == 25 {
            let victim = cluster.leader(0);
            cluster.kill(victim);
            written.push((runtime.block_on(put(&client, "w/key", &number.to_string())), number.to_string()));
            cluster.restart(victim);
            cluster.wait_for_voters(3);
        } else {
            written.push((runtime.block_on(put(&client, "w/key", &number.to_string())), number.to_string()));
        }
    }
    let seen = runtime.block_on(watching).unwrap();
    assert_eq!(seen, written);
}

/// Arithmetic on a caller's revision must not overflow: the retried call would crash one leader after another.
#[test]
fn a_watch_from_a_future_revision_waits_without_crashing_the_leader() {
    let mut cluster = Cluster::start(1);
    runtime().block_on(async {
        let client = client(&cluster);
        let mut watch = client.watch_keys("", u64::MAX).await.unwrap();
        let waiting = tokio::spawn(async move { watch.changes().await });
        for number in 0..50 {
            put(&client, "key", &number.to_string()).await;
        }
        assert!(!waiting.is_finished(), "{:?}", waiting.await);
    });
    assert!(cluster.is_up(0), "{}", cluster.diagnostics());
}

#[test]
fn checkpoints_are_set_by_version_and_keep_their_history() {
    let cluster = Cluster::start(1);
    runtime().block_on(async {
        let client = client(&cluster);
        for version in 0..4_u64 {
            let value = Some(format!("v{version}").into());
            let reply = client.set_checkpoint("here", value, Some(version), 3, None).await.unwrap();
            assert!(reply.written && reply.version == version + 1, "{reply:?}");
        }
        let late = client.set_checkpoint("here", Some("late".into()), Some(2), 3, None).await.unwrap();
        assert!(!late.written && late.version == 4, "{late:?}");
        let found = client.get_checkpoint("here").await.unwrap();
        assert_eq!((found.version, &found.value[..]), (4, &b"v3"[..]));
        let history = client.checkpoint_history("here", 0).await.unwrap();
        assert_eq!(history.iter().map(|past| past.version).collect::<Vec<_>>(), [2, 3]);
        let gone = client.watch_keys("x", 1).await.unwrap().next();
        assert_eq!(gone, 1);
        assert!(client.get_key("nothing").await.unwrap().is_none());
        let error = client.set_checkpoint("", Some("x".into()), None, 1, None).await.unwrap_err();
        std::assert_matches!(error, ClientError::Refused(_), "{error}");
    });
}

#[test]
fn a_watch_delivers_every_checkpoint_version_across_leader_kills() {
    const VERSIONS: u64 = 40;
    let mut cluster = Cluster::start(3);
    let runtime = runtime();
    let client = runtime.block_on(async { client(&cluster) });
    let mut watch = runtime.block_on(client.watch_checkpoints("far/", 0)).unwrap();
    let watching = runtime.spawn(async move {
        let mut seen = Vec::new();
        while !seen.iter().any(|(_, removed)| *removed) {
            let changes = watch.changes().await.unwrap();
            assert!(changes.iter().all(|change| change.name == "far/here"), "{changes:?}");
            seen.extend(changes.into_iter().map(|change| (change.version, change.removed)));
        }
        seen
    });
    let set = |name: &str, value: Option<u64>| {
        let value = value.map(|value| value.to_string().into());
        assert!(runtime.block_on(client.set_checkpoint(name, value, None, 1, None)).unwrap().written);
    };
    for version in 1..=VERSIONS {
        if version == VERSIONS / 2 {
            let victim = cluster.leader(0);
            cluster.kill(victim);
        }
        set("far/here", Some(version));
        set("elsewhere", Some(version));
    }
    set("far/here", None);
    let mut wanted: Vec<(u64, bool)> = (1..=VERSIONS).map(|version| (version, false)).collect();
    wanted.push((VERSIONS, true));
    assert_eq!(runtime.block_on(watching).unwrap(), wanted);
}

#[test]
fn cli_writes_are_fenced_by_the_lock() {
    let cluster = Cluster::start(1);
    for what in ["registry", "checkpoint"] {
        let set =
            |guard: &str, value: &str| cluster.command(&[what, "set", "--guard", guard, "place", value]);
        let shown = cluster.command(&["lock", "run", "job", "--", "sh", "-c", "echo $DOLOMEDES_FENCE"]);
        let late = format!("job:{}", shown.stdout.trim());
        set(&late, "late").expect_code(1).says(&["job"]);
        set("job", "nonsense").expect_code(2).says(&["LOCK:FENCE"]);
        let session = runtime().block_on(async {
            let client = client(&cluster);
            let session = client.open_session(TTL).await.unwrap();
            let lock = session.acquire("job", TIMEOUT).await.unwrap().unwrap();
            set(&format!("job:{}", lock.fence()), "in time").expect_code(0);
            assert!(lock.release().await.unwrap());
            session
        });
        drop(session);
        let got = cluster.command(&[what, "get", "place"]).expect_code(0);
        assert_eq!(got.stdout.trim(), "in time");
        cluster.command(&[what, "delete", "place"]).expect_code(0);
        cluster.command(&[what, "get", "place"]).expect_code(1).says(&["does not exist"]);
        cluster.command(&[what, "delete", "place"]).expect_code(1).says(&["does not exist"]);
    }
}

#[test]
fn a_command_runs_under_a_lock_and_is_stopped_when_the_lock_is_lost() {
    let mut cluster = Cluster::start(1);
    cluster.command(&["lock", "run", "job", "--", "sh", "-c", "exit 7"]).expect_code(7);
    let shown = cluster.command(&["lock", "run", "job", "--", "sh", "-c", "echo fence $DOLOMEDES_FENCE"]);
    assert!(shown.stdout.starts_with("fence "), "{}", shown.diagnostics());
    cluster
        .command(&["lock", "run", "job", "--", "/nonexistent/program"])
        .expect_code(1)
        .says(&["cannot run"]);
    let holding =
        cluster.prepared(&["lock", "run", "--ttl", "2", "job", "--", "sh", "-c", "echo up; exec sleep 600"]);
    let holding = Process::start(holding);
    eventually("the command runs", TIMEOUT, || {
        if holding.stdout().contains("up") { Ok(()) } else { Err(holding.stderr()) }
    });
    let busy = cluster.command(&["lock", "run", "--wait", "1", "job", "--", "true"]);
    busy.expect_code(1).says(&["timed out", "--wait"]);
    // With the cluster down, the client must assume that the lock is lost after its TTL.
    cluster.kill(0);
    holding.wait(TIMEOUT).expect_code(1).says(&["lost the lock"]);
}
