//! The command line: argument parsing and exit codes. Each command has its own module.
//!
//! Exit codes: 0 success, 1 failure (the message names the remedy), 2 usage error, 3 incomplete, 130 or 143 stopped by SIGINT or
//! SIGTERM (resumable).

mod arguments;
mod autoscale;
mod bench;
mod changes;
mod child;
mod cluster;
mod crawl;
mod differences;
mod extract;
mod fetch;
mod generate;
mod handlers;
mod help;
mod items;
mod job;
mod key;
mod lock;
mod mcp;
mod node;
mod optional;
mod overview;
mod paths;
mod presets;
mod problems;
mod progress;
mod proxy_variables;
#[cfg(test)]
mod python_options;
mod queue;
mod redundancy;
#[cfg(test)]
mod reference;
mod registry;
mod report;
mod rules;
mod scaling;
mod signals;
mod sites;
mod snapshot;
mod strictness;
mod table;
pub mod time;
mod to;
mod token;
mod wacz;
mod why;

use std::process::ExitCode;

use clap::{
    CommandFactory as _, FromArgMatches as _, Parser, Subcommand,
    error::{ContextKind, ContextValue},
};
use dolomedes_options::{Usage, redact};
use dolomedes_telemetry as telemetry;
use dolomedes_telemetry::{LogFormat, Role};

const AFTER_HELP: &str = "\
Exit codes: 0 success, 1 failure, 2 usage error, 3 incomplete result (0 with --allow-incomplete), 130/143 stopped by SIGINT/SIGTERM (run the same command to resume).
Logs: set DOLOMEDES_LOG, e.g. DOLOMEDES_LOG=info or DOLOMEDES_LOG=dolomedes=debug.";

#[derive(Parser)]
#[command(name = "dolomedes", version, about = "A durable, resumable web crawler in one binary", after_help = AFTER_HELP, mut_subcommands(overview::with_examples))]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// Format of the logs on standard error
    #[arg(
        long,
        global = true,
        value_name = "FORMAT",
        env = "DOLOMEDES_LOG_FORMAT",
        default_value = "text",
        hide_short_help = true,
        display_order = 900
    )]
    log_format: LogFormat,
}

#[derive(Subcommand)]
enum Command {
    /// Crawl from one or more URLs; the same command resumes after a stop or a crash
    #[command(mut_args(help::for_crawl), mut_args(crawl::allow_repeated_switch))]
    Crawl(Box<crawl::CrawlArgs>),
    /// Print pages as Markdown, text, HTML, links or JSON, or their items or a table
    #[command(mut_args(|arg| presets::scrape::FLAGS.show(arg)))]
    Scrape(Box<presets::scrape::ScrapeArgs>),
    /// List the URLs of a site, including those in its sitemaps
    #[command(mut_args(|arg| presets::map::FLAGS.show(arg)))]
    Map(Box<presets::map::MapArgs>),
    /// Find the broken links and anchors of a site; exits with 1 if there are any
    #[command(mut_args(|arg| presets::check::FLAGS.show(arg)))]
    Check(Box<presets::check::CheckArgs>),
    /// Save a site to browse offline, its pages as Markdown, or its files of one type
    #[command(mut_args(|arg| presets::download::FLAGS.show(arg)))]
    Download(Box<presets::download::DownloadArgs>),
    /// Show what a crawl has changed, in its last round or earlier, or follow its changes
    Changes(changes::ChangesArgs),
    /// Show one item of a crawl over time
    History(changes::HistoryArgs),
    /// Fetch one URL and show its redirects, protocol, TLS, timings, headers and robots.txt verdict
    Fetch(Box<fetch::FetchArgs>),
    /// Explain why a crawl has fetched a URL, or has not
    Why(why::WhyArgs),
    /// Write the current items of a crawl as CSV, JSON, JSON Lines, Parquet, XLSX or SQLite
    Items(items::ItemsArgs),
    /// List the sites of a crawl with the result of their audit, or show or accept a round that is held
    Sites(sites::SitesArgs),
    /// Write an HTML report on a crawl's output: broken links, redirects, slow pages, duplicates and skipped links
    Report(report::ReportArgs),
    /// Check and try extraction rules, and publish them to a job
    Rules(rules::RulesArgs),
    /// Extract items from WARC files and print them as JSON lines
    Extract(extract::ExtractArgs),
    /// Pack the WARC files of a crawl or an exported job into one WACZ file, for replay in a browser
    Wacz(wacz::WaczArgs),
    /// Make and publish the key with which sites can verify the crawler (Web Bot Auth)
    #[command(subcommand)]
    Key(key::Key),
    /// Serve an HTTP API that Firecrawl's clients speak, and the dashboard, from a one-node cluster
    Serve(Box<node::serve::ServeArgs>),
    /// Serve the Model Context Protocol on standard input and output, through a `serve` that it starts unless one is running
    Mcp(Box<node::serve::ServeArgs>),
    /// Run a cluster node: bootstrap a cluster, join one, or restart
    Node(Box<node::NodeArgs>),
    /// Show cluster status and manage members and tokens
    Cluster(cluster::ClusterArgs),
    /// Submit, monitor and export crawl jobs on a cluster
    Job(job::JobArgs),
    /// Manage queues, and publish and consume messages
    Queue(queue::QueueArgs),
    /// Run a command under a distributed lock, or inspect a lock
    Lock(lock::LockArgs),
    /// Read, write and watch the cluster's key-value store
    Registry(registry::RegistryArgs),
    /// Read, write and watch versioned checkpoints
    Checkpoint(registry::CheckpointArgs),
    /// Back up and restore a cluster
    Snapshot(snapshot::SnapshotArgs),
    /// Benchmark a cluster
    Bench(bench::BenchArgs),
    /// Run a command whenever the cluster needs a different number of workers
    Autoscale(autoscale::AutoscaleArgs),
    /// Generate man pages or shell completions
    #[command(subcommand)]
    Generate(generate::Generate),
}

