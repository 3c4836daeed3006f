//! The values of `--sink`. A core.

use std::{collections::BTreeMap, fmt, time::Duration};

use anyhow::{Context as _, anyhow, bail, ensure};
use percent_encoding::percent_decode_str;
use url::Url;

use crate::config::{JobOptions, redact, units};

const MAX_SINKS: usize = 8;
const EXPECTED: &str = "expected parquet, csv, -, clickhouse://HOST/DATABASE or s3://BUCKET/PREFIX";

/// Where a crawl delivers its records besides the default files.
#[derive(Clone, Debug, Default)]
pub struct SinkConfig {
    pub(super) specs: Vec<Spec>,
    pub(super) spool_bytes: Option<u64>,
}

#[derive(Clone, Debug)]
pub(super) struct Spec {
    /// For display. Has no credentials.
    pub name: String,
    /// Selects the stored offset. It leaves out a server's address, so that the server can move.
    pub identity: String,
    pub target: Target,
    pub pages: bool,
    pub items: bool,
    /// A batch ends at this many bytes of spool records, or at this age.
    pub batch_bytes: usize,
    pub interval: Duration,
}

#[derive(Clone, Debug)]
pub(super) enum Target {
    ClickHouse(Server),
    S3(Bucket),
    Parquet,
    Csv,
    Stdout,
}

#[derive(Clone)]
pub(super) struct Server {
    pub host: String,
    pub port: u16,
    pub tls: bool,
    pub user: String,
    pub password: Option<String>,
    pub database: String,
    /// Starts every table name.
    pub prefix: String,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("host", &self.host).finish_non_exhaustive()
    }
}

#[derive(Clone, Debug)]
pub(super) struct Bucket {
    pub name: String,
    pub prefix: object_store::path::Path,
    pub jsonl: bool,
    pub parquet: bool,
    pub warc: bool,
}

impl SinkConfig {
    pub(crate) fn parse(options: &JobOptions) -> anyhow::Result<Self> {
        ensure!(options.sink.len() <= MAX_SINKS, "--sink can be given at most {MAX_SINKS} times");
        ensure!(
            options.spool_size.is_none_or(|size| size >= 64 << 10),
            "--spool-size must be at least 64KiB"
        );
        let mut specs: Vec<Spec> = Vec::new();
        for text in &options.sink {
            let mut spec = Spec::parse(text.trim(), options)
                .with_context(|| format!("--sink `{}`", redact::excerpt(&without_query(text))))?;
            ensure!(
                specs.iter().all(|other| other.name != spec.name),
                "--sink `{}` is given twice",
                spec.name
            );
            spec.items &= options.rules.is_some() || options.rules_text.is_some();
            ensure!(spec.pages || spec.items, "--sink `{}` takes only items; add --rules", spec.name);
            specs.push(spec);
        }
        let identities: Vec<String> = specs.iter().map(|spec| spec.identity.clone()).collect();
        for spec in &mut specs {
            if identities.iter().filter(|other| **other == spec.identity).count() > 1 {
                spec.identity = spec.name.clone();
            }
        }
        Ok(Self { specs, spool_bytes: options.spool_size })
    }

    pub(crate) fn uses_stdout(&self) -> bool {
        self.specs.iter().any(|spec| matches!(spec.target, Target::Stdout))
    }

    /// Whether the remote sinks together get everything that a job produces, so that the node's copy is dispensable.
    pub(crate) fn covers(&self, items: bool, warc: bool) -> bool {
        let any = |test: fn(&Spec) -> bool| self.specs.iter().any(|spec| spec.is_remote() && test(spec));
        any(|spec| spec.pages)
            && (!items || any(|spec| spec.items))
            && (!warc || any(|spec| matches!(spec.target, Target::S3(Bucket { warc: true, .. }))))
    }
}

/// A query may hold a misplaced password, and a password may hold a `?`.
fn without_query(text: &str) -> String {
    match text.split_once('?') {
        Some((_, query)) if query.contains('@') => {
            format!("{}:…", text.split([':', '?']).next().unwrap_or(""))
        }
        Some((base, _)) => base.to_owned(),
        None => text.to_owned(),
    }
}

