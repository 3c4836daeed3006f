//! What each kind of `--sink` has to implement, and the check of remote sinks before a job starts.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, anyhow};

use super::{
    SinkConfig,
    batch::{Batch, Rejection, Stream},
    clickhouse::{self, ClickHouse},
    csv::Csv,
    offset::Offset,
    parquet::Parquet,
    s3::S3,
    spec::{Spec, Target},
    stdout::Stdout,
    table::Schema,
};
use crate::{config::CrawlConfig, items::RuleVersion};

/// Shorter than the deadline of a call to the cluster.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs on its own thread, so it may block on the disk.
#[tonic::async_trait]
pub(super) trait Destination: Send {
    /// Delivers a batch durably, apart from the lines that it returns. After an error or a crash, the next call has the
    /// same batch. Changes to `offset` are committed together with the batch.
    async fn write(&mut self, batch: &Batch, offset: &mut Offset) -> anyhow::Result<Vec<Rejection>>;
}

/// Does not connect yet. `ca` holds further trusted certificates as PEM, or is empty.
pub(super) fn open(
    spec: &Spec,
    stream: &Stream,
    offset: &Offset,
    ca: &[u8],
) -> anyhow::Result<Box<dyn Destination>> {
    Ok(match &spec.target {
        Target::ClickHouse(server) => Box::new(ClickHouse::new(server, ca, stream.id)),
        Target::S3(bucket) => Box::new(S3::open(bucket)?),
        Target::Parquet => Box::new(Parquet { out: stream.out.clone() }),
        Target::Csv => Box::new(Csv::open(stream, offset)?),
        Target::Stdout => Box::new(Stdout),
    })
}

/// Marks an error as a possible outage, as opposed to a refusal by the server.
#[derive(Debug, thiserror::Error)]
#[error("cannot reach the server")]
pub(super) struct Unreachable;

/// The content of `--ca-file`.
pub(super) fn read_ca(config: &CrawlConfig) -> anyhow::Result<Vec<u8>> {
    let needed = config.sinks.specs.iter().any(Spec::is_remote);
    let Some(path) = config.network.ca_file.as_ref().filter(|_| needed) else { return Ok(Vec::new()) };
    std::fs::read(path).with_context(|| format!("--ca-file: cannot read `{}`", path.display()))
}

/// Checks the remote sinks of a standalone crawl. A sink that the last run used may be down: the spool bridges that.
pub(crate) async fn check_crawl(config: &CrawlConfig) -> anyhow::Result<()> {
    let offsets = config.data_dir.join("sinks");
    let resumed = (!config.fresh && !config.sinks.specs.is_empty()).then_some(offsets.as_path());
    check(&config.sinks, config.extract.rules.as_deref(), &read_ca(config)?, resumed).await
}

/// Checks the remote sinks of a new job.
pub(crate) async fn check_job(config: &CrawlConfig, ca: &str) -> anyhow::Result<()> {
    check(&config.sinks, config.extract.rules.as_deref(), ca.as_bytes(), None).await
}

async fn check(
    sinks: &SinkConfig,
    rules: Option<&str>,
    ca: &[u8],
    resumed: Option<&Path>,
) -> anyhow::Result<()> {
    let used = resumed.map(Offset::load_all).transpose()?.unwrap_or_default();
    for spec in &sinks.specs {
        let checked = tokio::time::timeout(CHECK_TIMEOUT, Box::pin(check_one(spec, rules, ca))).await;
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
    match &spec.target {
        Target::ClickHouse(server) => clickhouse::check(server, ca, &schemas(spec, rules)?).await,
        Target::S3(bucket) => S3::open(bucket)?.check().await,
        Target::Parquet | Target::Csv | Target::Stdout => Ok(()),
    }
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
