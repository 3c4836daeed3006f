//! Turns options into a configuration: applies defaults, checks bounds and makes paths absolute. An error
//! names its flag and is reported before anything is modified.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use url::Url;

pub use super::types::{CrawlConfig, ExtractConfig, JobSpec, NetworkConfig, OutputConfig, RunConfig};
use super::{
    host_pattern,
    options::{CrawlOptions, HttpChoice, JobOptions, MergeDefaults as _, NetworkOptions, Switch},
    redact,
};
use crate::url::scope::ScopeKind;
use crate::{
    items::RuleVersion,
    middleware,
    politeness::RejectionRules,
    rules::{Content, ContentFormat},
};

/// The default User-Agent. Its product token selects the group in robots.txt.
pub const USER_AGENT: &str = concat!("dolomedes/", env!("CARGO_PKG_VERSION"));

/// Longest start URL before canonicalization.
const MAX_SEED_BYTES: usize = 16 << 10;
/// Maximum number of start URLs outside a seed file.
const MAX_SEEDS: usize = 100_000;
const MAX_CONCURRENCY: u32 = 4_096;

/// Merges the flags with the options file, if any, and resolves the result.
pub fn resolve(flags: CrawlOptions) -> anyhow::Result<CrawlConfig> {
    let Some(path) = flags.config.clone() else { return crawl(flags) };
    let (file, document) = super::file::load(&path)?;
    crawl(flags.or_else_from(file)).map_err(|error| document.locate(error, &path))
}

fn crawl(options: CrawlOptions) -> anyhow::Result<CrawlConfig> {
    if options.refresh {
        refuse_budgets("--refresh", &options.job)?;
    }
    let only_file = options.urls.is_empty() && options.seeds.is_some();
    let seeds = if only_file { Vec::new() } else { seeds(&options.urls)? };
    let out = absolute(options.out.as_deref().unwrap_or(Path::new("dolomedes-out")))?;
    let data_dir = absolute(options.data_dir.as_deref().unwrap_or(Path::new("dolomedes-data")))?;
    ensure!(
        out != data_dir,
        "--out and --data-dir must be different directories; both are `{}`",
        out.display()
    );
    Ok(CrawlConfig {
        fresh: options.fresh,
        retry_failed: options.retry_failed,
        refresh: options.refresh,
        seed_file: options.seeds,
        output: OutputConfig { json: options.json, quiet: options.quiet, hosts: options.hosts },
        ..job(seeds, &options.job, data_dir, out)?
    })
}

/// Resolves the options of a job that starts from `seeds`.
pub fn job(
    seeds: Vec<String>,
    options: &JobOptions,
    data_dir: PathBuf,
    out: PathBuf,
) -> anyhow::Result<CrawlConfig> {
    if let Some(every) = options.every {
        ensure!((1_000..=366 * MAX_DEADLINE).contains(&every), "--every must be 1s to 366d, such as 24h");
        refuse_budgets("--every", options)?;
    }
    let options = options.clone();
    Ok(CrawlConfig {
        data_dir,
        fresh: false,
        extract: extraction(&options)?,
        sinks: crate::sink::SinkConfig::parse(&options)?,
        retry_failed: false,
        refresh: false,
        seed_file: None,
        job: JobSpec {
            seeds,
            scope: options.scope.unwrap_or(ScopeKind::Host),
            include: options.include,
            exclude: options.exclude,
            max_depth: options.max_depth,
            assets: options.assets,
            sitemaps: !options.no_sitemaps,
            keep_tracking: options.keep_tracking,
            sort_query: options.sort_query,
            ignore_robots: options.ignore_robots,
            out,
            warc: options.warc,
            hash_seed: 0,
        },
        run: RunConfig {
            delay_ms: options.delay.unwrap_or(1_000),
            per_host: bounded("--per-host", options.per_host, 1, MAX_CONCURRENCY)?,
            concurrency: bounded("--concurrency", options.concurrency, 64, MAX_CONCURRENCY)?,
            max_crawl_delay_ms: options.max_crawl_delay.unwrap_or(60_000),
            max_pages: positive("--max-pages", options.max_pages)?,
            max_bytes: positive("--max-bytes", options.max_bytes)?,
            max_pages_per_host: positive("--max-pages-per-host", options.max_pages_per_host)?,
            max_bytes_per_host: positive("--max-bytes-per-host", options.max_bytes_per_host)?,
            max_attempts: bounded("--max-attempts", options.max_attempts, 5, 100)?,
            retry_delay_ms: options.retry_delay.unwrap_or(2_000),
            warc_size: positive("--warc-size", options.warc_size)?.unwrap_or(1_024).saturating_mul(1 << 20),
            every_ms: options.every,
            traps: options.traps != Some(Switch::Off),
            politeness_by: options.politeness_by.unwrap_or_default(),
            breaker: RejectionRules {
                threshold: options.breaker_threshold.unwrap_or(10),
                cooldown_ms: deadline("--breaker-cooldown", options.breaker_cooldown, 600_000)?
                    .as_millis()
                    .try_into()?,
                probes: options.breaker_probes.unwrap_or(3),
            },
        },
        network: network(&options.network)?,
        output: OutputConfig { json: false, quiet: true, hosts: false },
    })
}

