//! Commands that change an existing job.

use std::{io::IsTerminal as _, path::PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use dolomedes_crawl::config::resolve;
use dolomedes_netproto::wire::{
    ext::ChangeJobRequest,
    v1::{self, JobState},
};
use dolomedes_options::{
    Usage,
    declaration::{UpdateFlags, updatable},
};
use dolomedes_server::jobs::{NOT_UNSETTABLE, spec::set_options};
use serde_json::{Value, json};

use super::{apply, say, seeds, show, times};
use crate::cli::{Exit, differences, to::To};

#[derive(Args)]
pub(super) struct UpdateArgs {
    #[command(flatten)]
    to: To,
    /// Job name
    name: String,
    #[command(flatten)]
    changes: UpdateFlags,
    /// Restore an option's default, which removes a budget, the schedule, the proxy, all headers or all middleware (repeatable)
    #[arg(long, value_name = "OPTION", value_parser = unsettable())]
    unset: Vec<String>,
    /// Add start URLs, which the next round visits (repeatable)
    #[arg(long = "seed", value_name = "URL")]
    seeds: Vec<String>,
    /// Remove a start URL; its site gets no further request, unless another seed has it (repeatable)
    #[arg(long, value_name = "URL")]
    remove_seed: Vec<String>,
    /// Remove a pattern of --exclude (repeatable)
    #[arg(long, value_name = "RE")]
    remove_exclude: Vec<String>,
    /// Stop delivering to a sink, which needs no credentials here (repeatable)
    #[arg(long, value_name = "SPEC")]
    remove_sink: Vec<String>,
    /// Only show the difference
    #[arg(long)]
    dry_run: bool,
    /// Print the updated job as one JSON object
    #[arg(long)]
    json: bool,
}

fn unsettable() -> Vec<String> {
    updatable().map(|(name, _)| name).filter(|name| !NOT_UNSETTABLE.contains(&name.as_str())).collect()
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
    let mut options = args.changes.0.clone();
    super::sinks::apply_variables(&mut options)?;
    let mut changes = set_options(&options)?;
    if let Some(Value::Array(steps)) = changes.get_mut("middleware") {
        dolomedes_crawl::middleware::spec::inline_files(steps).map_err(Usage)?;
    }
    for option in args.unset {
        let set = changes.insert(option.clone(), Value::Null).is_some_and(|value| !value.is_null());
        ensure!(!set, Usage(anyhow!("--{option} conflicts with --unset {option}; pass only one")));
    }
    let names = Vec::from_iter(updatable().map(|(name, _)| name)).join(", --");
    let plain =
        ChangeJobRequest { name: args.name, options: json!(changes).to_string(), ..Default::default() };
    let request = ChangeJobRequest {
        seeds: args.seeds,
        remove_seeds: args.remove_seed,
        remove_excludes: args.remove_exclude,
        remove_sinks: args.remove_sink,
        dry_run: args.dry_run,
        ..plain.clone()
    };
    ensure!(
        !changes.is_empty() || request != plain,
        Usage(anyhow!("nothing to update; pass one of --seed, --remove-seed, --{names}"))
    );

    let client = args.to.client()?;
    let (job, differences) = apply::change(&client, &request).await?;
    if args.dry_run {
        return differences::print(&differences, args.json);
    }

    let times = times::fetch(&client, &job.name).await.remove(&job.name);
    if args.json {
        let mut object = show::json(&show::brief(&client, job, &[], times).await);
        object["differences"] = json!(differences);
        return say(&object.to_string());
    }
    eprintln!("{}", differences::text(&differences));
    let mut text = format!("job {} is updated; {}", job.name, condition(&job));
    text.extend(times.as_ref().map(times::future));
    if !request.seeds.is_empty() && job.state() == JobState::Finished {
        text +=
            &format!("\nthe next round visits the new seeds; `dolomedes job refresh {}` starts it", job.name);
    }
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
    crate::cli::paths::refuse(&urls)?;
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
    client.delete_job(&name).await?;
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
