//! The validated limits and politeness settings.

use dolomedes_document::url::pattern::UrlPatterns;
use dolomedes_options::{ChangeBy, JobOptions, Keep, PolitenessBy, Switch};
use dolomedes_raft::command::rounds::Schedule;

use super::bounds::{bounded, deadline, positive};
use crate::politeness::RejectionRules;

/// Without `--concurrency`: the requests that a crawl starts with, and the most for one address or proxy.
pub const DEFAULT_CONCURRENCY: u32 = 64;
pub(crate) const MAX_CONCURRENCY: u32 = 4_096;

/// The options that widen or narrow the scope, beyond what is stored with a crawl.
#[derive(Clone, Debug, Default)]
pub struct Reach {
    /// See `--ignore-query`.
    pub ignores_query: bool,
    /// See `--external-links`.
    pub has_external_links: bool,
    /// See `--follow-moved-seeds`.
    pub follows_moved_seeds: bool,
    /// See `--try-sitemap`.
    pub tries_sitemap: bool,
    /// See `--below-path`. It is encoded as in a URL.
    pub below_path: Option<String>,
    /// Set by `check` and `download`.
    pub preset: Option<super::Preset>,
    /// See `check --offline`.
    pub is_offline: bool,
    /// See `check --accept`.
    pub accepted: Vec<std::ops::RangeInclusive<u16>>,
    /// The links of a site that `check` has read from disk. They are requested in place of the seed, which is the site's address.
    pub outside_links: Option<std::sync::Arc<[url::Url]>>,
}

impl Reach {
    fn resolve(options: &JobOptions) -> anyhow::Result<Self> {
        anyhow::ensure!(
            !(options.try_sitemap && options.no_sitemaps),
            "--try-sitemap contradicts --no-sitemaps; remove one"
        );
        let mut below_path = None;
        if let Some(path) = &options.below_path {
            anyhow::ensure!(
                path.starts_with('/') && !path.contains(['?', '#']),
                "--below-path must be a path such as /docs"
            );
            let url = dolomedes_document::url::canonical::parse(
                &format!("http://host{path}"),
                &Default::default(),
            )?;
            below_path = Some(url.path().to_owned());
        }
        Ok(Self {
            ignores_query: options.ignore_query,
            has_external_links: options.external_links,
            follows_moved_seeds: options.follow_moved_seeds,
            tries_sitemap: options.try_sitemap,
            below_path,
            ..Self::default()
        })
    }
}

/// Limits and politeness settings, which may change between runs.
#[derive(Clone, Debug)]
pub struct RunConfig {
    /// Milliseconds between requests to a host.
    pub delay_ms: u64,
    /// Maximum concurrent requests per host.
    pub per_host: u32,
    /// Concurrent requests at the start. That is also the maximum, unless the transport limits the requests per address.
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
    /// Further statuses to retry.
    pub retry_statuses: Vec<u16>,
    /// The patterns of out-of-scope hosts whose assets are fetched.
    pub assets_hosts: Vec<String>,
    /// Whether a crawl with credentials follows logout links.
    pub follow_logout: bool,
    /// The URLs that it requests although they look like actions.
    pub follow_actions: UrlPatterns,
    /// If there are any, all other links count as actions.
    pub safe_links: UrlPatterns,
    /// Further options of the scope.
    pub reach: Reach,
    /// Whether skipped.jsonl is written.
    pub skipped: bool,
    /// The size in bytes at which WARC files rotate.
    pub warc_size: u64,
    /// Whether trap detection is enabled.
    pub traps: bool,
    /// Revisit interval of a URL, in milliseconds.
    pub every_ms: Option<u64>,
    /// The longest interval, if it adapts. `every_ms` is then the shortest.
    pub every_max_ms: Option<u64>,
    /// What makes a page count as changed.
    pub change_by: Option<ChangeBy>,
    /// Whether unchanged items are left out, and gone ones added.
    pub only_changes: bool,
    /// Whether items may vanish in bulk.
    pub accept_gone: bool,
    /// Whether the items of excluded pages are removed.
    pub drop_excluded: bool,
    /// How much history stays.
    pub keep: Option<Keep>,
    /// How long after its download a page is requested conditionally.
    pub max_validator_age_ms: Option<u64>,
    /// What shares the delay and the per-host limit.
    pub politeness_by: PolitenessBy,
    /// The circuit breaker for 403 and 429.
    pub breaker: RejectionRules,
    /// Whether the crawl's WARC files answer all requests; see `--reextract`.
    pub replays: bool,
    /// The run only reads the state, so an interruption of its seeding does not matter.
    pub only_reads: bool,
}

