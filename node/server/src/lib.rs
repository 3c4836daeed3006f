//! A cluster node: its startup, gRPC API, jobs, snapshots, health checks and HTTP endpoint.
//!
//! This crate is internal and may change in any release. Programs use the `dolomedes` crate.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod api;
pub mod health;
pub mod jobs;
pub mod keys;
pub mod observe;
pub mod scaling;
pub mod snapshot;
pub mod startup;
pub mod web;
