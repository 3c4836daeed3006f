//! Tests of the state machine: readable transcripts, a model, determinism, the filter of known fingerprints.

mod coordination;
mod determinism;
pub(crate) mod harness;
mod kv;
mod line;
mod model;
mod ops;
mod pending;
mod pinned;
mod promises;
mod redrive;
mod scenarios;
mod seen;
mod shards;
mod streams;
mod transcripts;
