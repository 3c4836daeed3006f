//! A group starts from a log that is far ahead of its rows, or behind them.

use std::{collections::BTreeSet, fs, sync::Arc};

use dolomedes_raft::{
    codec,
    command::Entry,
    group::{
        GroupOptions, format,
        log::GroupLog,
        snapshot::Snapshots,
        state::GroupState,
        types::{LeaderTerm, LogEntry, LogId, Membership, Proposal, Vote},
    },
};
use dolomedes_storage::{
    engine::Engine,
    log::{LogOptions, LogStore, LogSync},
    memory::MemoryEngine,
    rocks::RocksEngine,
};
use futures_util::stream;
use openraft::{EntryPayload, storage::RaftStateMachine};
use tempfile::TempDir;

use crate::group_harness::{GROUP, count, counted, open, try_count};

/// Entry 0 makes node 1 the sole voter. Each later one counts `commands` times.
fn entry(term: u64, index: u64, commands: usize) -> LogEntry {
    let payload = if index == 0 {
        EntryPayload::Membership(Membership::new_with_defaults(vec![BTreeSet::from([1])], []))
    } else {
        let commands = vec![count("n", 32 << 10); commands];
        EntryPayload::Normal(Proposal(codec::encode_entry(&Entry { stamp: index, commands }).into()))
    };
    LogEntry { log_id: LogId::new(LeaderTerm::new(term), index), payload }
}

fn write_log(engine: &Arc<dyn Engine>, entries: impl IntoIterator<Item = LogEntry>) -> GroupLog {
    let log = LogStore::open(&LogSync::start(engine.clone()).unwrap(), GROUP, LogOptions::default()).unwrap();
    for entry in entries {
        log.append([(entry.log_id.index, format::encode_entry(&entry).into())], Box::new(Result::unwrap))
            .unwrap();
    }
    log.save_vote(&format::encode_vote(&Vote::new(9, 1))).unwrap();
    GroupLog::new(log)
}

/// The test runner gives each test a process.
fn peak_memory_mib() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let kib = status.lines().find_map(|line| line.strip_circumfix("VmHWM:", "kB")).unwrap();
    kib.trim().parse::<u64>().unwrap() >> 10
}

/// The replica learns at once that so many entries of 1 MiB are committed.
async fn apply_backlog(entries: u64) {
    let dir = TempDir::new().unwrap();
    let engine: Arc<dyn Engine> =
        Arc::new(RocksEngine::open(dir.path().join("db"), Default::default()).unwrap());
    write_log(&engine, (0..=entries).map(|index| entry(1, index, 32)));

    let before = peak_memory_mib();
    let group = open(engine, &dir.path().join("snapshots"), GroupOptions::default()).await;
    assert_eq!(counted(&group, "n").await, entries * 32);
    let after = peak_memory_mib();
    eprintln!("peak memory: {before} MiB before, {after} MiB after");
    assert!(after < before + 200, "the peak rose from {before} to {after} MiB");
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_is_applied_in_bounded_memory() {
    apply_backlog(400).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_backlog_of_2_gib_is_applied_in_bounded_memory() {
    apply_backlog(2048).await;
}

/// A crash between the installation of a snapshot and the purge leaves this. The log's last entry was never committed.
#[tokio::test]
async fn a_log_that_ends_before_the_rows_is_dropped_whatever_its_term() {
    for last_term in [1, 2, 3] {
        let dir = TempDir::new().unwrap();
        let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::new());
        let log = write_log(&engine, [entry(1, 0, 0), entry(last_term, 1, 1)]);
        let snapshots = Snapshots::open(dir.path(), GROUP).unwrap();
        let mut state = GroupState::open(engine.clone(), GROUP, snapshots, log).unwrap();
        let applied = (0..=6).map(|index| Ok((entry(if index == 0 { 1 } else { 2 }, index, 1), None)));
        state.apply(stream::iter(applied)).await.unwrap();
        drop(state);

        let group = open(engine, dir.path(), GroupOptions::default()).await;
        assert_eq!(try_count(&group, "n").await, Ok(7), "the log ends in term {last_term}");
    }
}
