//! Runs an embedded crawl with its progress and signals, for `crawl` and for the commands that are presets of it.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use dolomedes_crawl::{
    config::CrawlConfig,
    crawl::{self, End, Watch},
};
use dolomedes_web as web;
use dolomedes_web::{CrawlBackend, HttpArgs};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::parent;
use crate::cli::{Exit, progress};

/// A crawl that is about to run.
#[derive(Default)]
pub(in crate::cli) struct Run<'a> {
    pub http: Option<&'a HttpArgs>,
    pub has_parent: bool,
    pub stop: CancellationToken,
    /// Output that is printed meanwhile must suspend it.
    pub screen: indicatif::MultiProgress,
}

/// How it has ended.
pub(in crate::cli) struct Ended {
    pub summary: crawl::Summary,
    pub watch: Arc<Watch>,
    signal: Option<i32>,
}

impl Ended {
    pub(in crate::cli) fn is_complete(&self) -> bool {
        self.watch.completeness().complete == Some(true)
    }

    /// The exit of a crawl that was stopped, or has got nothing.
    pub(in crate::cli) fn failure(&self) -> Option<Exit> {
        match (self.summary.end, self.signal) {
            (End::Stopped, Some(number)) => Some(Exit::Stopped(number)),
            (End::Stopped, None) => Some(Exit::Failed),
            _ => (self.summary.no_seed_reached() || self.summary.login_refused()).then_some(Exit::Failed),
        }
    }
}

impl Run<'_> {
    /// Crawls, and then calls `finish`, during which a second signal still ends the process.
    pub(in crate::cli) fn crawl(
        &self,
        config: CrawlConfig,
        finish: impl FnOnce(Ended) -> anyhow::Result<Exit>,
    ) -> anyhow::Result<Exit> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .thread_name("crawl")
            .enable_all()
            .build()
            .context("cannot start the runtime")?;
        let exit = runtime.block_on(Box::pin(self.until_ended(config))).and_then(finish);
        // Tasks may still hold the engine, whose threads must end before the process does.
        runtime.shutdown_timeout(Duration::from_secs(2));
        exit
    }

    async fn until_ended(&self, config: CrawlConfig) -> anyhow::Result<Ended> {
        let watch = Arc::new(Watch::default());
        if self.has_parent {
            tokio::spawn(parent::announce_output(watch.clone()));
        }
        let stop = self.stop.child_token();
        let signalled = tokio::spawn(signals(stop.clone(), watch.clone(), self.has_parent)?);
        let server = match self.http {
            Some(http) => web::Server::start(http).await?,
            None => None,
        };
        if let Some(server) = &server {
            server.attach(CrawlBackend::new(watch.clone(), &config.job.seeds));
        }
        let output = config.output;
        let shown = (!output.quiet && !dolomedes_telemetry::logs_json())
            .then(|| tokio::spawn(progress::show(watch.clone(), self.screen.clone(), output.hosts)));

        // On a worker thread, the crawl loop can start a request without waking another thread.
        let crawling = tokio::spawn(crawl::run(config, watch.clone(), stop.clone()));
        let result = progress::with_notices(&watch, &self.screen, crawling).await;
        let result =
            result.unwrap_or_else(|error| Err(error).context("the crawl failed with an internal error"));
        if let Some(shown) = shown {
            shown.abort();
            // The task clears its lines when it is dropped.
            let _ = shown.await;
        }
        let signal =
            if stop.is_cancelled() && !self.stop.is_cancelled() { signalled.await.ok() } else { None };
        Ok(Ended { summary: result?, watch, signal })
    }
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