/// Budgets count every visit since the job started, so they would end a recrawl in the middle of a round.
fn refuse_budgets(flag: &str, options: &JobOptions) -> anyhow::Result<()> {
    let budgets =
        [options.max_pages, options.max_bytes, options.max_pages_per_host, options.max_bytes_per_host];
    ensure!(
        budgets == [None; 4],
        "{flag} cannot be combined with a page or byte budget; limit the crawl with --max-depth, --include or --scope"
    );
    Ok(())
}

fn extraction(options: &JobOptions) -> anyhow::Result<ExtractConfig> {
    let version = match (&options.rules, &options.rules_text) {
        (Some(path), _) => Some(RuleVersion::load(path)?),
        (None, text) => text.clone().map(RuleVersion::parse).transpose().context("in --rules-text")?,
    };
    let format = options.content.or(options.main_content.then_some(ContentFormat::Text));
    Ok(ExtractConfig {
        rules: version.map(|version| version.text),
        rules_file: options.rules.clone(),
        content: format.map(|format| Content { format, main: options.main_content }),
    })
}

/// Parses the start URLs of a crawl.
pub fn seeds(urls: &[String]) -> anyhow::Result<Vec<String>> {
    ensure!(
        !urls.is_empty(),
        "no start URL; give one or more, e.g. `dolomedes crawl https://example.com/`, or --seeds FILE"
    );
    ensure!(
        urls.len() <= MAX_SEEDS,
        "too many start URLs ({}); pass more than {MAX_SEEDS} with --seeds FILE",
        urls.len()
    );
    urls.iter().map(|text| Ok(seed(text)?.into())).collect()
}

/// Parses a start URL. The scheme defaults to https.
pub fn seed(text: &str) -> anyhow::Result<Url> {
    let trimmed = text.trim();
    let shown = || redact::excerpt(text);
    let has_scheme = trimmed.split_once("://").is_some_and(|(scheme, _)| !scheme.contains(['/', '?', '#']));
    let full = if has_scheme { trimmed.to_owned() } else { format!("https://{trimmed}") };
    let url = Url::parse(&full).with_context(|| format!("`{}` is not a URL", shown()))?;
    ensure!(
        matches!(url.scheme(), "http" | "https"),
        "`{}` has scheme `{}`; only http and https can be crawled",
        shown(),
        url.scheme()
    );
    ensure!(url.host_str().is_some_and(|host| !host.is_empty()), "`{}` has no host name", shown());
    ensure!(url.as_str().len() <= MAX_SEED_BYTES, "`{}` is over the length limit for URLs", shown());
    Ok(url)
}

/// Resolves the network options.
pub fn network(options: &NetworkOptions) -> anyhow::Result<NetworkConfig> {
    let user_agent = options.user_agent.clone().unwrap_or_else(|| USER_AGENT.to_owned());
    ensure!(
        !user_agent.is_empty() && user_agent.bytes().all(|byte| (0x20..0x7f).contains(&byte)),
        "--user-agent must be printable ASCII"
    );
    let mut headers = Vec::new();
    // A malformed header is identified by its position, because any part of it may be a credential.
    for (line, number) in options.header.iter().zip(1..) {
        let Some((name, value)) = line.split_once(':') else {
            bail!("--header number {number} is not of the form `Name: value`");
        };
        http::HeaderName::try_from(name.trim())
            .with_context(|| format!("--header number {number} has no header name before its colon"))?;
        http::HeaderValue::try_from(value.trim())
            .with_context(|| format!("--header `{name}`: the value contains a control character"))?;
        headers.push((name.trim().to_owned(), value.trim().to_owned()));
    }
    let proxy = match &options.proxy {
        None => None,
        Some(text) => {
            let shown = redact::excerpt(text);
            let url = Url::parse(text).with_context(|| format!("--proxy `{shown}` is not a URL"))?;
            ensure!(
                matches!(url.scheme(), "http" | "https" | "socks5h"),
                "--proxy `{shown}`: the scheme must be http, https or socks5h (names are resolved by the proxy)"
            );
            Some(url)
        }
    };
    if let Some(path) = &options.ca_file {
        std::fs::metadata(path).with_context(|| format!("--ca-file: cannot read `{}`", path.display()))?;
    }
    Ok(NetworkConfig {
        user_agent,
        allow_nets: options.allow_net.clone(),
        ca_file: options.ca_file.clone(),
        proxy,
        resolve: options.resolve.iter().map(|name| (name.pattern.clone(), name.address)).collect(),
        http: options.http.unwrap_or(HttpChoice::Auto),
        transport: super::transport::resolve(options)?,
        headers,
        credentials_hosts: options
            .credentials_host
            .iter()
            .map(|host| host_pattern::normalize(host))
            .collect::<anyhow::Result<_>>()?,
        middleware: middleware::spec::build(&options.middleware)?,
        send_traceparent: options.send_traceparent,
        dns_timeout: deadline("--dns-timeout", options.dns_timeout, 5_000)?,
        connect_timeout: deadline("--connect-timeout", options.connect_timeout, 10_000)?,
        tls_timeout: deadline("--tls-timeout", options.tls_timeout, 10_000)?,
        first_byte_timeout: deadline("--first-byte-timeout", options.first_byte_timeout, 20_000)?,
        idle_timeout: deadline("--idle-timeout", options.idle_timeout, 20_000)?,
        total_timeout: deadline("--total-timeout", options.total_timeout, 120_000)?,
        min_rate: options.min_rate.unwrap_or(64),
        max_body: positive("--max-body", options.max_body)?.unwrap_or(16 << 20),
    })
}

