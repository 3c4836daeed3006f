//! Routes requests to a group's leader. Each call makes one attempt, and the caller decides whether a retry is safe.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed, time::Duration};

use bytes::Bytes;
use dolomedes_netproto::peer::{PeerError, Transport as _};
use futures_util::FutureExt as _;

use super::{
    forwarded::{ForwardedRequest, ForwardedResponse},
    heartbeat,
    node::{ClusterNode, META, Shared},
    wire::{NodeRequest, NodeResponse},
};
use crate::{
    command::{
        Command, QueueId, Reply, TokenHash,
        shards::{Action, Query, Report},
        streams,
    },
    group::{SubmitError, Woken, WriteBarrier},
    machine::read::{ConsumerInfo, Outbox, Outlook, QueueInfo, TokenInfo},
};

/// Timeout of a forwarded request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Poll interval for leader hints, which a node outside the group depends on.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl ClusterNode {
    /// Submits `command` to the leader of `group`.
    ///
    /// # Errors
    /// See [`SubmitError`]. Only after [`SubmitError::Unknown`] may the command have been applied.
    pub async fn submit(&self, group: u32, command: Command) -> Result<Reply, SubmitError> {
        self.submit_request(group, ForwardedRequest::Submit(Box::new(command))).await
    }

    /// See [`Group::submit_as`](crate::group::Group::submit_as), for a command that can wait.
    pub async fn submit_later(&self, group: u32, command: Command) -> Result<Reply, SubmitError> {
        self.submit_request(group, ForwardedRequest::SubmitLater(Box::new(command))).await
    }

    async fn submit_request(&self, group: u32, request: ForwardedRequest) -> Result<Reply, SubmitError> {
        // A node with a stalled disk lets its leases expire, so that others take over.
        if *self.shared().disk_hangs.borrow() {
            return Err(SubmitError::NotLeader { leader: None });
        }
        match self.shared().ask_leader(group, request).await? {
            ForwardedResponse::Reply(reply) => Ok(*reply),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// The queues of `group` with this name prefix, up to a few thousand.
    ///
    /// # Errors
    /// If the leader is unavailable, as for the other reads.
    pub async fn queues(&self, group: u32, prefix: &str) -> Result<Vec<QueueInfo>, SubmitError> {
        match self.shared().ask_leader(group, ForwardedRequest::Queues(prefix.to_owned())).await? {
            ForwardedResponse::Queues(queues) => Ok(queues),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// The queues of `group` with this name prefix, and when each has work.
    pub async fn outlooks(&self, group: u32, prefix: &str) -> Result<Vec<Outlook>, SubmitError> {
        match self.shared().ask_leader(group, ForwardedRequest::Outlooks(prefix.to_owned())).await? {
            ForwardedResponse::Outlooks(_, outlooks) => Ok(outlooks),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// The one of [`Self::outlooks`] that has exactly this name.
    pub async fn outlook(&self, name: &str) -> Result<Option<Outlook>, SubmitError> {
        let outlooks = self.outlooks(self.group_of(name), name).await?;
        Ok(outlooks.into_iter().find(|outlook| outlook.info.name == name))
    }

    /// A queue of `group`, with its spec.
    pub async fn queue(&self, group: u32, name: &str) -> Result<Option<(QueueInfo, Bytes)>, SubmitError> {
        match self.shared().ask_leader(group, ForwardedRequest::Queue(name.to_owned())).await? {
            ForwardedResponse::Queue(found) => Ok(found.map(|found| *found)),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// A consumer's epoch and receipt in `group`.
    pub async fn consumer(&self, group: u32, worker: u64) -> Result<Option<ConsumerInfo>, SubmitError> {
        match self.shared().ask_leader(group, ForwardedRequest::Consumer(worker)).await? {
            ForwardedResponse::Consumer(found) => Ok(found),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// The last sequence number of a consumer that remote sinks have.
    pub async fn delivered_upto(&self, group: u32, worker: u64) -> Result<u64, SubmitError> {
        match self.shared().ask_leader(group, ForwardedRequest::Delivered(worker)).await? {
            ForwardedResponse::Delivered(upto) => Ok(upto),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// Reads a head or a shard.
    pub async fn shard_report(&self, group: u32, query: Query) -> Result<Report, SubmitError> {
        match self.shared().ask_leader(group, ForwardedRequest::Shards(query)).await? {
            ForwardedResponse::Shards(report) => Ok(*report),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// The current value of a checkpoint.
    pub async fn checkpoint(&self, name: &str) -> Result<Option<Bytes>, SubmitError> {
        match self.shared().ask_leader(META, ForwardedRequest::Checkpoint(name.to_owned())).await? {
            ForwardedResponse::Checkpoint(value) => Ok(value),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// The same with its version, for a compare-and-set.
    pub async fn versioned_checkpoint(&self, name: &str) -> Result<Option<(u64, Bytes)>, SubmitError> {
        match self.shared().ask_leader(META, ForwardedRequest::VersionedCheckpoint(name.to_owned())).await? {
            ForwardedResponse::VersionedCheckpoint(found) => Ok(found),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// Runs operations on streams that write nothing.
    pub async fn read_streams(&self, batch: streams::Batch) -> Result<Reply, SubmitError> {
        match self.shared().ask_leader(streams::GROUP, ForwardedRequest::ReadStreams(batch)).await? {
            ForwardedResponse::Reply(reply) => Ok(*reply),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// Waits up to a second for streams to change after the log index that the last call has returned.
    pub async fn woken_streams(&self, index: u64) -> Result<Woken, SubmitError> {
        match self.shared().ask_leader(streams::GROUP, ForwardedRequest::Woken(index)).await? {
            ForwardedResponse::Woken(woken) => Ok(woken),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// The token with this hash, unless it has expired. The leader decides, because a node outside the group lacks its log time.
    pub async fn token(&self, hash: TokenHash) -> Result<Option<TokenInfo>, SubmitError> {
        match self.shared().ask_leader(META, ForwardedRequest::Token(hash)).await? {
            ForwardedResponse::Token(found) => Ok(found),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// Sets a [`WriteBarrier`] on a group's leader.
    pub(super) async fn set_barrier(&self, group: u32) -> Result<WriteBarrier, String> {
        match self.shared().ask_leader(group, ForwardedRequest::WriteBarrier).await {
            Ok(ForwardedResponse::Held(hold)) => Ok(hold),
            Ok(_) => Err(format!("unexpected response from group {group}")),
            Err(SubmitError::Overloaded) => {
                Err(format!("timed out waiting for the writes in flight in group {group}"))
            }
            Err(error) => Err(format!("group {group}: {error}")),
        }
    }

    /// Lifts a barrier and returns whether it held until now.
    pub(super) async fn lift_barrier(&self, group: u32, hold: WriteBarrier) -> Result<bool, SubmitError> {
        match self.shared().ask_leader(group, ForwardedRequest::LiftBarrier(hold)).await? {
            ForwardedResponse::LiftBarrier(stood) => Ok(stood),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// How many commands and reads this node has sent to the leader of a group on another node.
    pub fn forwarded_requests(&self) -> u64 {
        self.shared().forwarded.load(Relaxed)
    }

    /// Returns when another node has replaced `leader` and a response from it is no longer expected. That is at once if it
    /// was replaced for its silence, and a little more than one lease after a handover.
    pub async fn leader_replaced(&self, group: u32, leader: u64) {
        self.shared().leader_replaced(group, leader).await;
    }
}

impl crate::shards::Groups for ClusterNode {
    fn timeout(&self, local: Duration) -> Duration {
        self.extend(local)
    }

    async fn apply(&self, group: u32, name: &str, head: QueueId, action: Action) -> Option<Reply> {
        self.submit(group, action.to_command(name, head)).boxed().await.ok()
    }

    async fn apply_later(&self, group: u32, name: &str, head: QueueId, action: Action) -> Option<Reply> {
        self.submit_later(group, action.to_command(name, head)).boxed().await.ok()
    }

    async fn report(&self, group: u32, query: Query) -> Option<Report> {
        self.shard_report(group, query).boxed().await.ok()
    }

    async fn recent_report(&self, group: u32, query: Query) -> Option<Report> {
        match ForwardedRequest::Shards(query).read(self.fresh_replica(group)?).boxed().await {
            Ok(ForwardedResponse::Shards(report)) => Some(*report),
            _ => None,
        }
    }

    async fn outbox(&self, group: u32, name: &str, excluded: &BTreeSet<u32>) -> Option<Outbox> {
        let (name, excluded) = (name.to_owned(), excluded.clone());
        super::idle_keys::read(&self.group(group)?, move |state| state.outbox(&name, &excluded)).await
    }
}

impl Shared {
    async fn leader_replaced(&self, group: u32, leader: u64) {
        let Some(replica) = self.groups.get(group) else { return std::future::pending().await };
        let mut changes = replica.watch_leader();
        while self.leader(group).is_none_or(|now| now == leader) {
            if let Ok(Err(_)) = tokio::time::timeout(CHECK_INTERVAL, changes.changed()).await {
                // The replica has stopped.
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }
        let patience = self.options.group.times.election_max * 5 / 4 + self.peers.round_trip(leader);
        tokio::time::sleep(patience.saturating_sub(replica.leader_silence(leader).unwrap_or_default())).await;
    }

    pub(super) async fn ask_leader(
        &self,
        number: u32,
        request: ForwardedRequest,
    ) -> Result<ForwardedResponse, SubmitError> {
        let leader = self.leader(number).ok_or(SubmitError::NotLeader { leader: None })?;
        if leader == self.number {
            let group = self.groups.get(number).ok_or(SubmitError::Closed)?;
            return request.answer(group).await;
        }
        self.forwarded.fetch_add(1, Relaxed);
        let ask = heartbeat::ask_within(self, leader, NodeRequest::Group { group: number, request }, TIMEOUT);
        let asked = tokio::select! {
            asked = ask => asked,
            () = self.leader_replaced(number, leader) => return Err(SubmitError::Unknown),
        };
        match asked {
            Ok(NodeResponse::Group(response)) => {
                if let Err(SubmitError::NotLeader { leader }) = response {
                    // Corrects the stale leader hint.
                    let mut leaders = self.leaders.lock();
                    match leader {
                        Some(leader) => leaders.insert(number, leader),
                        None => leaders.remove(&number),
                    };
                }
                // Only that node's replica is closed, not the whole group.
                response.map_err(|error| match error {
                    SubmitError::Closed => SubmitError::NotLeader { leader: None },
                    error => error,
                })
            }
            Ok(_) => Err(SubmitError::Unknown),
            Err(error @ PeerError::Lost { .. }) => {
                tracing::debug!(%error, group = number, "the leader did not respond");
                Err(SubmitError::Unknown)
            }
            Err(error) => {
                tracing::debug!(%error, group = number, "cannot reach the leader");
                Err(SubmitError::NotLeader { leader: None })
            }
        }
    }
}
