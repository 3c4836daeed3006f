//! The test kit: local sites with known contents, misbehaving sites, the real `dolomedes` binary as a child process, and
//! output readers that share no code with it. The end-to-end tests are in `tests/suite`.
//!
//! Production code does not use this crate. The tests treat the binary as a black box: they see its command line
//! ([`process`]), its files ([`outcome`], [`warc`]) and its requests ([`site`]).
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a panic in the test kit fails the test")]

pub mod clickhouse;
pub mod cluster;
pub mod failover;
pub mod kill_loop;
pub mod operations;
pub mod outcome;
pub mod port;
pub mod process;
mod say;
pub mod shop;
pub mod site;
pub mod wait;
pub mod warc;

pub use say::say;
