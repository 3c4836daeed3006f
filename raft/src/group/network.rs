//! The transport of a standalone node. If a membership names another node anyway, that node is unreachable and never
//! counts towards a quorum.

use std::time::Duration;

use bytes::Bytes;
use dolomedes_netproto::peer::{Lane, NodeNumber, PeerError, PeerStream, Pending, Transport};

/// Fails every request.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NoPeers;

fn unreachable(node: NodeNumber) -> PeerError {
    PeerError::Unreachable { node, detail: "an embedded group has no peers".to_owned() }
}

impl Transport for NoPeers {
    fn call(
        &self,
        to: NodeNumber,
        _lane: Lane,
        _request: Bytes,
        _deadline: Duration,
    ) -> Pending<Result<Bytes, PeerError>> {
        Box::pin(async move { Err(unreachable(to)) })
    }

    fn is_gone(&self, _node: NodeNumber) -> Pending<bool> {
        Box::pin(async { false })
    }

    fn open(&self, to: NodeNumber, _opening: Bytes) -> Pending<Result<PeerStream, PeerError>> {
        Box::pin(async move { Err(unreachable(to)) })
    }
}
