//! The autoscaling flags that `node` and `autoscale` share.

use anyhow::{anyhow, ensure};
use dolomedes_options::Usage;
use dolomedes_server::scaling::Policy;

use super::time::time;

pub(super) const HEADING: &str = "Autoscaling";

#[derive(clap::Args, Clone, Copy, Debug)]
pub(super) struct PolicyArgs {
    /// Lower bound of the desired number of workers
    #[arg(long, value_name = "N", default_value_t = 2, help_heading = HEADING)]
    min_workers: u32,
    /// Upper bound of the desired number of workers
    #[arg(long, value_name = "N", default_value_t = 20, help_heading = HEADING)]
    max_workers: u32,
    /// Target time to fetch the backlog, as far as politeness allows; determines the desired number of workers
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "1m", help_heading = HEADING)]
    backlog_target: u64,
    /// Stabilization window: scale down only after demand has stayed lower for this long
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "5m", help_heading = HEADING)]
    stabilization_window: u64,
}

impl PolicyArgs {
    pub(super) fn policy(self) -> anyhow::Result<Policy> {
        let Self { min_workers, max_workers, backlog_target, stabilization_window } = self;
        ensure!(
            min_workers <= max_workers,
            Usage(anyhow!(
                "--min-workers {min_workers} exceeds --max-workers {max_workers}; change one of them"
            ))
        );
        Ok(Policy { min_workers, max_workers, backlog_target, stabilization_window })
    }
}
