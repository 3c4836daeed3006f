//! Decides which hosts to lease and which request may start next. Pure cores.

mod claim_size;
pub(crate) mod concurrency;
pub(crate) mod dead_hosts;
mod demand;
pub(crate) mod doubts;
mod due;
pub(crate) mod host;
pub(crate) mod host_state;
pub(crate) mod outside;
pub(crate) mod scheduler;
pub(crate) mod share;
#[cfg(test)]
mod tests;
pub(crate) mod weight;