/// Longest deadline that can be set, in milliseconds: a day.
const MAX_DEADLINE: u64 = 86_400_000;

fn deadline(flag: &str, value: Option<u64>, default: u64) -> anyhow::Result<Duration> {
    let value = value.unwrap_or(default);
    ensure!((1..=MAX_DEADLINE).contains(&value), "{flag} must be 1 to {MAX_DEADLINE} ms, not {value}");
    Ok(Duration::from_millis(value))
}

fn positive(flag: &str, value: Option<u64>) -> anyhow::Result<Option<u64>> {
    ensure!(value != Some(0), "{flag} must be at least 1");
    Ok(value)
}

fn bounded(flag: &str, value: Option<u32>, default: u32, most: u32) -> anyhow::Result<u32> {
    let value = value.unwrap_or(default);
    ensure!((1..=most).contains(&value), "{flag} must be 1 to {most}, not {value}");
    Ok(value)
}

fn absolute(path: &Path) -> anyhow::Result<PathBuf> {
    ensure!(!path.as_os_str().is_empty(), "--out and --data-dir cannot be empty");
    std::path::absolute(path).with_context(|| format!("cannot resolve the path `{}`", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_urls(urls: &[&str]) -> CrawlOptions {
        CrawlOptions { urls: urls.iter().map(|&url| url.to_owned()).collect(), ..Default::default() }
    }

    fn with_job(change: impl FnOnce(&mut JobOptions)) -> CrawlOptions {
        let mut options = with_urls(&["a"]);
        change(&mut options.job);
        options
    }

    fn with_network(change: impl FnOnce(&mut NetworkOptions)) -> CrawlOptions {
        with_job(|job| change(&mut job.network))
    }

    #[test]
    fn seeds_are_urls_a_person_may_type() {
        for (typed, meant) in [
            ("http://a.test", "http://a.test/"),
            ("a.test/x", "https://a.test/x"),
            ("localhost:8080/x", "https://localhost:8080/x"),
            (" http://BÜCHER.example/ ", "http://xn--bcher-kva.example/"),
            ("http://[::1]:80/", "http://[::1]/"),
        ] {
            assert_eq!(resolve(with_urls(&[typed])).unwrap().job.seeds, [meant], "{typed}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        let cases: Vec<(CrawlOptions, &str)> = vec![
            (with_urls(&[]), "no start URL"),
            (with_urls(&["ftp://a/"]), "scheme `ftp`"),
            (with_urls(&["http://"]), "is not a URL"),
            (with_urls(&["http://a:99999/"]), "is not a URL"),
            (with_urls(&["http://[bad/"]), "is not a URL"),
            (with_urls(&["javascript:alert(1)"]), "is not a URL"),
            (with_job(|job| job.concurrency = Some(0)), "--concurrency must be 1 to 4096"),
            (with_job(|job| job.max_pages = Some(0)), "--max-pages must be at least 1"),
            (with_network(|network| network.header = vec!["x".into()]), "not of the form"),
            (with_network(|network| network.header = vec!["a b: x".into()]), "no header name"),
            (with_network(|network| network.proxy = Some("ftp://x".into())), "the scheme must be"),
            (with_network(|network| network.ca_file = Some("/nonexistent".into())), "--ca-file"),
            (with_network(|network| network.total_timeout = Some(0)), "--total-timeout"),
            (
                CrawlOptions { out: Some("x".into()), data_dir: Some("x".into()), ..with_urls(&["a"]) },
                "different directories",
            ),
        ];
        for (options, expected) in cases {
            let message = format!("{:#}", resolve(options).unwrap_err());
            assert!(message.contains(expected), "{expected}: {message}");
        }
    }

    #[test]
    fn a_resumed_job_may_change_politeness_but_not_scope() {
        let one = resolve(with_urls(&["http://a/"])).unwrap().job;
        let mut other = one.clone();
        other.seeds.push("http://b/".into());
        one.check_resumable(&other).unwrap();
        other.scope = ScopeKind::Any;
        other.warc = true;
        let message = one.check_resumable(&other).unwrap_err().to_string();
        assert!(message.contains("--scope, --warc"), "{message}");
    }
}
