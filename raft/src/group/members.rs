//! Membership changes and leadership transfers, one at a time. A caller names the membership that it expects, so
//! concurrent callers cannot undo each other's changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::{
    ChangeMembers, EmptyNode, Precondition,
    errors::{ClientWriteError, InitializeError, RaftError},
};
use tokio::time::{Instant, timeout_at};

use super::{
    Group, GroupError, GroupMetrics, MembershipId,
    types::{LeaderTerm, LogId, Types},
};

/// Maximum lag of a transfer target, in entries. Writes wait while it catches up.
const CLOSE: u64 = 64;
/// Timeout for the target to catch up, and again for it to become leader.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);
/// A follower that is silent for this long is not chosen as the target.
const ALIVE: Duration = Duration::from_millis(500);

/// Why a membership was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This node does not lead the group; nothing was changed.
    #[error("this node does not lead the group; {}", super::status::name_leader(*leader))]
    NotLeader {
        /// The leader, if known.
        leader: Option<u64>,
    },
    /// The membership differs from the expected one, or another change is in progress; nothing was changed.
    #[error("the membership changed concurrently, so check it and retry: {detail}")]
    Changed {
        /// The actual state.
        detail: String,
    },
    /// The change is invalid; nothing was changed.
    #[error("the change is refused: {detail}")]
    Refused {
        /// Why.
        detail: String,
    },
    /// The leader changed meanwhile: the change may have been made, in part or not at all.
    #[error("the outcome is unknown: the leader changed meanwhile")]
    Unknown,
    /// The leadership transfer timed out.
    #[error("node {to} did not become leader in time")]
    NotTaken {
        /// The target node.
        to: u64,
    },
    /// The group is closed or has failed.
    #[error("the group is closed")]
    Closed,
}

