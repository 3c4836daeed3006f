//! `dolomedes job …`: manages cluster crawl jobs.

mod apply;
mod copies;
mod export;
mod file;
mod lifecycle;
pub(super) mod refresh;
mod seeds;
mod show;
pub(super) mod sinks;
mod times;

use std::{io::Write as _, path::PathBuf};

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use dolomedes_crawl::config::difference::Difference;
use dolomedes_document::url::ScopeKind;
use dolomedes_netproto::wire::{
    Client,
    ext::{DescribeJobRequest, JobView},
    v1,
};
use dolomedes_options::{JobOptions, options::MergeDefaults as _};
use dolomedes_server::api::describe::MAX_TIMEOUT_MS;

use super::{Exit, Usage, differences, to::To};
use crate::cli::strictness::Strictness;

const NEEDS_WAIT: &str = "--strict needs --wait";

#[derive(Args)]
pub(super) struct JobArgs {
    #[command(subcommand)]
    command: JobCommand,
}

#[derive(Subcommand)]
enum JobCommand {
    /// Submit a crawl job; the nodes start on it immediately
    #[command(mut_args(super::help::for_job))]
    Submit(Box<SubmitArgs>),
    /// List jobs with their state and counters
    List {
        #[command(flatten)]
        to: To,
        /// Print one JSON array
        #[arg(long)]
        json: bool,
    },
    /// Show a job's state, counters and activity per node
    Show {
        #[command(flatten)]
        to: To,
        /// Job name
        name: String,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Show progress until a job finishes, fails or is cancelled
    Wait {
        #[command(flatten)]
        to: To,
        /// Job name
        name: String,
        #[command(flatten)]
        strictness: Strictness,
        /// Print one JSON object at the end
        #[arg(long)]
        json: bool,
    },
    /// Pause a job; requests in flight complete
    Pause {
        #[command(flatten)]
        to: To,
        /// Job name
        name: String,
    },
    /// Resume a paused job
    Resume {
        #[command(flatten)]
        to: To,
        /// Job name
        name: String,
    },
    /// Cancel a job permanently; its records are kept
    Cancel {
        #[command(flatten)]
        to: To,
        /// Job name
        name: String,
    },
    /// Change a job's seeds, exclusions, limits, schedule, sinks or headers, and show the difference
    Update(Box<lifecycle::UpdateArgs>),
    /// Visit every URL of a job again, and mark each record new, changed, unchanged or gone
    Refresh(refresh::RefreshArgs),
    /// Add start URLs to a job; a finished job runs again
    AddSeeds(lifecycle::AddSeedsArgs),
    /// Delete a job with its records on all nodes, and free its name
    Delete(lifecycle::DeleteArgs),
    /// Print a job's log lines from all nodes
    Logs {
        #[command(flatten)]
        to: To,
        /// Job name
        name: String,
        /// Number of recent lines per node
        #[arg(long, value_name = "N", default_value_t = 100)]
        lines: u32,
        /// Print one JSON object per line
        #[arg(long)]
        json: bool,
    },
    /// Explain why a job has fetched a URL, or has not
    Why(super::why::JobWhyArgs),
    /// Download a job's records from all nodes, in the same format as `crawl`
    Export {
        #[command(flatten)]
        to: To,
        /// Job name
        name: String,
        /// Output directory
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Overwrite an earlier export in the directory
        #[arg(long)]
        replace: bool,
        /// With --replace: also overwrite the originals of pages that were fetched again after a loss
        #[arg(long, requires = "replace")]
        replace_originals: bool,
        /// Export what is available even if records are missing or the cluster has no quorum
        #[arg(long)]
        partial: bool,
        /// Print one JSON object at the end
        #[arg(long)]
        json: bool,
    },
    /// Wait for the copies of a job's results and list them; exit with 1 if some are missing or damaged
    Copies(copies::CopiesArgs),
    /// Export a job's results from the data directories of stopped nodes, even if their databases are damaged
    Salvage {
        /// Job name
        name: String,
        /// Data directory of a node (repeatable)
        #[arg(long, value_name = "DIR", required = true)]
        data_dir: Vec<PathBuf>,
        /// Output directory
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Leave out damaged blocks instead of failing
        #[arg(long)]
        partial: bool,
        /// Print one JSON object at the end
        #[arg(long)]
        json: bool,
    },
    /// Write the current items of a job as JSON Lines, CSV or Parquet
    Items {
        #[command(flatten)]
        to: To,
        /// Job name
        name: String,
        #[command(flatten)]
        table: super::items::TableArgs,
    },
    /// Show how a job's items have changed, in its last round or earlier, or follow their changes
    Changes {
        #[command(flatten)]
        to: To,
        /// Job name
        name: String,
        #[command(flatten)]
        selection: super::changes::Selection,
    },
    /// Show one item of a job over time
    History {
        #[command(flatten)]
        to: To,
        /// Job name
        name: String,
        #[command(flatten)]
        subject: super::changes::Subject,
    },
    /// List the sites of a job with the result of their audit, or show or accept a round that is held
    Sites {
        #[command(flatten)]
        to: To,
        /// Job name
        name: String,
        #[command(flatten)]
        action: super::sites::Action,
    },
}

#[derive(Args)]
struct SubmitArgs {
    #[command(flatten)]
    to: To,
    /// Job name: letters, digits, dots, dashes and underscores
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Start URLs (http or https); https is assumed without a scheme
    #[arg(long = "seed", value_name = "URL", num_args = 1..)]
    seeds: Vec<String>,
    /// Read start URLs from a file, or from standard input with `-`; adds them to the job if it already exists
    #[arg(long = "seeds", value_name = "FILE")]
    seed_file: Option<PathBuf>,
    /// Read the job from a YAML file whose keys are `name`, `seeds` and the flag names; flags take precedence
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// If the job exists, make it equal to this one, and show the difference; what this one lacks is removed
    #[arg(long)]
    apply: bool,
    /// With --apply, only show the difference
    #[arg(long, requires = "apply", conflicts_with = "wait")]
    dry_run: bool,
    /// Wait until the job ends
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    strictness: Strictness,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    options: JobOptions,
}

/// Runs the command.
pub(super) fn run(args: JobArgs) -> anyhow::Result<Exit> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    runtime.block_on(execute(args.command))
}

