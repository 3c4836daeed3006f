//! Durable storage for Dolomedes: ordered keys, atomic batches, the Raft log's bytes, snapshots and the spool. It does
//! not depend on openraft, gRPC, URLs or wall clocks.

pub mod codec;
pub mod conformance;
pub mod directory;
pub mod engine;
mod error;
pub mod file;
pub mod layout;
pub mod log;
pub mod memory;
pub mod private;
pub mod rocks;
pub mod spool;
pub mod watermark;

pub use error::{Error, Result};
