//! The flags of `crawl`, which are also the keys of the options file. This module only parses values;
//! the crawl crate's `config` validates them and applies defaults.
//!
//! The brackets after a job option make its [`Declaration`]: `since N`, then `update N` if `job update` can change it, then
//! `serve` if the HTTP API takes it from the operator. A text after either replaces the help there.

use std::{net::IpAddr, path::PathBuf};

use clap::{Args, ValueEnum, builder::PossibleValuesParser};
use dolomedes_document::{url::scope::ScopeKind, usage::Purpose};
use dolomedes_rules::{ContentFormat, Extract, RenderMode};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{ChangeBy, Every, declaration::Declaration, units};

/// The HTTP versions to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub enum HttpChoice {
    /// The newest version that the server offers.
    #[value(name = "auto")]
    #[serde(rename = "auto")]
    Auto,
    /// HTTP/1.1 only.
    #[value(name = "1")]
    #[serde(rename = "1")]
    Http1,
    /// HTTP/2 only, also without TLS (prior knowledge).
    #[value(name = "2")]
    #[serde(rename = "2")]
    Http2,
    /// HTTP/3 only, for https URLs.
    #[value(name = "3")]
    #[serde(rename = "3")]
    Http3,
    /// HTTP/2 where TLS negotiates it, else HTTP/1.1.
    #[value(name = "tcp")]
    #[serde(rename = "tcp")]
    Tcp,
}

/// What shares one politeness budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PolitenessBy {
    /// Each host has its own limits.
    #[default]
    Host,
    /// All hosts of a registered domain share the limits.
    Domain,
    /// All hosts at one IP address share the limits.
    Ip,
}

/// The rounds that `--notify` reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NotifyOn {
    /// Every round.
    #[default]
    All,
    /// Those with a new, changed or gone item or page.
    Changes,
    /// Those that are incomplete.
    Incomplete,
    /// Those with changes, and those that are incomplete.
    Both,
}

/// An option that is `on` or `off`. Files may also use a boolean.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", try_from = "serde_json::Value")]
pub enum Switch {
    /// Enabled.
    On,
    /// Disabled.
    Off,
}

impl TryFrom<serde_json::Value> for Switch {
    type Error = &'static str;

    fn try_from(value: serde_json::Value) -> Result<Self, Self::Error> {
        match (value.as_bool(), value.as_str()) {
            (Some(true), _) | (_, Some("on")) => Ok(Self::On),
            (Some(false), _) | (_, Some("off")) => Ok(Self::Off),
            _ => Err("expected `on` or `off`"),
        }
    }
}

/// A static host mapping `NAME=ADDR`, where NAME may start with `*.`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct StaticName {
    /// The name or pattern.
    pub pattern: String,
    /// Its address.
    pub address: IpAddr,
}

impl std::str::FromStr for StaticName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (pattern, address) =
            text.split_once('=').ok_or_else(|| format!("`{text}` is not of the form NAME=ADDRESS"))?;
        let address = address.parse().map_err(|_| format!("`{address}` is not an IP address"))?;
        if pattern.is_empty() {
            return Err(format!("`{text}` has no host name"));
        }
        Ok(Self { pattern: pattern.to_ascii_lowercase(), address })
    }
}

impl TryFrom<String> for StaticName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<StaticName> for String {
    fn from(name: StaticName) -> Self {
        format!("{}={}", name.pattern, name.address)
    }
}

/// Leaves parsing for later, because clap would quote a malformed value, secrets included.
pub fn yaml_text(text: &str) -> Result<serde_json::Value, std::convert::Infallible> {
    Ok(text.into())
}

fn is_unset<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

