//! What a group is doing, for those who ask and for those who watch; and what has to happen when this node begins to
//! lead: log time goes on from where the group's is.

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

/// Names one membership: term and index of the entry that brought it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MembershipId {
    /// The term.
    pub term: u64,
    /// The index.
    pub index: u64,
}

/// How a follower or learner keeps up, as its leader knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FollowerMetrics {
    /// Index of the last entry that it surely has.
    pub matched: Option<u64>,
    /// How long ago it was sent the last of what it has answered.
    pub answered: Option<Duration>,
}

/// What a group is doing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMetrics {
    /// Index of the last entry whose effects can be read.
    pub applied: Option<u64>,
    /// Index of the last entry in the log.
    pub last: Option<u64>,
    /// Index of the last entry that the newest snapshot covers.
    pub snapshot: Option<u64>,
    /// Index of the last entry that was purged.
    pub purged: Option<u64>,
    /// The present term.
    pub term: u64,
    /// Who leads, as far as is known here.
    pub leader: Option<u64>,
    /// Whether this node leads.
    pub leads: bool,
    /// Who votes; in a joint configuration, everybody who votes in either.
    pub voters: BTreeSet<u64>,
    /// Who gets all entries and does not vote.
    pub learners: BTreeSet<u64>,
    /// Whether a change of voters is half done.
    pub joint: bool,
    /// The membership that is in force.
    pub membership: Option<MembershipId>,
    /// Whether the membership in force is committed.
    pub membership_committed: bool,
    /// How the others keep up; only on the leader.
    pub followers: BTreeMap<u64, FollowerMetrics>,
    /// How long ago a quorum was sent what it has answered; only on a leader.
    pub quorum_answered: Option<Duration>,
    /// Bytes of the log's entries, about.
    pub log_bytes: u64,
    /// Bytes of commands that wait or are on their way.
    pub queued_bytes: usize,
}

/// What is told to those who watch a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    /// The present term.
    pub term: u64,
    /// Who leads, as far as is known here.
    pub leader: Option<u64>,
    /// Whether this node leads.
    pub leads: bool,
    /// Whether it leads, and a quorum has answered not long ago.
    pub heard: bool,
    /// Whether it leads, and the effects of everything before its term can be read.
    pub settled: bool,
    /// Index of the last entry whose effects can be read.
    pub applied: Option<u64>,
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
        learners: membership.learner_ids().collect(),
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

/// How far a leadership has been prepared for.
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
    /// After so long without an answer a leader has lost its followers.
    pub(super) patience: Duration,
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
            // Another one may have led in between without being seen here.
            if !status.leads || self.begun.is_some_and(|begun| begun.term != status.term) {
                self.stamper.end();
            }
            if let Some((begun, others)) = preparing {
                self.prepare(begun, others).await;
            }
            self.status.send_if_modified(|present| std::mem::replace(present, status) != status);
            let changed = if status.leads {
                let remaining = self.patience.saturating_sub(silence).max(MIN_CHECK_INTERVAL);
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
        let recent = |age: Duration| age <= self.patience;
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

    /// What has to be prepared, and whether others vote: something when this node begins to lead, and once more when it
    /// has applied all of what came before.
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
