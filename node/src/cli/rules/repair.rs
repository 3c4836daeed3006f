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
use dolomedes_draft::{Repair, Sample, keep_old_selectors, overviews};
use dolomedes_items::{Input, RuleVersion, on_pool};
use dolomedes_options::{NetworkOptions, redact, units};
use dolomedes_results::{
    Lines,
    publication::{Publication, RuleCounts, Site, site_of},
};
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
/// Held sites that one run repairs.
const MAX_SITES: usize = 20;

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

impl RepairArgs {
    fn is_late(&self, fetched_at: &str) -> bool {
        self.before.as_deref().is_some_and(|before| fetched_at >= before)
    }
}

/// The fields of an item, and how good they are: by their number of values, and then by having no errors.
struct Version {
    data: Map<String, Value>,
    quality: (usize, bool),
}

/// By rule and URL, the items by their ids.
type Known = BTreeMap<String, HashMap<String, BTreeMap<String, Version>>>;

/// Of each item, the latest version among those with the most values.
fn last_good(
    path: &Path,
    site: Option<&str>,
    args: &RepairArgs,
    version: &RuleVersion,
) -> anyhow::Result<Known> {
    let mut known = Known::new();
    let lines = Lines::open(path)?;
    let mut reader = lines.from(0);
    while let Some(line) = reader.next_line()? {
        let item = line.item()?;
        if site.is_some_and(|site| site != site_of(&item.url)) {
            continue;
        }
        let data: Map<String, Value> = item.fields()?;
        let is_filled = |value: &&Value| !value.is_null() && *value != "" && *value != &json!([]);
        let quality = (data.values().filter(is_filled).count(), item.errors.is_empty());
        if args.is_late(item.fetched_at) || quality.0 == 0 || version.profile(&item.rule).is_none() {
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

/// Also returns the category and the front page of the first one.
async fn fetch(
    known: Known,
    args: &RepairArgs,
    version: &Arc<RuleVersion>,
) -> anyhow::Result<(Vec<Fetched>, Vec<Input>)> {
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
    let first = fetched.first().context("none of the items' pages could be fetched")?.1.clone();

    let mut others = Vec::new();
    for url in on_pool(move || overviews(&first.page())).await.unwrap_or_default() {
        others.extend(pages.fetch(url, Request::default(), Some(&pages)).await.ok().map(with_warnings));
    }
    Ok((fetched, others))
}

/// Drops the pages that have had an item.
fn keep_empty_pages(pages: &mut Vec<Input>, path: &Path, args: &RepairArgs) -> anyhow::Result<()> {
    let lines = Lines::open(path)?;
    let mut reader = lines.from(0);
    while let Some(line) = reader.next_line()? {
        let item = line.item()?;
        if !args.is_late(item.fetched_at) {
            pages.retain(|page| page.url.as_str() != item.url);
        }
    }
    Ok(())
}

/// The text of the rules after learning from the items of one site, or of all.
async fn repair(
    path: &Path,
    site: Option<&str>,
    args: &RepairArgs,
    version: &Arc<RuleVersion>,
    text: String,
) -> anyhow::Result<(String, Vec<Repair>)> {
    let known =
        last_good(path, site, args, version).with_context(|| format!("cannot use `{}`", path.display()));
    let (fetched, mut others) = fetch(known.map_err(Usage)?, args, version).await?;
    keep_empty_pages(&mut others, path, args)?;

    let repaired = on_pool(move || {
        let samples = fetched.iter().map(|(rule, input, items)| Sample { rule, page: input.page(), items });
        dolomedes_draft::repair(
            &text,
            &Vec::from_iter(samples),
            &Vec::from_iter(others.iter().map(Input::page)),
        )
    });
    let repaired =
        repaired.await.context("the repair failed with an internal error; please report these rules")?;
    repaired.map_err(anyhow::Error::msg)
}

/// The fields without a selector of their own, which a repair cannot check, that a held round has lost.
fn emptied_indirect_fields(publication: &Publication, version: &RuleVersion) -> Vec<Repair> {
    let filled_share = |counts: &[RuleCounts], rule: &str, field: &str| {
        let counts = counts.iter().find(|counts| counts.rule == rule && counts.items > 0)?;
        Some(counts.fields.iter().find(|it| it.name == field)?.filled as f64 / counts.items as f64)
    };

    let mut results = Vec::new();
    for rule in &version.rules.rules {
        for field in rule.written_fields().filter(|field| field.sources.is_empty()) {
            let has_emptied = |site: &Site| {
                let before = filled_share(&site.counts, &rule.name, &field.name)?;
                let now = filled_share(&site.hold.as_ref()?.counts, &rule.name, &field.name)?;
                Some(before > 0.0 && now <= before / 2.0)
            };
            if publication.sites.values().any(|site| has_emptied(site) == Some(true)) {
                results.push(Repair {
                    rule: rule.name.clone(),
                    field: field.name.to_string(),
                    repaired: false,
                    reason:
                        "it has lost its values, which come from other fields; fix their selectors by hand"
                            .to_owned(),
                });
            }
        }
    }
    results
}

/// Each held site has its own design, and the selectors of the other sites must stay.
async fn repair_held_sites(
    path: &Path,
    publication: &Publication,
    args: &RepairArgs,
    version: &Arc<RuleVersion>,
) -> anyhow::Result<(String, Vec<Repair>)> {
    let held =
        Vec::from_iter(publication.sites.iter().filter(|(_, site)| site.hold.is_some() && site.rows > 0));
    if held.is_empty() || publication.sites.len() == 1 {
        return repair(path, None, args, version, version.text.clone()).await;
    }
    if held.len() > MAX_SITES {
        eprintln!(
            "warning: only {MAX_SITES} of {} held sites are repaired; crawl with the result, and repair again",
            held.len()
        );
    }

    let (mut text, mut results) = (version.text.clone(), Vec::new());
    for (site, _) in held.into_iter().take(MAX_SITES) {
        let (repaired, fields) = repair(path, Some(site), args, version, text.clone()).await?;
        text = keep_old_selectors(&text, &repaired, &publication.rules_of_others(site))
            .map_err(anyhow::Error::msg)?;
        results.extend(
            fields.into_iter().map(|it| Repair { reason: format!("on {site}, {}", it.reason), ..it }),
        );
    }
    Ok((text, results))
}

pub(super) async fn run(args: &RepairArgs, exit: &mut Exit) -> anyhow::Result<Report> {
    let version = Arc::new(RuleVersion::load(&args.rules).map_err(Usage)?);
    if let Some(path) = args.write.as_ref().filter(|path| path.exists()) {
        return Err(Usage(anyhow!("`{}` exists; give --write a new file", path.display())).into());
    }
    let path =
        if args.items.is_dir() { args.items.join(dolomedes_results::ITEMS_FILE) } else { args.items.clone() };
    let publication = path.parent().map(Publication::open).transpose()?.flatten().unwrap_or_default();
    let (repaired, mut results) = repair_held_sites(&path, &publication, args, &version).await?;
    // A field that was repaired may be the one that they use.
    if results.is_empty() {
        results = emptied_indirect_fields(&publication, &version);
    }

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
