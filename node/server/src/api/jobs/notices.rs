//! `--notify` for jobs. A job's outbox is the checkpoint `job/NAME/notices`, which is written only by compare-and-set.

use std::{
    fs::File,
    io::{BufWriter, Write as _},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use dolomedes_crawl::post::Outbox;
use dolomedes_netproto::wire::v1::{self, gone_items_server::GoneItems as _, results_server::Results as _};
use dolomedes_options::clock::wall_ms;
use dolomedes_raft::{
    cluster::META,
    command::{Command, QueueState, Reply},
};
use dolomedes_report::{changes::Round, notice::Notice};
use dolomedes_results::{ItemLog, Lines};
use tonic::Request;

use crate::{
    api::{Api, results::ResultService},
    jobs::{PREFIX, Spec},
    results::shortfalls,
};

/// How long the records of a round may take to become readable.
const SETTLING_POLLS: u32 = 100;
const POLL: Duration = Duration::from_millis(200);
/// After this time, a message goes out without the changes that cannot be read.
const CHANGES_TIMEOUT: Duration = Duration::from_secs(300);

/// An outbox with the version of its checkpoint.
pub(super) struct Stored {
    key: String,
    version: u64,
    pub outbox: Outbox,
}

impl Api {
    pub(super) async fn outbox(&self, job: &str) -> anyhow::Result<Stored> {
        let key = format!("{PREFIX}{job}/notices");
        // `job refresh` asks on the leader of the job's group, which need not lead group 0.
        let (version, value) = self.node.versioned_checkpoint(&key).await?.unwrap_or_default();
        Ok(Stored { key, version, outbox: serde_json::from_slice(&value).unwrap_or_default() })
    }

    async fn store_outbox(&self, stored: &mut Stored) -> anyhow::Result<()> {
        let value = Some(serde_json::to_vec(&stored.outbox)?.into());
        let set = Command::SetCheckpoint {
            name: stored.key.clone(),
            expect: Some(stored.version),
            value,
            keep: 0,
            guard: None,
        };
        let Reply::Checkpoint { written: true, version, .. } = self.node.submit(META, set).await? else {
            anyhow::bail!("another node has just changed the job's notices");
        };
        stored.version = version;
        Ok(())
    }

    /// Identifies the result of a job whose round has ended.
    pub(super) async fn stamp(&self, job: &str) -> anyhow::Result<Option<String>> {
        let Some(outlook) = self.node.outlook(&format!("{PREFIX}{job}")).await? else { return Ok(None) };
        let has_ended = matches!(outlook.info.state, QueueState::Finished | QueueState::BudgetReached);
        Ok(has_ended
            .then(|| format!("{} {} {}", outlook.info.id, outlook.refreshes, outlook.info.counters.units)))
    }

    async fn spec(&self, job: &str) -> anyhow::Result<Spec> {
        let queue = format!("{PREFIX}{job}");
        Spec::read(
            &self
                .node
                .queue(self.node.group_of(&queue), &queue)
                .await?
                .context("the job no longer exists")?
                .1,
        )
    }

    /// Puts the message about a round that has ended into the outbox, unless it is there. The next round has to wait for this.
    pub(super) async fn compose_notice(&self, job: &str) -> anyhow::Result<()> {
        // A caller that names no job finds that out by itself.
        let Some(spec) = self.spec(job).await.ok().filter(|spec| spec.options.notify.is_some()) else {
            return Ok(());
        };
        let mut failing_since = self.notices.composing.lock().await;
        let Some(stamp) = self.stamp(job).await? else { return Ok(()) };
        if self.outbox(job).await?.outbox.stamp == stamp {
            return Ok(());
        }

        let queue = format!("{PREFIX}{job}");
        let outlook = self.node.outlook(&queue).await?.context("the job no longer exists")?;
        let verdict = shortfalls::of_job(&self.store, &outlook.info).await?;
        let lines = self.all_lines(job, spec.options.rules_text.is_some()).await;
        failing_since.retain(|_, since| since.elapsed() < 2 * CHANGES_TIMEOUT);
        if let Err(error) = &lines {
            ensure!(
                failing_since.entry(job.to_owned()).or_insert_with(Instant::now).elapsed() > CHANGES_TIMEOUT,
                "{error:#}"
            );
        }
        failing_since.remove(job);

        let (name, own, wanted) = (
            job.to_owned(),
            format!("{} {stamp}", spec.hash_seed),
            spec.options.notify_on.unwrap_or_default(),
        );
        let compose = move || {
            let round = lines.and_then(|(pages, items)| Round::of(pages, items));
            Notice { name: &name, stamp: &own, verdict: &verdict, round }.message(wanted)
        };
        let message = tokio::task::spawn_blocking(compose).await?;

        // A deleted job must leave no checkpoint.
        ensure!(self.stamp(job).await?.is_some(), "the job has changed meanwhile");
        let mut stored = self.outbox(job).await?;
        if stored.outbox.stamp != stamp {
            stored.outbox.add(stamp, message);
            self.store_outbox(&mut stored).await?;
        }
        Ok(())
    }

    /// Sends the messages that are due.
    pub(super) async fn deliver_notices(&self, job: &str) -> anyhow::Result<()> {
        let spec = self.spec(job).await?;
        let Some(mut target) = dolomedes_crawl::config::notify::Target::of(&spec.options)? else {
            return Ok(());
        };
        let authorities = self.supervisor.policy.check(&spec.options).and_then(|()| {
            let mut file = tempfile::NamedTempFile::new()?;
            file.write_all(spec.ca.as_bytes())?;
            target.network.ca_file = (!spec.ca.is_empty()).then(|| file.path().to_owned());
            Ok(file)
        });

        let mut stored = self.outbox(job).await?;
        while stored.outbox.is_due(&target, wall_ms()) {
            match &authorities {
                Ok(_) => _ = stored.outbox.deliver(&target).await,
                Err(error) => _ = stored.outbox.fail(&target, error, wall_ms()),
            }
            if let Some(error) = &stored.outbox.error {
                tracing::warn!(job, "{error}");
            }
            self.store_outbox(&mut stored).await?;
        }
        Ok(())
    }

    async fn all_lines(&self, job: &str, has_rules: bool) -> anyhow::Result<(Lines, Option<ItemLog>)> {
        let pages = Lines::of([self.gather(job, Some(v1::ResultKind::Pages)).await?])?;
        if !has_rules {
            return Ok((pages, None));
        }
        let publication = self.store.publication(job).await?;
        // Retention may remove an item and its deletion between the two reads, which must not bring it back.
        let gone = self.gather(job, None).await?;
        let lines = Lines::of([gone, self.gather(job, Some(v1::ResultKind::Items)).await?])?;
        Ok((pages, Some(ItemLog { publication, ..lines.into() })))
    }

    /// Copies the lines of a kind, or else the `gone` lines, into a temporary file.
    async fn gather(&self, job: &str, kind: Option<v1::ResultKind>) -> anyhow::Result<(String, File)> {
        let service = ResultService(self.clone());
        let mut file = BufWriter::new(tempfile::tempfile()?);
        let mut request = v1::ReadResultsRequest {
            name: job.to_owned(),
            kind: kind.map_or(0, Into::into),
            cursor: String::new(),
        };
        let mut polls = 0;
        loop {
            let reply = match kind {
                Some(_) => service.read_results(Request::new(request.clone())).await?,
                None => service.read_gone(Request::new(request.clone())).await?,
            };
            let reply = reply.into_inner();
            for line in reply.lines {
                file.write_all(&line.json)?;
                file.write_all(b"\n")?;
                request.cursor = line.cursor;
            }
            if reply.has_more {
                continue;
            }
            if reply.is_final && reply.problems.is_empty() {
                return Ok((job.to_owned(), file.into_inner()?));
            }
            polls += 1;
            ensure!(polls < SETTLING_POLLS, "some results are not readable. {}", reply.problems.join("; "));
            tokio::time::sleep(POLL).await;
        }
    }
}

/// What a node does for the notices of all jobs.
#[derive(Default)]
pub(in crate::api) struct Work {
    /// One job's results are read at a time. It has the time since which those of each have been unreadable.
    composing: tokio::sync::Mutex<std::collections::BTreeMap<String, Instant>>,
    /// The jobs that have a task.
    pub busy: parking_lot::Mutex<std::collections::BTreeSet<String>>,
}
