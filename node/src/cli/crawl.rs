//! `dolomedes crawl`: runs an embedded crawl, shows its progress and prints its summary.

pub(super) mod identity;
mod notify;
mod parent;
pub(super) mod running;
mod save;

use std::{io::Write as _, path::PathBuf};

use anyhow::Context as _;
use dolomedes_crawl::{
    config::{self, CrawlConfig},
    crawl::{End, FullSummary},
    status::completeness,
};
use dolomedes_options::CrawlOptions;
use dolomedes_results::fault::shortfall::Kind;
use dolomedes_telemetry::notice;
use dolomedes_web::HttpArgs;

use self::{notify::Notifier, save::Save};
use super::strictness::Strictness;
use super::{Exit, Usage, handlers::HandlerArgs};

#[derive(clap::Args)]
pub(super) struct CrawlArgs {
    #[command(flatten)]
    options: CrawlOptions,
    /// Keep this crawl apart from others, with its output and its state in the directory NAME
    #[arg(long, value_name = "NAME", conflicts_with_all = ["out", "data_dir"], help_heading = "Files")]
    name: Option<identity::Name>,
    /// At the end, write the current items, or without rules the pages, to this file: .csv, .json, .jsonl, .parquet, .xlsx or .sqlite
    #[arg(long, short = 'o', value_name = "FILE", conflicts_with = "every", help_heading = "Files")]
    save: Option<PathBuf>,
    /// Like --refresh, but read the pages from this crawl's WARC files and download nothing, as after an edit of the rules
    #[arg(long, conflicts_with_all = ["fresh", "every", "retry_failed"], help_heading = "Recrawl")]
    reextract: bool,
    /// Remove the seeds, `start` URLs, exclusions and sinks of earlier runs that this one lacks, and show the difference
    #[arg(long, conflicts_with = "fresh", help_heading = "Recrawl")]
    apply: bool,
    /// With --apply, only show the difference
    #[arg(long, requires = "apply", help_heading = "Recrawl")]
    dry_run: bool,
    #[command(flatten)]
    strictness: Strictness,
    #[command(flatten)]
    http: HttpArgs,
    #[command(flatten)]
    handlers: HandlerArgs,
    /// End when standard input closes, and print an empty line when the output is open
    #[arg(long, hide = true)]
    parent: bool,
    /// Further entries of the rules' `requests`, as JSON Lines
    #[arg(long, hide = true, requires = "parent")]
    requests: Option<PathBuf>,
    /// Only apply --keep, which a run with --parent leaves until its files have been read
    #[arg(long, hide = true, requires = "parent")]
    prune: bool,
}

/// A remedy may add a switch that the command already has.
pub(super) fn allow_repeated_switch(arg: clap::Arg) -> clap::Arg {
    let id = arg.get_id().clone();
    if matches!(arg.get_action(), clap::ArgAction::SetTrue) { arg.overrides_with(id) } else { arg }
}

/// Runs the command.
pub(super) fn run(
    CrawlArgs {
        mut options,
        name,
        save,
        reextract,
        apply,
        dry_run,
        strictness,
        http,
        handlers,
        parent,
        requests,
        prune: only_prunes,
    }: CrawlArgs,
) -> anyhow::Result<Exit> {
    if parent {
        parent::exit_with_parent();
    }
    handlers.install().map_err(Usage)?;
    super::paths::refuse(&options.urls)?;
    if let Some(name) = name {
        options.out = Some(name.out());
        options.data_dir = Some(name.data_dir());
    }
    let mut config = config::resolve::resolve_with_requests(options, requests).map_err(Usage)?;
    super::proxy_variables::follow(&mut config.network).map_err(Usage)?;
    if only_prunes {
        return prune(&config).map(|()| Exit::Done);
    }
    if apply {
        config.applies = true;
        config.sinks.allow_removal();
    }
    if dry_run {
        let json = config.output.json;
        eprintln!(
            "note: limits, delays, headers and the user agent after its name apply to each run, so they are not compared"
        );
        return super::differences::print(&dolomedes_crawl::crawl::differences(config)?, json);
    }
    if reextract {
        read_from_archive(&mut config).map_err(Usage)?;
    }
    let save = save.map(|path| Save::new(path, &config)).transpose()?;
    let retention =
        (config.run.keep.is_some() && config.run.every_ms.is_none() && !parent).then(|| config.clone());
    identity::confirm_joining(&mut config)?;
    let notifier = config.notify.clone().map(|target| Notifier::new(target, &config)).transpose()?;
    if let Some(notifier) = &notifier {
        notifier.begin(&config)?;
    }

    let json = config.output.json;
    let stdout_is_sink = config.sinks.uses_stdout();
    running::Run { http: Some(&http), has_parent: parent, ..Default::default() }.crawl(config, |ended| {
        let running::Ended { summary, watch, .. } = &ended;
        let saved = save.map_or(Ok(0), |save| save.write(&ended));
        let mut verdict = watch.completeness();
        if let Ok(cut @ 1..) = saved {
            let shortfall = Kind::CellsCut.at("", "the saved table lacks the end of a long text");
            completeness::add(&mut verdict, cut, shortfall);
        }
        let exit = ended.failure().unwrap_or(strictness.of(&verdict));
        let summary = FullSummary {
            summary,
            this_run: watch.stats.this_run(),
            is_resumed: watch.stats.is_partial() || summary.already_finished,
            skips: watch.stats.skips(),
            actions: watch.stats.actions(),
            shells: watch.stats.shells(),
            over_host_budget: watch.stats.over_host_budget(),
            low_yield: watch.stats.low_yield(),
            largest_pattern: watch.stats.largest_pattern().filter(|_| summary.end == End::BudgetReached),
            completeness: verdict,
            omissions: watch.omissions(),
        };
        print(&summary, json, stdout_is_sink)?;
        notifier.inspect(|notifier| notifier.end(&ended));
        saved?;
        if let Some(config) = retention {
            if ended.failure().is_none() {
                prune(&config)?;
            } else {
                notice!("--keep removed nothing, because the crawl has stopped or failed");
            }
        }
        Ok(exit)
    })
}

fn prune(config: &CrawlConfig) -> anyhow::Result<()> {
    let pruned = dolomedes_crawl::crawl::prune(
        config,
        &Default::default(),
        &mut super::progress::counter("lines read"),
    );
    if let Some(message) = pruned.context("the crawl has ended, but --keep has failed")? {
        notice!("{message}");
    }
    Ok(())
}

fn read_from_archive(config: &mut CrawlConfig) -> anyhow::Result<()> {
    anyhow::ensure!(
        config.job.out.join("warc").is_dir(),
        "--reextract needs a crawl that has run with --warc; use --refresh, which downloads the pages again"
    );
    anyhow::ensure!(config.job.warc, "--reextract needs the options of the crawl; add --warc");
    config.refresh = true;
    config.run.replays = true;
    config.run.delay_ms = 0;
    config.run.retry_delay_ms = 0;
    Ok(())
}

fn print(summary: &FullSummary<'_>, json: bool, stdout_is_sink: bool) -> anyhow::Result<()> {
    let text = if json { serde_json::to_string(summary)? } else { summary.to_string() };
    if stdout_is_sink {
        eprintln!("{text}");
        return Ok(());
    }
    writeln!(std::io::stdout(), "{text}").context("cannot write to standard output")
}
