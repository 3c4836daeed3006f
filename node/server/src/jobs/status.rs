//! What a node reports about its parts of a job: activity, waiting records and exportable files.

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context as _, bail};
use dolomedes_crawl::crawl::{Stats, Watch};
use dolomedes_netproto::wire::v1;
use dolomedes_sink::sink::SinkStatus;
use tokio::time::Instant;

use super::{Entry, JobId, Jobs, POLL_INTERVAL, Part};
use crate::health::problems::{NO_SEED, SINK};

/// Consecutive failures, while no node completes a URL, after which a job counts as stuck here.
const STUCK_AFTER_FAILURES: u32 = 3;
/// How long an export waits for a node's last records.
const WRITING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a sink's error from the previous run stands in for the first attempt of a new one.
const ERROR_MEMORY: Duration = Duration::from_secs(10);

/// The status of a job on this node.
#[derive(Debug, Default)]
pub(crate) struct LocalStatus {
    pub working: bool,
    pub in_flight: u64,
    /// The concurrency limit.
    pub limit: u64,
    /// In hundredths.
    pub weight: u64,
    pub hosts: u64,
    pub pages: u64,
    pub trouble: String,
    /// Runs keep failing, and no node makes progress.
    pub stuck: bool,
    pub sinks: Vec<SinkStatus>,
    /// The last runs have ended with every record in every sink.
    pub delivered: bool,
    pub log: Vec<(u64, String)>,
}

impl Entry {
    /// The sinks that fail, or that an ended job is waiting for.
    fn blocked_sinks(&self) -> Vec<SinkStatus> {
        let is_blocked = |sink: &SinkStatus| sink.lag > 0 && (sink.error.is_some() || self.job_has_ended);
        let current: Vec<_> = self.watch.sinks().into_iter().filter(is_blocked).collect();
        let recent =
            self.last_sinks.iter().filter(|(since, _)| since.elapsed() < ERROR_MEMORY && !self.ended_cleanly);
        let failed: Vec<_> =
            recent.flat_map(|(_, sinks)| sinks).filter(|sink| sink.error.is_some()).cloned().collect();
        if failed.is_empty() || current.iter().any(|sink| sink.error.is_some()) { current } else { failed }
    }
}

impl Jobs {
    /// This node's own part of the newest job with this name.
    fn own<'a>(
        &self,
        table: &'a std::collections::BTreeMap<Part, Entry>,
        name: &str,
    ) -> Option<(&'a Part, &'a Entry)> {
        table.iter().rfind(|(part, entry)| entry.name == name && self.is_own(**part))
    }

    /// The current or last run of a job on this node.
    pub(crate) fn watch(&self, name: &str) -> Option<Arc<Watch>> {
        self.own(&self.table(), name).map(|(_, entry)| entry.watch.clone())
    }

    /// The status of a job on this node. The sinks include received parts.
    pub(crate) fn on_node(&self, name: &str, lines: usize) -> LocalStatus {
        let table = self.table();
        let Some((own, entry)) = self.own(&table, name) else { return LocalStatus::default() };
        let parts = || table.range(Part::all_of(own.job)).map(|(_, entry)| entry);
        let mut sinks: Vec<SinkStatus> = Vec::new();
        for new in parts().flat_map(|entry| entry.watch.sinks()) {
            match sinks.iter_mut().find(|sink| sink.name == new.name) {
                None => sinks.push(new),
                Some(sink) => {
                    (sink.lag, sink.rejected) = (sink.lag + new.lag, sink.rejected + new.rejected);
                    sink.error = sink.error.take().or(new.error);
                }
            }
        }
        let working = entry.working.as_ref().is_some_and(|working| !working.task.is_finished());
        let stats = &entry.watch.stats;
        let trouble =
            [entry].into_iter().chain(parts()).map(|entry| &entry.trouble).find(|text| !text.is_empty());
        LocalStatus {
            working,
            in_flight: if working { Stats::get(&stats.in_flight) } else { 0 },
            limit: if working { Stats::get(&stats.limit) } else { 0 },
            weight: if working { Stats::get(&stats.weight) } else { 0 },
            hosts: if working { Stats::get(&stats.hosts) } else { 0 },
            pages: Stats::get(&stats.pages),
            trouble: trouble.cloned().unwrap_or_default(),
            stuck: entry.failures >= STUCK_AFTER_FAILURES,
            sinks,
            delivered: parts().all(Entry::is_done),
            log: entry.log.newest(lines),
        }
    }

    /// The records that wait for a sink on this node, and why seeds failed. The job may have reached other seeds.
    pub(crate) fn problems(&self) -> Vec<v1::Problem> {
        let mut problems = Vec::new();
        for entry in self.table().values() {
            let problem = |kind: &str, cause| v1::Problem {
                kind: kind.to_owned(),
                job: entry.name.clone(),
                cause,
                nodes: vec![self.node.number()],
                ..Default::default()
            };
            let blocked = entry.blocked_sinks();
            if blocked.is_empty() && entry.job_has_ended && !entry.trouble.is_empty() {
                // The run fails before it knows its sinks.
                problems.push(problem(SINK, entry.trouble.clone()));
            }
            problems.extend(blocked.into_iter().map(|SinkStatus { name, lag, error, .. }| v1::Problem {
                sink: name,
                records: lag,
                ..problem(SINK, error.unwrap_or_default())
            }));
            let warning = entry.watch.seed_warning().or_else(|| entry.seed_warning.clone());
            problems.extend(warning.map(|warning| problem(NO_SEED, warning)));
        }
        problems
    }

    /// The directories of the parts of a job that this node holds. If it is not running, waits for their last records.
    pub(crate) async fn exportable(
        &self,
        name: &str,
        job: JobId,
        has_stopped: bool,
    ) -> anyhow::Result<Vec<(u64, PathBuf)>> {
        let on_disk = self.directories().await?.into_iter().map(|found| found.part);
        let own = Part { job, origin: self.node.number() };
        let mut dirs = Vec::new();
        for part in on_disk.filter(|part| part.job == job && *part != own).chain([own]) {
            if self.holder(name, part).await? != self.node.number() {
                continue;
            }
            if has_stopped {
                self.written_down(name, part)
                    .await
                    .context("some of the job's records are not written yet")?;
            }
            dirs.push((part.origin, self.place(name, part)));
        }
        Ok(dirs)
    }

    /// The directories of the newest job with this name, judged by the disk alone.
    pub(crate) async fn stored(&self, name: &str) -> anyhow::Result<Vec<PathBuf>> {
        let mut found = self.directories().await?;
        found.retain(|found| found.job == name);
        let (newest, mut dirs) = (found.iter().map(|found| found.part.job).max(), Vec::new());
        for found in found {
            if Some(found.part.job) == newest && !self.is_unsettled_copy(&found.path)? {
                dirs.push(found.path);
            }
        }
        Ok(dirs)
    }

    /// Waits until this node has written the last records of a part of a job that is not running.
    async fn written_down(&self, name: &str, part: Part) -> anyhow::Result<()> {
        let deadline = Instant::now() + WRITING_TIMEOUT;
        loop {
            let left = match self.table().get(&part) {
                Some(entry) if entry.is_done() || entry.watch.files_complete() => return Ok(()),
                Some(entry) if !entry.trouble.is_empty() => entry.trouble.clone(),
                None if !self.place(name, part).exists() => return Ok(()),
                Some(_) | None => "the last records are still being written".to_owned(),
            };
            if Instant::now() > deadline {
                bail!(left);
            }
            tokio::time::sleep(POLL_INTERVAL / 10).await;
        }
    }
}
