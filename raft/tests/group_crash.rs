//! Acknowledged writes survive crashes that lose any suffix of the unsynced writes.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use dolomedes_raft::{
    command::{Command, NewMessage, PutStatus, QueueConfig, Reply},
    group::{Group, GroupOptions},
    machine::read::State,
};
use dolomedes_storage::{
    engine::Engine,
    log::{LogOptions, LogStore, LogSync},
    memory::MemoryEngine,
};
use futures_util::future::join_all;
use proptest::{collection::vec, prelude::*, test_runner::TestRunner};
use tempfile::TempDir;

use crate::group_harness::{GROUP, count, counted, open, start, version};

/// Small, so that snapshots and purges happen while it crashes.
fn options() -> GroupOptions {
    GroupOptions { in_flight: 3, snapshot_log_bytes: 20_000, keep_log_bytes: 5_000, ..Default::default() }
}

#[derive(Clone, Debug)]
struct Incarnation {
    /// The counters to increment, in order.
    counts: Vec<u8>,
    /// How many increments are awaited. The rest are in flight.
    awaited: prop::sample::Index,
    /// How many unsynced writes survive.
    kept: prop::sample::Index,
}

fn life() -> impl Strategy<Value = Incarnation> {
    (vec(0u8..4, 1..80), any::<prop::sample::Index>(), any::<prop::sample::Index>())
        .prop_map(|(counts, awaited, kept)| Incarnation { counts, awaited, kept })
}

#[derive(Default)]
struct Known {
    acknowledged: BTreeMap<u8, u64>,
    submitted: BTreeMap<u8, u64>,
}

impl Known {
    /// Checks that each counter lies between its acknowledged and submitted counts, then adopts its value.
    async fn check(&mut self, group: &Group) {
        for (counter, submitted) in &mut self.submitted {
            let found = counted(group, counter.to_string()).await;
            let least = self.acknowledged.entry(*counter).or_default();
            assert!((*least..=*submitted).contains(&found), "{counter}: {found}, but {least} to {submitted}");
            (*least, *submitted) = (found, found);
        }
    }
}

/// The log has no gap and starts after the purged index.
fn check_log(engine: &MemoryEngine) {
    let engine: Arc<dyn Engine> = Arc::new(engine.clone());
    let log = LogStore::open(&LogSync::start(engine).unwrap(), GROUP, LogOptions::default()).unwrap();
    let indexes: Vec<u64> = log.read(0..u64::MAX).unwrap().into_iter().map(|(index, _)| index).collect();
    let first = log.purged().map_or(0, |(upto, _)| upto + 1);
    assert!(indexes.iter().copied().eq(first..first + indexes.len() as u64), "{indexes:?}");
}

async fn live(lives: Vec<Incarnation>) {
    let dir = TempDir::new().unwrap();
    let mut engine = MemoryEngine::new();
    let mut known = Known::default();
    let mut snapshots = dir.path().join("first");
    std::fs::create_dir(&snapshots).unwrap();
    for (number, life) in lives.into_iter().enumerate() {
        let group = open(Arc::new(engine.clone()), &snapshots, options()).await;
        known.check(&group).await;
        let mut replies = Vec::new();
        for counter in &life.counts {
            *known.submitted.entry(*counter).or_default() += 1;
            replies.push(start(&group, count(counter.to_string(), 300)));
        }
        replies.truncate(life.awaited.index(replies.len() + 1));
        for (counter, reply) in life.counts.iter().zip(join_all(replies).await) {
            let version = version(reply.unwrap());
            let known = known.acknowledged.entry(*counter).or_default();
            assert!(version > *known);
            *known = version;
        }
        engine = engine.crash(|unsynced| life.kept.index(unsynced + 1));
        // The next write is refused, and the group ends.
        assert!(group.submit(Command::Tick).await.is_err());
        assert!(group.failed().await.contains("failed"));
        check_log(&engine);
        // Unlike after a real crash, a snapshot may still be being written to the old path.
        let moved = dir.path().join(number.to_string());
        std::fs::rename(std::mem::replace(&mut snapshots, moved), &snapshots).unwrap();
    }
    let group = open(Arc::new(engine), &snapshots, options()).await;
    known.check(&group).await;
}

