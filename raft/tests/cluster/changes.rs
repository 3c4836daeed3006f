//! Membership changes, leadership transfers and catching up from snapshots.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use dolomedes_raft::group::{ChangeError, Group, GroupOptions, MembershipId, SubmitError};
use futures_util::future::join_all;

use super::nodes::Cluster;
use crate::group_harness::{GROUP, count, counted};

/// Small, so that a node that is away for a moment needs a snapshot.
fn short_log() -> GroupOptions {
    GroupOptions { snapshot_log_bytes: 100_000, keep_log_bytes: 20_000, ..Default::default() }
}

async fn fill(group: &Group, commands: usize, bytes: usize) {
    for part in 0..commands.div_ceil(50) {
        let names = (0..50).map(|number| format!("n{}", (part * 50 + number) % 97));
        let replies = join_all(names.map(|name| group.submit(count(name, bytes)))).await;
        assert!(replies.iter().all(Result::is_ok), "{replies:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_node_catches_up_by_log_and_votes() {
    let mut cluster = Cluster::new(3, GroupOptions::default()).await;
    let first = cluster.group(1);
    fill(&first, 200, 500).await;
    cluster.start(4, false).await;
    first.add_learner(4).await.unwrap();
    first.add_learner(4).await.unwrap();
    cluster.caught_up(GROUP, 1..=4).await;
    assert_eq!(cluster.metrics(4).learners, BTreeSet::from([4]));
    let seen = first.metrics().membership;
    let stale = seen.map(|id| MembershipId { index: id.index - 1, ..id });
    let error = first.change_voters((1..=4).collect(), stale).await.unwrap_err();
    std::assert_matches!(error, ChangeError::Changed { .. }, "{error}");
    let error = first.change_voters(BTreeSet::from([1, 9]), seen).await.unwrap_err();
    std::assert_matches!(error, ChangeError::Refused { .. }, "{error}");
    let error = cluster.group(2).change_voters((1..=4).collect(), seen).await.unwrap_err();
    assert_eq!(error, ChangeError::NotLeader { leader: Some(1) });
    first.change_voters(BTreeSet::from([1, 2, 4]), seen).await.unwrap();
    let metrics = first.metrics();
    assert_eq!((metrics.voters, metrics.learners), (BTreeSet::from([1, 2, 4]), BTreeSet::from([3])));
    assert!(!metrics.joint && metrics.membership_committed);

    first.remove(3).await.unwrap();
    first.remove(2).await.unwrap();
    assert_eq!(first.metrics().voters, BTreeSet::from([1, 4]));
    cluster.stop(2).await;
    cluster.stop(3).await;
    fill(&first, 50, 100).await;
    cluster.agree().await;
}

// On real threads, because it looks for a race between them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfers_lose_no_writes() {
    let cluster = Arc::new(Cluster::new(3, GroupOptions::default()).await);
    let stop = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..8)
        .map(|writer| {
            let (cluster, stop) = (cluster.clone(), stop.clone());
            tokio::spawn(async move {
                let (mut submitted, mut last) = (0, 0);
                while !stop.load(Ordering::Relaxed) {
                    let (more, count) = cluster.count_somehow(&format!("n{writer}"), &[1, 2, 3]).await;
                    submitted += more;
                    assert!(count > last && count <= submitted, "{last} {count} {submitted}");
                    last = count;
                }
                (submitted, last)
            })
        })
        .collect();
    // Each transfer starts as soon as the last has ended, when the new leader's status may still be a follower's.
    for round in 0..60 {
        let leader = cluster.leader().await;
        let group = cluster.group(leader);
        let handed = if round % 2 == 0 {
            group.transfer_leadership(leader % 3 + 1).await
        } else {
            group.hand_over().await
        };
        assert!(handed.is_ok(), "{handed:?}");
        cluster.until("another leads", || (!cluster.metrics(leader).leads).then_some(())).await;
    }
    stop.store(true, Ordering::Relaxed);
    let leader = cluster.leader().await;
    for (writer, written) in writers.into_iter().enumerate() {
        let (submitted, last) = written.await.unwrap();
        assert!(last > 0);
        let found = counted(&cluster.group(leader), format!("n{writer}")).await;
        assert!((last..=submitted).contains(&found), "{last} {found} {submitted}");
    }
    cluster.agree().await;
}