impl Spec {
    fn parse(text: &str, options: &JobOptions) -> anyhow::Result<Self> {
        let (base, query) = text.split_once('?').unwrap_or((text, ""));
        let mut parameters = Parameters::new(query);
        let scheme = base.split_once("://");
        let (name, target, mebibytes, millis) = match (base, scheme) {
            ("parquet", _) => (base.to_owned(), Target::Parquet, 32, 60_000),
            ("csv", _) => (base.to_owned(), Target::Csv, 4, 1_000),
            ("-" | "stdout", _) => ("stdout".to_owned(), Target::Stdout, 1, 0),
            (_, Some(("s3", rest))) => {
                let bucket = Bucket::parse(rest, &mut parameters, options)?;
                (base.trim_end_matches('/').to_owned(), Target::S3(bucket), 32, 60_000)
            }
            (_, Some(("clickhouse" | "clickhouses", _))) => {
                let server = Server::parse(base, &mut parameters)?;
                let name = format!("clickhouse://{}:{}/{}", server.host, server.port, server.tables());
                (name, Target::ClickHouse(server), 16, 1_000)
            }
            _ => bail!(EXPECTED),
        };
        let (pages, items) = match parameters.take("only").as_deref() {
            None => (true, true),
            Some("pages") => (true, false),
            Some("items") => (false, true),
            Some(_) => bail!("`only` must be pages or items"),
        };
        let size = parameters.take("batch-size").map(|size| units::bytes_in(&size, 1..=256 << 20));
        let size = size.transpose().map_err(|error| anyhow!("`batch-size`: {error}"))?;
        let interval = parameters.take("interval").map(|interval| units::duration(&interval));
        let interval = interval.transpose().map_err(|error| anyhow!("`interval`: {error}"))?;
        parameters.finish()?;
        let identity = match &target {
            Target::ClickHouse(server) => format!("clickhouse/{}", server.tables()),
            _ => name.clone(),
        };
        let batch_bytes = size.unwrap_or(mebibytes << 20) as usize;
        let interval = Duration::from_millis(interval.unwrap_or(millis));
        Ok(Self { name, identity, target, pages, items, batch_bytes, interval })
    }

    pub(super) fn is_remote(&self) -> bool {
        matches!(self.target, Target::ClickHouse(_) | Target::S3(_))
    }

    /// Names the sink's own files.
    pub(super) fn file_stem(&self) -> String {
        match self.identity.split_once([':', '/']) {
            Some((kind, _)) => format!("{kind}-{}", &blake3::hash(self.identity.as_bytes()).to_hex()[..8]),
            None => self.identity.clone(),
        }
    }
}

impl Server {
    fn parse(text: &str, parameters: &mut Parameters) -> anyhow::Result<Self> {
        const FORM: &str = "expected clickhouse://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], with special characters percent-encoded";
        let url = Url::parse(text).ok().filter(|url| url.fragment().is_none()).context(FORM)?;
        let decode = |part: &str| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let or_default = |part: &str| if part.is_empty() { "default".to_owned() } else { decode(part) };
        let database = url.path().trim_matches('/');
        ensure!(!database.contains(['/', '@']), FORM);
        let tls = match parameters.take("secure").as_deref() {
            None | Some("false" | "0") => url.scheme() == "clickhouses",
            Some("" | "true" | "1") => true,
            Some(_) => bail!("`secure` must be true or false"),
        };
        Ok(Self {
            host: url.host_str().filter(|host| !host.is_empty()).context(FORM)?.to_owned(),
            port: url.port().unwrap_or(if tls { 9440 } else { 9000 }),
            tls,
            user: or_default(url.username()),
            password: url.password().map(decode),
            database: or_default(database),
            prefix: parameters.take("prefix").unwrap_or_default(),
        })
    }

    fn tables(&self) -> String {
        match self.prefix.as_str() {
            "" => self.database.clone(),
            prefix => format!("{}?prefix={prefix}", self.database),
        }
    }
}

impl Bucket {
    fn parse(text: &str, parameters: &mut Parameters, options: &JobOptions) -> anyhow::Result<Self> {
        let (name, prefix) = text.split_once('/').unwrap_or((text, ""));
        ensure!(
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)),
            "expected s3://BUCKET/PREFIX; the endpoint and keys come from the AWS_* environment variables"
        );
        let mut formats = [true, options.sink.iter().any(|sink| sink.starts_with("parquet")), options.warc];
        if let Some(list) = parameters.take("format") {
            const KNOWN: [&str; 3] = ["jsonl", "parquet", "warc"];
            let listed: Vec<&str> = list.split(',').collect();
            ensure!(
                listed.iter().all(|format| KNOWN.contains(format))
                    && listed.iter().any(|format| *format != "warc"),
                "`format` must list jsonl, parquet or both, and may add warc"
            );
            formats = KNOWN.map(|format| listed.contains(&format));
        }
        let [jsonl, parquet, warc] = formats;
        ensure!(options.warc || !warc, "`format` lists warc; add --warc");
        let prefix = object_store::path::Path::parse(prefix).context("invalid prefix")?;
        Ok(Self { name: name.to_owned(), prefix, jsonl, parquet, warc })
    }
}

/// The query of a spec.
struct Parameters {
    given: BTreeMap<String, String>,
    known: Vec<&'static str>,
}

impl Parameters {
    fn new(query: &str) -> Self {
        Self {
            given: url::form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
            known: Vec::new(),
        }
    }

    fn take(&mut self, key: &'static str) -> Option<String> {
        self.known.push(key);
        self.given.remove(key)
    }

    fn finish(self) -> anyhow::Result<()> {
        let Some(key) = self.given.keys().next() else { return Ok(()) };
        bail!("unknown parameter `{}`; this sink takes {}", redact::excerpt(key), self.known.join(", "))
    }
}
