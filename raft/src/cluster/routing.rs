//! Reaching a group wherever it is led. Each call is one try; who repeats it has to know whether it may be.

use std::{sync::PoisonError, time::Duration};

use bytes::Bytes;
use dolomedes_netproto::peer::PeerError;

use super::{
    forwarded::{ForwardedRequest, ForwardedResponse},
    heartbeat,
    node::{ClusterNode, META},
    wire::{NodeRequest, NodeResponse},
};
use crate::{
    command::{Command, Reply, TokenHash},
    group::{SubmitError, WriteBarrier},
    machine::read::{ConsumerInfo, QueueInfo, TokenInfo},
};

/// How long an answer of a leader elsewhere may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long it may take once somebody else leads: who has stepped down answers at once.
const LATE: Duration = Duration::from_secs(1);
/// How often it is looked who leads.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl ClusterNode {
    /// Has `command` carried out by `group`, whoever leads it.
    ///
    /// # Errors
    /// See [`SubmitError`]: after [`SubmitError::Unknown`] it may have been carried out or not, after the others not.
    pub async fn submit(&self, group: u32, command: Command) -> Result<Reply, SubmitError> {
        // What it leases, others can work on.
        if *self.shared().disk_hangs.borrow() {
            return Err(SubmitError::NotLeader { leader: None });
        }
        match self.ask_leader(group, ForwardedRequest::Submit(Box::new(command))).await? {
            ForwardedResponse::Reply(reply) => Ok(*reply),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// The queues of `group` whose names begin with `prefix`, some thousands at most.
    ///
    /// # Errors
    /// If the leader cannot be asked; likewise below.
    pub async fn queues(&self, group: u32, prefix: &str) -> Result<Vec<QueueInfo>, SubmitError> {
        match self.ask_leader(group, ForwardedRequest::Queues(prefix.to_owned())).await? {
            ForwardedResponse::Queues(queues) => Ok(queues),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// A queue of `group`, and what it keeps for its user.
    pub async fn queue(&self, group: u32, name: &str) -> Result<Option<(QueueInfo, Bytes)>, SubmitError> {
        match self.ask_leader(group, ForwardedRequest::Queue(name.to_owned())).await? {
            ForwardedResponse::Queue(found) => Ok(found.map(|found| *found)),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// What `group` has judged of a worker.
    pub async fn consumer(&self, group: u32, worker: u64) -> Result<Option<ConsumerInfo>, SubmitError> {
        match self.ask_leader(group, ForwardedRequest::Consumer(worker)).await? {
            ForwardedResponse::Consumer(found) => Ok(found),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// The current value of a checkpoint. Call it only at cluster version 2 or later.
    pub async fn checkpoint(&self, name: &str) -> Result<Option<Bytes>, SubmitError> {
        match self.ask_leader(META, ForwardedRequest::Checkpoint(name.to_owned())).await? {
            ForwardedResponse::Checkpoint(value) => Ok(value),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// The token with this hash, unless it has expired. The leader decides, because a node outside the group lacks its log time.
    pub async fn token(&self, hash: TokenHash) -> Result<Option<TokenInfo>, SubmitError> {
        match self.ask_leader(META, ForwardedRequest::Token(hash)).await? {
            ForwardedResponse::Token(found) => Ok(found),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// Holds the new commands of a group back, wherever it is led; see [`WriteBarrier`].
    pub(super) async fn hold(&self, group: u32) -> Result<WriteBarrier, String> {
        match self.ask_leader(group, ForwardedRequest::WriteBarrier).await {
            Ok(ForwardedResponse::Held(hold)) => Ok(hold),
            Ok(_) => Err(format!("another answer from group {group} than was asked for")),
            Err(SubmitError::Overloaded) => {
                Err(format!("what was on its way in group {group} took too long"))
            }
            Err(error) => Err(format!("group {group}: {error}")),
        }
    }

    /// Ends a hold; whether it stood until now.
    pub(super) async fn let_go(&self, group: u32, hold: WriteBarrier) -> Result<bool, SubmitError> {
        match self.ask_leader(group, ForwardedRequest::LiftBarrier(hold)).await? {
            ForwardedResponse::LiftBarrier(stood) => Ok(stood),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// Returns when there is no use any more in waiting for what `leader` was asked about a group: for a second now somebody else
    /// has led it.
    pub async fn succeeded(&self, group: u32, leader: u64) {
        while self.shared().leader(group).is_none_or(|now| now == leader) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        tokio::time::sleep(LATE).await;
    }

    async fn ask_leader(
        &self,
        number: u32,
        question: ForwardedRequest,
    ) -> Result<ForwardedResponse, SubmitError> {
        let shared = self.shared();
        let leader = shared.leader(number).ok_or(SubmitError::NotLeader { leader: None })?;
        if leader == shared.number {
            let group = shared.groups.get(&number).ok_or(SubmitError::Closed)?;
            return question.answer(group).await;
        }
        let ask =
            heartbeat::ask_within(shared, leader, NodeRequest::Group { group: number, question }, TIMEOUT);
        let asked = tokio::select! {
            asked = ask => asked,
            () = self.succeeded(number, leader) => return Err(SubmitError::Unknown),
        };
        match asked {
            Ok(NodeResponse::Group(told)) => {
                if let Err(SubmitError::NotLeader { leader }) = told {
                    // Hearsay that was wrong is corrected by who knows better.
                    let mut leaders = shared.leaders.lock().unwrap_or_else(PoisonError::into_inner);
                    match leader {
                        Some(leader) => leaders.insert(number, leader),
                        None => leaders.remove(&number),
                    };
                }
                // That its group is closed there says nothing about the group.
                told.map_err(|error| match error {
                    SubmitError::Closed => SubmitError::NotLeader { leader: None },
                    error => error,
                })
            }
            Ok(_) => Err(SubmitError::Unknown),
            Err(error @ PeerError::Lost { .. }) => {
                tracing::debug!(%error, group = number, "no answer of a leader");
                Err(SubmitError::Unknown)
            }
            Err(error) => {
                tracing::debug!(%error, group = number, "a leader cannot be asked");
                Err(SubmitError::NotLeader { leader: None })
            }
        }
    }
}