#[test]
fn acknowledged_commands_survive_any_crash() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let mut runner = TestRunner::new(ProptestConfig {
        max_shrink_iters: 20,
        failure_persistence: None,
        ..ProptestConfig::with_cases(48)
    });
    runner
        .run(&vec(life(), 1..5), |lives| {
            runtime.block_on(live(lives));
            Ok(())
        })
        .unwrap();
}

/// Checks every state that a crash at one moment can leave.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_crash_image_holds_what_was_acknowledged() {
    let (dir, engine) = (TempDir::new().unwrap(), MemoryEngine::new());
    let group = open(Arc::new(engine.clone()), dir.path(), GroupOptions::default()).await;
    for expected in 1..=20 {
        assert_eq!(version(group.submit(count("n", 100)).await.unwrap()), expected);
    }
    let on_their_way: Vec<_> = (0..10).map(|_| start(&group, count("n", 100))).collect();
    let images: Vec<_> = engine.crash_images().collect();
    drop(on_their_way);
    for image in images {
        check_log(&image);
        let snapshots = TempDir::new().unwrap();
        let group = open(Arc::new(image), snapshots.path(), GroupOptions::default()).await;
        assert!((20..=30).contains(&counted(&group, "n").await));
    }
}

/// Acknowledged entries whose applied state was lost are readable as soon as the group reopens.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_after_opening_see_what_was_acknowledged() {
    let (dir, engine) = (TempDir::new().unwrap(), MemoryEngine::new());
    let group = open(Arc::new(engine.clone()), dir.path(), GroupOptions::default()).await;
    for _ in 0..50 {
        group.submit(count("n", 100)).await.unwrap();
    }
    // Includes images that kept the last entries but lost their rows.
    for image in engine.crash_images() {
        let snapshots = TempDir::new().unwrap();
        let group = open(Arc::new(image), snapshots.path(), GroupOptions::default()).await;
        let found = group.view(|reader, generation| State::new(reader, GROUP, generation).checkpoint("n"));
        assert_eq!(found.unwrap().unwrap().version, 50);
    }
}

/// Duplicates are detected during and after the Bloom filter's rebuild at startup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn known_fingerprints_are_known_after_a_restart() {
    let (dir, engine) = (TempDir::new().unwrap(), MemoryEngine::new());
    let put = |queue, from: u128| {
        let message = |fingerprint| NewMessage {
            key: Bytes::from_static(b"host"),
            priority: 5,
            delay_ms: 0,
            fingerprint: Some(fingerprint),
            payload: Bytes::new(),
        };
        Command::Put { queue, messages: (from..from + 10_000).map(message).collect() }
    };
    let mut group = open(Arc::new(engine.clone()), dir.path(), GroupOptions::default()).await;
    let config = QueueConfig { max_attempts: 1, max_lost: 1, capacity: 1 << 20, ..QueueConfig::default() };
    let create = Command::CreateQueue { name: "q".into(), config, spec: Bytes::new() };
    let Reply::Queue { queue, .. } = group.submit(create).await.unwrap() else { panic!("no queue") };
    for expected in [PutStatus::Accepted, PutStatus::Duplicate, PutStatus::Duplicate] {
        let Reply::Put(statuses) = group.submit(put(queue, 1)).await.unwrap() else { panic!("not put") };
        assert!(statuses.iter().all(|status| *status == expected), "{expected:?} is not what was found");
        group.shutdown().await.unwrap();
        group = open(Arc::new(engine.clone()), dir.path(), GroupOptions::default()).await;
    }
    let Reply::Put(statuses) = group.submit(put(queue, 1 << 64)).await.unwrap() else { panic!("not put") };
    assert!(statuses.iter().all(|status| *status == PutStatus::Accepted));
}