macro_rules! options {
    ($(#[$about:meta])* $group:ident { $($(#[$attr:meta])* $name:ident: $type:ty
        $([since $since:literal $(, update $update:literal $($update_help:literal)?)? $(; serve $serve_help:literal)?])?,
    )* }) => {
        $(#[$about])*
        #[derive(Args, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case", default)]
        pub struct $group {
            // An older node can read a job as long as the options that it does not know are unset.
            $($(#[$attr])* #[serde(skip_serializing_if = "is_unset")] pub $name: $type,)*
        }

        impl $group {
            /// The fields that travel with a job.
            pub const DECLARATIONS: &[Declaration] = &[$($(Declaration {
                field: stringify!($name),
                since: $since,
                updatable_since: [$($update)?].first().copied(),
                update_help: [$($($update_help)?)?].first().copied(),
                serve_help: [$($serve_help)?].first().copied(),
            },)?)*];
        }

        impl MergeDefaults for $group {
            fn or_else_from(self, other: Self) -> Self {
                Self { $($name: self.$name.or_else_from(other.$name),)* }
            }
        }
    };
}

/// Fills unset options from another source. A list or switch that is set replaces the other value.
pub trait MergeDefaults {
    /// This value, or `other` where this one is missing.
    fn or_else_from(self, other: Self) -> Self;
}

impl<T> MergeDefaults for Option<T> {
    fn or_else_from(self, other: Self) -> Self {
        self.or(other)
    }
}

impl<T> MergeDefaults for Vec<T> {
    fn or_else_from(self, other: Self) -> Self {
        if self.is_empty() { other } else { self }
    }
}

impl MergeDefaults for bool {
    fn or_else_from(self, other: Self) -> Self {
        self || other
    }
}

options! {
    /// Unresolved network options.
    NetworkOptions {
    /// User-Agent header; its first word, up to a `/`, selects the robots.txt rules
    #[arg(long, value_name = "TEXT", help_heading = "Politeness")]
    user_agent: Option<String> [since 1, update 6;
            serve "The User-Agent header of the API's requests"],
    /// Allow a private or reserved address range, such as 127.0.0.0/8 (repeatable)
    #[arg(long, value_name = "CIDR", help_heading = "Network")]
    allow_net: Vec<IpNet> [since 1, update 3
            "Replace the allowed private or reserved address ranges (repeatable)";
            serve "Let the HTTP API fetch from a private or reserved address range, such as 127.0.0.0/8 (repeatable)"],
    /// Also trust the certificates in this PEM file
    #[arg(long, value_name = "PEM", help_heading = "Network")]
    ca_file: Option<PathBuf> [since 1;
            serve "Let the API also trust the certificates in this PEM file"],
    /// Fetch through this proxy (http, https or socks5h URL, HOST:PORT:USER:PASSWORD, or `env` for $HTTPS_PROXY)
    #[arg(long, value_name = "URL", value_parser = crate::proxy::argument, help_heading = "Network")]
    proxy: Option<String> [since 1, update 3;
            serve "Let the API fetch through this proxy, written as for `crawl`"],
    /// Resolve a host name or `*.` pattern to a fixed address (repeatable)
    #[arg(long, value_name = "NAME=ADDR", help_heading = "Network")]
    resolve: Vec<StaticName> [since 1;
            serve "Let the API resolve a host name or `*.` pattern to a fixed address (repeatable)"],
    /// HTTP version [default: auto]
    #[arg(long, value_name = "VERSION", help_heading = "Network")]
    http: Option<HttpChoice> [since 1],
    /// Send requests as 0-RTT data when resuming an HTTP/3 session; they can be replayed
    #[arg(long, help_heading = "Network")]
    early_data: bool [since 2],
    /// TLS versions, cipher suites, groups and ALPN: default, modern, aes128, nist or legacy
    #[arg(long, value_name = "NAME", help_heading = "Network")]
    tls_profile: Option<String> [since 2],
    /// Present the certificate in this PEM file to servers that ask for one
    #[arg(long, value_name = "FILE", allow_hyphen_values = true, help_heading = "Network")]
    client_cert: Option<PathBuf> [since 2],
    /// The private key of --client-cert, if it is in a separate PEM file
    #[arg(long, value_name = "FILE", allow_hyphen_values = true, help_heading = "Network")]
    client_key: Option<PathBuf> [since 2],
    /// The PEM text of a client certificate and key, for job files and the API; used if --client-cert is not given
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, help_heading = "Network")]
    client_pem: Option<super::SecretPem> [since 2],
    /// Sign requests by Web Bot Auth, with a file from `dolomedes key create`; for a job, use --sign
    #[arg(long, value_name = "FILE", help_heading = "Network")]
    signing_key: Option<PathBuf> [since 5],
    /// Add a request header (repeatable); credentials, such as Authorization, Cookie or X-Api-Key, go only to the seeds' origins and --credentials-host
    #[arg(long, value_name = "NAME: VALUE", help_heading = "Network")]
    header: Vec<String> [since 1, update 3
            "Add a request header, or replace the one with this name (repeatable)"],
    /// Also send credential headers to this host, *.domain, host:port or origin (repeatable)
    #[arg(long, value_name = "HOST", help_heading = "Network")]
    credentials_host: Vec<String> [since 2],
    /// Send a W3C traceparent header to crawled sites
    #[arg(long, help_heading = "Network")]
    send_traceparent: bool [since 2],
    /// Add a middleware step, such as '{hosts: example.com, random-delay: 2s}' (repeatable); other keys: headers,
    /// user-agents, referer, basic-auth, bearer-token, login, cookies-file, pin-cookies, cookies, encoding, adaptive-delay, proxies, mirrors.
    /// To log in with a form: '{hosts: example.com, login: {url: /login, fields: {user: ann}, password-env: PASSWORD, success: {css: a.logout}}}'
    #[arg(long, value_name = "YAML", value_parser = yaml_text, help_heading = "Network")]
    middleware: Vec<serde_json::Value> [since 2, update 3
            "Replace all middleware steps, such as a proxy pool or a bearer token (repeatable)"],

    /// DNS lookup timeout [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = units::millis, help_heading = "Timeouts and limits")]
    #[serde(deserialize_with = "units::de::millis")]
    dns_timeout: Option<u64> [since 1],
    /// Connection timeout [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = units::millis, help_heading = "Timeouts and limits")]
    #[serde(deserialize_with = "units::de::millis")]
    connect_timeout: Option<u64> [since 1],
    /// TLS handshake timeout [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = units::millis, help_heading = "Timeouts and limits")]
    #[serde(deserialize_with = "units::de::millis")]
    tls_timeout: Option<u64> [since 1],
    /// Timeout for the response headers [default: 20s]
    #[arg(long, value_name = "DURATION", value_parser = units::millis, help_heading = "Timeouts and limits")]
    #[serde(deserialize_with = "units::de::millis")]
    first_byte_timeout: Option<u64> [since 1],
    /// Timeout between two reads of a body [default: 20s]
    #[arg(long, value_name = "DURATION", value_parser = units::millis, help_heading = "Timeouts and limits")]
    #[serde(deserialize_with = "units::de::millis")]
    idle_timeout: Option<u64> [since 1],
    /// Timeout for a whole request [default: 2m]
    #[arg(long, value_name = "DURATION", value_parser = units::millis, help_heading = "Timeouts and limits")]
    #[serde(deserialize_with = "units::de::millis")]
    total_timeout: Option<u64> [since 1],
    /// Minimum download rate per second, measured over 10s [default: 64B]
    #[arg(long, value_name = "SIZE", value_parser = units::bytes, help_heading = "Timeouts and limits")]
    #[serde(deserialize_with = "units::de::bytes")]
    min_rate: Option<u64> [since 1],
    /// Truncate bodies at this decoded size [default: 16MiB]
    #[arg(long, value_name = "SIZE", value_parser = units::bytes, help_heading = "Timeouts and limits")]
    #[serde(deserialize_with = "units::de::bytes")]
    max_body: Option<u64> [since 1;
            serve "Truncate the bodies of the API's pages at this decoded size; callers cannot raise it [default: 16MiB]"],
    }
}

