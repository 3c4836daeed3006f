//! The job spec stored with a job's queue: the submitted options and the fingerprint key. Each node derives its
//! [`CrawlConfig`] from it.

use std::path::Path;

use anyhow::{Context as _, ensure};
use dolomedes_crawl::{
    config::retired::Retired,
    config::{CrawlConfig, History, RenderConfig, resolve},
    crawl::{queue_rules, random_seed, start_directories},
};
use dolomedes_document::url::canonical::CanonicalRules;
use dolomedes_items::RuleVersion;
use dolomedes_options::{JobOptions, document::Document, file, redact, versions};
use dolomedes_raft::version::MIN_CLUSTER_VERSION;
use dolomedes_raft::{command::Command, machine::read::QueueInfo};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::losses::Losses;

/// The name prefix of job queues.
pub const PREFIX: &str = "job/";
/// The name prefix of the checkpoints of pending webhooks. They are not under their jobs' names, so that all can be listed.
pub const WEBHOOK_PREFIX: &str = "job-webhook/";
/// Starts the names of the checkpoints with the pages of the format `changeTracking`.
pub const TRACKED_PREFIX: &str = "tracked-pages/";
/// Maximum size of a job's CA certificates.
pub const MAX_CA_BYTES: usize = 256 << 10;

/// The replicated definition of a job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Spec {
    /// The cluster version that a node needs to run it.
    pub(super) version: u32,
    /// Start URLs, parsed.
    pub seeds: Vec<String>,
    /// As written.
    pub options: JobOptions,
    /// PEM.
    pub ca: String,
    /// Key of the fingerprint hash.
    pub hash_seed: u64,
    /// In Unix milliseconds. Jobs from before cluster version 4 have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) created_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "History::is_empty")]
    pub(crate) history: History,
    #[serde(default, skip_serializing_if = "Losses::is_empty")]
    pub(crate) losses: Losses,
}

impl Spec {
    /// Validates a submitted job and builds its spec.
    pub fn new(seeds: &[String], mut options: JobOptions, ca: String) -> anyhow::Result<Self> {
        options.shards.take_if(|shards| *shards == 1);
        options.expand_extract()?;
        ensure!(
            options.network.ca_file.is_none(),
            "ca-file names a file on the submitting machine; pass the certificates themselves as `ca`"
        );
        ensure!(
            ca.len() <= MAX_CA_BYTES,
            "the certificates have {} bytes; the limit is {MAX_CA_BYTES}",
            ca.len()
        );
        ensure!(
            options.rules.is_none(),
            "rules names a file on the submitting machine; pass its text as `rules-text`"
        );
        dolomedes_crawl::middleware::spec::refuse_files(&options.network.middleware)?;
        ensure!(
            options.network.client_cert.is_none() && options.network.client_key.is_none(),
            "client-cert and client-key name files on the submitting machine; pass their text as `client-pem`"
        );
        ensure!(
            options.network.signing_key.is_none(),
            "a job cannot bring its own signing-key; start the nodes with --signing-key, and pass --sign"
        );
        let seeds = if seeds.is_empty() { Vec::new() } else { resolve::seeds(seeds)? };
        let config = resolve::job(seeds.clone(), &options, "/".into(), "/".into())?;
        if options.seeds_from.is_none() || !seeds.is_empty() {
            resolve::require_start(&config)?;
        }
        ensure!(
            !config.sinks.uses_stdout(),
            "--sink - works only with `crawl`; use another sink, or `job export`"
        );
        let version = format_of(&options)?;
        let ca = without_private_keys(&ca);
        let (history, losses) = Default::default();
        Ok(Self { version, seeds, options, ca, hash_seed: random_seed()?, created_ms: None, history, losses })
    }

    /// The options in a JSON object; unknown keys are refused.
    pub fn options(json: &str) -> anyhow::Result<JobOptions> {
        if json.is_empty() {
            return Ok(JobOptions::default());
        }
        let known = file::job_keys();
        Document::json(json)?.parse(|key| file::check_key(key, &known)).context("in the options")
    }

    /// The options as a JSON object, without unset ones.
    pub fn options_json(&self) -> anyhow::Result<String> {
        Ok(serde_json::to_string(&set_options(&self.options)?)?)
    }

    /// A digest of the seeds and options. It is keyed, so that a reader cannot test guesses at their secrets against it.
    pub(crate) fn revision(&self) -> String {
        let mut digest = blake3::Hasher::new_keyed(blake3::hash(&self.hash_seed.to_le_bytes()).as_bytes());
        digest.update(self.seeds.join("\n").as_bytes());
        digest.update(self.options_json().unwrap_or_default().as_bytes());
        digest.finalize().to_hex()[..16].to_owned()
    }

