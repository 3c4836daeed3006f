//! Turns options into a configuration: applies defaults, checks bounds and makes paths absolute. An error
//! names its flag and is reported before anything is modified.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use dolomedes_document::url::{
    AsWritten as _,
    scope::{Scope, ScopeKind},
};
use dolomedes_fetch::AddressLimit;
use dolomedes_items::RuleVersion;
use dolomedes_options::{
    ChangeBy, CrawlOptions, JobOptions, PolitenessBy, document::Validator, file, options::MergeDefaults as _,
    redact,
};
use dolomedes_raft::command::shards::MAX_SHARDS;
use dolomedes_rules::{Content, ContentFormat, RuleSet};
use dolomedes_sink::sink::SinkConfig;
use url::Url;

pub use super::network::network;
use super::{
    CrawlConfig, ExtractConfig, JobSpec, OutputConfig, RenderConfig, RunConfig, bounds::MAX_DEADLINE,
};

/// Longest start URL before canonicalization.
const MAX_SEED_BYTES: usize = 16 << 10;
/// Maximum number of start URLs outside a seed file.
const MAX_SEEDS: usize = 100_000;

/// Finds the entry of an options file that causes an error.
pub const VALIDATOR: Validator = Validator {
    seed: |url| seed(url).map(drop),
    job: |options| job(Vec::new(), options, "/".into(), "/".into()).map(drop),
};

/// Merges the flags with the options file, if any, and resolves the result.
pub fn resolve(flags: CrawlOptions) -> anyhow::Result<CrawlConfig> {
    resolve_with_requests(flags, None)
}

/// The same with an [`ExtractConfig::requests_file`].
pub fn resolve_with_requests(
    flags: CrawlOptions,
    requests_file: Option<PathBuf>,
) -> anyhow::Result<CrawlConfig> {
    let Some(path) = flags.config.clone() else { return crawl(flags, requests_file) };
    let (file, document) = file::load(&path)?;
    crawl(flags.or_else_from(file), requests_file).map_err(|error| document.locate(error, &path, &VALIDATOR))
}

fn crawl(mut options: CrawlOptions, requests_file: Option<PathBuf>) -> anyhow::Result<CrawlConfig> {
    let seeds = if options.urls.is_empty() { Vec::new() } else { seeds(&options.urls)? };
    let out = absolute(options.out.as_deref().unwrap_or(Path::new("dolomedes-out")))?;
    let data_dir = absolute(options.data_dir.as_deref().unwrap_or(Path::new("dolomedes-data")))?;
    ensure!(
        out != data_dir,
        "--out and --data-dir must be different directories; both are `{}`",
        out.display()
    );
    ensure!(!options.job.sign, "--sign uses the keys of a cluster's nodes; pass --signing-key FILE instead");
    for (flag, is_set) in [
        ("copies", options.job.copies.is_some_and(|copies| copies != 1)),
        ("priority", options.job.priority.is_some()),
        ("node-zone", !options.job.node_zone.is_empty()),
        ("node-label", !options.job.node_label.is_empty()),
        ("shards", options.job.shards.is_some_and(|shards| shards != 1)),
        ("schedule", options.job.schedule.is_some()),
        ("seeds-from", options.job.seeds_from.is_some()),
        ("changes-to", options.job.changes_to.is_some()),
        ("expire-after", options.job.expire_after.is_some()),
    ] {
        ensure!(!is_set, "--{flag} needs a cluster; leave it out, or use `dolomedes job submit`");
    }
    ensure!(
        !options.job.full
            || options.refresh
            || options.fresh
            || options.retry_failed
            || options.job.every.is_some(),
        "--full applies to a recrawl; add --refresh"
    );
    for warning in
        dolomedes_sink::sink::apply_variables(&mut options.job.sink, Some(&data_dir.join("sinks")))?
    {
        dolomedes_telemetry::notice!("warning: {warning}");
    }
    let mut config = job(seeds, &options.job, data_dir, out)?;
    config.render.pool = super::browsers(&options.browser)?;
    if options.seeds.is_none() && requests_file.is_none() {
        require_start(&config)?;
    }
    config.extract.requests_file = requests_file;
    Ok(CrawlConfig {
        is_unnamed: options.data_dir.is_none(),
        fresh: options.fresh,
        retry_failed: options.retry_failed,
        refresh: options.refresh,
        seed_file: options.seeds,
        output: OutputConfig { json: options.json, quiet: options.quiet, hosts: options.hosts },
        ..config
    })
}

