//! The public gRPC API: generated types and services in [`v1`] (documented in `netproto/proto`), and a [`Client`] with
//! failover and retries.

mod access;
mod authority;
mod client;
mod cluster;
mod deliveries;
pub(crate) mod dial;
mod jobs;
mod liveness;
mod members;
mod operations;
mod placement;
mod producer;
mod put_stream;
mod queues;
mod registry;
mod scaling;
mod session;
mod snapshots;
mod token;

pub use access::{Access, CALLING_NODE, Credentials, NodeAccess};
pub use client::{Client, ClientError, ClientOptions, Connection, LEADER};
pub use deliveries::{Deliveries, DeliveryOptions};
pub use dial::{may_have_happened, node_channel};
pub use operations::Operation;
pub use producer::{Producer, ProducerOptions};
pub use put_stream::PutStream;
pub use registry::{Watch, WatchBatch};
pub use session::{Lock, Session};
pub use token::{Token, TokenError, TokenKind};

/// `dolomedes.v1`, as generated from the proto files.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated")]
pub mod v1 {
    tonic::include_proto!("dolomedes.v1");
}

/// All proto files of the API with what they import, for reflection.
pub const DESCRIPTORS: &[u8] = tonic::include_file_descriptor_set!("dolomedes_v1");
