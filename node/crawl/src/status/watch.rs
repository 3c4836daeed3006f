//! The live status of a crawl: its statistics, the job's counters, and a line per busy host.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use dolomedes_fetch::AddressLimit;
use dolomedes_netproto::wire::v1::ShortfallList;
use dolomedes_raft::command::Counters;
use dolomedes_sink::sink::{Progress, SinkStatus};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    activity::{self, Activity},
    completeness::Omissions,
    control::Control,
    dead_seeds::DeadSeeds,
    failing::FailingHosts,
    faults::Faults,
    log::JobLog,
    stats::Stats,
};
use crate::{
    model::bottleneck::Bottleneck,
    schedule::{dead_hosts::Tail, host_state::BlockedHost},
};

/// Distinct warnings per topic and run. The records have the details of all others.
const MAX_WARNINGS: usize = 50;
/// The maximum number of unread notices. A cluster node never reads them.
const MAX_NOTICES: usize = 256;

/// Status that the crawl writes, and that progress output, metrics and the dashboard read.
#[derive(Debug, Default)]
pub struct Watch {
    /// Counts of this process.
    pub stats: Stats,
    counters: Mutex<Counters>,
    hosts: Mutex<Vec<String>>,
    bottleneck: Mutex<Option<Bottleneck>>,
    tail: Mutex<Option<Tail>>,
    pub(crate) dead_seeds: DeadSeeds,
    address_limit: Arc<OnceLock<AddressLimit>>,
    pub(crate) blocked: Mutex<BTreeMap<String, BlockedHost>>,
    pub(crate) failing: Mutex<FailingHosts>,
    resumed: OnceLock<Counters>,
    resumed_set: Notify,
    activity: Arc<Activity>,
    control: Control,
    log: Arc<JobLog>,
    warned: Mutex<HashMap<&'static str, HashSet<String>>>,
    /// Messages for the terminal.
    notices: Mutex<Vec<String>>,
    noticed: Notify,
    seeds_read: AtomicU64,
    completeness: Mutex<ShortfallList>,
    omissions: Mutex<Omissions>,
    pub(super) faults: Arc<Faults>,
    delivery: Mutex<Option<Progress>>,
    closed_sinks: OnceLock<Vec<SinkStatus>>,
    /// Set if the crawl is that of one shard.
    pub(crate) shard: Option<u32>,
}

impl Watch {
    /// Creates the status of a crawl that logs its events to `log`.
    pub fn new(log: Arc<JobLog>) -> Self {
        Self { log, ..Self::default() }
    }

    /// Whether the output files are open, and so hold only committed records.
    pub fn has_output(&self) -> bool {
        self.delivery.lock().is_some()
    }

    /// Takes over the activity of the job's previous run.
    pub fn continuing(self, previous: &Self) -> Self {
        previous.activity.carry_over(previous.stats.errors());
        Self {
            activity: previous.activity.clone(),
            address_limit: previous.address_limit.clone(),
            shard: previous.shard,
            faults: previous.faults.clone(),
            ..self
        }
    }

    /// The status of a shard, which shares its activity with another shard of the job on this node.
    pub fn of_shard(shard: u32, sibling: Option<&Self>) -> Self {
        Self {
            shard: Some(shard),
            address_limit: sibling.map_or_default(|it| it.address_limit.clone()),
            activity: sibling.map_or_default(|it| it.activity.clone()),
            ..Self::default()
        }
    }

    /// Replaces `limit` by the one that the job's shards on this node share.
    pub fn share_address_limit(&self, limit: &mut AddressLimit) {
        *limit = self.address_limit.get_or_init(|| limit.clone()).clone();
    }

    /// What the crawl has done lately.
    pub fn activity(&self) -> &Activity {
        &self.activity
    }

    /// Steers the running crawl.
    pub fn control(&self) -> &Control {
        &self.control
    }

    /// Writes an event to the process log and the job's log.
    pub fn say(&self, job: &str, at_ms: u64, text: String) {
        tracing::info!(job, "{text}");
        self.log.say(at_ms, text);
    }

    /// Warns once, on the terminal and in the job's log.
    pub(crate) fn warn(&self, topic: &'static str, job: &str, at_ms: u64, mut text: String) {
        let mut warned = self.warned.lock();
        let warned = warned.entry(topic).or_default();
        if warned.len() > MAX_WARNINGS || !warned.insert(text.clone()) {
            return;
        }
        if warned.len() > MAX_WARNINGS {
            text = format!("further warnings about {topic} are not shown; see the records and the summary");
        }
        // Parts of it come from servers.
        text.retain(|c| !c.is_control());
        if !dolomedes_telemetry::logs_json() {
            self.notify(format!("warning: {text}"));
        }
        tracing::warn!(job, "{text}");
        self.log.say(at_ms, text);
    }