/// How a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// It succeeded.
    Done,
    /// It failed, and has already printed the reason.
    Failed,
    /// Its result is incomplete.
    Incomplete,
    /// It ran a child process, which exited with this code.
    As(u8),
    /// Stopped by this signal; it can be resumed.
    Stopped(i32),
}

/// Parses the arguments, runs the command and turns the result into an exit code.
pub fn main() -> ExitCode {
    if std::env::args_os().next().is_some_and(|name| name == child::guard::NAME) {
        return child::guard::run();
    }
    if let [_, command, request] = &std::env::args_os().collect::<Vec<_>>()[..]
        && command == dolomedes_items::documents::COMMAND
    {
        return dolomedes_convert::run(&request.to_string_lossy());
    }
    if let [_, command, parent, program] = &std::env::args_os().collect::<Vec<_>>()[..]
        && command == dolomedes_items::handlers::COMMAND
    {
        let parent = parent.to_string_lossy().parse().unwrap_or_default();
        return dolomedes_items::handlers::supervise(parent, &program.to_string_lossy());
    }
    if let Err(error) = arguments::hide_secrets() {
        eprintln!(
            "warning: cannot hide the arguments from other users ({error}); pass secrets in files or variables"
        );
    }
    dolomedes_items::documents::enable();
    let cli = match node::arguments(Cli::command).and_then(parse) {
        Ok(cli) => cli,
        Err(mut error) => {
            redact_arguments(&mut error);
            // clap returns help and version output as errors too. A closed pipe is harmless here.
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { 2 } else { 0 });
        }
    };
    let role = match cli.command {
        Command::Node(_) | Command::Serve(_) => Role::Node,
        Command::Crawl(_) | Command::Map(_) | Command::Check(_) | Command::Download(_) => Role::Crawl,
        _ => Role::Client,
    };
    let _telemetry = telemetry::start(role, cli.log_format);
    // Not for `lock run`, `queue take` and `autoscale`: the user's program would inherit the limit.
    if !matches!(cli.command, Command::Lock(_) | Command::Queue(_) | Command::Autoscale(_)) {
        crate::descriptors::raise_limit();
    }
    let result = match cli.command {
        Command::Crawl(options) => crawl::run(*options),
        Command::Scrape(args) => presets::scrape::run(*args),
        Command::Map(args) => presets::map::run(*args),
        Command::Check(args) => presets::check::run(*args),
        Command::Download(args) => presets::download::run(*args),
        Command::Changes(args) => changes::run(&args),
        Command::History(args) => changes::history(&args),
        Command::Fetch(args) => fetch::run(*args),
        Command::Why(args) => why::run(args),
        Command::Items(args) => items::run(&args),
        Command::Sites(args) => sites::run(&args),
        Command::Report(args) => report::run(&args),
        Command::Rules(args) => rules::run(args),
        Command::Extract(args) => extract::run(&args),
        Command::Serve(args) => node::serve::run(*args),
        Command::Wacz(args) => wacz::run(args),
        Command::Key(command) => key::run(command),
        Command::Mcp(args) => mcp::run(&args),
        Command::Node(args) => node::run(*args),
        Command::Cluster(args) => cluster::run(args),
        Command::Job(args) => job::run(args),
        Command::Queue(args) => queue::run(args),
        Command::Lock(args) => lock::run(args),
        Command::Registry(args) => registry::run(args),
        Command::Checkpoint(args) => registry::run_checkpoint(args),
        Command::Snapshot(args) => snapshot::run(args),
        Command::Bench(args) => bench::run(args),
        Command::Autoscale(args) => autoscale::run(&args),
        Command::Generate(what) => generate::run(what),
    };
    match result {
        Ok(Exit::Done) => ExitCode::SUCCESS,
        Ok(Exit::Failed) => ExitCode::from(1),
        Ok(Exit::Incomplete) => ExitCode::from(3),
        Ok(Exit::As(code)) => ExitCode::from(code),
        Ok(Exit::Stopped(signal)) => ExitCode::from(u8::try_from(128 + signal).unwrap_or(1)),
        Err(error) => {
            telemetry::announce(tracing::Level::ERROR, format_args!("dolomedes: {}", describe(&error)));
            ExitCode::from(if error.is::<Usage>() { 2 } else { 1 })
        }
    }
}

fn parse(arguments: Vec<std::ffi::OsString>) -> Result<Cli, clap::Error> {
    let mut command = overview::with_groups(Cli::command());
    let mut matches = command.try_get_matches_from_mut(arguments)?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

/// Joins an error and its causes, leaving out a cause that the message before it already ends with.
fn describe(error: &anyhow::Error) -> String {
    let mut messages: Vec<String> = error.chain().map(ToString::to_string).collect();
    messages.dedup_by(|cause, previous| previous.ends_with(cause.as_str()));
    messages.join(": ")
}

/// Masks credentials in a misplaced URL or header, which clap would quote.
fn redact_arguments(error: &mut clap::Error) {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand] {
        if let Some(ContextValue::String(text)) = error.get(kind) {
            let masked = redact::header(&redact::url(text));
            error.insert(kind, ContextValue::String(masked));
        }
    }
}
