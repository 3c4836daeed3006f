//! The validated configuration of a crawl. [`resolve`] makes it from options.

mod bounds;
pub mod difference;
mod job;
mod network;
pub mod notify;
mod preset;
mod render;
pub mod resolve;
pub(crate) mod resume;
pub mod retired;
mod run;
pub mod signing;
pub mod transport;

use std::path::PathBuf;

pub use dolomedes_browser::Pool as Browsers;
use dolomedes_rules::Content;
use dolomedes_sink::sink::{SinkConfig, SinkSettings};

pub(crate) use self::run::MAX_CONCURRENCY;
pub use self::{
    job::{History, JobSpec},
    network::{NetworkConfig, USER_AGENT},
    preset::Preset,
    render::{RenderConfig, browsers},
    run::{DEFAULT_CONCURRENCY, Reach, RunConfig},
};

/// The data directory of a crawl with `--name`, inside its output directory.
pub const STATE_DIR: &str = ".dolomedes-state";

/// The resolved configuration of a crawl.
#[derive(Clone, Debug)]
pub struct CrawlConfig {
    /// The directory for the crawl's state.
    pub data_dir: PathBuf,
    /// Whether the user has chosen no data directory, which all such crawls in a working directory then share.
    pub is_unnamed: bool,
    /// Whether the state lies inside the directory of a `download`.
    pub is_in_copy: bool,
    /// Delete state and output first.
    pub fresh: bool,
    /// Requeue the URLs that failed in earlier runs.
    pub retry_failed: bool,
    /// Revisit the URLs of a finished crawl.
    pub refresh: bool,
    /// Remove the seeds, exclusions and sinks that this run lacks.
    pub applies: bool,
    /// A file of further seeds; `-` is standard input.
    pub seed_file: Option<PathBuf>,
    /// What is crawled; stored with the job and compared when it is resumed.
    pub job: JobSpec,
    /// Settings for this run.
    pub run: RunConfig,
    /// Network settings.
    pub network: NetworkConfig,
    /// What to extract from pages.
    pub extract: ExtractConfig,
    /// Which pages to render.
    pub render: RenderConfig,
    /// Where records go besides the default files.
    pub sinks: SinkConfig,
    /// Where each round is reported.
    pub notify: Option<notify::Target>,
    /// What to print.
    pub output: OutputConfig,
}

impl CrawlConfig {
    /// The crawl's `--name`, which is that of the directory that holds both its output and its state.
    pub(crate) fn name(&self) -> Option<&str> {
        self.job.out.file_name()?.to_str().filter(|_| self.data_dir == self.job.out.join(STATE_DIR))
    }

    /// Whether the state lies in a directory that the user may publish, so that its secrets are [sealed](crate::seal).
    pub(crate) fn seals_state(&self) -> bool {
        self.data_dir.starts_with(&self.job.out) || self.is_in_copy
    }

    /// Whether remote sinks get all the output under these rules, so that a node's files are dispensable.
    pub fn is_all_remote(&self, version: Option<&dolomedes_items::RuleVersion>) -> bool {
        let has_downloads = version.is_some_and(|version| version.rules.downloads().next().is_some());
        self.sinks.covers(self.extract.rules.is_some(), self.job.warc)
            && (!has_downloads || self.sinks.covers_files())
            && (!self.render.screenshot || self.sinks.covers_screenshots())
    }

    /// The part that the sinks need.
    pub fn sink_settings(&self) -> SinkSettings<'_> {
        SinkSettings {
            sinks: &self.sinks,
            out: &self.job.out,
            rules: self.extract.rules.as_deref(),
            ca_file: self.network.ca_file.as_deref(),
        }
    }
}

/// What to extract from pages.
#[derive(Clone, Debug, Default)]
pub struct ExtractConfig {
    /// The text of valid rules.
    pub rules: Option<String>,
    /// The file to reload them from.
    pub rules_file: Option<PathBuf>,
    /// Further entries of their `requests`, as JSON Lines.
    pub requests_file: Option<PathBuf>,
    /// The content to add to records.
    pub content: Option<Content>,
    /// Whether to add metadata to records.
    pub metadata: bool,
}

impl ExtractConfig {
    /// Fails unless this process can run the functions that the rules call.
    pub async fn check_handlers(&self) -> anyhow::Result<()> {
        let Some(text) = self.rules.as_ref().filter(|text| text.contains("call")) else { return Ok(()) };
        dolomedes_items::handlers::check(&dolomedes_rules::RuleSet::parse(text)?).await
    }
}

/// What to print.
#[derive(Clone, Copy, Debug)]
pub struct OutputConfig {
    /// A JSON object at the end.
    pub json: bool,
    /// No progress.
    pub quiet: bool,
    /// Per-host state with the progress.
    pub hosts: bool,
}
