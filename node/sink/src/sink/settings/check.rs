//! Checks the remote sinks before a job starts.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, anyhow};
use dolomedes_items::RuleVersion;
use futures_util::future::try_join_all;
use tokio::time::timeout;

use super::spec::Spec;
use crate::sink::{
    SinkSettings,
    pipeline::{
        destination::{Unreachable, WAKE_TIMEOUT, Waking},
        offset::Offset,
    },
    table::Schema,
};

/// Shorter than the deadline of a call to the cluster.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The content of `--ca-file`.
pub(crate) fn read_ca(settings: SinkSettings<'_>) -> anyhow::Result<Vec<u8>> {
    let needed = settings.sinks.specs.iter().any(Spec::is_remote);
    let Some(path) = settings.ca_file.filter(|_| needed) else { return Ok(Vec::new()) };
    std::fs::read(path).with_context(|| format!("--ca-file: cannot read `{}`", path.display()))
}

/// Checks the remote sinks of a standalone crawl, and waits for an idle service to wake. A sink that the last run used may
/// be down: the spool bridges that. `offsets` is the directory of that run's committed offsets. Returns warnings.
pub async fn check_crawl(
    settings: SinkSettings<'_>,
    offsets: Option<&Path>,
    job: &str,
) -> anyhow::Result<Vec<String>> {
    let resumed = offsets.filter(|_| !settings.sinks.specs.is_empty());
    let (used, ca) = (resumed.map(Offset::load_all).transpose()?.unwrap_or_default(), read_ca(settings)?);
    let checks = settings.sinks.specs.iter().map(|spec| async {
        let was_used = used.iter().any(|used| used.state.name == spec.name);
        let idle = if was_used { Idle::Accept } else { Idle::Wait };
        match check_one(spec, settings.rules, &ca, idle).await {
            Err(error) if was_used && error.is::<Unreachable>() => Ok(()),
            checked => checked,
        }
    });
    try_join_all(checks).await?;
    let mut warnings = Vec::new();
    for spec in settings.sinks.specs.iter().filter(|spec| used.is_empty() && spec.is_remote()) {
        if let Some(table) = spec.target.leftover(&schemas(spec, settings.rules)?, &ca, job).await? {
            warnings.push(format!("warning: sink {}: the table {table} has rows of another crawl, of which this one updates and deletes those with the keys of its own items; empty it, or choose another `?prefix=`", spec.name));
        }
    }
    Ok(warnings)
}

/// Checks the remote sinks of a job within ten seconds. A service that is still waking by then passes.
pub async fn check_job(settings: SinkSettings<'_>, ca: &str) -> anyhow::Result<()> {
    let check = |spec| check_one(spec, settings.rules, ca.as_bytes(), Idle::Accept);
    try_join_all(settings.sinks.specs.iter().map(check)).await.map(drop)
}

/// What a check does about a service that is waking.
#[derive(Clone, Copy)]
pub(crate) enum Idle {
    Wait,
    /// Leaves the waiting, and the report of any other mistake, to delivery.
    Accept,
}

pub(crate) async fn check_one(spec: &Spec, rules: Option<&str>, ca: &[u8], idle: Idle) -> anyhow::Result<()> {
    let checked = async {
        let (schemas, waking) = (schemas(spec, rules)?, Waking::default());
        let mut checking = spec.target.check(&schemas, ca, &waking);
        let silent = |limit| Err(anyhow!("no answer in {limit:?}; check the address").context(Unreachable));
        match (timeout(CHECK_TIMEOUT, &mut checking).await, idle) {
            (Ok(checked), _) => checked,
            _ if !waking.get() => silent(CHECK_TIMEOUT),
            (_, Idle::Wait) => {
                tracing::warn!(
                    sink = spec.name,
                    "the service seems to be waking; waiting up to {WAKE_TIMEOUT:?}"
                );
                timeout(WAKE_TIMEOUT + CHECK_TIMEOUT, checking).await.unwrap_or_else(|_| silent(WAKE_TIMEOUT))
            }
            (_, Idle::Accept) => {
                tracing::warn!(
                    sink = spec.name,
                    "the service is still waking; its login and tables are not checked yet"
                );
                Ok(())
            }
        }
    };
    checked.await.with_context(|| format!("--sink `{}`", spec.name))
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