options! {
    /// Unresolved options that say which pages are rendered, and how.
    RenderOptions {
    /// Run the pages' JavaScript in a browser [default: never]
    #[arg(long, value_name = "WHEN", help_heading = "Rendering")]
    render: Option<RenderMode> [since 3;
            serve "When the API runs JavaScript, unless a request says so [default: auto if a browser starts on this node]"],
    /// Always render the URLs that match this regular expression (repeatable)
    #[arg(long, value_name = "RE", help_heading = "Rendering")]
    render_url: Vec<String> [since 3],
    /// Never render the URLs that match this regular expression, unless a rule says so (repeatable)
    #[arg(long, value_name = "RE", help_heading = "Rendering")]
    no_render_url: Vec<String> [since 3],
    /// Time for a page and its steps in the browser, after which it is read as it is [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = units::millis, help_heading = "Rendering")]
    #[serde(deserialize_with = "units::de::millis")]
    render_timeout: Option<u64> [since 3],
    /// Run this step on every rendered page, such as '{click: .more}' or '{sleep: 2s}' (repeatable)
    #[arg(long, value_name = "YAML", value_parser = yaml_text, help_heading = "Rendering")]
    render_step: Vec<serde_json::Value> [since 4],
    /// Also fetch the images and fonts of rendered pages
    #[arg(long, help_heading = "Rendering")]
    render_images: bool [since 3],
    }
}