/// Resolves the options of a job that starts from `seeds`.
pub fn job(
    seeds: Vec<String>,
    options: &JobOptions,
    data_dir: PathBuf,
    out: PathBuf,
) -> anyhow::Result<CrawlConfig> {
    let mut options = options.clone();
    options.expand_extract()?;
    let options = &options;
    if let Some(every) = options.every {
        ensure!(
            every.min_ms >= 1_000 && every.max_ms <= 366 * MAX_DEADLINE,
            "--every must be 1s to 366d, such as 24h or 1h..7d"
        );
    }
    ensure!((1..=5).contains(&options.copies.unwrap_or(1)), "--copies must be 1 to 5");
    dolomedes_options::location::NodeSelector::of(options)?;
    ensure!(options.priority <= Some(9), "--priority must be 0 to 9");
    dolomedes_options::Cron::of(options)?;
    dolomedes_options::cron::expire_after_ms(options)?;
    check_streams(options)?;
    let shards = options.shards.unwrap_or(1);
    ensure!((1..=MAX_SHARDS).contains(&shards), "--shards must be 1 to {MAX_SHARDS}");
    ensure!(
        shards == 1 || options.politeness_by.unwrap_or_default() == PolitenessBy::Host,
        "--shards separates the hosts of a domain or address, so they cannot share a limit; leave out --shards or \
         --politeness-by"
    );
    if options.rules.is_none() && options.rules_text.is_none() {
        ensure!(options.arg.is_empty(), "--arg sets a value in the rules; add --rules");
        ensure!(!options.drop_excluded, "--drop-excluded applies to items; add --rules");
        ensure!(options.changes_to.is_none(), "--changes-to delivers the changes of items; add --rules");
        ensure!(!options.only_changes, "--only-changes selects items; add --rules");
        ensure!(options.change_by != Some(ChangeBy::Items), "--change-by items compares items; add --rules");
    }
    let version = match (&options.rules, &options.rules_text) {
        (Some(path), _) => Some(RuleVersion::load_with(path, &options.arg)?),
        (None, Some(text)) => Some(
            RuleVersion::parse(dolomedes_items::with_args(text, &options.arg)?).context("in --rules-text")?,
        ),
        (None, None) => None,
    };
    let render =
        RenderConfig::resolve(&options.rendering, options.screenshot, version.as_ref().map(|it| &it.rules))?;
    let run = RunConfig::resolve(options)?;
    ensure!(
        shards <= run.concurrency,
        "each shard needs a request of its own; raise --concurrency to {shards}"
    );
    ensure!(
        options.purpose.is_empty() || !options.ignore_robots,
        "--purpose needs the reservations in robots.txt; leave out --ignore-robots"
    );
    let mut network = network(&options.network)?;
    network.purposes.clone_from(&options.purpose);
    // A browser adds the requests for a page's resources.
    network.transport.per_host =
        Some(if render.is_enabled { run.per_host.saturating_mul(4) } else { run.per_host });
    if options.concurrency.is_none() {
        network.transport.address_limit = Some(AddressLimit::new(run.concurrency as usize));
    }
    Ok(CrawlConfig {
        data_dir,
        is_unnamed: false,
        is_in_copy: false,
        fresh: false,
        extract: extraction(options, version),
        sinks: SinkConfig::parse(options)?,
        retry_failed: false,
        refresh: false,
        applies: false,
        seed_file: None,
        notify: super::notify::Target::of(options)?,
        job: JobSpec::new(seeds, options, render.is_enabled, out),
        render,
        run,
        network,
        output: OutputConfig { json: false, quiet: true, hosts: false },
    })
}

