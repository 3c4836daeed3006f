//! Calls to the *arbiter*: a service of a higher crate that the leader of group 0 runs in memory, outside the log.

use std::time::Duration;

use bytes::Bytes;

use super::{
    heartbeat,
    node::{ClusterNode, META, Shared},
    wire::{NodeRequest, NodeResponse},
};

const TIMEOUT: Duration = Duration::from_secs(1);

/// Answers the request of a node, or refuses it. It must not block.
pub(super) type Handler = Box<dyn Fn(u64, &[u8]) -> Option<Bytes> + Send + Sync>;

impl ClusterNode {
    /// Sets what answers while this node leads. Only the first call counts.
    pub fn set_arbiter(&self, handler: Handler) {
        let _ = self.shared().arbiter.set(handler);
    }

    /// Makes one attempt. After `None`, the request may or may not have arrived.
    pub async fn ask_arbiter(&self, request: Bytes) -> Option<Bytes> {
        let shared = self.shared();
        let leader = shared.leader(META)?;
        if leader == shared.number {
            return answer(shared, leader, &request);
        }
        match heartbeat::ask_within(shared, leader, NodeRequest::Arbiter(request), TIMEOUT).await {
            Ok(NodeResponse::Arbiter(reply)) => reply,
            _ => None,
        }
    }
}

pub(super) fn answer(shared: &Shared, from: u64, request: &[u8]) -> Option<Bytes> {
    if shared.leader(META) != Some(shared.number) {
        return None;
    }
    shared.arbiter.get()?(from, request)
}
