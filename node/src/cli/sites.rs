//! `dolomedes sites` and `job sites`: what the last audit has decided for each site, and the rounds that it holds back.

use std::{io::Write as _, path::PathBuf, time::Duration};

use anyhow::Context as _;
use dolomedes_crawl::publication::files;
use dolomedes_netproto::{
    call,
    wire::{
        Client,
        v1::{self, rounds_client::RoundsClient},
    },
};
use dolomedes_options::clock::wall_ms;
use dolomedes_results::{
    ItemLog,
    feed::{self, Difference},
    publication::Publication,
};
use dolomedes_sink::sink::OutDir;
use indicatif::HumanDuration;

use super::{Exit, items, table::unless_closed};

const NO_AUDIT: &str = "no site has had an audit yet; that happens at the end of each round with rules";

#[derive(clap::Args)]
pub(super) struct SitesArgs {
    /// Output directory of `crawl` or `job export`
    #[arg(default_value = "dolomedes-out")]
    out: PathBuf,
    #[command(flatten)]
    action: Action,
}

#[derive(clap::Args)]
pub(super) struct Action {
    /// Show why this site is held, and how its held round differs from its published rows
    #[arg(long, value_name = "SITE", conflicts_with = "accept")]
    show: Option<String>,
    /// Take the held round of this site for right (repeatable)
    #[arg(long, value_name = "SITE")]
    accept: Vec<String>,
    /// Print one JSON object for each site, or with --show for each change
    #[arg(long)]
    json: bool,
}

pub(super) fn run(SitesArgs { out, action }: &SitesArgs) -> anyhow::Result<Exit> {
    let log = items::log_in(out)?;
    if let Some(site) = &action.show {
        return show(&log, site, action.json);
    }
    if action.accept.is_empty() {
        return list(&log.publication.unwrap_or_default(), action.json);
    }

    let _lock = OutDir::lock(out)?;
    let mut publication = Publication::open(out)?.context(NO_AUDIT)?;
    anyhow::ensure!(publication.recipe.is_some(), "this is the export of a job; use `job sites --accept`");
    for site in &action.accept {
        publication.accept(site)?;
    }
    files::store(out, &publication)?;
    eprintln!(
        "accepted; the next run of the crawl publishes it, and without --refresh fetches nothing for that"
    );
    list_some(&publication, action)
}

pub(super) async fn of_job(client: &Client, name: &str, action: &Action) -> anyhow::Result<Exit> {
    if let Some(site) = &action.show {
        return show(&items::log_of_job(client, name).await?, site, action.json);
    }
    client.show_job(name).await?;
    if action.accept.is_empty() {
        return list(&items::publication_of_job(client, name).await?.unwrap_or_default(), action.json);
    }

    let request = v1::RefreshJobRequest {
        name: name.to_owned(),
        accept_sites: action.accept.clone(),
        accept_round: None,
    };
    client.with_members(|to| call!(to, RoundsClient.refresh_job(request.clone()))).await?;
    eprintln!(
        "accepted; the job publishes it without fetching, and `dolomedes job wait {name}` waits for that"
    );
    list_some(&items::publication_of_job(client, name).await?.unwrap_or_default(), action)
}

/// Lists the sites that were just accepted.
fn list_some(publication: &Publication, action: &Action) -> anyhow::Result<Exit> {
    let mut some = Publication::default();
    for name in action.accept.iter().flat_map(|site| publication.find(site)) {
        some.sites.insert(name.to_owned(), publication.sites[name].clone());
    }
    list(&some, action.json)
}

fn list(publication: &Publication, as_json: bool) -> anyhow::Result<Exit> {
    if publication.sites.is_empty() {
        eprintln!("{NO_AUDIT}");
        return Ok(Exit::Done);
    }
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    let mut print = || {
        if as_json {
            for view in publication.views() {
                writeln!(out, "{}", serde_json::to_string(&view)?)?;
            }
            return Ok(out.flush()?);
        }

        let width = publication.sites.keys().map(String::len).fold("SITE".len(), usize::max);
        writeln!(out, "{:width$}  {:10}  {:>9}  {:10}  CAUSE", "SITE", "STATE", "ROWS", "AGE")?;
        for (name, site) in &publication.sites {
            let age =
                HumanDuration(Duration::from_millis(wall_ms().saturating_sub(site.published_ms))).to_string();
            let cause = site.findings.first().map_or("", |finding| &finding.cause);
            let line = format!("{name:width$}  {:10}  {:>9}  {age:10}  {cause}", site.state(), site.rows);
            writeln!(out, "{}", line.trim_end())?;
        }
        Ok(out.flush()?)
    };
    unless_closed(print()).map(|()| Exit::Done)
}

fn show(log: &ItemLog, wanted: &str, as_json: bool) -> anyhow::Result<Exit> {
    let publication = log.publication.as_ref().context(NO_AUDIT)?;
    let name = publication.find(wanted)?;
    let site = &publication.sites[name];
    eprintln!("{name} is {}, with {} published rows", site.state(), site.rows);
    for finding in &site.findings {
        eprintln!(
            "  {}: {}\n    such as {}\n    {}",
            finding.kind, finding.cause, finding.url, finding.remedy
        );
    }

    let mut has_changes = false;
    let mut print = |change: Difference| {
        has_changes = true;
        let text = if as_json { serde_json::to_string(&change)? } else { change.to_string() };
        Ok(writeln!(std::io::stdout(), "{text}")?)
    };
    let shown = feed::held(log, name, &mut print).map(|more| {
        if more > 0 {
            eprintln!("{more} more items are gone");
        } else if !has_changes && site.hold.is_some() {
            eprintln!(
                "the held round has no row that differs; an item that has lost its key is not among its rows"
            );
        }
    });
    unless_closed(shown).map(|()| Exit::Done)
}
