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
pub use dial::may_have_happened;
pub use generated::{ext::v1 as ext, v1};
pub use operations::Operation;
pub use producer::{Producer, ProducerOptions};
pub use put_stream::PutStream;
pub use registry::{Watch, WatchBatch};
pub use session::{Lock, Session};
pub use token::{Token, TokenError, TokenKind};

// The generated code of one package finds the other by this nesting.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated")]
mod generated {
    /// The package `dolomedes.v1`.
    pub mod v1 {
        tonic::include_proto!("dolomedes.v1");
    }

    pub mod ext {
        /// The package `dolomedes.ext.v1`.
        pub mod v1 {
            tonic::include_proto!("dolomedes.ext.v1");
        }
    }
}

/// All proto files of the API with what they import, for reflection.
pub const DESCRIPTORS: &[u8] = tonic::include_file_descriptor_set!("api");
/// The largest reply about jobs. It leaves room for the longest line of results, and for the cursors of the shortest.
pub const MAX_REPLY_BYTES: usize = 64 << 20;

/// Makes one call with a generated client, as in `call!(connection, JobsClient.show_job(request))`.
#[macro_export]
macro_rules! call {
    ($connection:expr, $client:ident.$method:ident($request:expr)) => {{
        let mut client = $client::new($connection).max_decoding_message_size($crate::wire::MAX_REPLY_BYTES);
        let request = $request;
        async move { client.$method(request).await }
    }};
}
