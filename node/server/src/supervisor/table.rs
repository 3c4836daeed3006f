//! The state of each part's runs on this node.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dolomedes_crawl::crawl::{JobLog, Watch};
use dolomedes_sink::sink::SinkStatus;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{MAX_RUNNING, decision::RunState, updates::RunOptions};
use crate::{
    jobs::{FrontierName, Part},
    results::{Writer, Writers},
};

#[derive(Default)]
pub(crate) struct Table(Mutex<BTreeMap<Part, Entry>>);

impl Table {
    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<Part, Entry>> {
        self.0.lock()
    }
}

impl Writers for Table {
    fn state(&self, part: Part) -> Option<Writer> {
        self.lock().get(&part).map(|entry| Writer {
            holds_part: entry.held,
            has_written_all: entry.is_done() || entry.watch.files_complete(),
            is_rolled_back: entry.is_rolled_back,
            trouble: entry.trouble.clone(),
        })
    }
}

/// The local state of a part.
#[derive(Default)]
pub(super) struct Entry {
    pub name: FrontierName,
    pub log: Arc<JobLog>,
    pub watch: Arc<Watch>,
    pub working: Option<RunningJob>,
    /// The last run ended cleanly, so nothing is left to do unless the job is running.
    pub ended_cleanly: bool,
    /// Its directory is being copied or pruned, so no run may start.
    pub in_transit: bool,
    /// False once a run has found that another node holds it.
    pub held: bool,
    /// The last run found that the spool does not match the frontier.
    pub is_rolled_back: bool,
    /// Its last run has found that the node lacks a browser or a handler.
    pub(super) has_declined: bool,
    /// When this node found that the job has ended.
    pub job_ended_at: Option<Instant>,
    pub trouble: String,
    pub seed_warning: Option<String>,
    /// When the current run started, and how the previous one left the sinks.
    pub last_sinks: Option<(Instant, Vec<SinkStatus>)>,
    /// Consecutive failures while no node made progress.
    pub failures: u32,
    /// The job's done and dead URLs, across all nodes.
    pub settled: u64,
    /// When a run that has failed is tried again.
    pub not_before: Option<Instant>,
}

pub(super) struct RunningJob {
    /// Otherwise it only delivers what an earlier run has fetched.
    pub crawls: bool,
    pub stop: CancellationToken,
    pub options: RunOptions,
    /// Returns whether this node holds the part.
    pub task: tokio::task::JoinHandle<anyhow::Result<bool>>,
}

impl Entry {
    /// Frees the log and statistics. The entry stays, or the next poll would open the part again.
    pub(super) fn forget_runs(&mut self) {
        let watch = self.name.shard().map_or_else(Watch::default, |shard| Watch::of_shard(shard, None));
        (self.log, self.watch, self.last_sinks) = (Arc::default(), Arc::new(watch), None);
    }

    /// Whether every record is in every sink, and no more are coming.
    pub(super) fn is_done(&self) -> bool {
        self.ended_cleanly && self.working.is_none() && !self.in_transit
    }

    pub(super) fn run_state(&self, now: Instant) -> RunState {
        match self {
            Self { working: Some(_), .. } => RunState::Running,
            _ if self.in_transit || Some(now) < self.not_before => RunState::Blocked,
            Self { ended_cleanly: false, .. } => RunState::Undelivered,
            Self { held: true, .. } => RunState::Delivered,
            Self { held: false, .. } => RunState::HeldElsewhere,
        }
    }
}

/// Keeps the node from running a part while its directory is copied or pruned.
pub(crate) struct Transit(pub(super) Arc<Table>, pub(super) Part);

impl Drop for Transit {
    fn drop(&mut self) {
        if let Some(entry) = self.0.lock().get_mut(&self.1) {
            // The next run settles the part.
            (entry.in_transit, entry.held, entry.ended_cleanly) = (false, true, false);
            entry.not_before = None;
        }
    }
}

/// The number of other jobs that crawl. The shards of a job count as one, because they end only together.
pub(super) fn open_jobs(table: &BTreeMap<Part, Entry>, job: &str) -> usize {
    let crawling = table.values().filter(|entry| entry.working.as_ref().is_some_and(|run| run.crawls));
    let mut jobs: BTreeSet<&str> = crawling.map(|entry| entry.name.job()).collect();
    jobs.remove(job);
    jobs.len()
}

/// Whether another run may start. A job that has lost its slot, or has ended, keeps its files open until its sinks have all records.
pub(super) fn has_room(table: &BTreeMap<Part, Entry>, job: &str, crawls: bool) -> bool {
    if crawls {
        return open_jobs(table, job) < MAX_RUNNING;
    }
    table.values().filter(|entry| entry.working.as_ref().is_some_and(|run| !run.crawls)).count() < MAX_RUNNING
}
