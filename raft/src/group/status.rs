//! Derives a group's metrics and status from openraft's, and resumes log time when this node becomes leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use openraft::{Instant as _, RaftMetrics, ServerState, async_runtime::watch::WatchReceiver};
use tokio::sync::watch;

use super::{Consensus, log_time, runtime::blocking, stamper::Stamper, state::Shared, types::Types};

/// Minimum time between two checks for a lost quorum while the metrics do not change.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Identifies a membership by the term and index of its log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MembershipId {
    /// The term.
    pub term: u64,
    /// The index.
    pub index: u64,
}

/// The replication progress of a follower or learner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FollowerMetrics {
    /// The highest index known to be replicated to it.
    pub matched: Option<u64>,
    /// Time since the leader sent the last request that it acknowledged.
    pub answered: Option<Duration>,
}

/// A replica's metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMetrics {
    /// Index of the last applied entry.
    pub applied: Option<u64>,
    /// Index of the last entry in the log.
    pub last: Option<u64>,
    /// Index of the last entry that the newest snapshot covers.
    pub snapshot: Option<u64>,
    /// Index of the last entry that was purged.
    pub purged: Option<u64>,
    /// The current term.
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<u64>,
    /// Whether this node leads.
    pub leads: bool,
    /// The voters; during joint consensus, those of both configurations.
    pub voters: BTreeSet<u64>,
    /// The learners, which replicate but do not vote.
    pub learners: BTreeSet<u64>,
    /// Whether the group is in joint consensus.
    pub joint: bool,
    /// The effective membership.
    pub membership: Option<MembershipId>,
    /// Whether the effective membership is committed.
    pub membership_committed: bool,
    /// Replication progress; only on the leader.
    pub followers: BTreeMap<u64, FollowerMetrics>,
    /// Time since the leader sent the last request that a quorum acknowledged.
    pub quorum_answered: Option<Duration>,
    /// Approximate size of the log.
    pub log_bytes: u64,
    /// Size of the commands that are queued or in flight.
    pub queued_bytes: usize,
}

/// The status that a group publishes to its subscribers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    /// The current term.
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<u64>,
    /// Whether this node leads.
    pub leads: bool,
    /// Whether it leads and has recent quorum contact.
    pub heard: bool,
    /// Whether it leads and has applied all entries of earlier terms.
    pub settled: bool,
    /// Index of the last applied entry.
    pub applied: Option<u64>,
}

/// For an error message.
pub(super) fn name_leader(leader: Option<u64>) -> String {
    leader.map_or_else(|| "no leader is known".to_owned(), |leader| format!("node {leader} does"))
}

pub(super) fn metrics(metrics: &RaftMetrics<Types>) -> GroupMetrics {
    let membership = metrics.membership_config.membership();
    let answered = |id: &u64| {
        let at = metrics.heartbeat.as_ref()?.get(id)?.as_ref()?;
        Some(at.elapsed())
    };
    let followers = metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id);
    GroupMetrics {
        applied: metrics.last_applied.map(|id| id.index),
        last: metrics.last_log_index,
        snapshot: metrics.snapshot.map(|id| id.index),
        purged: metrics.purged.map(|id| id.index),
        term: metrics.current_term,
        leader: metrics.current_leader,
        leads: metrics.state == ServerState::Leader,
        voters: membership.voter_ids().collect(),
        learners: membership.non_write_voter_ids().collect(),
        joint: membership.get_joint_config().len() > 1,
        membership: metrics
            .membership_config
            .log_id()
            .map(|id| MembershipId { term: id.leader_id.term, index: id.index }),
        membership_committed: metrics.membership_config.log_id()
            == metrics.committed_membership_config.log_id(),
        followers: followers
            .map(|(id, matched)| {
                let matched = matched.map(|matched| matched.index);
                (*id, FollowerMetrics { matched, answered: answered(id) })
            })
            .collect(),
        quorum_answered: metrics.last_quorum_acked.as_ref().map(|at| at.elapsed()),
        log_bytes: 0,
        queued_bytes: 0,
    }
}

