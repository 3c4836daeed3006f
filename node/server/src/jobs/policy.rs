//! The operator's limits on what the jobs on this node may use.

use dolomedes_options::JobOptions;

/// The operator's limits on jobs.
#[derive(Clone, Debug, Default)]
pub struct Policy {}

impl Policy {
    /// Refuses options that jobs may not use.
    pub(crate) fn check(&self, _options: &JobOptions) -> anyhow::Result<()> {
        Ok(())
    }

    /// Called before this node uses the options of `job`: to check its sinks, or to run it.
    pub(crate) fn admit(&self, _job: &str, options: &JobOptions) -> anyhow::Result<()> {
        self.check(options)
    }
}
