//! A deterministic state machine (queues, leases, seen set, checkpoints) and its replication with openraft. HTTP, HTML,
//! sinks and the command line belong to other crates.

pub mod cluster;
pub mod embedded;
pub mod group;
pub mod shards;
pub mod stamp;
mod thread_safe;
pub mod timer;
pub mod version;

pub use dolomedes_machine::{codec, command, machine};
