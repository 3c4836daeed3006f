//! Autoscaling of workers; see docs/cluster.md.

mod eviction;
mod model;
mod stabilizer;

use std::time::Duration;

pub use self::{eviction::evict_workers, stabilizer::Stabilizer};

/// How often the demand is measured.
pub const INTERVAL: Duration = Duration::from_secs(2);

/// The limits and targets of autoscaling.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// The lowest number of workers to ask for.
    pub min_workers: u32,
    /// The highest number of workers to ask for.
    pub max_workers: u32,
    /// Time in which the backlog should be fetched, in milliseconds.
    pub backlog_target: u64,
    /// The stabilization window: how long demand must stay lower before scaling down, in milliseconds.
    pub stabilization_window: u64,
}

impl Policy {
    fn bound(&self, workers: u32) -> u32 {
        workers.max(self.min_workers).min(self.max_workers)
    }
}
