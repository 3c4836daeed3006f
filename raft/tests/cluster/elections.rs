//! Acknowledged writes survive leader changes.

use std::time::Duration;

use dolomedes_raft::group::{
    GroupOptions, GroupTimeouts, SubmitError,
    rpc::wire::{self, Candidacy, Request},
    types::Vote,
};
use tokio::time::Instant;

use super::nodes::Cluster;
use crate::group_harness::{GROUP, count, counted, start, version};

#[tokio::test(start_paused = true)]
async fn three_nodes_elect_and_replicate() {
    let cluster = Cluster::new(3, GroupOptions::default()).await;
    assert_eq!(cluster.leader().await, 1);
    for expected in 1..=200 {
        assert_eq!(version(cluster.group(1).submit(count("n", 500)).await.unwrap()), expected);
    }
    let error = cluster.group(2).submit(count("n", 1)).await.unwrap_err();
    assert_eq!(error, SubmitError::NotLeader { leader: Some(1) });
    cluster.group(1).linearizable().await.unwrap();
    assert_eq!(cluster.group(3).linearizable().await, Err(SubmitError::NotLeader { leader: Some(1) }));
    cluster.agree().await;
    let metrics = cluster.metrics(1);
    assert_eq!((metrics.voters, metrics.learners.len()), ((1..=3).collect(), 0));
    assert!(metrics.quorum_answered.is_some_and(|age| age < Duration::from_secs(10)));
    assert_eq!(metrics.followers.keys().copied().collect::<Vec<_>>(), [2, 3]);
    assert!(metrics.followers.values().all(|follower| follower.matched == metrics.last));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_cut_off_is_replaced_and_its_command_is_not_lost_twice() {
    cut_off(|cluster| cluster.net.isolate(1, 1..=3)).await;
}

/// An asymmetric partition: the old leader can receive but not send.
#[tokio::test(start_paused = true)]
async fn a_leader_that_cannot_send_leaves_no_caller_waiting() {
    cut_off(|cluster| (2..=3).for_each(|other| cluster.net.cut(1, other))).await;
}

/// As with a stalled disk: the process and the network are healthy.
#[tokio::test(start_paused = true)]
async fn a_leader_that_gives_up_leadership_is_replaced_without_writes() {
    let cluster = Cluster::new(3, GroupOptions::default()).await;
    assert_eq!(cluster.leader().await, 1);
    let leadership_switch = cluster.group(1).leadership_switch();
    assert!(leadership_switch.others_vote());
    leadership_switch.allow(false);
    // These requests would renew its lease if it served them.
    let old = cluster.group(1);
    let asking = tokio::spawn(async move {
        loop {
            std::assert_matches!(old.submit(count("n", 1)).await, Err(SubmitError::NotLeader { .. }));
            std::assert_matches!(old.linearizable().await, Err(SubmitError::NotLeader { .. }));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    let leader = cluster.leader_among([2, 3]).await;
    asking.abort();
    assert!(asking.await.unwrap_err().is_cancelled());
    assert_eq!(cluster.count_somehow("n", &[leader]).await, (1, 1));
    leadership_switch.allow(true);
    cluster.agree().await;
}

async fn cut_off(cut: impl Fn(&Cluster)) {
    let cluster = Cluster::new(3, GroupOptions::default()).await;
    let old = cluster.group(1);
    assert_eq!(version(old.submit(count("n", 100)).await.unwrap()), 1);
    cut(&cluster);
    let pending = start(&old, count("n", 100));
    let leader = cluster.leader_among([2, 3]).await;
    let (submitted, counted_to) = cluster.count_somehow("n", &[leader]).await;
    assert_eq!((submitted, counted_to), (1, 2), "what was not acknowledged is not there");
    let answer = pending.await;
    std::assert_matches!(answer, Err(SubmitError::Unknown | SubmitError::NotLeader { .. }), "{answer:?}");
    cluster.net.heal();
    let leader = cluster.leader().await;
    assert_eq!(counted(&cluster.group(leader), "n").await, 2);
    cluster.agree().await;
}

/// The election timeout is longer than the test's deadline.
#[tokio::test(start_paused = true)]
async fn a_leader_whose_process_has_ended_is_not_waited_for() {
    let minutes = |n: u64| Duration::from_secs(n * 60);
    let times =
        GroupTimeouts { election_min: minutes(10), election_max: minutes(20), ..GroupTimeouts::default() };
    let mut cluster = Cluster::new(5, GroupOptions { times, ..GroupOptions::default() }).await;
    for left in [4, 3] {
        let leader = cluster.leader().await;
        let (_, before) = cluster.count_somehow("n", &cluster.ids()).await;
        cluster.crash(leader, |unsynced| unsynced);
        assert_eq!(cluster.ids().len(), left);
        let next = cluster.leader().await;
        assert_eq!(cluster.count_somehow("n", &[next]).await.1, before + 1);
    }
}

/// An unreachable node is retried with a backoff, not in a busy loop.
#[tokio::test(start_paused = true)]
async fn a_node_that_is_down_is_retried_with_backoff() {
    let mut cluster = Cluster::new(3, GroupOptions::default()).await;
    let leader = cluster.leader().await;
    cluster.crash(leader % 3 + 1, |unsynced| unsynced);
    let before = cluster.net.openings();
    for _ in 0..50 {
        cluster.count_somehow("n", &[leader]).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let tried = cluster.net.openings() - before;
    assert!(tried < 100, "{tried} times within some hundred milliseconds");
}

#[tokio::test(start_paused = true)]
async fn crashes_of_any_node_lose_nothing_that_was_acknowledged() {
    let mut cluster = Cluster::new(3, GroupOptions::default()).await;
    let (mut submitted, mut acknowledged) = (0, 0);
    for round in 0..6 {
        let leader = cluster.leader().await;
        let victim = if round % 2 == 0 { leader } else { leader % 3 + 1 };
        for _ in 0..20 {
            let (more, count) = cluster.count_somehow("n", &cluster.ids()).await;
            submitted += more;
            assert!(count > acknowledged && count <= submitted, "{acknowledged} {count} {submitted}");
            acknowledged = count;
        }
        let on_their_way: Vec<_> = (0..5).map(|_| start(&cluster.group(leader), count("n", 100))).collect();
        submitted += on_their_way.len() as u64;
        let left = cluster.crash(victim, |unsynced| unsynced * round / 6);
        drop(on_their_way);
        let rest = cluster.ids();
        for _ in 0..20 {
            let (more, count) = cluster.count_somehow("n", &rest).await;
            submitted += more;
            assert!(count > acknowledged && count <= submitted, "{acknowledged} {count} {submitted}");
            acknowledged = count;
        }
        cluster.restart(victim, left).await;
    }
    cluster.agree().await;
}

#[tokio::test(start_paused = true)]
async fn two_groups_over_one_transport_do_not_disturb_each_other() {
    let cluster = Cluster::of_groups(3, vec![GROUP, GROUP + 1], GroupOptions::default()).await;
    let (one, other) = (cluster.group_of(1, GROUP), cluster.group_of(1, GROUP + 1));
    other.transfer_leadership(2).await.unwrap();
    let other = cluster.group_of(2, GROUP + 1);
    other.linearizable().await.unwrap();
    for expected in 1..=100 {
        let (a, b) = tokio::join!(one.submit(count("n", 100)), other.submit(count("n", 700)));
        assert_eq!((version(a.unwrap()), version(b.unwrap())), (expected, expected));
    }
    cluster.agree().await;
    assert!(cluster.rows(1, GROUP) != cluster.rows(1, GROUP + 1));
    assert_eq!(cluster.group_of(3, GROUP).metrics().leader, Some(1));
    assert_eq!(cluster.group_of(3, GROUP + 1).metrics().leader, Some(2));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_is_elected_soon_after_a_crash() {
    let mut cluster = Cluster::new(3, GroupOptions::default()).await;
    for _ in 0..5 {
        let leader = cluster.leader().await;
        cluster.count_somehow("n", &[leader]).await;
        cluster.caught_up(GROUP, cluster.ids()).await;
        let left = cluster.crash(leader, |_| 0);
        let start = Instant::now();
        cluster.count_somehow("n", &cluster.ids()).await;
        // In simulated time, which does not depend on the machine.
        assert!(start.elapsed() < GroupTimeouts::default().election_max, "{:?}", start.elapsed());
        cluster.restart(leader, left).await;
    }
    cluster.agree().await;
}

/// A backup from the last surviving node depends on this.
#[tokio::test(start_paused = true)]
async fn a_crashed_node_has_its_applied_rows_again_without_a_quorum() {
    let mut cluster = Cluster::new(3, GroupOptions::default()).await;
    for _ in 0..5 {
        cluster.count_somehow("n", &[1, 2, 3]).await;
    }
    cluster.agree().await;
    let group = cluster.group(2).number();
    let rows = cluster.rows(2, group);
    let [left, ..] = [2, 1, 3].map(|node| cluster.crash(node, |unsynced| unsynced));
    cluster.restart(2, left).await;
    assert!(cluster.rows(2, group) == rows);
}

#[test]
fn a_transfer_ends_only_the_lease_of_the_term_before() {
    // The bytes of 0.1.3: node 2 of group 7 asks for term 5, in a transfer.
    let Ok((7, Request::Vote(candidacy))) = wire::decode_request(&vec![1, 2, 7, 5, 2, 0, 0, 1].into()) else {
        panic!("not a request for a vote");
    };
    for (own, is_transfer, ends_lease) in [
        (Vote::new_committed(4, 1), true, true),
        (Vote::new_committed(4, 1), false, false),
        (Vote::new_committed(3, 1), true, false),
        (Vote::new_committed(5, 3), true, false),
        (Vote::new(4, 1), true, false),
    ] {
        let request =
            Candidacy { is_transfer: candidacy.is_transfer && is_transfer, ..candidacy }.for_voter(own);
        assert_eq!(request.leadership_transfer_from, ends_lease.then_some(own), "{own}");
    }
}