    /// Masks all credentials, for display.
    pub(crate) fn redacted(mut self) -> Self {
        self.options.sink.iter_mut().for_each(|sink| *sink = redact::url_and_query(sink));
        self.options.notify.iter_mut().for_each(|url| *url = redact::MASK.to_owned());
        let network = &mut self.options.network;
        self.seeds.iter_mut().chain(&mut network.proxy).for_each(|url| *url = redact::url(url));
        network.middleware.iter_mut().for_each(dolomedes_crawl::middleware::spec::redact);
        network.client_pem.iter_mut().for_each(dolomedes_options::SecretPem::redact);
        network.header.iter_mut().for_each(|line| *line = redact::header(line));
        self
    }

    /// How the job's URLs are canonicalized.
    pub(crate) fn canonical_rules(&self) -> CanonicalRules {
        CanonicalRules::for_options(self.options.keep_tracking, self.options.sort_query)
    }

    /// Whether a job with these options may render pages.
    pub(crate) fn renders_with(JobOptions { rendering, screenshot, rules_text, .. }: &JobOptions) -> bool {
        let rules = rules_text.as_deref().and_then(|text| RuleVersion::parse(text.to_owned()).ok());
        RenderConfig::resolve(rendering, *screenshot, rules.as_ref().map(|it| &it.rules))
            .is_ok_and(|config| config.is_enabled)
    }

    /// Decodes the output of [`bytes`](Self::bytes). Refuses a job with options that this release does not know.
    pub(crate) fn read(bytes: &[u8]) -> anyhow::Result<Self> {
        const UNREADABLE: &str = "this release cannot read the job's spec";
        let stored: Value = serde_json::from_slice(bytes).context(UNREADABLE)?;
        for option in stored["options"].as_object().into_iter().flat_map(Map::keys) {
            ensure!(
                versions::of(option).is_some(),
                "the job uses the option `{option}`, which this release does not know; upgrade this node"
            );
        }
        let spec: Self = serde_json::from_value(stored).context(UNREADABLE)?;
        ensure!(
            (1..=versions::latest()).contains(&spec.version),
            "the job has format {}, but this release supports up to {}; upgrade this node",
            spec.version,
            versions::latest()
        );
        Ok(spec)
    }

    /// Encodes the spec for storage.
    pub(crate) fn bytes(&self) -> anyhow::Result<Vec<u8>> {
        Ok(serde_json::to_vec(self)?)
    }

    /// The command that makes it the spec of a job that exists.
    pub(crate) fn to_command(&self, job: &QueueInfo) -> anyhow::Result<Command> {
        let config = resolve::job(self.seeds.clone(), &self.options, "/".into(), "/".into())?;
        let config = queue_rules(&config, job.config.retention_ms);
        Ok(Command::ConfigureQueue { queue: job.id, config, spec: Some(self.bytes()?.into()) })
    }

    /// Whether the specs are equal, ignoring the fields that no request sets.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (&self.seeds, &self.options, &self.ca) == (&other.seeds, &other.options, &other.ca)
    }

    /// The seeds, and the directories of the submitted rules' `start`.
    pub(crate) fn roots(&self) -> Vec<String> {
        self.seeds.iter().cloned().chain(start_directories(self.options.rules_text.as_deref())).collect()
    }

    /// The sites that get no request any more.
    pub(crate) fn retired(&self) -> Retired {
        if self.history.retired.is_empty() {
            return Retired::default();
        }
        Retired::new(self.options.scope.unwrap_or_default(), &self.history.retired, &self.roots())
    }

    /// Has `round` write every page and item again, which makes up for `losses`.
    pub(crate) fn repair_in(&mut self, round: u64, losses: Losses) {
        self.version = self.version.max(MIN_CLUSTER_VERSION);
        self.history.write_again();
        self.history.loss_round = round;
        self.losses = losses;
    }

    /// The crawl config for a node that keeps the job's files in `dir`. Writes the certificates there.
    pub(crate) fn config(&self, dir: &Path) -> anyhow::Result<CrawlConfig> {
        let mut options = self.options.clone();
        if !self.ca.is_empty() {
            let path = dir.join("ca.pem");
            // A run may be reading it.
            if !std::fs::read(&path).is_ok_and(|found| found == self.ca.as_bytes()) {
                #[expect(clippy::disallowed_methods, reason = "a file in the job's directory")]
                std::fs::write(&path, &self.ca)
                    .with_context(|| format!("cannot write `{}`", path.display()))?;
            }
            options.network.ca_file = Some(path);
        }
        let mut config = resolve::job(self.seeds.clone(), &options, dir.to_owned(), dir.join("out"))?;
        config.job.hash_seed = self.hash_seed;
        config.job.history = self.history.clone();
        config.sinks.allow_removal();
        Ok(config)
    }
}

/// The options that are set, by name.
pub fn set_options(options: &JobOptions) -> anyhow::Result<Map<String, Value>> {
    Ok(serde_json::from_value(serde_json::to_value(options)?)?)
}

