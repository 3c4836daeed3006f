//! `dolomedes rules …`: draft, check, try and test a rule file, and manage the rules of a job.

mod cases;
mod init;
mod pages;
mod published;
mod repair;
mod trial;

use std::{io::Write as _, path::PathBuf};

use anyhow::Context as _;
use clap::{Args, Subcommand};
use dolomedes_items::RuleVersion;
use serde_json::{Value, json};

use self::published::{History, JobArgs};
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
    /// Print a draft of a rule file for one URL or local file, after trying it on a few linked pages
    Init(Box<init::InitArgs>),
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

async fn execute(command: RulesCommand, exit: &mut Exit) -> anyhow::Result<Report> {
    match command {
        RulesCommand::Init(args) => init::run(&args).await,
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
