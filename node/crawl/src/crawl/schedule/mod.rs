//! Stage 1: decides which hosts to lease and which request may start next. Pure cores.

mod claim_size;
pub(super) mod concurrency;
pub(super) mod host;
pub(super) mod host_state;
pub(super) mod scheduler;
pub(super) mod share;
#[cfg(test)]
mod tests;
pub(super) mod weight;
