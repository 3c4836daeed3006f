//! What a node reports about its parts of a job: activity, waiting records and exportable files.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context as _, bail};
use dolomedes_crawl::crawl::{Stats, Watch};
use dolomedes_netproto::wire::v1;
use dolomedes_sink::sink::SinkStatus;
use tokio::time::Instant;

use super::{
    Entry, Frontiers, Jobs, POLL_INTERVAL, Part,
    cleanup::PartDir,
    copies::{plan::holder, saved_record},
};
use crate::health::problems::{NO_SEED, SINK};

/// Consecutive failures, while no node completes a URL, after which a job counts as stuck here.
const STUCK_AFTER_FAILURES: u32 = 3;
/// How long an export waits for a node's last records.
const WRITING_TIMEOUT: Duration = Duration::from_secs(10);
/// A healthy sink needs a moment for the last records of a job.
const DELIVERY_GRACE: Duration = Duration::from_secs(3);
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
    pub(super) fn blocked_sinks(&self) -> Vec<SinkStatus> {
        let is_late = self.job_ended_at.is_some_and(|at| at.elapsed() > DELIVERY_GRACE);
        let is_blocked = |sink: &SinkStatus| sink.lag > 0 && (sink.error.is_some() || is_late);
        let current: Vec<_> = self.watch.sinks().into_iter().filter(is_blocked).collect();
        let recent =
            self.last_sinks.iter().filter(|(since, _)| since.elapsed() < ERROR_MEMORY && !self.ended_cleanly);
        let failed: Vec<_> =
            recent.flat_map(|(_, sinks)| sinks).filter(|sink| sink.error.is_some()).cloned().collect();
        if failed.is_empty() || current.iter().any(|sink| sink.error.is_some()) { current } else { failed }
    }
}

impl Jobs {
    /// This node's own part of the newest job with this name, or of each of its shards.
    fn own<'a>(&self, table: &'a BTreeMap<Part, Entry>, name: &str) -> Vec<(&'a Part, &'a Entry)> {
        let own = table.iter().filter(|(part, entry)| entry.name.belongs_to(name) && self.is_own(**part));
        own.map(|found| (&found.1.name, found)).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// The current or last run of a job on this node, or of each of its shards.
    pub(crate) fn watches(&self, name: &str) -> Vec<Arc<Watch>> {
        self.own(&self.table(), name).into_iter().map(|(_, entry)| entry.watch.clone()).collect()
    }

    /// The status of a job on this node. The sinks include received parts.
    pub(crate) fn on_node(&self, name: &str, lines: usize) -> LocalStatus {
        let table = self.table();
        let own = self.own(&table, name);
        let Some((_, first)) = own.first() else { return LocalStatus::default() };
        let entries = || own.iter().map(|(_, entry)| *entry);
        let parts =
            || own.iter().flat_map(|(own, _)| table.range(Part::all_of(own.job))).map(|(_, entry)| entry);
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
        let is_working =
            |entry: &&Entry| entry.working.as_ref().is_some_and(|working| !working.task.is_finished());
        let running = || entries().filter(is_working).map(|entry| &entry.watch.stats);
        let trouble = entries().chain(parts()).map(|entry| &entry.trouble).find(|text| !text.is_empty());
        LocalStatus {
            working: running().next().is_some(),
            in_flight: running().map(|stats| Stats::get(&stats.in_flight)).sum(),
            limit: running().map(|stats| Stats::get(&stats.limit)).sum(),
            weight: running().map(|stats| Stats::get(&stats.weight)).max().unwrap_or(0),
            hosts: running().map(|stats| Stats::get(&stats.hosts)).sum(),
            pages: entries().map(|entry| Stats::get(&entry.watch.stats.pages)).sum(),
            trouble: trouble.cloned().unwrap_or_default(),
            stuck: entries().any(|entry| entry.failures >= STUCK_AFTER_FAILURES)
                && entries()
                    .filter(is_working)
                    .all(|entry| !entry.trouble.is_empty() || Stats::get(&entry.watch.stats.pages) == 0),
            sinks,
            delivered: parts().all(Entry::is_done),
            log: first.log.newest(lines),
        }
    }

    /// The records that wait for a sink on this node, and why seeds failed. The job may have reached other seeds.
    pub(crate) fn problems(&self) -> Vec<v1::Problem> {
        let mut problems = self.copying.problems();
        problems.extend(self.timetable.problems());
        problems.extend(self.policy.problem(&self.node));
        for entry in self.table().values() {
            let problem = |kind: &str, cause| v1::Problem {
                kind: kind.to_owned(),
                job: entry.name.job().to_owned(),
                cause,
                nodes: vec![self.node.number()],
                ..Default::default()
            };
            let blocked = entry.blocked_sinks();
            if blocked.is_empty() && entry.job_ended_at.is_some() && !entry.trouble.is_empty() {
                // The run fails before it knows its sinks.
                problems.push(problem(SINK, entry.trouble.clone()));
            }
            problems.extend(blocked.into_iter().map(|SinkStatus { name, lag, error, .. }| v1::Problem {
                sink: name,
                records: lag,
                ..problem(SINK, error.unwrap_or_default())
            }));
            let warning = entry.watch.seed_warning().or_else(|| entry.seed_warning.clone());
            if let Some(warning) = warning {
                let for_job = warning
                    .replace("pass --ignore-robots --fresh", "submit another job with --ignore-robots");
                problems.push(problem(NO_SEED, for_job));
            }
        }
        problems
    }

    /// The parts that this node holds of a job's [frontiers](Self::frontiers). If it is not running, waits for their last
    /// records.
    pub(crate) async fn exportable(
        &self,
        frontiers: &Frontiers,
        has_stopped: bool,
    ) -> anyhow::Result<Vec<PartDir>> {
        let mut found = self.directories().await?;
        found.retain(|found| frontiers.all.iter().any(|(_, job)| *job == found.part.job));
        found.sort_by_key(|found| self.is_own(found.part));
        let mut held = Vec::new();
        for found in found {
            if self.holder(&found.job, found.part).await? != self.node.number() {
                continue;
            }
            if has_stopped {
                self.written_down(&found.job, found.part)
                    .await
                    .context("some of the job's records are not written yet")?;
            }
            held.push(found);
        }
        Ok(held)
    }

    /// The directories of the newest job with this name, judged by the disk alone.
    pub(crate) async fn stored(&self, name: &str) -> anyhow::Result<Vec<PathBuf>> {
        let mut found = self.directories().await?;
        found.retain(|found| self.disk(&found.part.id(&found.job)).1);
        let is_held = |copy: &PartDir| {
            saved_record(&copy.path).is_some_and(|record| holder(&record) == self.node.number())
        };
        found.extend(self.copy_directories().await?.into_iter().filter(is_held));
        found.retain(|found| found.job.belongs_to(name));
        let mut dirs = Vec::new();
        for dir in &found {
            let is_newest = found.iter().all(|other| other.job != dir.job || other.part.job <= dir.part.job);
            if is_newest && !self.is_unsettled_copy(&dir.path)? {
                dirs.push(dir.path.clone());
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
