//! The validated configuration that [`super::resolve`] produces.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use anyhow::ensure;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use url::Url;

use super::options::{HttpChoice, PolitenessBy};
use crate::{middleware::Chain, politeness::RejectionRules, rules::Content, url::scope::ScopeKind};

/// The resolved configuration of a crawl.
#[derive(Clone, Debug)]
pub struct CrawlConfig {
    /// The directory for the crawl's state.
    pub data_dir: PathBuf,
    /// Delete state and output first.
    pub fresh: bool,
    /// Requeue the URLs that failed in earlier runs.
    pub retry_failed: bool,
    /// Revisit the URLs of a finished crawl.
    pub refresh: bool,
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
    /// Where records go besides the default files.
    pub sinks: crate::sink::SinkConfig,
    /// What to print.
    pub output: OutputConfig,
}

/// The persistent settings of a crawl, which determine its URLs and its output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobSpec {
    /// Start URLs, as parsed.
    pub seeds: Vec<String>,
    /// The scope, relative to the seeds.
    pub scope: ScopeKind,
    /// Include patterns; if there are any, a URL must match one.
    pub include: Vec<String>,
    /// Exclude patterns; a URL must match none.
    pub exclude: Vec<String>,
    /// Maximum link depth from a seed. It is applied as each page is parsed, so it cannot change later.
    #[serde(default)]
    pub max_depth: Option<u32>,
    /// Follow embedded resources, too.
    pub assets: bool,
    /// Read the sitemaps that robots.txt names.
    pub sitemaps: bool,
    /// Keep session and tracking parameters.
    pub keep_tracking: bool,
    /// Sort query parameters.
    pub sort_query: bool,
    /// Disregard robots.txt, meta robots and nofollow.
    pub ignore_robots: bool,
    /// Output directory, absolute.
    pub out: PathBuf,
    /// Write WARC files.
    pub warc: bool,
    /// Key of the fingerprint hash: unpredictable, so that no site can craft URLs that collide with another's.
    #[serde(default)]
    pub hash_seed: u64,
}

impl JobSpec {
    /// Checks that this job can resume with the settings `wanted`. The error names the flags that must not
    /// change.
    pub fn check_resumable(&self, wanted: &JobSpec) -> anyhow::Result<()> {
        let changed = [
            ("--scope", self.scope != wanted.scope),
            ("--include", self.include != wanted.include),
            ("--exclude", self.exclude != wanted.exclude),
            ("--max-depth", self.max_depth != wanted.max_depth),
            ("--assets", self.assets != wanted.assets),
            ("--keep-tracking", self.keep_tracking != wanted.keep_tracking),
            ("--sort-query", self.sort_query != wanted.sort_query),
            ("--ignore-robots", self.ignore_robots != wanted.ignore_robots),
            ("--no-sitemaps", self.sitemaps != wanted.sitemaps),
            ("--warc", self.warc != wanted.warc),
        ];
        let changed: Vec<&str> =
            changed.iter().filter(|(_, differs)| *differs).map(|(flag, _)| *flag).collect();
        ensure!(
            changed.is_empty(),
            "the data directory holds a crawl that was started with a different {}; repeat the original \
             options, pass --fresh to start over, or choose another --data-dir",
            changed.join(", ")
        );
        Ok(())
    }
}

/// Limits and politeness settings, which may change between runs.
#[derive(Clone, Debug)]
pub struct RunConfig {
    /// Milliseconds between requests to a host.
    pub delay_ms: u64,
    /// Maximum concurrent requests per host.
    pub per_host: u32,
    /// Maximum concurrent requests.
    pub concurrency: u32,
    /// Longest Crawl-delay that is obeyed, in milliseconds.
    pub max_crawl_delay_ms: u64,
    /// The job's page budget.
    pub max_pages: Option<u64>,
    /// The job's budget of decoded bytes.
    pub max_bytes: Option<u64>,
    /// Each host's page budget.
    pub max_pages_per_host: Option<u64>,
    /// Each host's budget of decoded bytes.
    pub max_bytes_per_host: Option<u64>,
    /// Failed attempts before a URL is given up.
    pub max_attempts: u32,
    /// Initial retry delay, in milliseconds.
    pub retry_delay_ms: u64,
    /// The size in bytes at which WARC files rotate.
    pub warc_size: u64,
    /// Whether trap detection is enabled.
    pub traps: bool,
    /// Revisit interval of a URL, in milliseconds.
    pub every_ms: Option<u64>,
    /// What shares the delay and the per-host limit.
    pub politeness_by: PolitenessBy,
    /// The circuit breaker for 403 and 429.
    pub breaker: RejectionRules,
}

/// Network settings.
#[derive(Clone, Debug)]
pub struct NetworkConfig {
    /// User-Agent.
    pub user_agent: String,
    /// Private ranges that are allowed.
    pub allow_nets: Vec<IpNet>,
    /// Additional trusted certificates.
    pub ca_file: Option<PathBuf>,
    /// Proxy.
    pub proxy: Option<Url>,
    /// Static host mappings.
    pub resolve: Vec<(String, IpAddr)>,
    /// HTTP versions.
    pub http: HttpChoice,
    /// HTTP/3, TLS profile and client certificate.
    pub transport: dolomedes_netproto::fetch::TransportOptions,
    /// Headers sent with each request.
    pub headers: Vec<(String, String)>,
    /// Hosts besides the seeds' origins that get Authorization and Cookie headers: `host`, `*.domain`, `host:port` or
    /// `scheme://host[:port]`, in lower case and punycode.
    pub credentials_hosts: Vec<String>,
    /// Whether requests for pages carry the trace context.
    pub send_traceparent: bool,
    /// The middleware chain of every request.
    pub middleware: Chain,
    /// DNS lookup timeout.
    pub dns_timeout: Duration,
    /// Connection timeout.
    pub connect_timeout: Duration,
    /// TLS handshake timeout.
    pub tls_timeout: Duration,
    /// Timeout for the response headers.
    pub first_byte_timeout: Duration,
    /// Timeout between two reads of the body.
    pub idle_timeout: Duration,
    /// Timeout for the whole request.
    pub total_timeout: Duration,
    /// Minimum transfer rate of a body, in bytes per second.
    pub min_rate: u64,
    /// Maximum decoded size of a body, in bytes.
    pub max_body: u64,
}

/// What to extract from pages.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ExtractConfig {
    /// The text of valid rules.
    pub rules: Option<String>,
    /// The file to reload them from.
    pub rules_file: Option<PathBuf>,
    /// The content to add to records.
    pub content: Option<Content>,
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
