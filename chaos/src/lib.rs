//! Fault-injection tests for the promises in `docs/guarantees.md`.
//!
//! The deterministic simulators run one node ([`sim`]) or a [`cluster`] from a seed, with simulated time, disks and websites,
//! and check each [`invariant`]. A [`drill`] injects faults into real processes. The [`history`] checkers verify what clients
//! observed.

pub mod cluster;
mod crawler;
pub mod drill;
pub mod history;
pub mod invariant;
pub mod results;
pub mod shrink;
pub mod sim;
