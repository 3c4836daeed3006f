//! The metrics, log events and trace propagation of a cluster node.

mod cluster;
mod events;
mod grpc;
mod message;
mod streams;

pub use self::cluster::observe_node;
pub(crate) use self::{
    grpc::trace_call,
    message::{MessageContext, split_payload},
};
