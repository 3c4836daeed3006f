//! Raft RPCs over a [`Transport`](dolomedes_netproto::peer::Transport). Votes, heartbeats and leadership transfers are
//! unary calls on the control lane. Entries are pipelined over one stream per group and peer. Snapshot chunks have
//! their own lane.

mod appends;
mod batch;
mod failover;
mod handler;
mod peer;
mod receive;
mod send;
pub mod wire;

pub use self::{appends::Outdated, batch::batch_heartbeats, handler::GroupHandler};
pub(super) use self::{handler::Endpoint, peer::Peers, receive::read_chunk};
