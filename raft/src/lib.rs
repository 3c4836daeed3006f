//! A deterministic state machine (queues, leases, seen set, checkpoints) and its replication with openraft. HTTP, HTML,
//! sinks and the command line belong to other crates.

pub mod cluster;
pub mod codec;
pub mod command;
mod compat;
pub mod embedded;
pub mod group;
pub mod machine;
#[doc(hidden)]
pub mod shards;
pub mod stamp;
pub mod timer;
pub mod version;
