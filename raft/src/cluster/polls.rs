//! Reads for callers that ask again and again. The local replica answers while it is [fresh](Group::fresh_index), and the leader
//! otherwise. An answer can be a heartbeat old, or older in a minority, so it must not decide an end, a budget or a deletion.

use bytes::Bytes;

use super::{
    forwarded::{ForwardedRequest, ForwardedResponse, empty_claim},
    node::{ClusterNode, META},
};
use crate::{
    command::{Claimed, Command},
    group::{Group, SubmitError},
    machine::read::{Outlook, QueueInfo},
};

impl ClusterNode {
    /// As [`Self::outlooks`], with the index at which they were read. The local replica answers only if it
    /// has reached `at_least`, so a caller that passes the last index never sees an older state.
    pub async fn poll_outlooks(
        &self,
        group: u32,
        prefix: &str,
        at_least: u64,
    ) -> Result<(u64, Vec<Outlook>), SubmitError> {
        match self.poll(group, ForwardedRequest::Outlooks(prefix.to_owned()), at_least).await? {
            ForwardedResponse::Outlooks(index, outlooks) => Ok((index, outlooks)),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// As [`Self::queue`].
    pub async fn poll_queue(
        &self,
        group: u32,
        name: &str,
    ) -> Result<Option<(QueueInfo, Bytes)>, SubmitError> {
        match self.poll(group, ForwardedRequest::Queue(name.to_owned()), 0).await? {
            ForwardedResponse::Queue(found) => Ok(found.map(|found| *found)),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// As [`Self::checkpoint`].
    pub async fn poll_checkpoint(&self, name: &str) -> Result<Option<Bytes>, SubmitError> {
        match self.poll(META, ForwardedRequest::Checkpoint(name.to_owned()), 0).await? {
            ForwardedResponse::Checkpoint(value) => Ok(value),
            _ => Err(SubmitError::Unknown),
        }
    }

    /// The reply to a claim, if the local replica shows that it would get nothing.
    pub async fn poll_claim(&self, group: u32, claim: &Command) -> Option<Claimed> {
        empty_claim(self.fresh_replica(group)?, claim).await
    }

    pub(super) fn fresh_replica(&self, group: u32) -> Option<&Group> {
        self.shared().groups.get(group).filter(|replica| replica.fresh_index().is_some())
    }

    async fn poll(
        &self,
        group: u32,
        read: ForwardedRequest,
        at_least: u64,
    ) -> Result<ForwardedResponse, SubmitError> {
        match self.shared().groups.get(group) {
            Some(replica) if replica.fresh_index() >= Some(at_least) => read.read(replica).await,
            _ => self.shared().ask_leader(group, read).await,
        }
    }
}