options! {
    /// The browser of this machine. A job cannot choose it, because it is a program to run.
    BrowserOptions {
    /// The Chromium to render with, or `none` [default: chromium-headless-shell, chromium or google-chrome on PATH]
    #[arg(long, value_name = "PATH", env = "DOLOMEDES_BROWSER", help_heading = "Rendering")]
    browser: Option<PathBuf>,
    /// Maximum browsers, each of which renders one page at a time [default: 3 per core, at most 1 per GiB of memory and 32]
    #[arg(long, value_name = "N", help_heading = "Rendering")]
    browsers: Option<u32>,
    }
}

options! {
    /// Unresolved options shared by local crawls and cluster jobs. All are optional.
    JobOptions {
    /// Also write WARC 1.1 files with an index to OUT/warc; add --assets for the images, styles and scripts that a replay needs
    #[arg(long, help_heading = "Files")]
    warc: bool [since 1],
    /// Also write every link that is not followed, with its reason and referrer, to OUT/skipped.jsonl
    #[arg(long, help_heading = "Files")]
    skipped: bool [since 3],
    /// Start a new WARC file at this size, rounded up to whole MiB; a bare number is MiB [default: 1GiB]
    #[arg(long, value_name = "SIZE", value_parser = units::mebibytes, help_heading = "Files")]
    #[serde(deserialize_with = "units::de::mebibytes")]
    warc_size: Option<u64> [since 1],
    /// Also deliver records and items to parquet, csv, - (standard output; not for a job), clickhouse://HOST/DATABASE, postgres://HOST/DATABASE or s3://BUCKET/PREFIX (repeatable)
    #[arg(long, value_name = "SPEC", help_heading = "Files")]
    sink: Vec<String> [since 2, update 3
            "Add a sink of a kind that the job lacks, or give the one for the same database or bucket a new address, credentials or batch settings (repeatable)"],
    /// Disk space for records not yet delivered to every sink; fetching pauses when it is full [default: 1GiB]
    #[arg(long, value_name = "SIZE", value_parser = units::bytes, help_heading = "Files")]
    #[serde(deserialize_with = "units::de::bytes")]
    spool_size: Option<u64> [since 2],

    /// Extract an item of this kind from each page that is one, without rules; `auto` takes any kind
    #[arg(long, value_name = "KIND", value_parser = PossibleValuesParser::new(Extract::names()), help_heading = "Extraction")]
    extract: Option<String> [since 6],
    /// Extract items into OUT/items.jsonl with this YAML rule file; `crawl` reloads it when it changes
    #[arg(long, value_name = "FILE", help_heading = "Extraction")]
    rules: Option<PathBuf> [since 2],
    /// The text of a rule file, used if --rules is not given
    #[arg(long, value_name = "YAML", conflicts_with = "rules", help_heading = "Extraction")]
    rules_text: Option<String> [since 2],
    /// Set one of the `args` of the rules (repeatable)
    #[arg(long, value_name = "NAME=VALUE", help_heading = "Extraction")]
    arg: Vec<String> [since 4],
    /// Add each page's content to its record
    #[arg(long, value_name = "FORMAT", help_heading = "Extraction")]
    content: Option<ContentFormat> [since 2],
    /// Keep only the main content, without navigation; implies --content text unless a format is given
    #[arg(long, help_heading = "Extraction")]
    main_content: bool [since 2],
    /// Add each page's description, author, dates, image, OpenGraph, JSON-LD and detected language to its record
    #[arg(long, help_heading = "Extraction")]
    metadata: bool [since 3],

    /// Delay between requests to a host, such as 500ms or 2s; a bare number is milliseconds [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = units::millis, help_heading = "Politeness")]
    #[serde(deserialize_with = "units::de::millis")]
    delay: Option<u64> [since 1, update 2;
            serve "Least delay between the API's requests to a host [default: 1s]"],
    /// Maximum concurrent requests per host [default: 1]
    #[arg(long, value_name = "N", help_heading = "Politeness")]
    per_host: Option<u32> [since 1, update 2;
            serve "Maximum concurrent requests per host in the API's crawls and scrapes [default: 1]"],
    /// Also apply --delay and --per-host per registered domain or IP address; enforced per node and job [default: host]
    #[arg(long, value_name = "KIND", help_heading = "Politeness")]
    politeness_by: Option<PolitenessBy> [since 2],
    /// Maximum concurrent requests per node [default: automatic, with at most 64 per address or proxy]
    #[arg(long, value_name = "N", help_heading = "Politeness")]
    concurrency: Option<u32> [since 1, update 2],
    /// Ignore the rules of robots.txt, meta robots and nofollow; use only on your own sites
    #[arg(long, help_heading = "Politeness")]
    ignore_robots: bool [since 1],
    /// Withhold the pages whose site has reserved them against this use (repeatable)
    #[arg(long, value_name = "USE", value_delimiter = ',', help_heading = "Politeness")]
    purpose: Vec<Purpose> [since 5; serve "Withhold the pages whose site has reserved them against this use; callers can only add to it (repeatable)"],
    /// Upper limit for a Crawl-delay in robots.txt [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = units::millis, help_heading = "Politeness")]
    #[serde(deserialize_with = "units::de::millis")]
    max_crawl_delay: Option<u64> [since 1],
    /// Open a host's circuit breaker after this many 403 or 429 responses in a row and a rejected probe; 0 disables it, and the checks for ban notices [default: 10]
    #[arg(long, value_name = "N", help_heading = "Politeness")]
    breaker_threshold: Option<u32> [since 2],
    /// Time until an open circuit breaker probes its host again [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = units::millis, help_heading = "Politeness")]
    #[serde(deserialize_with = "units::de::millis")]
    breaker_cooldown: Option<u64> [since 2],
    /// Fail a host's remaining URLs after this many rejected probes of an open circuit breaker [default: 3]
    #[arg(long, value_name = "N", help_heading = "Politeness")]
    breaker_probes: Option<u32> [since 2],

    /// Which links to follow, relative to the seeds [default: host]
    #[arg(long, value_name = "KIND", help_heading = "Scope")]
    scope: Option<ScopeKind> [since 1],
    /// Follow only URLs that match one of these regular expressions (repeatable)
    #[arg(long, value_name = "RE", help_heading = "Scope")]
    include: Vec<String> [since 1],
    /// Skip URLs that match this regular expression (repeatable)
    #[arg(long, value_name = "RE", help_heading = "Scope")]
    exclude: Vec<String> [since 1, update 3
            "Also skip URLs that match this regular expression, including queued ones (repeatable)"],
    /// Also follow images, style sheets, scripts and media
    #[arg(long, help_heading = "Scope")]
    assets: bool [since 1],
    /// Do not read the sitemaps listed in robots.txt
    #[arg(long, help_heading = "Scope")]
    no_sitemaps: bool [since 1],
    /// Also fetch the --assets, or the downloads of rules, on this host, or on *.DOMAIN (repeatable)
    #[arg(long, value_name = "HOST", help_heading = "Scope")]
    assets_host: Vec<String> [since 3],
    /// Follow logout links even if the crawl has credentials
    #[arg(long, help_heading = "Scope")]
    follow_logout: bool [since 3],
    /// Follow the links that match this regular expression even if they look like actions, such as `/delete`, and the crawl has credentials (repeatable)
    #[arg(long, value_name = "RE", help_heading = "Scope")]
    follow_action: Vec<String> [since 4],
    /// Follow only the links that match this regular expression, and skip all others as possible actions (repeatable)
    #[arg(long, value_name = "RE", help_heading = "Scope")]
    safe_link: Vec<String> [since 5],
    /// Keep session and tracking parameters in URLs
    #[arg(long, help_heading = "Scope")]
    keep_tracking: bool [since 1],
    /// Ignore the order of query parameters when deduplicating URLs
    #[arg(long, help_heading = "Scope")]
    sort_query: bool [since 1],
    /// Treat a site with and without www and TLS as one, and fetch its links under the seed's name
    #[arg(long, help_heading = "Scope")]
    fold_twins: bool [since 4],
    /// Fetch only the first link to each path, whatever its query
    #[arg(long, help_heading = "Scope")]
    ignore_query: bool [since 4],
    /// Also fetch the pages of other sites that are linked, but none of their links
    #[arg(long, help_heading = "Scope")]
    external_links: bool [since 4],
    /// Follow a seed that redirects to another site, and crawl that
    #[arg(long, help_heading = "Scope")]
    follow_moved_seeds: bool [since 4],
    /// Read /sitemap.xml if robots.txt lists no sitemap
    #[arg(long, help_heading = "Scope")]
    try_sitemap: bool [since 4],
    /// Follow only links to this path and those below it, on every host in scope
    #[arg(long, value_name = "TEXT", help_heading = "Scope")]
    below_path: Option<String> [since 4],
    /// Detect crawler traps, such as endless calendars, and stop following them [default: on]
    #[arg(long, value_name = "on|off", hide_possible_values = true, help_heading = "Scope")]
    traps: Option<Switch> [since 2],

    /// Keep running, and revisit each URL this long after its last visit, such as 24h; a range such as 1h..7d adapts to how often each URL changes
    #[arg(long, value_name = "DURATION", value_parser = Every::parse, help_heading = "Recrawl")]
    every: Option<Every> [since 2, update 3
            "Revisit each URL this long after its last visit, such as 24h; a range such as 1h..7d adapts to how often each URL changes"],
    /// What makes a page count as changed [default: body]
    #[arg(long, value_name = "KIND", help_heading = "Recrawl")]
    change_by: Option<ChangeBy> [since 3, update 3],
    /// Write only the items that are new, changed or gone
    #[arg(long, help_heading = "Recrawl")]
    only_changes: bool [since 3, update 3],
    /// Accept the site as it is now: write the `gone` lines that are held back, and accept the empty pages and fields that the last round has reported
    #[arg(long, help_heading = "Recrawl")]
    accept_gone: bool [since 4, update 4],
    /// Remove the items of the pages that an added --exclude covers, which otherwise keep their old values
    #[arg(long, help_heading = "Recrawl")]
    drop_excluded: bool [since 5, update 5],
    /// Remove history beyond this number of rounds, such as 30, or this age, such as 90d. The current pages and items stay
    #[arg(long, value_name = "ROUNDS|AGE", help_heading = "Recrawl")]
    keep: Option<crate::Keep> [since 5, update 5],
    /// Post the verdict and the first changes of each round to this URL, such as a webhook of Slack, Discord or Mattermost, or an ntfy topic
    #[arg(long, value_name = "URL", help_heading = "Recrawl")]
    notify: Option<String> [since 6, update 6],
    /// The rounds that --notify reports [default: all]
    #[arg(long, value_name = "ROUNDS", help_heading = "Recrawl")]
    notify_on: Option<NotifyOn> [since 6, update 6],
    /// Download every page of a recrawl, without conditional requests
    #[arg(long, help_heading = "Recrawl")]
    full: bool [since 4, update 4],
    /// Trust a page's ETag and Last-Modified only this long after its last download, such as 2d [default: 7 to 30 days, by page]
    #[arg(long, value_name = "DURATION", value_parser = units::duration, help_heading = "Recrawl")]
    #[serde(deserialize_with = "units::de::millis")]
    max_validator_age: Option<u64> [since 4, update 4],

    /// Divide the job's hosts among this many Raft groups, so that each node stores only a part of its frontier; this costs CPU time, and a job of one host gains nothing [default: 1]
    #[arg(long, value_name = "N", help_heading = "Cluster")]
    shards: Option<u32> [since 3],
    /// Keep the job's results on this many nodes [default: 2, or 1 while the cluster has a single node besides workers]
    #[arg(long, value_name = "N", help_heading = "Cluster")]
    copies: Option<u32> [since 4, update 4
            "Keep the job's results on this many nodes, including those that it has already"],
    /// Which jobs go first when more have work than a node runs at once, from 0 (last) to 9 (first) [default: 5]
    #[arg(long, value_name = "N", help_heading = "Cluster")]
    priority: Option<u32> [since 4, update 4],
    /// Crawl only on nodes in one of these comma-separated zones (repeatable)
    #[arg(long, value_name = "ZONE", help_heading = "Cluster")]
    node_zone: Vec<String> [since 5],
    /// Crawl only on nodes that have this label (repeatable; a node needs all of them)
    #[arg(long, value_name = "KEY=VALUE", help_heading = "Cluster")]
    node_label: Vec<String> [since 5],
    /// Sign requests by Web Bot Auth, with the --signing-key of the node that sends them
    #[arg(long, help_heading = "Cluster")]
    sign: bool [since 5; serve "Sign all requests of the API with --signing-key"],
    /// Do not share a host's delay, Retry-After and request limit with the cluster's other jobs and scrapes
    #[arg(long, help_heading = "Cluster")]
    politeness_per_job: bool [since 4, update 4;
            serve "Apply --delay and --per-host to each crawl alone, and only --delay to this node's scrapes, instead of to the whole cluster"],
    /// Also take seeds from the field `url` of this stream's entries, now and whenever more arrive
    #[arg(long, value_name = "STREAM", help_heading = "Cluster")]
    seeds_from: Option<String> [since 7],
    /// Append each published change of an item to this stream, exactly once
    #[arg(long, value_name = "STREAM", help_heading = "Cluster")]
    changes_to: Option<String> [since 7, update 7],
    /// Crawl now, and again at the times of this cron expression, such as '30 6 * * MON-FRI' or @daily
    #[arg(long, value_name = "CRON", help_heading = "Cluster")]
    schedule: Option<String> [since 4, update 4
            "Start a round at the times of this cron expression, such as '30 6 * * MON-FRI' or @daily"],
    /// The time zone of --schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE", help_heading = "Cluster")]
    timezone: Option<String> [since 4, update 4],
    /// Delete the job with its results this long after it has ended, such as 30d [default: never]
    #[arg(long, value_name = "DURATION", help_heading = "Cluster")]
    expire_after: Option<String> [since 4, update 4
            "Delete the job with its results this long after it has ended, or from now if it has already, such as 30d";
            serve "Delete the API's crawls and batches this long after they have ended, such as 24h [default: never]"],

    /// Stop after this many pages; redirects do not count
    #[arg(long, value_name = "N", help_heading = "Budgets")]
    max_pages: Option<u64> [since 1, update 2
            "Stop after this many pages, including those already fetched in this round"],
    /// Maximum link depth from a seed
    #[arg(long, value_name = "N", help_heading = "Budgets")]
    max_depth: Option<u32> [since 1],
    /// Stop after this total size of decoded bodies, such as 10GiB
    #[arg(long, value_name = "SIZE", value_parser = units::bytes, help_heading = "Budgets")]
    #[serde(deserialize_with = "units::de::bytes")]
    max_bytes: Option<u64> [since 1, update 2],
    /// Maximum pages per host
    #[arg(long, value_name = "N", help_heading = "Budgets")]
    max_pages_per_host: Option<u64> [since 1, update 2],
    /// Maximum total size of decoded bodies per host
    #[arg(long, value_name = "SIZE", value_parser = units::bytes, help_heading = "Budgets")]
    #[serde(deserialize_with = "units::de::bytes")]
    max_bytes_per_host: Option<u64> [since 1, update 2],
    /// Maximum attempts per URL [default: 5]
    #[arg(long, value_name = "N", help_heading = "Budgets")]
    max_attempts: Option<u32> [since 1],
    /// Delay before the first retry; triples with each attempt [default: 2s]
    #[arg(long, value_name = "DURATION", value_parser = units::millis, help_heading = "Budgets")]
    #[serde(deserialize_with = "units::de::millis")]
    retry_delay: Option<u64> [since 1],
    /// Also retry responses with this status, such as 403 (repeatable)
    #[arg(long, value_name = "CODE", value_delimiter = ',', help_heading = "Budgets")]
    retry_status: Vec<u16> [since 3],

    /// Rendering options.
    #[command(flatten)]
    #[serde(flatten)]
    rendering: RenderOptions,
    /// Save a PNG of each rendered page in OUT/files; implies --render-images, and --render always unless it is given
    #[arg(long, help_heading = "Rendering")]
    screenshot: bool [since 3],

    /// Network options.
    #[command(flatten)]
    #[serde(flatten)]
    network: NetworkOptions,
    }
}