async fn execute(command: JobCommand) -> anyhow::Result<Exit> {
    match command {
        JobCommand::Submit(args) => submit(*args).await,
        JobCommand::List { to, json } => {
            let (text, is_whole) = show::list(&to.client()?, json).await?;
            say(&text)?;
            Ok(if is_whole { Exit::Done } else { Exit::Failed })
        }
        JobCommand::Show { to, name, json } => {
            let client = to.client()?;
            let request = DescribeJobRequest { with_problems: true, ..show::with_nodes(&name) };
            let mut shown = show::fetch(&client, request).await?;
            shown.completeness.get_or_insert_default();
            say(&if json { show::json(&shown).to_string() } else { show::text(&shown) })
        }
        JobCommand::Wait { to, name, strictness, json } => {
            wait(&to.client()?, &name, json, strictness, None).await
        }
        JobCommand::Pause { to, name } => set(&to, &name, v1::JobState::Paused, "paused").await,
        JobCommand::Resume { to, name } => lifecycle::resume(&to, &name).await,
        JobCommand::Update(args) => lifecycle::update(*args).await,
        JobCommand::Refresh(args) => refresh::run(args).await,
        JobCommand::Why(args) => super::why::run_for_job(args).await,
        JobCommand::AddSeeds(args) => lifecycle::add_seeds(args).await,
        JobCommand::Delete(args) => lifecycle::delete(args).await,
        JobCommand::Cancel { to, name } => set(&to, &name, v1::JobState::Cancelled, "cancelled").await,
        JobCommand::Logs { to, name, lines, json } => {
            let lines = show::logs(&to.client()?, &name, lines, json).await?;
            if lines.is_empty() { Ok(Exit::Done) } else { say(&lines.join("\n")) }
        }
        JobCommand::Items { to, name, table } => super::items::of_job(&to.client()?, &name, table).await,
        JobCommand::Changes { to, name, selection } => {
            let client = to.client()?;
            tokio::task::spawn_blocking(move || super::changes::of_job(&client, &name, &selection)).await?
        }
        JobCommand::History { to, name, subject } => {
            let client = to.client()?;
            tokio::task::spawn_blocking(move || super::changes::history_of_job(&client, &name, &subject))
                .await?
        }
        JobCommand::Sites { to, name, action } => super::sites::of_job(&to.client()?, &name, &action).await,
        JobCommand::Copies(args) => copies::run(args).await,
        JobCommand::Salvage { name, data_dir, out, partial, json } => {
            say(&export::salvage(&name, &data_dir, &out, partial, json).await?)
        }
        JobCommand::Export { to, name, out, replace, replace_originals, partial, json } => {
            let done =
                export::download(&to.client()?, &name, &out, replace, replace_originals, partial).await?;
            say(&if json { done.json().to_string() } else { done.text() })
        }
    }
}