fn extraction(options: &JobOptions, version: Option<RuleVersion>) -> ExtractConfig {
    let format = options.content.or(options.main_content.then_some(ContentFormat::Text));
    ExtractConfig {
        requests_file: None,
        rules: version.map(|version| version.text),
        rules_file: options.rules.clone(),
        metadata: options.metadata,
        content: format.map(|format| Content { format, main: options.main_content }),
    }
}

fn check_streams(options: &JobOptions) -> anyhow::Result<()> {
    use dolomedes_raft::command::streams::KEY_BYTES;

    for (flag, key) in [("--seeds-from", &options.seeds_from), ("--changes-to", &options.changes_to)] {
        let Some(key) = key else { continue };
        ensure!(
            (1..=KEY_BYTES).contains(&key.len()) && !key.contains(char::is_control),
            "{flag} must be the key of a stream, of 1 to {KEY_BYTES} bytes without control characters"
        );
        ensure!(!key.contains("://"), "{flag} takes the key of one of the cluster's own streams, not a URL");
        ensure!(
            options.expire_after.is_none(),
            "--expire-after could delete the job while its stream is still in use; leave out {flag} or --expire-after"
        );
    }
    ensure!(
        options.seeds_from.is_none() || options.seeds_from != options.changes_to,
        "--seeds-from and --changes-to must be different streams"
    );
    Ok(())
}

/// Refuses a job that has neither rules with `start` nor a seed that it may request.
pub fn require_start(config: &CrawlConfig) -> anyhow::Result<()> {
    let has_start = |text: &String| RuleSet::parse(text).is_ok_and(|rules| rules.has_start());
    if config.extract.rules.as_ref().is_some_and(has_start) {
        return Ok(());
    }
    let Some(first) = config.job.seeds.first() else { return seeds(&[]).map(drop) };

    let scope = Scope::new(ScopeKind::Any, &[], &[], &config.job.exclude)?;
    let is_excluded = |text: &String| seed(text).is_ok_and(|url| scope.excludes_site(&url));
    ensure!(
        !config.job.seeds.iter().all(is_excluded),
        "--exclude covers the whole site of every seed, such as {}, so nothing would be fetched; narrow the pattern",
        redact::url_and_query(first)
    );
    Ok(())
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
    let url = Url::parse_as_written(&full).with_context(|| format!("`{}` is not a URL", shown()))?;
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

fn absolute(path: &Path) -> anyhow::Result<PathBuf> {
    ensure!(!path.as_os_str().is_empty(), "--out and --data-dir cannot be empty");
    std::path::absolute(path).with_context(|| format!("cannot resolve the path `{}`", path.display()))
}

#[cfg(test)]
mod tests {
    use dolomedes_document::url::ScopeKind;
    use dolomedes_options::NetworkOptions;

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
            (
                with_network(|network| network.proxy = Some("ftp://x".into())),
                "must be an http, https or socks5h URL",
            ),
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
    fn errors_name_the_line_and_key_but_no_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for line in [
            "delay = 'soon'",
            "delay = 1s",
            "dely = 1",
            "concurrency = 0",
            "allow-net = 'x'",
            "seeds = ['http://u:secret@a/']",
            "header = ['Cookie secret']",
            "header = ['Cookie: secret' 1]",
            "header = ['Cookie secret:1']",
            "header = [\"Cookie: secret\\u0000\"]",
            "proxy = 'ftp://u:secret@a'",
            "proxy = 'u:secret@a'",
        ] {
            std::fs::write(&file, format!("\u{feff}# comment\r\nurls = ['a']\r\n{line}\r\n")).unwrap();
            let flags = CrawlOptions { config: Some(file.path().into()), ..Default::default() };
            let error = format!("{:#}", resolve(flags).unwrap_err());
            let key = format!("key `{}`", line.split(' ').next().unwrap());
            assert!(error.contains("line 3") && error.contains(&key) && !error.contains("secret"), "{error}");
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
