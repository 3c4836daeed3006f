//! `dolomedes rules …`: draft, check, try and test a rule file, and manage the rules of a job.

mod cases;
mod pages;
mod published;
mod repair;
mod trial;

use std::{io::Write as _, path::PathBuf, time::Duration};

use anyhow::Context as _;
use clap::{Args, Subcommand};
use dolomedes_crawl::config::resolve;
use dolomedes_items::{RuleVersion, on_pool};
use dolomedes_options::NetworkOptions;
use serde_json::{Value, json};

use self::{
    pages::Pages,
    published::{History, JobArgs},
};
use super::{Exit, Usage};

#[derive(Args)]
pub(super) struct RulesArgs {
    #[command(subcommand)]
    command: RulesCommand,
    /// Print the result as JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum RulesCommand {
    /// Print a draft of a rule file for one URL or local file
    Init(Box<InitArgs>),
    /// Validate a rule file and print its version
    Check {
        /// Rule file
        file: PathBuf,
    },
    /// Apply a rule file to one URL or local file and print the items as JSON lines
    Try(Box<trial::TryArgs>),
    /// Check a rule file against saved pages and their expected results; exits with 1 if any differs
    Test(cases::TestArgs),
    /// Learn the selectors of a rule file again from its last good items, and print the changes as a diff; exits with 1 if any
    /// broken field remains
    Repair(Box<repair::RepairArgs>),
    /// Print the JSON Schema of rule files, for editors
    Schema,
    /// Replace the rules of a job on all nodes
    Publish {
        #[command(flatten)]
        job: JobArgs,
        /// Rule file
        file: PathBuf,
        /// Set one of the `args` of the rules (repeatable) [default: as in the current version]
        #[arg(long, value_name = "NAME=VALUE")]
        arg: Vec<String>,
    },
    /// List the versions of a job's rules, oldest first
    History {
        #[command(flatten)]
        job: JobArgs,
    },
    /// Show the changes between two versions of a job's rules
    Diff {
        #[command(flatten)]
        job: JobArgs,
        /// Old version [default: the previous one]
        old: Option<String>,
        /// New version [default: the current one]
        new: Option<String>,
    },
    /// Publish an earlier version of a job's rules again
    Rollback {
        #[command(flatten)]
        job: JobArgs,
        /// Version to restore [default: the previous one]
        #[arg(value_name = "VERSION")]
        earlier: Option<String>,
    },
}

#[derive(Args)]
struct InitArgs {
    /// An http or https URL, or a local HTML or JSON file
    #[arg(value_name = "URL|FILE")]
    document: String,
    /// A field and the value that it has on this page, such as price=19.99 (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = example)]
    example: Vec<(String, String)>,
    #[command(flatten)]
    network: NetworkOptions,
    #[command(flatten)]
    render: pages::RenderArgs,
}

fn example(text: &str) -> Result<(String, String), &'static str> {
    let parts =
        text.split_once('=').filter(|(name, value)| !name.trim().is_empty() && !value.trim().is_empty());
    parts
        .map(|(name, value)| (name.trim().to_owned(), value.to_owned()))
        .ok_or("expected NAME=VALUE, such as price=19.99")
}

/// Runs the command.
pub(super) fn run(args: RulesArgs) -> anyhow::Result<Exit> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut exit = Exit::Done;
    let (text, value) = runtime.block_on(execute(args.command, &mut exit))?;
    let output = if args.json { format!("{value}\n") } else { text };
    std::io::stdout().write_all(output.as_bytes()).context("cannot write to standard output")?;
    Ok(exit)
}

/// A command's result, as text and as JSON.
type Report = (String, Value);

async fn init(args: &InitArgs) -> anyhow::Result<Report> {
    let network = resolve::network(&args.network).map_err(Usage)?;
    let seeds: Vec<String> = Pages::url_of(&args.document)?.into_iter().map(String::from).collect();
    let input = Pages::new(&network, &seeds, Duration::from_secs(1))?
        .rendering(&args.render, &network, None, !seeds.is_empty())
        .await
        .map_err(Usage)?
        .open(&args.document, Default::default())
        .await
        .map(pages::with_warnings)?;
    let examples = args.example.clone();
    let draft = on_pool(move || match examples[..] {
        [] => dolomedes_rules::draft(&input.page()),
        _ => dolomedes_rules::draft_from_examples(&input.page(), &examples),
    })
    .await;
    let text = draft
        .context("the draft failed with an internal error; please report this page")?
        .map_err(anyhow::Error::msg)?;
    Ok((text.clone(), json!({"rules": text})))
}

async fn execute(command: RulesCommand, exit: &mut Exit) -> anyhow::Result<Report> {
    match command {
        RulesCommand::Init(args) => init(&args).await,
        RulesCommand::Schema => {
            Ok((dolomedes_rules::SCHEMA.to_owned(), serde_json::from_str(dolomedes_rules::SCHEMA)?))
        }
        RulesCommand::Test(args) => {
            let (report, passed) = cases::test(&args).await?;
            *exit = if passed { Exit::Done } else { Exit::Failed };
            Ok(report)
        }
        RulesCommand::Check { file } => {
            let RuleVersion { id, rules, .. } = RuleVersion::load(&file).map_err(Usage)?;
            rules.warnings().iter().for_each(|warning| eprintln!("warning: {warning}"));
            let names: Vec<&str> = rules.names().collect();
            Ok((
                format!("valid: version {id}, rules: {}\n", names.join(", ")),
                json!({"version": id, "rules": names, "warnings": rules.warnings()}),
            ))
        }
        RulesCommand::Try(args) => trial::run(&args).await,
        RulesCommand::Repair(args) => repair::run(&args, exit).await,
        RulesCommand::Publish { job, file, arg } => {
            let text = RuleVersion::load_with(&file, &arg).map_err(Usage)?.text;
            let history = History::load(job).await?;
            let args = [dolomedes_items::args_of(history.find(None, 0)?), arg].concat();
            history
                .publish(RuleVersion::parse(dolomedes_items::with_args(&text, &args)?).map_err(Usage)?)
                .await
        }
        RulesCommand::History { job } => Ok(History::load(job).await?.list()),
        RulesCommand::Diff { job, old, new } => {
            History::load(job).await?.diff(old.as_deref(), new.as_deref())
        }
        RulesCommand::Rollback { job, earlier } => {
            let history = History::load(job).await?;
            history.publish(RuleVersion::parse(history.find(earlier.as_deref(), 1)?.to_owned())?).await
        }
    }
}