async fn submit(args: SubmitArgs) -> anyhow::Result<Exit> {
    let SubmitArgs {
        to,
        name,
        seeds,
        seed_file,
        file,
        apply,
        dry_run,
        wait: waits,
        strictness,
        json,
        options,
    } = args;
    ensure!(waits || !strictness.strict, Usage(anyhow::anyhow!(NEEDS_WAIT)));
    super::paths::refuse(&seeds)?;
    let from_file = match &file {
        Some(path) => file::read(path).map_err(Usage)?,
        None => file::JobFile::default(),
    };
    let name = name.or(from_file.name);
    let name = name.ok_or_else(|| Usage(anyhow::anyhow!("--name is missing, also in the job file")))?;
    let mut seeds = seeds.or_else_from(from_file.seeds);
    let mut options = options.or_else_from(from_file.options);
    dolomedes_crawl::middleware::spec::inline_files(&mut options.network.middleware).map_err(Usage)?;
    if let Some(path) = options.rules.take() {
        options.rules_text = Some(
            dolomedes_items::RuleVersion::load_with(&path, &std::mem::take(&mut options.arg))
                .map_err(Usage)?
                .text,
        );
    }
    sinks::apply_variables(&mut options)?;
    dolomedes_crawl::config::transport::embed_identity(&mut options.network).map_err(Usage)?;
    let ca = match options.network.ca_file.take() {
        None => String::new(),
        Some(path) => std::fs::read_to_string(&path)
            .with_context(|| format!("--ca-file: cannot read `{}`", path.display()))
            .map_err(Usage)?,
    };
    let usage = |result: anyhow::Result<()>| result.map_err(Usage);
    usage(dolomedes_server::jobs::spec::check_name(&name))?;
    let seed_file = seed_file.as_deref().map(seeds::SeedFile::open).transpose().map_err(Usage)?;
    seeds.extend(seed_file.iter().flat_map(|file| &file.scope).cloned());
    let spec = dolomedes_server::jobs::Spec::new(&seeds, options, ca).map_err(|error| match &file {
        Some(path) => {
            Usage(from_file.document.locate(error, path, &dolomedes_crawl::config::resolve::VALIDATOR))
        }
        None => Usage(error),
    })?;
    let request = v1::SubmitJobRequest {
        name: name.clone(),
        seeds: spec.seeds.clone(),
        options: spec.options_json()?,
        ca: spec.ca.clone(),
    };
    let client = to.client()?;
    if apply {
        ensure!(
            seed_file.as_ref().is_none_or(|file| file.streaming_notice().is_none()),
            Usage(anyhow::anyhow!(
                "--apply cannot compare over 5,000 seeds or 256 KiB of them; use `job add-seeds` and `job update`"
            ))
        );
        match apply::run(&client, &name, &spec, dry_run).await? {
            Some(differences) if dry_run => return differences::print(&differences, json),
            Some(differences) => {
                eprintln!("{}", differences::text(&differences));
                let job = client.show_job(&name).await?;
                if !differences.is_empty() && job.state() == v1::JobState::Finished {
                    eprintln!(
                        "the results are those of the last round; `dolomedes job refresh {name}` starts one with the changes"
                    );
                }
                if waits {
                    return wait(&client, &name, json, strictness, None).await;
                }
                let object = serde_json::json!({"name": name, "created": false, "differences": differences});
                let text = format!("job {name} is up to date; {}", lifecycle::condition(&job));
                return say(&if json { object.to_string() } else { text });
            }
            None if dry_run => {
                return differences::print(&[Difference::between("job", &[], &[name])], json);
            }
            None => {}
        }
    }

    let follows_links = spec.options.max_depth != Some(0) && spec.options.scope != Some(ScopeKind::Any);
    if let Some(notice) =
        seed_file.as_ref().filter(|_| follows_links).and_then(seeds::SeedFile::streaming_notice)
    {
        eprintln!("{notice}");
    }
    let (created, upload) = match seed_file {
        Some(file) => file.upload(&client, request).await.map(|upload| (upload.created, Some(upload)))?,
        None => (client.submit_job(request).await?, None),
    };
    if !created {
        eprintln!(
            "job {name} was submitted earlier; {}",
            lifecycle::condition(&client.show_job(&name).await?)
        );
    }
    if waits {
        if let Some(upload) = &upload {
            eprintln!("job {name}: {upload}");
        }
        // Every batch is committed by now, so a job that drained between two batches is running again.
        return wait(&client, &name, json, strictness, upload).await;
    }
    let has_schedule = spec.options.schedule.is_some() && !json;
    let outlook = if has_schedule { times::outlook(&client, &name).await } else { String::new() };
    let text = match (json, created, upload) {
        (true, _, upload) => with_upload(serde_json::json!({"name": name, "created": created}), upload),
        (false, true, Some(upload)) => format!("job {name} is submitted: {upload}"),
        (false, false, Some(upload)) => format!("job {name}: {upload}"),
        (false, true, None) => {
            format!("job {name} is submitted; see its progress with `dolomedes job show {name}`")
        }
        (false, false, None) => format!("job {name} already exists; nothing has changed"),
    };
    say(&(text + &outlook))
}

