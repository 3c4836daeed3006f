//! The gRPC services whose Rust types are not released, so that their messages may gain fields and their traits methods.
//!
//! This crate is internal and may change in any release. On the wire, its services only grow, like all others.

pub mod describe;

/// The package `dolomedes.ext.v1`.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod ext {
    tonic::include_proto!("dolomedes.ext.v1");
}

/// All proto files of the API, `dolomedes.v1` included.
pub const DESCRIPTORS: &[u8] = tonic::include_file_descriptor_set!("api");
/// The largest reply about jobs. It leaves room for the longest line of results, and for the cursors of the shortest.
pub const MAX_REPLY_BYTES: usize = 64 << 20;

/// Makes one call with a generated client, as in `call!(connection, JobsClient.show_job(request))`.
#[macro_export]
macro_rules! call {
    ($connection:expr, $client:ident.$method:ident($request:expr)) => {{
        let mut client = $client::new($connection).max_decoding_message_size($crate::MAX_REPLY_BYTES);
        let request = $request;
        async move { client.$method(request).await }
    }};
}