/// The leader's state when it last initialised log time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaderReadiness {
    /// Its term.
    pub(super) term: u64,
    /// Whether everything of earlier terms had been applied by then.
    pub(super) settled: bool,
}

/// Follows openraft until it stops.
pub(super) struct MetricsWatcher {
    pub(super) raft: Consensus,
    pub(super) shared: Arc<Shared>,
    pub(super) stamper: Arc<Stamper>,
    pub(super) status: watch::Sender<GroupStatus>,
    pub(super) leader: watch::Sender<Option<u64>>,
    /// Time without a quorum acknowledgement after which contact counts as lost.
    pub(super) timeout: Duration,
    pub(super) begun: Option<LeaderReadiness>,
}

impl MetricsWatcher {
    pub(super) async fn run(mut self) {
        let mut watched = self.raft.metrics();
        loop {
            let (status, preparing, silence) = {
                let seen = watched.borrow_watched();
                let silence = seen.last_quorum_acked.as_ref().map_or(Duration::ZERO, |at| at.elapsed());
                (self.status_of(&seen), self.preparing(&seen), silence)
            };
            // Another node may have led between two observations.
            if !status.leads || self.begun.is_some_and(|begun| begun.term != status.term) {
                self.stamper.end();
            }
            if let Some((begun, others)) = preparing {
                self.prepare(begun, others).await;
            }
            self.status.send_if_modified(|present| std::mem::replace(present, status) != status);
            self.leader
                .send_if_modified(|present| std::mem::replace(present, status.leader) != status.leader);
            let changed = if status.leads {
                let remaining = self.timeout.saturating_sub(silence).max(MIN_CHECK_INTERVAL);
                tokio::select! {
                    biased;
                    changed = watched.changed() => changed,
                    () = tokio::time::sleep(remaining) => Ok(()),
                }
            } else {
                watched.changed().await
            };
            if changed.is_err() {
                return;
            }
        }
    }

    fn status_of(&self, seen: &RaftMetrics<Types>) -> GroupStatus {
        let leads = seen.state == ServerState::Leader;
        let alone = seen.membership_config.membership().voter_ids().count() == 1;
        let recent = |age: Duration| age <= self.timeout;
        let heard = leads && (alone || seen.last_quorum_acked.as_ref().is_none_or(|at| recent(at.elapsed())));
        GroupStatus {
            term: seen.current_term,
            leader: seen.current_leader,
            leads,
            heard,
            settled: leads && seen.last_applied.is_some_and(|id| id.leader_id.term == seen.current_term),
            applied: seen.last_applied.map(|id| id.index),
        }
    }

    /// Returns the readiness, and whether other voters exist, when log time must be initialised: on election, and again
    /// after earlier terms are applied.
    fn preparing(&self, seen: &RaftMetrics<Types>) -> Option<(LeaderReadiness, bool)> {
        if seen.state != ServerState::Leader {
            return None;
        }
        let term = seen.current_term;
        let settled = seen.last_applied.is_some_and(|applied| applied.leader_id.term == term);
        if self.begun.is_some_and(|begun| begun.term == term && (begun.settled || !settled)) {
            return None;
        }
        let others = seen.membership_config.membership().voter_ids().any(|voter| voter != seen.id);
        Some((LeaderReadiness { term, settled }, others))
    }

    async fn prepare(&mut self, begun: LeaderReadiness, others: bool) {
        let shared = self.shared.clone();
        match blocking(move || log_time(&shared)).await {
            Ok(Ok(newest)) => {
                self.stamper.begin(newest, others);
                self.begun = Some(begun);
            }
            Ok(Err(error)) => tracing::warn!(%error, "cannot read log time"),
            Err(_) => {}
        }
    }
}
