//! Keeps standalone crawls apart where they could meet: in the default directories, and in a database.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    path::PathBuf,
};

use anyhow::anyhow;
use dolomedes_document::url::AsWritten as _;
use dolomedes_options::{Usage, redact};
use dolomedes_results::publication::{Recipe, site_of};
use dolomedes_rules::yaml::Yaml;
use dolomedes_sink::sink::Standalone;
use serde_json::Value;
use url::{Position, Url};

use super::{explain, start};
use crate::{
    config::{CrawlConfig, JobSpec},
    model::job::JOB,
    stages::s6_compare::keys::key_site,
};

fn parse<'a>(roots: impl IntoIterator<Item = &'a String>) -> Vec<Url> {
    roots.into_iter().flat_map(|root| Url::parse_as_written(root)).collect()
}

/// The seeds of this run, and the directories of its rules' `start`.
fn roots(config: &CrawlConfig) -> Vec<Url> {
    parse(config.job.seeds.iter().chain(&start::directories(config.extract.rules.as_deref())))
}

fn site(url: &Url) -> &str {
    url[Position::BeforeHost..Position::AfterPort].trim_prefix("www.")
}

/// Refuses an unnamed run that would join, or delete, the crawl of other sites.
pub(super) fn check_same_crawl(config: &CrawlConfig) -> Result<(), Usage> {
    if !config.is_unnamed || config.applies {
        return Ok(());
    }
    // Opening the crawl reports a directory that cannot be read.
    let Ok(Some(spec)) = explain::spec_in(&config.data_dir) else { return Ok(()) };
    let (stored, given) = (parse(spec.seeds.iter().chain(&spec.starts)), roots(config));
    let Some(first) = stored.first() else { return Ok(()) };
    let sites: HashSet<&str> = stored.iter().map(site).collect();
    if given.is_empty() || given.iter().any(|root| sites.contains(site(root))) {
        return Ok(());
    }

    let effect = if config.fresh {
        "whose results --fresh would delete"
    } else {
        "whose results would mix with these"
    };
    Err(Usage(anyhow!(
        "`{}` holds a crawl of {}, {effect}; pass --name NAME for a separate crawl, or --data-dir 'dolomedes-data' if you mean that one",
        config.data_dir.display(),
        site(first)
    )))
}

/// What a database can know this crawl by, even after `--fresh`.
pub(super) fn of(config: &CrawlConfig) -> Standalone {
    let hosts =
        roots(config).into_iter().filter_map(|root| Some(root.host_str()?.trim_prefix("www.").to_owned()));
    Standalone {
        job: JOB,
        name: config.name().map(str::to_owned),
        hosts: hosts.collect(),
        offsets: config.data_dir.join("sinks"),
        is_fresh: config.fresh,
    }
}

/// See [`History::first_site`](crate::config::History::first_site).
pub fn first_site(config: &CrawlConfig) -> String {
    roots(config).first().map_or_default(|root| key_site(root, config.job.scope).to_owned())
}

/// What decides which rows a crawl gives.
pub(super) fn recipe(config: &CrawlConfig, first_site: Option<String>) -> Recipe {
    let digest = |text: &str| blake3::hash(text.as_bytes()).to_hex()[..16].to_owned();
    let mut seeds = BTreeMap::<_, BTreeSet<_>>::new();
    for seed in &config.job.seeds {
        seeds.entry(site_of(seed).to_owned()).or_default().insert(digest(&redact::url_and_query(seed)));
    }

    let job = JobSpec { seeds: Vec::new(), out: PathBuf::new(), warc: false, ..config.job.clone() };
    let rules = config.extract.rules.as_deref().map(row_rules);
    let options = serde_json::json!([job, config.seed_file.as_ref().map(|it| it.to_string_lossy()), rules]);
    let run = &config.run;
    let budgets = [run.max_pages, run.max_bytes, run.max_pages_per_host, run.max_bytes_per_host];
    Recipe { options: digest(&options.to_string()), seeds, budgets, first_site }
}

/// A rule file without what only fills or checks the rows that it gives.
fn row_rules(text: &str) -> Value {
    let Ok(mut file) = Yaml::parse(text).map(|yaml| yaml.json()) else { return text.into() };
    let rules = file.get_mut("rules").and_then(Value::as_array_mut);
    for rule in rules.into_iter().flatten().filter_map(Value::as_object_mut) {
        rule.remove("expect");
        let key = match rule.get("key") {
            Some(Value::Array(names)) => names.clone(),
            Some(name) => vec![name.clone()],
            None => continue,
        };
        if let Some(Value::Object(fields)) = rule.get_mut("fields") {
            fields.retain(|name, field| key.iter().any(|it| it == name) || field.get("required").is_some());
        }
    }
    file
}
