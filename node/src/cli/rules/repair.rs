//! `rules repair`: fetches the pages of the last good items, and prints what the rules need to give them again.

use std::{
    collections::{BTreeMap, HashMap},
    fs::File,
    io::Write as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use dolomedes_document::url::AsWritten as _;
use dolomedes_draft::Sample;
use dolomedes_items::{Input, RuleVersion, on_pool};
use dolomedes_options::{NetworkOptions, redact, units};
use dolomedes_results::Lines;
use dolomedes_rules::{Request, bound::Bound};
use serde_json::{Map, Value, json};
use url::Url;

use super::{
    Report,
    pages::{Pages, RenderArgs, with_warnings},
};
use crate::cli::{Exit, Usage};

/// Items of one page that are kept.
const MAX_ITEMS: usize = 500;

#[derive(Args)]
pub(super) struct RepairArgs {
    /// Rule file
    rules: PathBuf,
    /// The items from before the redesign: an items.jsonl, or the output directory that has it
    #[arg(value_name = "ITEMS")]
    items: PathBuf,
    /// Use only the items that were fetched before this date or time, such as 2026-12-01
    #[arg(long, value_name = "TIME")]
    before: Option<String>,
    /// Pages to fetch for each rule. Half of them are learnt from, and the others check the result
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u16).range(2..=200))]
    pages: u16,
    /// Also write the repaired rules to this new file
    #[arg(long, value_name = "FILE")]
    write: Option<PathBuf>,
    /// Time between the requests
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = units::millis)]
    delay: u64,
    #[command(flatten)]
    network: NetworkOptions,
    #[command(flatten)]
    render: RenderArgs,
}

/// The fields of an item, and how good they are: by their number of values, and then by having no errors.
struct Version {
    data: Map<String, Value>,
    quality: (usize, bool),
}

/// By rule and URL, the items by their ids.
type Known = BTreeMap<String, HashMap<String, BTreeMap<String, Version>>>;

/// Of each item, the latest version among those with the most values.
fn last_good(path: &Path, args: &RepairArgs, version: &RuleVersion) -> anyhow::Result<Known> {
    let mut known = Known::new();
    let lines = Lines::open(path)?;
    let mut reader = lines.from(0);
    while let Some(line) = reader.next_line()? {
        let item = line.item()?;
        let data: Map<String, Value> = item.fields()?;
        let is_filled = |value: &&Value| !value.is_null() && *value != "" && *value != &json!([]);
        let quality = (data.values().filter(is_filled).count(), item.errors.is_empty());
        let is_late = args.before.as_deref().is_some_and(|before| item.fetched_at >= before);
        if is_late || quality.0 == 0 || version.profile(&item.rule).is_none() {
            continue;
        }

        let pages = known.entry(item.rule.into()).or_default();
        if pages.len() >= args.pages.into() && !pages.contains_key(&*item.url) {
            continue;
        }
        let items = pages.entry(item.url.into()).or_default();
        if items.get(&*item.id).map_or(items.len() < MAX_ITEMS, |old| old.quality <= quality) {
            items.insert(item.id.into(), Version { data, quality });
        }
    }
    ensure!(
        !known.is_empty(),
        "it has no item of these rules with a value; give the output of a crawl that worked"
    );
    Ok(known)
}

/// A page with the name of its rule and its old items.
type Fetched = (String, Input, Vec<Map<String, Value>>);

async fn fetch(known: Known, args: &RepairArgs, version: &Arc<RuleVersion>) -> anyhow::Result<Vec<Fetched>> {
    let network = crate::cli::proxy_variables::network(&args.network)?;
    let urls: Vec<String> = known.values().flat_map(HashMap::keys).cloned().collect();
    // Items may come from any host that the crawl has reached, and only its seeds may get credentials.
    let seeds: Vec<String> = version.rules.start().take(1_000).map(|start| start.url.into()).collect();
    let pages = Pages::new(&network, &seeds, Duration::from_millis(args.delay))?;
    let pages = pages.rendering(&args.render, &network, Some(version.clone()), true).await.map_err(Usage)?;
    let mut fetched = Vec::new();
    let mut count = 0;
    for (rule, by_url) in known {
        for (url, items) in BTreeMap::from_iter(by_url) {
            count += 1;
            let Ok(url) = Url::parse_as_written(&url) else { continue };
            eprintln!("fetch {count}/{} {}", urls.len(), redact::url_and_query(url.as_str()));
            let request = Request { rules: vec![rule.clone()], ..Request::default() };
            match pages.fetch(url, request, Some(&pages)).await.map(with_warnings) {
                Ok(input) => {
                    fetched.push((rule.clone(), input, items.into_values().map(|it| it.data).collect()))
                }
                Err(error) => eprintln!("warning: {error:#}"),
            }
        }
    }
    ensure!(!fetched.is_empty(), "none of the items' pages could be fetched");
    Ok(fetched)
}

pub(super) async fn run(args: &RepairArgs, exit: &mut Exit) -> anyhow::Result<Report> {
    let version = Arc::new(RuleVersion::load(&args.rules).map_err(Usage)?);
    if let Some(path) = args.write.as_ref().filter(|path| path.exists()) {
        return Err(Usage(anyhow!("`{}` exists; give --write a new file", path.display())).into());
    }
    let path =
        if args.items.is_dir() { args.items.join(dolomedes_results::ITEMS_FILE) } else { args.items.clone() };
    let known = last_good(&path, args, &version).with_context(|| format!("cannot use `{}`", path.display()));
    let fetched = fetch(known.map_err(Usage)?, args, &version).await?;
    let text = version.text.clone();
    let repaired = on_pool(move || {
        let samples = fetched.iter().map(|(rule, input, items)| Sample { rule, page: input.page(), items });
        dolomedes_draft::repair(&text, &samples.collect::<Vec<_>>())
    });
    let repaired =
        repaired.await.context("the repair failed with an internal error; please report these rules")?;
    let (repaired, results) = repaired.map_err(anyhow::Error::msg)?;
    let (old, new) = (Bound::split(&version.text).0, Bound::split(&repaired).0);
    for result in &results {
        let verdict = if result.repaired { "repaired" } else { "not repaired" };
        eprintln!("rule `{}`, `{}`: {verdict}: {}", result.rule, result.field, result.reason);
        if !result.repaired {
            *exit = Exit::Failed;
        }
    }
    if results.is_empty() {
        eprintln!("the rules still give the old values; nothing to repair");
    }
    if let Some(path) = &args.write {
        let written = File::create_new(path).and_then(|mut file| file.write_all(new.as_bytes()));
        written.with_context(|| format!("cannot write `{}`", path.display()))?;
    }
    let name = args.rules.display().to_string();
    let diff = dolomedes_report::diff::of_files(&name, old, &name, new);
    Ok((diff.clone(), json!({"rules": new, "diff": diff, "fields": results})))
}
