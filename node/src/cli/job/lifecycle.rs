//! Commands that change an existing job.

use std::{io::IsTerminal as _, path::PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use dolomedes_crawl::config::resolve;
use dolomedes_netproto::wire::v1::{self, JobState};
use dolomedes_options::{ChangeBy, Every, Usage, units};
use dolomedes_server::jobs::{NOT_UNSETTABLE, UPDATABLE};
use serde_json::{Map, Value, json};

use super::{say, seeds, show, times};
use crate::cli::{Exit, outdated, to::To};

#[derive(Args)]
pub(super) struct UpdateArgs {
    #[command(flatten)]
    to: To,
    /// Job name
    name: String,
    #[command(flatten)]
    changes: Changes,
    /// Restore an option's default, which removes a budget, the schedule, the proxy, all headers or all middleware (repeatable)
    #[arg(long, value_name = "OPTION", value_parser = unsettable())]
    unset: Vec<String>,
    /// Print the updated job as one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Args, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
struct Changes {
    /// Delay between requests to a host, such as 500ms or 2s
    #[arg(long, value_name = "DURATION", value_parser = units::millis)]
    delay: Option<u64>,
    /// Maximum concurrent requests per host
    #[arg(long, value_name = "N")]
    per_host: Option<u32>,
    /// Maximum concurrent requests per node
    #[arg(long, value_name = "N")]
    concurrency: Option<u32>,
    /// Stop after this many pages, including those already fetched in this round
    #[arg(long, value_name = "N")]
    max_pages: Option<u64>,
    /// Stop after this total size of decoded bodies, such as 10GiB
    #[arg(long, value_name = "SIZE", value_parser = units::bytes)]
    max_bytes: Option<u64>,
    /// Maximum pages per host
    #[arg(long, value_name = "N")]
    max_pages_per_host: Option<u64>,
    /// Maximum total size of decoded bodies per host
    #[arg(long, value_name = "SIZE", value_parser = units::bytes)]
    max_bytes_per_host: Option<u64>,
    /// Give the job's sink for the same database or bucket a new address, credentials or batch settings (repeatable)
    #[arg(long, value_name = "SPEC")]
    sink: Option<Vec<String>>,
    /// Add a request header, or replace the one with this name (repeatable)
    #[arg(long, value_name = "NAME: VALUE")]
    header: Option<Vec<String>>,
    /// Fetch through this proxy (http, https or socks5h URL, HOST:PORT:USER:PASSWORD, or `env` for $HTTPS_PROXY)
    #[arg(long, value_name = "URL", value_parser = dolomedes_options::proxy::argument)]
    proxy: Option<String>,
    /// Replace all middleware steps, such as a proxy pool or a bearer token (repeatable)
    #[arg(long, value_name = "YAML")]
    middleware: Option<Vec<String>>,
    /// Replace the allowed private or reserved address ranges (repeatable)
    #[arg(long, value_name = "CIDR")]
    allow_net: Option<Vec<String>>,
    /// Also skip URLs that match this regular expression, including queued ones; cannot be undone (repeatable)
    #[arg(long, value_name = "RE")]
    exclude: Option<Vec<String>>,
    /// Revisit each URL this long after its last visit, such as 24h; a range such as 1h..7d adapts to how often each URL changes
    #[arg(long, value_name = "DURATION", value_parser = Every::parse)]
    every: Option<Every>,
    /// What makes a page count as changed
    #[arg(long, value_name = "KIND")]
    change_by: Option<ChangeBy>,
    /// Write only the items that are new, changed or gone
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    only_changes: bool,
    /// Accept the site as it is now: write the `gone` lines that are held back, and accept the empty pages and fields that the last round has reported
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    accept_gone: bool,
    /// Download every page of a recrawl, without conditional requests
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    full: bool,
    /// Trust a page's ETag and Last-Modified only this long after its last download, such as 7d
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    max_validator_age: Option<u64>,
    /// Keep the job's results on this many nodes, including those that it has already
    #[arg(long, value_name = "N")]
    copies: Option<u32>,
    /// Which jobs go first when more have work than a node runs at once, from 0 (last) to 9 (first)
    #[arg(long, value_name = "N")]
    priority: Option<u32>,
    /// Do not share a host's delay, Retry-After and request limit with the cluster's other jobs and scrapes
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    politeness_per_job: bool,
    /// Start a round at the times of this cron expression, such as '30 6 * * MON-FRI' or @daily
    #[arg(long, value_name = "CRON")]
    schedule: Option<String>,
    /// The time zone of --schedule, such as Europe/Berlin
    #[arg(long, value_name = "ZONE")]
    timezone: Option<String>,
    /// Delete the job with its results this long after it has ended, or from now if it has already, such as 30d
    #[arg(long, value_name = "DURATION")]
    expire_after: Option<String>,
}

fn unsettable() -> Vec<&'static str> {
    UPDATABLE.into_iter().map(|(name, _)| name).filter(|name| !NOT_UNSETTABLE.contains(name)).collect()
}

#[derive(Args)]
pub(super) struct AddSeedsArgs {
    #[command(flatten)]
    to: To,
    /// Job name
    name: String,
    /// URLs to add; https is assumed without a scheme
    #[arg(value_name = "URL", required_unless_present = "seeds")]
    urls: Vec<String>,
    /// Read URLs from a file, or from standard input with `-`
    #[arg(long, value_name = "FILE")]
    seeds: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
pub(super) struct DeleteArgs {
    #[command(flatten)]
    to: To,
    /// Job name
    name: String,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) async fn update(args: UpdateArgs) -> anyhow::Result<Exit> {
    let mut changes: Map<String, Value> = serde_json::from_value(json!(args.changes))?;
    changes.retain(|_, value| !value.is_null());
    if let Some(Value::Array(steps)) = changes.get_mut("middleware") {
        dolomedes_crawl::middleware::spec::inline_files(steps).map_err(Usage)?;
    }
    for option in args.unset {
        let set = changes.insert(option.clone(), Value::Null).is_some_and(|value| !value.is_null());
        ensure!(!set, Usage(anyhow!("--{option} conflicts with --unset {option}; pass only one")));
    }
    ensure!(
        !changes.is_empty(),
        Usage(anyhow!("nothing to update; pass one of --{}", UPDATABLE.map(|(name, _)| name).join(", --")))
    );
    let client = args.to.client()?;
    let job = client.update_job(&args.name, json!(changes).to_string()).await;
    let job = job.map_err(outdated::explain("job update"))?;
    let times = times::fetch(&client, &job.name).await.remove(&job.name);
    if args.json {
        return say(
            &show::json(&show::JobView { times, ..show::JobView::of(&client, job, &[]).await }).to_string()
        );
    }
    let mut text = format!("job {} is updated; {}", job.name, condition(&job));
    text.extend(times.as_ref().map(times::future));
    if changes.contains_key("copies") {
        text += &format!("\nto wait for its copies, run `dolomedes job copies {}`", job.name);
    }
    let affects_requests =
        ["header", "proxy", "middleware", "allow-net"].iter().any(|option| changes.contains_key(*option));
    if affects_requests && job.counts.is_some_and(|counts| counts.dead > 0) {
        text += &format!("\nto try its failed URLs again, run `dolomedes queue redrive job/{}`", job.name);
    }
    say(&text)
}

pub(super) async fn add_seeds(args: AddSeedsArgs) -> anyhow::Result<Exit> {
    let AddSeedsArgs { to, name, urls, seeds, json } = args;
    urls.iter().try_for_each(|url| resolve::seed(url).map(drop)).map_err(Usage)?;
    let file = seeds.as_deref().map(seeds::SeedFile::open).transpose().map_err(Usage)?;
    let client = to.client()?;
    let upload = seeds::add(&client, &name, urls, file).await?;
    if json {
        return say(&json!({"name": name, "seeds": upload}).to_string());
    }
    say(&format!("job {name}: {upload}; {}", condition(&client.show_job(&name).await?)))
}

pub(super) async fn delete(args: DeleteArgs) -> anyhow::Result<Exit> {
    let DeleteArgs { to, name, yes, json } = args;
    let client = to.client()?;
    let pages = client.show_job(&name).await?.counts.unwrap_or_default().pages;
    if !yes {
        let warning =
            format!("this permanently deletes job {name} and the records of its {pages} pages on all nodes");
        ensure!(std::io::stdin().is_terminal(), Usage(anyhow!("{warning}; pass --yes to confirm")));
        eprint!("{warning}. Continue? [y/N] ");
        let answer = tokio::task::spawn_blocking(|| std::io::stdin().lines().next().transpose()).await?;
        let answer = answer.context("cannot read the answer")?.unwrap_or_default();
        ensure!(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"), "job {name} is not deleted");
    }
    client.delete_job(&name).await.map_err(outdated::explain("job delete"))?;
    if json {
        return say(&json!({"name": name, "deleted": true}).to_string());
    }
    say(&format!("job {name} is deleted; a node that is down removes its files when it starts"))
}

pub(super) async fn resume(to: &To, name: &str) -> anyhow::Result<Exit> {
    ensure!(!name.is_empty(), Usage(anyhow!("a job's name cannot be empty")));
    let client = to.client()?;
    let was_paused = client.show_job(name).await?.state() == JobState::Paused;
    client.set_job_state(name, JobState::Running).await?;
    let action = if was_paused { "is resumed" } else { "was not paused" };
    say(&format!("job {name} {action}; {}", condition(&client.show_job(name).await?)))
}

/// Says whether a job is crawling and, if not, how to make it run.
pub(super) fn condition(job: &v1::Job) -> String {
    let has_schedule =
        serde_json::from_str::<Value>(&job.options).is_ok_and(|options| options["schedule"].is_string());
    let (state, remedy, command) = match job.state() {
        JobState::Finished if has_schedule => ("waits for its next round", "start one now", "refresh"),
        JobState::Running | JobState::Unspecified => return "it is running".to_owned(),
        JobState::Paused => ("is paused", "continue it", "resume"),
        JobState::Finished if job.budget_reached => ("has used up a budget", "raise it", "update"),
        JobState::Finished => ("is finished", "give it more URLs", "add-seeds"),
        JobState::Cancelled => ("is cancelled and will not run", "free its name", "delete"),
        JobState::Failed => ("has failed", "see the cause", "show"),
    };
    format!("it {state}: {remedy} with `dolomedes job {command} {}`", job.name)
}
