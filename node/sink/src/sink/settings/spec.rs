//! The values of `--sink`. A core.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow, bail, ensure};
use dolomedes_options::{JobOptions, redact, units};

use crate::sink::{
    kinds,
    pipeline::{
        batch::Intake,
        destination::{Location, Target},
    },
};

const MAX_SINKS: usize = 8;

/// Where a crawl delivers its records besides the default files.
#[derive(Clone, Debug, Default)]
pub struct SinkConfig {
    pub(in crate::sink) specs: Vec<Spec>,
    pub(in crate::sink) spool_bytes: Option<u64>,
    /// Whether a sink of earlier runs may be missing.
    pub(in crate::sink) allows_removal: bool,
    pub(in crate::sink) row_jobs: std::collections::BTreeMap<String, String>,
}

/// What the sinks need to know about a crawl.
#[derive(Clone, Copy, Debug)]
pub struct SinkSettings<'a> {
    /// The values of `--sink`.
    pub sinks: &'a SinkConfig,
    /// The output directory.
    pub out: &'a Path,
    /// The text of the extraction rules.
    pub rules: Option<&'a str>,
    /// Further trusted certificates.
    pub ca_file: Option<&'a Path>,
}

#[derive(Clone, Debug)]
pub(in crate::sink) struct Spec {
    /// For display. Has no credentials.
    pub name: String,
    /// Selects the stored offset. It leaves out a server's address, so that the server can move.
    pub identity: String,
    pub target: Arc<dyn Target>,
    pub pages: bool,
    pub items: bool,
    /// A batch ends at this many bytes of spool records, or at this age.
    pub batch_bytes: usize,
    pub interval: Duration,
}

impl SinkConfig {
    /// Whether a sink that is not among the `used` only appends, so that no comparison can give it the earlier items.
    pub fn has_new_log(&self, used: &[String]) -> bool {
        self.specs
            .iter()
            .any(|spec| !used.contains(&spec.name) && spec.name != "stdout" && !spec.has_current_items())
    }

    /// Takes the [`row_jobs`](super::check::Checked::row_jobs) that the check has chosen.
    pub fn set_row_jobs(&mut self, jobs: std::collections::BTreeMap<String, String>) {
        self.row_jobs = jobs;
    }

    /// Validates the options that concern sinks.
    pub fn parse(options: &JobOptions) -> anyhow::Result<Self> {
        ensure!(options.sink.len() <= MAX_SINKS, "--sink can be given at most {MAX_SINKS} times");
        ensure!(
            options.spool_size.is_none_or(|size| size >= 64 << 10),
            "--spool-size must be at least 64KiB"
        );
        let mut specs: Vec<Spec> = Vec::new();
        for text in &options.sink {
            let mut spec = Spec::parse(text, options)?;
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
        // A node may crawl all shards, each with a spool.
        let whole = options.spool_size.unwrap_or(dolomedes_storage::spool::SpoolOptions::default().max_bytes);
        let of_shard = options.shards.filter(|shards| *shards > 1).map(|shards| whole / u64::from(shards));
        Ok(Self { specs, spool_bytes: of_shard.or(options.spool_size), ..Self::default() })
    }

    /// Stops delivering to the sinks of earlier runs that it lacks.
    pub fn allow_removal(&mut self) {
        self.allows_removal = true;
    }

    /// The sinks without their credentials, and without standard output.
    pub fn names(&self) -> Vec<String> {
        let lasting = self.specs.iter().filter(|spec| spec.target.location() != Location::Stdout);
        lasting.map(|spec| spec.name.clone()).collect()
    }

    /// Whether a sink writes to standard output.
    pub fn uses_stdout(&self) -> bool {
        self.specs.iter().any(|spec| spec.target.location() == Location::Stdout)
    }

    /// Whether the remote sinks together get everything that a job produces, so that the node's copy is dispensable.
    pub fn covers(&self, items: bool, warc: bool) -> bool {
        let any = |test: fn(&Spec) -> bool| self.specs.iter().any(|spec| spec.is_remote() && test(spec));
        any(|spec| spec.pages)
            && (!items || any(|spec| spec.items))
            && (!warc || any(|spec| spec.target.input().warc))
    }

    /// Whether a remote sink stores downloads.
    pub fn covers_files(&self) -> bool {
        self.specs.iter().any(|spec| spec.is_remote() && spec.items && spec.target.input().records)
    }

    /// Whether a remote sink stores screenshots.
    pub fn covers_screenshots(&self) -> bool {
        self.specs.iter().any(|spec| spec.is_remote() && spec.target.input().records)
    }
}

/// A query may hold a misplaced password, and a password may hold a `?`.
pub(in crate::sink) fn without_query(text: &str) -> String {
    match text.split_once('?') {
        Some((_, query)) if query.contains('@') => {
            format!("{}:…", text.split([':', '?']).next().unwrap_or(""))
        }
        Some((base, _)) => base.to_owned(),
        None => text.to_owned(),
    }
}

impl Spec {
    pub(in crate::sink) fn parse(text: &str, options: &JobOptions) -> anyhow::Result<Self> {
        Self::parse_trimmed(text.trim(), options)
            .with_context(|| format!("--sink `{}`", redact::excerpt(&without_query(text))))
    }

