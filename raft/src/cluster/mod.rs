//! A node of a cluster: its groups, the way to other nodes, and the controller that decides who votes. What clients ask
//! of it over gRPC is not known here.

mod controller;
mod cut;
mod disk;
mod idle_keys;
mod node;
pub mod plan;
mod presence;
mod question;
mod reach;
mod reclaim;
mod restore;
mod seat;
mod secret;
mod ticker;
mod upgrade;
mod wire;
pub mod worker;

pub use self::{
    cut::{Cut, GroupCut},
    node::{ClusterError, ClusterNode, ClusterOptions, ClusterStart, FIRST_NODE, META, group_of},
    restore::{NewCluster, Restore},
    seat::{Seat, SeatError},
    secret::SecretKeeper,
    upgrade::VersionError,
};
