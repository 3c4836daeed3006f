//! `dolomedes crawl`: runs an embedded crawl, shows its progress and prints its summary.

mod parent;

use std::{io::Write as _, sync::Arc, time::Duration};

use anyhow::Context as _;
use dolomedes_crawl::{
    config::{self, CrawlConfig},
    crawl::{self, End, FullSummary, Watch},
};
use dolomedes_options::CrawlOptions;
use dolomedes_web as web;
use dolomedes_web::{CrawlBackend, HttpArgs};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::{Exit, Usage, handlers::HandlerArgs, progress};

#[derive(clap::Args)]
pub(super) struct CrawlArgs {
    #[command(flatten)]
    options: CrawlOptions,
    /// Exit with 3 if the result is incomplete
    #[arg(long, help_heading = "Output")]
    strict: bool,
    #[command(flatten)]
    http: HttpArgs,
    #[command(flatten)]
    handlers: HandlerArgs,
    /// End when standard input closes, and print an empty line when the output is open
    #[arg(long, hide = true)]
    parent: bool,
}

/// Runs the command.
pub(super) fn run(CrawlArgs { options, strict, http, handlers, parent }: CrawlArgs) -> anyhow::Result<Exit> {
    if parent {
        parent::exit_with_parent();
    }
    handlers.install().map_err(Usage)?;
    super::proxy_variables::warn(&options.job.network);
    let config = config::resolve::resolve(options).map_err(Usage)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_name("crawl")
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let watch = Arc::new(Watch::default());
    if parent {
        runtime.spawn(parent::announce_output(watch.clone()));
    }
    let exit = runtime.block_on(crawl_and_report(config, watch, &http, strict, parent));
    // Tasks may still hold the engine, whose threads must end before the process does.
    runtime.shutdown_timeout(Duration::from_secs(2));
    exit
}

async fn crawl_and_report(
    config: CrawlConfig,
    watch: Arc<Watch>,
    http: &HttpArgs,
    strict: bool,
    has_parent: bool,
) -> anyhow::Result<Exit> {
    let stop = CancellationToken::new();
    let signalled = tokio::spawn(signals(stop.clone(), watch.clone(), has_parent)?);
    let server = web::Server::start(http).await?;
    if let Some(server) = &server {
        server.attach(CrawlBackend::new(watch.clone(), &config.job.seeds));
    }
    let output = config.output;
    let stdout_is_sink = config.sinks.uses_stdout();
    let screen = indicatif::MultiProgress::new();
    let shown = (!output.quiet && !dolomedes_telemetry::logs_json())
        .then(|| tokio::spawn(progress::show(watch.clone(), screen.clone(), output.hosts)));
    // On a worker thread, the crawl loop can start a request without waking another thread.
    let crawling = tokio::spawn(crawl::run(config, watch.clone(), stop.clone()));
    let result = progress::with_notices(&watch, &screen, crawling).await;
    let result = result.unwrap_or_else(|error| Err(error).context("the crawl failed with an internal error"));
    if let Some(shown) = shown {
        shown.abort();
    }
    let signal = if stop.is_cancelled() { signalled.await.ok() } else { None };
    let summary = result?;
    print(
        &FullSummary {
            summary: &summary,
            skips: watch.stats.skips(),
            actions: watch.stats.actions(),
            shells: watch.stats.shells(),
            over_host_budget: watch.stats.over_host_budget(),
            low_yield: watch.stats.low_yield(),
            largest_pattern: watch.stats.largest_pattern().filter(|_| summary.end == End::BudgetReached),
            completeness: watch.completeness(),
            omissions: watch.omissions(),
        },
        output.json,
        stdout_is_sink,
    )?;
    Ok(match (summary.end, signal) {
        (End::Stopped, Some(number)) => Exit::Stopped(number),
        (End::Stopped, None) => Exit::Failed,
        _ if summary.no_seed_reached() || summary.login_refused() => Exit::Failed,
        _ if strict && watch.completeness().complete != Some(true) => Exit::Incomplete,
        _ => Exit::Done,
    })
}

/// Resolves to the number of the first SIGINT or SIGTERM. A second signal ends the process at once, which is
/// as safe as a crash: nothing acknowledged is lost.
fn signals(
    stop: CancellationToken,
    watch: Arc<Watch>,
    has_parent: bool,
) -> anyhow::Result<impl Future<Output = i32> + Send + 'static> {
    let listen = |kind: SignalKind| signal(kind).context("cannot listen for signals");
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut show_hosts = listen(SignalKind::user_defined1())?;
    Ok(async move {
        let number = loop {
            tokio::select! {
                _ = interrupt.recv() => break libc::SIGINT,
                _ = terminate.recv() => break libc::SIGTERM,
                _ = show_hosts.recv() => progress::print_hosts(&watch),
            }
        };
        // A parent also stops the crawl without a Ctrl-C.
        let advice = if has_parent { "" } else { "; press Ctrl-C again to exit immediately" };
        dolomedes_telemetry::notice!("stopping: waiting for requests in flight{advice}");
        stop.cancel();
        tokio::spawn(second(interrupt, terminate));
        number
    })
}

async fn second(mut interrupt: Signal, mut terminate: Signal) {
    let number = tokio::select! {
        _ = interrupt.recv() => libc::SIGINT,
        _ = terminate.recv() => libc::SIGTERM,
    };
    dolomedes_telemetry::notice!("aborted; run the same command to resume");
    std::process::exit(128 + number);
}

fn print(summary: &FullSummary<'_>, json: bool, stdout_is_sink: bool) -> anyhow::Result<()> {
    let text = if json { serde_json::to_string(summary)? } else { summary.to_string() };
    if stdout_is_sink {
        eprintln!("{text}");
        return Ok(());
    }
    writeln!(std::io::stdout(), "{text}").context("cannot write to standard output")
}
