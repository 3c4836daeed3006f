//! One job on one node: its configuration, the crawl loop, and the policies that it applies.
//!
//! Its modules are layers, listed in `tests/tests/suite/layers.rs`. None imports from a higher one.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod config;
pub mod crawl;
mod credentials;
mod frontier;
mod links;
pub mod middleware;
mod model;
pub mod observe;
pub mod politeness;
pub mod post;
pub mod publication;
mod reconcile;
pub use dolomedes_robots as robots;
mod schedule;
mod seal;
pub mod seeds;
pub mod stages;
pub mod status;

pub use reconcile::history::rounds_checkpoint;
