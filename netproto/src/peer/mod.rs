//! Node-to-node transport: opaque requests and ordered streams, on independent lanes to avoid head-of-line blocking.
//!
//! [`PeerClient`] sends, and [`service`] responds behind [`serve`] or another accept loop. [`identity`] generates the
//! certificates for mutual TLS. [`memory`] is a network without sockets. The protocol is
//! `proto/dolomedes/peer/v1/peer.proto`.

mod admission;
mod bounds;
mod client;
mod connection;
mod frame;
mod hello;
pub mod identity;
pub(crate) mod link;
pub mod memory;
pub mod monitor;
pub(crate) mod path;
pub(crate) mod pinned;
mod rate;
mod reconnect;
mod reply;
pub(crate) mod security;
mod server;
mod service;
mod signatures;
mod socket;
pub(crate) mod stall;
mod status;
mod stream;
mod tunnel;
mod version;

/// The messages and the service, as generated.
mod wire {
    #![allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
    tonic::include_proto!("dolomedes.peer.v1");
}

use std::{fmt, future::Future, pin::Pin, time::Duration};

pub use admission::{Gate, Membership, PeerConnection};
pub use bounds::{MAX_CLUSTER_VERSION, MAX_FRAME, MIN_CLUSTER_VERSION};
use bytes::Bytes;
pub use client::{PeerClient, SNAPSHOT_RATE};
pub use hello::Member;
pub use security::{MutualTls, Security, SecurityError};
pub use server::{Duplex, serve, serve_client};
pub use service::{PeerEndpoint, PeerService, ResponseStream, service};
use tokio::sync::mpsc;
pub use version::VersionMismatch;

/// A node's number, which is never reused.
pub type NodeNumber = u64;

/// A boxed future.
pub type Pending<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Requests of one lane never wait for those of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Votes, heartbeats, transfers of leadership, forwarded operations: small and urgent.
    Control,
    /// Snapshot chunks: large, rate-limited and never urgent.
    Snapshot,
}

/// Frames buffered at each end of a stream, per direction, before the sender blocks. The flow-control window holds
/// another 512 KiB.
pub const STREAM_DEPTH: usize = 16;

/// A bidirectional stream on the append lane. Frames arrive whole and in order. The stream ends when `frames` closes,
/// possibly after an error.
///
/// Dropping `sender` flushes and closes that direction. The opener can then still receive, whereas the accepter closes
/// both directions. Dropping `frames` closes both at once. An oversized frame ends the stream with an error.
#[derive(Debug)]
pub struct PeerStream {
    /// Sends to the other end; waits while [`STREAM_DEPTH`] frames wait to go out.
    pub sender: mpsc::Sender<Bytes>,
    /// Frames from the other end.
    pub frames: mpsc::Receiver<Result<Bytes, PeerError>>,
}

/// Why a request to a peer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The request was certainly not handled.
    #[error("node {node} cannot be reached: {detail}")]
    Unreachable {
        /// The peer.
        node: NodeNumber,
        /// The cause.
        detail: String,
    },
    /// The connection broke or the request timed out. It may have been handled.
    #[error("node {node} did not answer: {detail}")]
    Lost {
        /// The peer.
        node: NodeNumber,
        /// The cause.
        detail: String,
    },
    /// The peer has the wrong identity, or rejected this node or its request.
    #[error("node {node} refused the request: {detail}")]
    Refused {
        /// The peer.
        node: NodeNumber,
        /// Its reason.
        detail: String,
    },
}

/// Sends to peers. Tests and the simulator have their own.
pub trait Transport: Send + Sync + fmt::Debug + 'static {
    /// Creates a unary call. Its timeout is `deadline`, plus the time that the network needs.
    fn call(
        &self,
        to: NodeNumber,
        lane: Lane,
        request: Bytes,
        deadline: Duration,
    ) -> Pending<Result<Bytes, PeerError>>;

    /// A control call for a periodic heartbeat, which may wait briefly to share a request with others.
    fn call_batched(
        &self,
        to: NodeNumber,
        request: Bytes,
        deadline: Duration,
    ) -> Pending<Result<Bytes, PeerError>> {
        self.call(to, Lane::Control, request, deadline)
    }

    /// The measured round trip to a node, or zero.
    fn round_trip(&self, _node: NodeNumber) -> Duration {
        Duration::ZERO
    }

    /// Whether the process of `node` has exited, as shown by a refused connection. `false` if unknown.
    fn is_gone(&self, node: NodeNumber) -> Pending<bool>;

    /// Opens a stream; `opening` states its purpose to the other end.
    fn open(&self, to: NodeNumber, opening: Bytes) -> Pending<Result<PeerStream, PeerError>>;
}

/// Handles peer requests, after their sender and checksum have been verified.
pub trait Handler: Send + Sync + 'static {
    /// Answers a request; an error reaches the sender as [`PeerError::Refused`].
    fn call(&self, from: NodeNumber, lane: Lane, request: Bytes) -> Pending<Result<Bytes, String>>;

    /// Accepts a stream that a peer has opened. Must not block.
    fn accept(&self, from: NodeNumber, opening: Bytes, stream: PeerStream) -> Result<(), String>;
}
