//! The proposal queue: ordering, batching, limits and shutdown.

use std::sync::Arc;

use dolomedes_raft::{
    command::Command,
    group::{GroupOptions, MAX_COMMAND_BYTES, SubmitError},
    machine::read::State,
};
use dolomedes_storage::memory::{Fault, MemoryEngine};
use futures_util::future::join_all;
use tempfile::TempDir;

use crate::group_harness::{GROUP, SlowDisk, count, counted, eventually, open, start, try_count, version};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_order_of_the_log_is_the_order_of_submission() {
    let dir = TempDir::new().unwrap();
    let group = open(Arc::new(MemoryEngine::new()), dir.path(), GroupOptions::default()).await;
    let submitted = (0..500).map(|_| group.submit(count("n", 2000)));
    let versions: Vec<u64> =
        join_all(submitted).await.into_iter().map(|reply| version(reply.unwrap())).collect();
    assert_eq!(versions, (1..=500).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_disk_batches_commands_into_few_entries() {
    let (dir, disk) = (TempDir::new().unwrap(), SlowDisk::new());
    let options = GroupOptions { in_flight: 2, ..Default::default() };
    let group = open(disk.clone(), dir.path(), options).await;
    let before = group.metrics().last.unwrap();
    disk.hold(true);
    let first = start(&group, count("n", 10));
    eventually("the first command is in flight", || group.metrics().last > Some(before)).await;
    let others: Vec<_> = (0..300).map(|_| start(&group, count("n", 10))).collect();
    disk.hold(false);
    assert_eq!(version(first.await.unwrap()), 1);
    let versions: Vec<u64> =
        join_all(others).await.into_iter().map(|reply| version(reply.unwrap())).collect();
    assert_eq!(versions, (2..=301).collect::<Vec<_>>());
    let entries = group.metrics().last.unwrap() - before;
    assert!(entries <= 10, "301 commands took {entries} entries");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_are_readable_while_the_disk_is_stalled() {
    let (dir, disk) = (TempDir::new().unwrap(), SlowDisk::new());
    let group = open(disk.clone(), dir.path(), GroupOptions::default()).await;
    disk.hang();
    let put = start(&group, count("n", 10));
    // Outside the runtime, because the disk blocks one of its threads.
    let (asked, hung) = (group.clone(), disk.clone());
    let asking = std::thread::spawn(move || {
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(30);
        while !hung.has_waiting_writes() {
            assert!(std::time::Instant::now() < deadline, "nothing is written");
            std::thread::yield_now();
        }
        let (tell, told) = std::sync::mpsc::channel();
        std::thread::spawn(move || tell.send(asked.metrics().log_bytes));
        let told = told.recv_timeout(std::time::Duration::from_secs(30));
        hung.hold(false);
        told
    });
    assert_eq!(version(put.await.unwrap()), 1);
    asking.join().unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_beyond_the_limits_are_refused() {
    let (dir, disk) = (TempDir::new().unwrap(), SlowDisk::new());
    let group = open(disk.clone(), dir.path(), GroupOptions::default()).await;
    let refused = group.submit(count("n", MAX_COMMAND_BYTES)).await.unwrap_err();
    std::assert_matches!(refused, SubmitError::TooLarge { bytes } if bytes > MAX_COMMAND_BYTES);

    disk.hold(true);
    let taken: Vec<_> = (0..20).map(|_| start(&group, count("n", 1 << 20))).collect();
    assert!((14 << 20..=16 << 20).contains(&group.metrics().queued_bytes));
    // The others succeed once the queue has room.
    disk.hold(false);
    let versions = join_all(taken).await.into_iter().map(|reply| version(reply.unwrap()));
    assert!(versions.eq(1..=20));
    eventually("the queue is empty", || group.metrics().queued_bytes == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_completes_accepted_commands_and_rejects_new_ones() {
    let (dir, engine) = (TempDir::new().unwrap(), MemoryEngine::new());
    let group = open(Arc::new(engine.clone()), dir.path(), GroupOptions::default()).await;
    let taken: Vec<_> = (0..100).map(|_| start(&group, count("n", 10))).collect();
    group.shutdown().await.unwrap();
    assert!(join_all(taken).await.into_iter().all(|reply| reply.is_ok()));
    assert_eq!(try_count(&group, "n").await, Err(SubmitError::Closed));
    assert_eq!(group.linearizable().await, Err(SubmitError::Closed));
    assert_eq!(engine.unsynced(), 0);

    let again = open(Arc::new(engine), dir.path(), GroupOptions::default()).await;
    assert_eq!(counted(&again, "n").await, 100);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_fails_ends_the_group() {
    for fault in [Fault::Sync { after: 3, error: broken() }, Fault::Write { after: 5, error: broken() }] {
        let (dir, engine) = (TempDir::new().unwrap(), MemoryEngine::new());
        let group = open(Arc::new(engine.clone()), dir.path(), GroupOptions::default()).await;
        engine.inject(fault);
        let mut acknowledged = 0;
        let error = loop {
            match try_count(&group, "n").await {
                Ok(version) => acknowledged = version,
                Err(error) => break error,
            }
            assert!(acknowledged < 100);
        };
        std::assert_matches!(error, SubmitError::Unknown | SubmitError::Closed, "{error}");
        assert!(group.failed().await.contains("the raft group has failed"));
        let later = group.submit(Command::Tick).await;
        std::assert_matches!(later, Err(SubmitError::Unknown | SubmitError::Closed), "{later:?}");

        let group = open(Arc::new(engine.crash(|_| 0)), dir.path(), GroupOptions::default()).await;
        assert!(counted(&group, "n").await >= acknowledged);
    }
}

fn broken() -> dolomedes_storage::Error {
    dolomedes_storage::Error::Engine("the disk is broken".into())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_after_the_barrier_see_what_was_acknowledged() {
    let dir = TempDir::new().unwrap();
    let group = open(Arc::new(MemoryEngine::new()), dir.path(), GroupOptions::default()).await;
    let before = group.metrics().applied;
    try_count(&group, "n").await.unwrap();
    group.linearizable().await.unwrap();
    assert!(group.metrics().applied > before);
    assert_eq!(group.view(|_, generation| Ok(generation)).unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_wait_until_the_write_barrier_is_lifted() {
    let (dir, disk) = (TempDir::new().unwrap(), SlowDisk::new());
    let group = open(disk.clone(), dir.path(), GroupOptions::default()).await;
    let before = group.metrics().last;
    disk.hold(true);
    let first = start(&group, count("n", 10));
    eventually("the first command is in flight", || group.metrics().last > before).await;
    let holding = tokio::spawn({
        let group = group.clone();
        async move { group.set_barrier().await }
    });
    disk.hold(false);
    let hold = holding.await.unwrap().unwrap();
    assert_eq!(version(first.await.unwrap()), 1);
    let waiting: Vec<_> = (0..50).map(|_| start(&group, count("n", 10))).collect();
    group.linearizable().await.unwrap();
    let held = group.view(|reader, generation| State::new(reader, GROUP, generation).checkpoint("n"));
    assert_eq!(held.unwrap().unwrap().version, 1);
    assert!(group.lift_barrier(hold).await.unwrap());
    let versions: Vec<u64> =
        join_all(waiting).await.into_iter().map(|reply| version(reply.unwrap())).collect();
    assert_eq!(versions, (2..=51).collect::<Vec<_>>());
    // The barrier is already lifted.
    assert!(!group.lift_barrier(hold).await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abandoned_write_barrier_expires_and_reports_it() {
    let dir = TempDir::new().unwrap();
    let group = open(Arc::new(MemoryEngine::new()), dir.path(), GroupOptions::default()).await;
    let hold = group.set_barrier().await.unwrap();
    assert_eq!(version(group.submit(count("n", 10)).await.unwrap()), 1);
    assert!(!group.lift_barrier(hold).await.unwrap());
    let next = group.set_barrier().await.unwrap();
    assert!(!group.lift_barrier(hold).await.unwrap() && group.lift_barrier(next).await.unwrap());
}
