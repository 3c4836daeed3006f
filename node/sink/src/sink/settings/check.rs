//! Checks the remote sinks before a job starts.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use anyhow::{Context as _, anyhow};
use dolomedes_items::RuleVersion;
use futures_util::future::try_join_all;
use tokio::time::timeout;

use super::spec::Spec;
use crate::sink::{
    SinkSettings,
    pipeline::{
        destination::{Claim, Unreachable, WAKE_TIMEOUT, Waking},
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

/// A crawl that runs without a cluster.
pub struct Standalone {
    /// The job name in the records of all such crawls.
    pub job: &'static str,
    /// Its `--name`.
    pub name: Option<String>,
    /// The hosts of its seeds, without `www.`.
    pub hosts: Vec<String>,
    /// The directory of its committed offsets.
    pub offsets: PathBuf,
    /// Whether those are about to be deleted.
    pub is_fresh: bool,
}

/// What the check of a standalone crawl's sinks has found.
#[derive(Default)]
pub struct Checked {
    /// For the user.
    pub warnings: Vec<String>,
    /// By sink, the `_job` of the crawl's rows in tables that other crawls may share.
    pub row_jobs: BTreeMap<String, String>,
}

/// Checks the remote sinks of a standalone crawl, and waits for an idle service to wake. A sink that the last run used may
/// be down: the spool bridges that.
pub async fn check_crawl(settings: SinkSettings<'_>, crawl: &Standalone) -> anyhow::Result<Checked> {
    let specs = &settings.sinks.specs;
    if specs.is_empty() {
        return Ok(Checked::default());
    }
    let used = match Offset::load_all(&crawl.offsets) {
        Err(_) if crawl.is_fresh => Vec::new(),
        loaded => loaded?,
    };
    let earlier = |spec: &Spec| {
        let path = Offset::path(&crawl.offsets, spec);
        used.iter().find(|used| used.state.name == spec.name || used.path == path).map(|used| &used.state)
    };
    let ca = read_ca(settings)?;
    let checks = specs.iter().map(|spec| async {
        let is_resumed = !crawl.is_fresh && used.iter().any(|used| used.state.name == spec.name);
        let idle = if is_resumed { Idle::Accept } else { Idle::Wait };
        match check_one(spec, settings.rules, &ca, idle).await {
            Err(error) if is_resumed && error.is::<Unreachable>() => Ok(false),
            checked => checked.map(|()| true),
        }
    });
    let reached = try_join_all(checks).await?;

    let mut checked = Checked::default();
    for (spec, is_reached) in specs.iter().zip(reached) {
        // The rows that an earlier release has written have the name that all crawls had.
        let own_job = earlier(spec).map(|state| if state.job.is_empty() { crawl.job } else { &state.job });
        let is_settled = !crawl.is_fresh && earlier(spec).is_some_and(|state| !state.job.is_empty());
        if is_settled || !is_reached {
            continue;
        }
        let claim = spec.target.claim(&schemas(spec, settings.rules)?, &ca, crawl, own_job).await;
        let Some(Claim { job, leftover }) = claim.with_context(|| format!("--sink `{}`", spec.name))? else {
            continue;
        };

        if job != crawl.job && own_job.is_none() {
            checked.warnings.push(format!(
                "note: sink {}: another crawl uses these tables, so this one's rows have the _job `{job}`",
                spec.name
            ));
        }
        if let Some(table) = leftover.filter(|_| crawl.is_fresh || own_job.is_none()) {
            checked.warnings.push(format!("warning: sink {}: the table {table} has rows of an earlier run of this crawl, of which this one updates and deletes only those with the keys of its own items; empty it, or choose another `?prefix=`", spec.name));
        }
        checked.row_jobs.insert(spec.name.clone(), job);
    }
    Ok(checked)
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
