//! Autoscaling of workers; see docs/autoscaling.md.

mod eviction;
mod model;
mod stabilizer;

use std::time::Duration;

use anyhow::{anyhow, ensure};

pub(crate) use self::{eviction::evict_workers, stabilizer::Stabilizer};
use crate::{cli::time::time, config::Usage};

pub(crate) const HEADING: &str = "Autoscaling";
/// How often the demand is measured.
pub(crate) const INTERVAL: Duration = Duration::from_secs(2);

#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// Lower bound of the desired number of workers
    #[arg(long, value_name = "N", default_value_t = 2, help_heading = HEADING)]
    min_workers: u32,
    /// Upper bound of the desired number of workers
    #[arg(long, value_name = "N", default_value_t = 20, help_heading = HEADING)]
    max_workers: u32,
    /// Ask for enough workers to fetch the backlog in this time, as far as politeness allows
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "1m", help_heading = HEADING)]
    backlog_target: u64,
    /// Scale down only after fewer workers were enough for this long
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "5m", help_heading = HEADING)]
    stabilization_window: u64,
}

impl Policy {
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let Self { min_workers: min, max_workers: max, .. } = self;
        ensure!(
            min <= max,
            Usage(anyhow!("--min-workers {min} exceeds --max-workers {max}; change one of them"))
        );
        Ok(())
    }

    fn bound(&self, workers: u32) -> u32 {
        workers.max(self.min_workers).min(self.max_workers)
    }
}