/// The cluster version and name of the newest option that is set.
pub(crate) fn newest_option(options: &JobOptions) -> anyhow::Result<Option<(u32, String)>> {
    Ok(set_options(options)?.into_iter().filter_map(|(name, _)| Some((versions::of(&name)?, name))).max())
}

/// The [`Spec::version`] of a job with these options.
pub(super) fn format_of(options: &JobOptions) -> anyhow::Result<u32> {
    let newest = newest_option(options)?.map_or(0, |(version, _)| version);
    Ok(newest.max(MIN_CLUSTER_VERSION))
}

/// Checks a job's name: it also names directories and files.
pub fn check_name(name: &str) -> anyhow::Result<()> {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    ensure!(
        name.len() <= 64 && name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(plain),
        "`{name}` cannot be a job's name: use 1 to 64 letters, digits, dots, dashes and underscores, starting with a \
         letter or digit"
    );
    Ok(())
}

/// Whether a stored webhook will be tried again.
pub(crate) fn is_webhook_pending(stored: &[u8]) -> bool {
    let webhook: Value = serde_json::from_slice(stored).unwrap_or_default();
    webhook["attempts"].as_u64().is_some_and(|attempts| attempts < dolomedes_crawl::post::MAX_ATTEMPTS.into())
}

/// A server's PEM file often has its key too, which must not reach the cluster's state.
fn without_private_keys(pem: &str) -> String {
    let is_key = |block: &&str| block.lines().next().is_some_and(|label| label.contains("PRIVATE KEY-----"));
    Vec::from_iter(pem.split("-----BEGIN ").filter(|block| !is_key(block))).join("-----BEGIN ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spec_keeps_certificates_but_no_keys() {
        let block = |label| format!("-----BEGIN {label}-----\r\nAAAA\r\n-----END {label}-----\r\n");
        let pem = ["PRIVATE KEY", "CERTIFICATE", "EC PRIVATE KEY", "CERTIFICATE"].map(block).concat();
        let spec = Spec::new(&["http://a.test/".into()], JobOptions::default(), pem).unwrap();
        assert_eq!(spec.ca, block("CERTIFICATE").repeat(2));
    }

    #[test]
    fn options_are_the_flags_of_crawl_and_others_are_refused() {
        let options =
            Spec::options(r#"{"max-depth": 3, "warc": true, "resolve": ["*.x=127.0.0.1"]}"#).unwrap();
        assert_eq!((options.max_depth, options.warc), (Some(3), true));
        let spec = Spec::new(&["http://a/".into()], options, String::new()).unwrap();
        let json: serde_json::Value = serde_json::from_str(&spec.options_json().unwrap()).unwrap();
        assert_eq!(json, serde_json::json!({"max-depth": 3, "warc": true, "resolve": ["*.x=127.0.0.1"]}));
        for (json, says) in [
            (r#"{"max-dept": 3}"#, "did you mean `max-depth`?"),
            (r#"{"out": "x"}"#, "unknown key `out`"),
            (r#"{"max-depth": "x"}"#, "invalid type"),
            ("[]", "not a JSON object"),
        ] {
            let error = format!("{:#}", Spec::options(json).unwrap_err());
            assert!(error.contains(says), "{json}: {error}");
        }
    }

    #[test]
    fn a_spec_round_trips_and_equality_ignores_the_hash_seed() {
        let make = || Spec::new(&["http://a/".into()], JobOptions::default(), String::new()).unwrap();
        let (one, other) = (make(), make());
        assert_eq!(Spec::read(&one.bytes().unwrap()).unwrap(), one);
        assert!(one.is_same(&other) && one.hash_seed != other.hash_seed);
        assert!(Spec::new(&["ftp://a/".into()], JobOptions::default(), String::new()).is_err());
        assert!(Spec::read(b"{}").is_err());
    }

    #[test]
    fn names_are_plain() {
        for name in ["a", "Site.2-x_y", "0", &"x".repeat(64)] {
            check_name(name).unwrap();
        }
        for name in ["", ".", "-a", "a/b", "a b", "ä", &"x".repeat(65)] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }

    fn stored(options: &str) -> Value {
        let spec = Spec::new(&["http://a/".into()], Spec::options(options).unwrap(), String::new()).unwrap();
        assert_eq!(Spec::read(&spec.bytes().unwrap()).unwrap(), spec);
        serde_json::to_value(spec).unwrap()
    }

    #[test]
    fn a_stored_job_with_an_unknown_option_is_refused() {
        let mut job = stored("");
        job["options"]["from-the-future"] = true.into();
        let error = Spec::read(job.to_string().as_bytes()).unwrap_err().to_string();
        assert!(error.contains("`from-the-future`") && error.contains("upgrade"), "{error}");
    }
}