    fn parse_trimmed(text: &str, options: &JobOptions) -> anyhow::Result<Self> {
        let (base, query) = text.split_once('?').unwrap_or((text, ""));
        let mut parameters = Parameters::new(query);
        let Some(kind) = kinds::find(base) else { bail!("expected {}", kinds::forms()) };
        let target = (kind.parse)(base, &mut parameters, options)?;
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
        let (name, identity) = (target.name(), target.identity());
        let batch_bytes = size.unwrap_or(kind.batch_bytes) as usize;
        let interval = interval.map_or(kind.interval, Duration::from_millis);
        Ok(Self { name, identity, target, pages, items, batch_bytes, interval })
    }

    pub(in crate::sink) fn intake(&self) -> Intake {
        let Self { pages, items, batch_bytes, interval, .. } = *self;
        Intake { input: self.target.input(), pages, items, batch_bytes, interval, part_bytes: usize::MAX }
    }

    pub(in crate::sink) fn has_current_items(&self) -> bool {
        self.items
            && self.target.input().columns == Some(crate::sink::pipeline::destination::Columns::Current)
    }

    pub(in crate::sink) fn is_remote(&self) -> bool {
        self.target.location() == Location::Remote
    }

    /// Names the sink's own files.
    pub(in crate::sink) fn file_stem(&self) -> String {
        match self.identity.split_once([':', '/']) {
            Some((kind, _)) => format!("{kind}-{}", &blake3::hash(self.identity.as_bytes()).to_hex()[..8]),
            None => self.identity.clone(),
        }
    }
}

/// The query of a spec.
pub(in crate::sink) struct Parameters {
    given: BTreeMap<String, String>,
    known: Vec<&'static str>,
}

impl Parameters {
    fn new(query: &str) -> Self {
        // As for libpq, `+` in a password is itself. Elsewhere, stored sinks have it for a space.
        let literal = |pair: &str| {
            if pair.starts_with("password=") { pair.replace('+', "%2B") } else { pair.to_owned() }
        };
        let query = Vec::from_iter(query.split('&').map(literal)).join("&");
        Self {
            given: url::form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
            known: Vec::new(),
        }
    }

    pub(in crate::sink) fn take(&mut self, key: &'static str) -> Option<String> {
        self.known.push(key);
        self.given.remove(key)
    }

    fn finish(self) -> anyhow::Result<()> {
        let Some(key) = self.given.keys().next() else { return Ok(()) };
        bail!("unknown parameter `{}`; this sink takes {}", redact::excerpt(key), self.known.join(", "))
    }
}
