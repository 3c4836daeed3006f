//! The deterministic state machine of a Raft group, with its commands and their encodings. It has no clock, network or consensus.

pub mod codec;
pub mod command;
pub mod machine;
pub mod version;
