//! A cluster node: its Raft groups, routing to other nodes, and the membership controller. The gRPC API is in the
//! `node` crate.
//!
//! A node's number is never reused. A node is identified by the hash of its key, so a repeated join returns the same number.
//! Addresses are in group 0, not in the Raft membership. A node reports its incarnation to group 0, where a repeated number
//! reveals an old disk.

mod address_book;
mod arbiter;
mod clones;
mod controller;
mod cut;
mod directory;
mod discovery;
mod disk;
mod forwarded;
mod groups;
mod heartbeat;
mod idle_keys;
mod links;
mod node;
mod node_config;
mod part;
mod placement;
pub mod plan;
mod polls;
pub mod rebuild;
mod reclaim;
mod rejection;
mod restore;
mod routing;
mod secret;
mod summary;
mod ticker;
mod upgrade;
mod vacancies;
mod view;
mod wire;
pub mod worker;

pub use self::{
    cut::{Cut, GroupCut},
    node::{ClusterError, ClusterNode, ClusterOptions, ClusterStart, FIRST_NODE, META, group_of},
    node_config::NodeConfig,
    rejection::is_removal,
    restore::{NewCluster, Restore},
    secret::SecretStore,
    upgrade::VersionError,
};