fn with_upload(mut object: serde_json::Value, upload: Option<seeds::Upload>) -> String {
    if let Some(upload) = upload {
        object["seed_file"] = serde_json::json!(upload);
    }
    object.to_string()
}

async fn wait(
    client: &Client,
    name: &str,
    json: bool,
    strictness: Strictness,
    upload: Option<seeds::Upload>,
) -> anyhow::Result<Exit> {
    let job = show::wait_for_end(client, name).await?;
    if job.state() == v1::JobState::Finished && strictness.is_strict() {
        show::wait_for_records(client, name).await;
    }
    let options: serde_json::Value = serde_json::from_str(&job.options).unwrap_or_default();
    let mut missing_copies = Vec::new();
    if job.state() == v1::JobState::Finished && options["copies"] != 1 {
        missing_copies = match copies::Report::fetch(client, name, false).await {
            Ok(report) => report.shortages(),
            Err(error) => vec![format!("cannot check the copies: {error:#}")],
        };
        missing_copies.iter().for_each(|line| eprintln!("warning: {line}"));
    }

    let finished = job.state() == v1::JobState::Finished;
    let counts = job.counts.unwrap_or_default();
    // The nodes report the cause of a failure.
    let with_all_nodes = job.state() == v1::JobState::Failed;
    let with_problems = !finished || counts.pages == 0;
    let request = DescribeJobRequest {
        with_all_nodes,
        with_problems,
        timeout_ms: MAX_TIMEOUT_MS,
        ..show::with_nodes(name)
    };
    let mut shown = JobView { job: Some(job), ..show::fetch(client, request).await? };
    if !with_all_nodes {
        shown.nodes.clear();
    }
    if strictness.is_strict() && shown.completeness.is_none() {
        anyhow::bail!("the cluster cannot tell whether the result is complete; run `job wait` again");
    }
    shown.completeness.get_or_insert_default();

    let mut object = show::json(&shown);
    object["missing_copies"] = missing_copies.into();
    say(&if json { with_upload(object, upload) } else { show::text(&shown) })?;

    let is_empty = |round: v1::Round| counts.pages == 0 || round.number > 0 && round.pages == 0;
    let mut kinds = shown.completeness.iter().flat_map(|list| &list.shortfalls).map(|it| &it.kind);
    let reached_nothing = kinds.any(|kind| kind == dolomedes_crawl::status::completeness::NOTHING_REACHED);
    if reached_nothing || finished && counts.dead > 0 && is_empty(refresh::round(client, name).await?) {
        eprintln!("dolomedes: no seed could be reached; `dolomedes job logs {name}` names the cause");
        return Ok(Exit::Failed);
    }
    let verdict = shown.completeness.unwrap_or_default();
    if !finished {
        return Ok(Exit::Failed);
    }
    ensure!(
        verdict.complete.is_some() || !strictness.is_strict(),
        "cannot tell whether the result is complete, because the job has started again"
    );
    Ok(strictness.of(&verdict))
}

async fn set(to: &To, name: &str, state: v1::JobState, said: &str) -> anyhow::Result<Exit> {
    ensure!(!name.is_empty(), Usage(anyhow::anyhow!("a job's name cannot be empty")));
    to.client()?.set_job_state(name, state).await?;
    say(&format!("job {name}: {said}"))
}

fn say(text: &str) -> anyhow::Result<Exit> {
    writeln!(std::io::stdout(), "{text}").context("cannot write to standard output")?;
    Ok(Exit::Done)
}
