//! A cluster node: its startup, gRPC API, jobs, snapshots and health checks.
//!
//! Its modules are layers, listed in `tests/tests/suite/layers.rs`. None imports from a higher one.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod api;
pub mod health;
pub mod jobs;
pub mod keys;
pub mod observe;
pub mod results;
pub mod rpc;
pub mod scaling;
pub mod service;
pub mod snapshot;
pub mod startup;
pub mod supervisor;
mod timetable;
