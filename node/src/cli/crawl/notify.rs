//! `crawl --notify`. Its outbox is a file in the data directory, so a message that a run cannot deliver goes with the next one.

use std::{path::PathBuf, time::Duration};

use anyhow::Context as _;
use dolomedes_crawl::{
    config::{CrawlConfig, notify::Target},
    crawl::End,
    post::{Outbox, Retry},
};
use dolomedes_options::clock::wall_ms;
use dolomedes_report::{changes::Round, notice::Notice};
use dolomedes_results::{Lines, PAGES_FILE};
use dolomedes_telemetry::notice;

use super::running::{Ended, Run};
use crate::cli::Exit;

/// The pauses between the attempts of one run.
const PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];
/// A service that asks for a longer pause gets its message from a later run.
const MAX_WAIT: Duration = Duration::from_secs(60);

pub(super) struct Notifier {
    target: Target,
    name: String,
    path: PathBuf,
}

impl Notifier {
    pub(super) fn new(mut target: Target, config: &CrawlConfig) -> anyhow::Result<Self> {
        // The user has named this host, which is often one in the own network.
        target.network.allow_net = vec!["0.0.0.0/0".parse()?, "::/0".parse()?];
        let name = config.job.out.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self { target, name, path: config.data_dir.join("NOTICES") })
    }

    fn load(&self) -> Option<Outbox> {
        serde_json::from_slice(&std::fs::read(&self.path).ok()?).ok()
    }

    fn store(&self, outbox: &Outbox) -> anyhow::Result<()> {
        let stored = dolomedes_storage::file::replace(&self.path, &serde_json::to_vec(outbox)?);
        stored.with_context(|| format!("cannot write `{}`", self.path.display()))
    }

    /// Call it before the crawl. If the last run has died between the end of its round and its message, this sends that.
    pub(super) fn begin(&self, config: &CrawlConfig) -> anyhow::Result<()> {
        if config.fresh || !config.job.out.join(PAGES_FILE).exists() || !config.data_dir.exists() {
            return Ok(());
        }
        if config.refresh && self.load().is_none_or(|outbox| outbox.is_owed) {
            // A run that is stopped from the start only reads the state.
            let run = Run::default();
            run.stop.cancel();
            let mut config = config.clone();
            (config.refresh, config.run.accept_gone, config.run.drop_excluded) = (false, false, false);
            config.run.only_reads = true;
            config.seed_file = None;
            let reported = run.crawl(config, |ended| {
                self.end(&ended);
                Ok(Exit::Done)
            });
            if let Err(error) = reported {
                notice!(
                    "warning: --notify cannot tell whether the last round has had its message: {error:#}"
                );
            }
        }
        let mut outbox = self.load().unwrap_or_default();
        outbox.is_owed = true;
        self.store(&outbox)
    }

    /// Call it after the crawl, which does not fail with it.
    pub(super) fn end(&self, ended: &Ended) {
        if ended.summary.end != End::Stopped
            && let Err(error) = self.report(ended)
        {
            notice!("warning: --notify has failed: {error:#}");
        }
    }

    fn report(&self, ended: &Ended) -> anyhow::Result<()> {
        let out = &ended.summary.out;
        let verdict = ended.watch.completeness();
        let mut last_ms = 0;
        Lines::open(&out.join(PAGES_FILE))?
            .each_record(|_, record| last_ms = record.time_ms().max(last_ms))?;
        let stamp = format!("{last_ms} {}", ended.is_complete());

        let mut outbox = self.load().unwrap_or_default();
        let notice =
            || Notice { name: &self.name, stamp: &stamp, verdict: &verdict, round: Round::last(out) };
        let message = (outbox.stamp != stamp).then(|| notice().message(self.target.rounds)).flatten();
        outbox.add(stamp, message);
        self.store(&outbox)?;

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut pauses = PAUSES.into_iter();
        while !outbox.pending.is_empty() {
            let quiet = Duration::from_millis(outbox.quiet_until_ms.saturating_sub(wall_ms()));
            if quiet > MAX_WAIT {
                break;
            }
            std::thread::sleep(quiet);

            let delivered = runtime.block_on(outbox.deliver(&self.target));
            // A crawl has only a few attempts in each run, so the bound on the outbox limits them.
            outbox.attempts = 0;
            if delivered == Err(Retry::Never) {
                notice!("warning: {}", outbox.error.take().unwrap_or_default());
            }
            self.store(&outbox)?;
            match delivered {
                Ok(()) | Err(Retry::Never) => {}
                Err(Retry::Later) => break,
                Err(Retry::Soon | Retry::After(_)) => match pauses.next() {
                    Some(pause) => std::thread::sleep(pause),
                    None => break,
                },
            }
        }
        if let Some(error) = outbox.error {
            notice!("warning: {error}");
        }
        Ok(())
    }
}