impl Group {
    /// Creates the group with these voters, unless this replica has heard of it. Each of them may call this.
    pub(crate) async fn initialize(&self, voters: &[u64]) -> Result<(), GroupError> {
        // Log time starts from the clock, as for a sole voter.
        self.inner.stamper.hear(Some(self.inner.stamper.now()));
        let members: BTreeMap<_, _> = voters.iter().map(|node| (*node, EmptyNode::new())).collect();
        match self.inner.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(GroupError::Consensus { group: self.number(), detail: error.to_string() }),
        }
    }

    /// Adds `node` as a learner, unless it is already a member. Returns once that is committed, without waiting for it
    /// to catch up.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn add_learner(&self, node: u64) -> Result<(), ChangeError> {
        if self.members().contains(&node) {
            return Ok(());
        }
        let nodes = BTreeMap::from([(node, EmptyNode::new())]);
        self.change(ChangeMembers::AddNodes(nodes), true, None).await
    }

    /// Sets the voters, if the membership is still `expected`, and waits for the commit. New voters must be learners
    /// and should have caught up. Former voters become learners. A previous leader's joint configuration is completed
    /// first.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn change_voters(
        &self,
        voters: BTreeSet<u64>,
        expected: Option<MembershipId>,
    ) -> Result<(), ChangeError> {
        let expected = self.finish_change(expected).await?;
        self.change(ChangeMembers::ReplaceAllVoters(voters), true, expected).await
    }

    /// Completes a joint configuration left by a previous leader, if any.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn finish_joint(&self) -> Result<(), ChangeError> {
        self.finish_change(None).await.map(|_| ())
    }

    /// Removes a voter or learner. The node is not notified, so the caller must stop it. A leader should transfer its
    /// leadership first.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn remove(&self, node: u64) -> Result<(), ChangeError> {
        self.finish_joint().await?;
        let metrics = self.metrics();
        if metrics.voters.contains(&node) {
            return self.change(ChangeMembers::RemoveVoters(BTreeSet::from([node])), false, None).await;
        }
        if metrics.learners.contains(&node) {
            return self.change(ChangeMembers::RemoveNodes(BTreeSet::from([node])), false, None).await;
        }
        Ok(())
    }

    /// Transfers leadership to the voter `to` once it has caught up, and waits until it leads. Meanwhile, commands fail
    /// with [`super::SubmitError::NotLeader`].
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn transfer_leadership(&self, to: u64) -> Result<(), ChangeError> {
        let metrics = self.metrics();
        if !metrics.leads {
            return Err(ChangeError::NotLeader { leader: metrics.leader });
        }
        if metrics.leader == Some(to) {
            return Ok(());
        }
        if !metrics.voters.contains(&to) {
            return Err(ChangeError::Refused { detail: format!("node {to} does not vote") });
        }
        let deadline = Instant::now() + self.extend(HAND_OVER_TIMEOUT);
        // The status follows the metrics with a lag, so it may still be from before this node's election.
        let mut status = self.watch();
        let close = || {
            let metrics = self.metrics();
            let matched = metrics.followers.get(&to).and_then(|follower| follower.matched);
            matched.map(|matched| matched + CLOSE) >= metrics.last
        };
        while !close() {
            if timeout_at(deadline, status.changed()).await.is_err() {
                return Err(ChangeError::NotTaken { to });
            }
            let GroupMetrics { leads, leader, .. } = self.metrics();
            if !leads {
                return Err(ChangeError::NotLeader { leader });
            }
        }
        let raft = self.inner.raft.clone();
        self.on_runtime(async move { raft.trigger().transfer_leader(to).await })
            .await?
            .map_err(|_| ChangeError::Closed)?;
        let taken =
            status.wait_for(|status| status.term > metrics.term && !status.leads && status.leader.is_some());
        match timeout_at(deadline, taken).await {
            Ok(Ok(status)) if status.leader == Some(to) => Ok(()),
            Ok(Err(_)) => Err(ChangeError::Closed),
            Ok(Ok(_)) | Err(_) => Err(ChangeError::NotTaken { to }),
        }
    }

    /// Transfers leadership to the most suitable voter, for example before shutdown. Does nothing on a follower or a
    /// sole voter.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn hand_over(&self) -> Result<(), ChangeError> {
        let metrics = self.metrics();
        if !metrics.leads {
            return Ok(());
        }
        let alive = |age: Option<Duration>| age.is_some_and(|age| age <= self.extend(ALIVE));
        let best = metrics
            .followers
            .iter()
            .filter(|(id, _)| metrics.voters.contains(id))
            .max_by_key(|(_, follower)| (alive(follower.answered), follower.matched));
        match best {
            Some((id, _)) => self.transfer_leadership(*id).await,
            None => Ok(()),
        }
    }

    fn members(&self) -> BTreeSet<u64> {
        let metrics = self.metrics();
        metrics.voters.union(&metrics.learners).copied().collect()
    }

    /// Completes a joint configuration and returns the resulting membership.
    async fn finish_change(
        &self,
        expected: Option<MembershipId>,
    ) -> Result<Option<MembershipId>, ChangeError> {
        if !self.metrics().joint {
            return Ok(expected);
        }
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new()), true, expected).await?;
        Ok(expected.and_then(|_| self.metrics().membership))
    }

    async fn change(
        &self,
        changes: ChangeMembers<u64, EmptyNode>,
        retain: bool,
        expected: Option<MembershipId>,
    ) -> Result<(), ChangeError> {
        if !self.inner.leadership_switch.is_allowed() {
            return Err(ChangeError::NotLeader { leader: None });
        }
        let precondition = expected.map(|id| Precondition::LastMembershipLogId {
            last_membership_log_id: Some(LogId::new(LeaderTerm::new(id.term), id.index)),
        });
        let raft = self.inner.raft.clone();
        let changed = self
            .on_runtime(async move { raft.change_membership_if(changes, retain, precondition).await })
            .await?;
        match changed {
            Ok(_) => Ok(()),
            Err(RaftError::Fatal(_)) => Err(ChangeError::Closed),
            Err(RaftError::APIError(error)) => Err(refusal(error)),
        }
    }
}

fn refusal(error: ClientWriteError<Types>) -> ChangeError {
    use openraft::errors::ChangeMembershipError::{InProgress, UncommittedLeaderLog};
    match error {
        ClientWriteError::ForwardToLeader(forward) => ChangeError::NotLeader { leader: forward.leader_id },
        ClientWriteError::LogEntryDiscarded(_) => ChangeError::Unknown,
        ClientWriteError::PreconditionFailed(failed) => ChangeError::Changed { detail: failed.to_string() },
        ClientWriteError::ChangeMembershipError(error @ (InProgress(_) | UncommittedLeaderLog(_))) => {
            ChangeError::Changed { detail: error.to_string() }
        }
        ClientWriteError::ChangeMembershipError(error) => ChangeError::Refused { detail: error.to_string() },
    }
}
