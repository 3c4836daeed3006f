//! Checks the remote sinks before a job starts.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, anyhow};

use super::{SinkConfig, SinkSettings, destination::Unreachable, offset::Offset, spec::Spec, table::Schema};
use crate::items::RuleVersion;

/// Shorter than the deadline of a call to the cluster.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The content of `--ca-file`.
pub(super) fn read_ca(settings: SinkSettings<'_>) -> anyhow::Result<Vec<u8>> {
    let needed = settings.sinks.specs.iter().any(Spec::is_remote);
    let Some(path) = settings.ca_file.filter(|_| needed) else { return Ok(Vec::new()) };
    std::fs::read(path).with_context(|| format!("--ca-file: cannot read `{}`", path.display()))
}

/// Checks the remote sinks of a standalone crawl. A sink that the last run used may be down: the spool bridges that.
/// `offsets` is the directory of that run's committed offsets.
pub async fn check_crawl(settings: SinkSettings<'_>, offsets: Option<&Path>) -> anyhow::Result<()> {
    let resumed = offsets.filter(|_| !settings.sinks.specs.is_empty());
    check(settings.sinks, settings.rules, &read_ca(settings)?, resumed).await
}

/// Checks the remote sinks of a new job.
pub async fn check_job(settings: SinkSettings<'_>, ca: &str) -> anyhow::Result<()> {
    check(settings.sinks, settings.rules, ca.as_bytes(), None).await
}

async fn check(
    sinks: &SinkConfig,
    rules: Option<&str>,
    ca: &[u8],
    resumed: Option<&Path>,
) -> anyhow::Result<()> {
    let used = resumed.map(Offset::load_all).transpose()?.unwrap_or_default();
    for spec in &sinks.specs {
        let checked = tokio::time::timeout(CHECK_TIMEOUT, check_one(spec, rules, ca)).await;
        let silent =
            |_| Err(anyhow!("no answer in {CHECK_TIMEOUT:?}; check the address").context(Unreachable));
        match checked.unwrap_or_else(silent) {
            Err(error)
                if error.is::<Unreachable>() && used.iter().any(|used| used.state.name == spec.name) => {}
            checked => checked.with_context(|| format!("--sink `{}`", spec.name))?,
        }
    }
    Ok(())
}

pub(super) async fn check_one(spec: &Spec, rules: Option<&str>, ca: &[u8]) -> anyhow::Result<()> {
    spec.target.check(&schemas(spec, rules)?, ca).await
}

fn schemas(spec: &Spec, rules: Option<&str>) -> anyhow::Result<Vec<Schema>> {
    let mut schemas = Vec::from_iter(spec.pages.then(Schema::pages));
    if let Some(text) = rules.filter(|_| spec.items) {
        let version = RuleVersion::parse(text.to_owned())?;
        let types = version.rules.item_types();
        schemas.extend(types.iter().map(|(rule, fields)| Schema::items(rule, &version.id, fields)));
    }
    Ok(schemas)
}