    /// One line about the hosts whose requests keep failing, if there are any.
    pub fn failing_hosts(&self) -> Option<String> {
        self.failing.lock().describe(activity::now_ms())
    }

    /// One of this run's warnings about seeds.
    pub fn seed_warning(&self) -> Option<String> {
        let warned = self.warned.lock();
        warned.get("seeds")?.iter().min().map(|text| text.replace(char::is_control, ""))
    }

    /// Reports an event on the terminal and in the job's log.
    pub(crate) fn announce(&self, job: &str, at_ms: u64, text: String) {
        if !dolomedes_telemetry::logs_json() {
            self.notify(text.clone());
        }
        self.say(job, at_ms, text);
    }

    /// Queues a message for the terminal.
    pub fn notify(&self, text: String) {
        let mut notices = self.notices.lock();
        if notices.len() < MAX_NOTICES {
            notices.push(text);
        }
        self.noticed.notify_one();
    }

    /// Removes and returns the messages for the user: warnings, bad lines of a seed file, added seeds.
    pub fn take_notices(&self) -> Vec<String> {
        std::mem::take(&mut self.notices.lock())
    }

    /// Waits until [`Watch::take_notices`] may have something new.
    pub async fn noticed(&self) {
        self.noticed.notified().await;
    }

    /// URLs read so far while a seed file is being queued; otherwise 0.
    pub fn seeds_read(&self) -> u64 {
        self.seeds_read.load(Relaxed)
    }

    pub(crate) fn set_seeds_read(&self, seeds: u64) {
        self.seeds_read.store(seeds, Relaxed);
    }

    /// The status of the default files, then of each `--sink`. Empty until the job is open.
    pub fn sinks(&self) -> Vec<SinkStatus> {
        match self.delivery() {
            Some(progress) => progress.sinks(),
            None => self.closed_sinks.get().cloned().unwrap_or_default(),
        }
    }

    /// For a job that need not be opened, because its sinks have all records.
    pub fn set_closed_sinks(&self, sinks: Vec<SinkStatus>) {
        let _ = self.closed_sinks.set(sinks);
    }

    /// Once an embedded crawl has returned: whether its result is complete, and what it lacks.
    pub fn completeness(&self) -> ShortfallList {
        self.completeness.lock().clone()
    }

    /// What it leaves out without being incomplete.
    pub fn omissions(&self) -> Omissions {
        self.omissions.lock().clone()
    }

    pub(crate) fn set_completeness(&self, omissions: Omissions, list: ShortfallList) {
        *self.omissions.lock() = omissions;
        *self.completeness.lock() = list;
    }

    /// The size of the spool in bytes.
    pub fn spool_bytes(&self) -> u64 {
        self.delivery().map_or(0, |progress| progress.spool_bytes())
    }

    /// See [`Progress::files_complete`].
    pub fn files_complete(&self) -> bool {
        self.delivery().is_some_and(|progress| progress.files_complete())
    }

    fn delivery(&self) -> Option<Progress> {
        self.delivery.lock().clone()
    }

    pub(crate) fn set_delivery(&self, progress: Progress) {
        *self.delivery.lock() = Some(progress);
    }

    /// The job's counters, at most about a second old.
    pub fn counters(&self) -> Counters {
        *self.counters.lock()
    }

    /// One line for each of up to `limit` hosts, the busiest first.
    pub fn hosts(&self, limit: usize) -> Vec<String> {
        self.hosts.lock().iter().take(limit).cloned().collect()
    }

    /// Waits for the counters that the previous run ended with. Never returns for a new job.
    pub async fn resumed(&self) -> Counters {
        loop {
            let resumed_set = self.resumed_set.notified();
            if let Some(counters) = self.resumed.get() {
                return *counters;
            }
            resumed_set.await;
        }
    }

    pub(crate) fn set_resumed(&self, counters: Counters) {
        // Only the first value of a run counts.
        let _ = self.resumed.set(counters);
        self.resumed_set.notify_waiters();
    }

    pub(crate) fn set_counters(&self, counters: Counters) {
        if self.shard.is_none() {
            self.activity.counters(&counters);
        }
        *self.counters.lock() = counters;
    }

    /// What has limited the rate in the last seconds, such as `the disk`.
    pub fn bottleneck(&self) -> Option<String> {
        self.bottleneck.lock().map(|cause| cause.to_string())
    }

    pub(crate) fn set_bottleneck(&self, cause: Option<Bottleneck>) {
        *self.bottleneck.lock() = cause;
    }

    /// If only hosts remain that have never answered: their number and the time left.
    pub fn tail(&self) -> Option<String> {
        self.tail.lock().map(|tail| tail.to_string())
    }

    pub(crate) fn set_tail(&self, tail: Option<Tail>) {
        *self.tail.lock() = tail;
    }

    pub(crate) fn set_hosts(&self, hosts: Vec<String>) {
        *self.hosts.lock() = hosts;
    }
}
