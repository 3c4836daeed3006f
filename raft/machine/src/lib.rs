//! The deterministic state machine of a Raft group, with its commands and their encodings. It has no clock, network or consensus.
//!
//! This crate is internal. Programs use its modules through `dolomedes_raft`.

pub mod codec;
pub mod command;
pub mod machine;
pub mod version;
