//! The released form of a validated configuration. Do not edit it: new settings belong in `dolomedes_crawl::config`.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use dolomedes_crawl::{
    config::{self as internal, ExtractConfig},
    middleware::Chain,
    politeness::RejectionRules,
};
use dolomedes_document::url::ScopeKind;
use dolomedes_options::{HttpChoice, PolitenessBy};
use dolomedes_sink::sink::SinkConfig;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use url::Url;

use super::{convert, over};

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
    pub sinks: SinkConfig,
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
        let stored: internal::JobSpec = over(self.clone(), super::defaults()?.job);
        stored.check_resumable(&over(wanted.clone(), stored.clone()))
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

convert!(
    CrawlConfig, internal::CrawlConfig,
    data_dir fresh retry_failed refresh seed_file job run network extract sinks output
);

convert!(
    JobSpec, internal::JobSpec,
    seeds scope include exclude max_depth assets sitemaps keep_tracking sort_query ignore_robots out warc
    hash_seed
);

convert!(
    RunConfig, internal::RunConfig,
    delay_ms per_host concurrency max_crawl_delay_ms max_pages max_bytes max_pages_per_host
    max_bytes_per_host max_attempts retry_delay_ms warc_size traps every_ms politeness_by breaker
);

convert!(
    NetworkConfig, internal::NetworkConfig,
    user_agent allow_nets ca_file proxy resolve http transport headers credentials_hosts send_traceparent
    middleware dns_timeout connect_timeout tls_timeout first_byte_timeout idle_timeout total_timeout
    min_rate max_body
);

convert!(
    OutputConfig, internal::OutputConfig,
    json quiet hosts
);
