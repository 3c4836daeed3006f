//! One job on one node: its configuration, the crawl loop, and the policies that it applies.
//!
//! This crate is internal and may change in any release. Programs use the `dolomedes` crate.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod compat;
pub mod config;
pub mod crawl;
pub mod middleware;
pub mod observe;
pub mod politeness;
pub mod robots;
pub mod seeds;