impl RunConfig {
    /// The schedule of `--every`.
    pub fn schedule(&self) -> Option<Schedule> {
        self.every_ms.map(|min_ms| Schedule { min_ms, max_ms: self.every_max_ms.unwrap_or(min_ms) })
    }

    pub(super) fn resolve(options: &JobOptions) -> anyhow::Result<Self> {
        anyhow::ensure!(
            options.retry_status.iter().all(|status| (400..600).contains(status)),
            "--retry-status must be 400 to 599"
        );
        anyhow::ensure!(
            options.assets
                || options.rules.is_some()
                || options.rules_text.is_some()
                || options.assets_host.is_empty(),
            "--assets-host needs --assets, or rules with downloads"
        );
        anyhow::ensure!(
            options.every.is_none() || !matches!(options.keep, Some(Keep::Rounds(_))),
            "--every has no rounds to count; give --keep an age, such as 30d"
        );
        let assets_hosts = options
            .assets_host
            .iter()
            .map(|host| dolomedes_options::host_pattern::normalize_for("--assets-host", host));
        Ok(Self {
            assets_hosts: assets_hosts.collect::<anyhow::Result<_>>()?,
            retry_statuses: options.retry_status.clone(),
            reach: Reach::resolve(options)?,
            skipped: options.skipped,
            follow_logout: options.follow_logout,
            follow_actions: UrlPatterns::new(&options.follow_action)
                .map_err(|error| anyhow::anyhow!("--follow-action needs a regular expression: {error}"))?,
            safe_links: UrlPatterns::new(&options.safe_link)
                .map_err(|error| anyhow::anyhow!("--safe-link needs a regular expression: {error}"))?,
            delay_ms: options.delay.unwrap_or(1_000),
            per_host: bounded("--per-host", options.per_host, 1, MAX_CONCURRENCY)?,
            concurrency: bounded("--concurrency", options.concurrency, DEFAULT_CONCURRENCY, MAX_CONCURRENCY)?,
            max_crawl_delay_ms: options.max_crawl_delay.unwrap_or(60_000),
            max_pages: positive("--max-pages", options.max_pages)?,
            max_bytes: positive("--max-bytes", options.max_bytes)?,
            max_pages_per_host: positive("--max-pages-per-host", options.max_pages_per_host)?,
            max_bytes_per_host: positive("--max-bytes-per-host", options.max_bytes_per_host)?,
            max_attempts: bounded("--max-attempts", options.max_attempts, 5, 100)?,
            retry_delay_ms: options.retry_delay.unwrap_or(2_000),
            warc_size: positive("--warc-size", options.warc_size)?.unwrap_or(1_024).saturating_mul(1 << 20),
            every_ms: options.every.map(|every| every.min_ms),
            every_max_ms: options.every.filter(|it| it.max_ms > it.min_ms).map(|every| every.max_ms),
            change_by: options.change_by,
            only_changes: options.only_changes,
            accept_gone: options.accept_gone,
            drop_excluded: options.drop_excluded,
            keep: options.keep,
            replays: false,
            only_reads: false,
            max_validator_age_ms: if options.full { Some(0) } else { options.max_validator_age },
            traps: options.traps != Some(Switch::Off),
            politeness_by: options.politeness_by.unwrap_or_default(),
            breaker: RejectionRules {
                threshold: options.breaker_threshold.unwrap_or(10),
                cooldown_ms: deadline("--breaker-cooldown", options.breaker_cooldown, 600_000)?
                    .as_millis()
                    .try_into()?,
                probes: options.breaker_probes.unwrap_or(3),
            },
        })
    }
}