/// Makes node 3 lag beyond the retained log.
async fn leave_behind(cluster: &Cluster) {
    let leader = cluster.group(1);
    cluster.caught_up(GROUP, cluster.ids()).await;
    let missed = cluster.metrics(3).last;
    cluster.net.isolate(3, 1..=3);
    loop {
        fill(&leader, 100, 3_000).await;
        if leader.metrics().purged > missed {
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lagging_node_gets_a_snapshot_that_resumes_after_an_interruption() {
    let mut cluster = Cluster::new(3, short_log()).await;
    let leader = cluster.group(1);
    // Rows of several chunks.
    for number in 0..24 {
        leader.submit(count(format!("big{number}"), 200_000)).await.unwrap();
    }
    leave_behind(&cluster).await;
    // A longer log would lead to a newer snapshot, whose transfer starts from the beginning. A large entry stays in the log
    // until enough small ones follow it.
    for _ in 0..30 {
        leader.submit(count("small".to_owned(), 1_000)).await.unwrap();
    }
    let limit = short_log().snapshot_log_bytes + short_log().keep_log_bytes;
    cluster.until("the log is short", || (leader.metrics().log_bytes <= limit).then_some(())).await;
    // Allows the offer and two chunks, then the receiver crashes.
    cluster.net.allow_snapshot_calls(Some(3));
    cluster.net.heal();
    cluster.until("two chunks are sent", || (cluster.net.snapshot_bytes() > 2 << 20).then_some(())).await;
    let before = cluster.net.snapshot_bytes();
    let left = cluster.crash(3, |unsynced| unsynced);
    cluster.restart(3, left).await;
    cluster.net.allow_snapshot_calls(None);
    cluster.agree().await;
    let whole: usize = cluster.rows(1, GROUP).iter().map(|(_, key, value)| key.len() + value.len()).sum();
    let again = cluster.net.snapshot_bytes() - before;
    assert!(again < whole - (1 << 20), "{again} bytes were sent again of {whole}");
    assert!(cluster.metrics(3).snapshot.is_some());
}

/// openraft's issue 2116: entries that are to be applied while a snapshot is installed under a high rate of writes.
// On real threads, because it looks for a race between them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_can_be_installed_during_writes() {
    let cluster = Arc::new(Cluster::new(3, short_log()).await);
    let stop = Arc::new(AtomicBool::new(false));
    let written = Arc::new(AtomicU64::new(0));
    let writers: Vec<_> = (0..16)
        .map(|writer| {
            let (group, stop, written) = (cluster.group(1), stop.clone(), written.clone());
            tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    match group.submit(count(format!("n{writer}"), 1_000)).await {
                        Ok(_) => written.fetch_add(1, Ordering::Relaxed),
                        Err(SubmitError::NotLeader { .. }) => {
                            tokio::time::sleep(Duration::from_millis(1)).await;
                            0
                        }
                        Err(error) => panic!("{error}"),
                    };
                }
            })
        })
        .collect();
    let mut installed = 0;
    for round in 0..4 {
        let missed = cluster.metrics(3).last;
        cluster.net.isolate(3, 1..=3);
        cluster.until("the log is purged", || (cluster.metrics(1).purged > missed).then_some(())).await;
        let sent = cluster.net.snapshot_bytes();
        cluster.net.heal();
        let target = cluster.metrics(1).last;
        cluster.until("node 3 has caught up", || (cluster.metrics(3).applied >= target).then_some(())).await;
        installed += usize::from(cluster.net.snapshot_bytes() > sent);
        assert!(cluster.metrics(1).leads, "round {round}");
    }
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.unwrap();
    }
    eprintln!("{installed} snapshots, {} commands", written.load(Ordering::Relaxed));
    assert!(installed > 0);
    cluster.agree().await;
}

#[tokio::test(start_paused = true)]
async fn requests_that_are_lost_or_late_do_no_harm() {
    let cluster = Cluster::new(3, GroupOptions::default()).await;
    cluster.net.lose(100);
    cluster.net.delay(Duration::from_millis(3));
    let (mut submitted, mut last) = (0, 0);
    for _ in 0..100 {
        let (more, count) = cluster.count_somehow("n", &[1, 2, 3]).await;
        submitted += more;
        assert!(count > last && count <= submitted, "{last} {count} {submitted}");
        last = count;
    }
    cluster.net.lose(0);
    cluster.agree().await;
}