options! {
    /// Unresolved options of a local crawl. All are optional.
    CrawlOptions {
    /// Start URLs (http or https); https is assumed without a scheme. Optional if the rules have `start`
    #[arg(value_name = "URL")]
    urls: Vec<String>,

    /// Directory for the crawl state; reuse it to resume [default: dolomedes-data]
    #[arg(long, value_name = "DIR", help_heading = "Files")]
    data_dir: Option<PathBuf>,
    /// Output directory for pages.jsonl and WARC files [default: dolomedes-out]
    #[arg(long, value_name = "DIR", help_heading = "Files")]
    out: Option<PathBuf>,
    /// Read start URLs from a file, or from standard input with `-`: one per line, CSV or XLSX, optionally gzipped
    #[arg(long, value_name = "FILE", help_heading = "Files")]
    seeds: Option<PathBuf>,
    /// Delete this crawl's state and output first, and start over
    #[arg(long, help_heading = "Files")]
    #[serde(skip)]
    fresh: bool,
    /// Fetch the URLs that failed in earlier runs of this crawl again
    #[arg(long, help_heading = "Files")]
    #[serde(skip)]
    retry_failed: bool,
    /// Revisit the URLs of this finished crawl with conditional requests, and mark each record new, changed, unchanged or gone
    #[arg(long, help_heading = "Recrawl")]
    #[serde(skip)]
    refresh: bool,

    /// The options shared with cluster jobs.
    #[command(flatten)]
    #[serde(flatten)]
    job: JobOptions,
    /// The browser.
    #[command(flatten)]
    #[serde(flatten)]
    browser: BrowserOptions,

    /// Print the summary as JSON
    #[arg(long, help_heading = "Output")]
    #[serde(skip)]
    json: bool,
    /// Do not show progress
    #[arg(long, short, help_heading = "Output")]
    #[serde(skip)]
    quiet: bool,
    /// Show the busiest hosts with the progress; SIGUSR1 prints them once
    #[arg(long, help_heading = "Output")]
    #[serde(skip)]
    hosts: bool,
    /// Read options from a TOML file whose keys are the flag names; flags take precedence
    #[arg(long, value_name = "FILE", help_heading = "Files")]
    #[serde(skip)]
    config: Option<PathBuf>,
    }
}
