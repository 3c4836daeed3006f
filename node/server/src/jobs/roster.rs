//! Feeds the listings to [admission](super::admission), and says why a job is not open on this node.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use dolomedes_raft::command::QueueState;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::{
    Jobs, MAX_RUNNING, PREFIX, Spec,
    admission::{self, DEFAULT_PRIORITY, Job, Phase},
    job_of,
    listing::Listing,
};

/// The keys of the response metadata of JobOnNode that say why a running job is not open: it has nothing due, or it has no slot.
pub const SLEEPING: &str = "dolomedes-sleeping";
/// See [`SLEEPING`].
pub const WAITING: &str = "dolomedes-waiting";
/// How long a job's priority is remembered, in case its update does not reach this node.
const PRIORITY_MEMORY: Duration = Duration::from_secs(60);
/// Priorities that one poll of a group reads.
const MAX_READS: usize = 64;

/// The running jobs, by name.
#[derive(Default)]
pub(super) struct Roster(Mutex<BTreeMap<String, Job>>);

impl Jobs {
    /// Lock it after the table and the shards.
    fn roster(&self) -> MutexGuard<'_, BTreeMap<String, Job>> {
        self.roster.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes in a listing of `group`.
    pub(super) async fn admit(&self, group: u32, listing: &Listing) {
        if self.note_due_times(group, listing) > MAX_RUNNING {
            self.read_priorities(group).await;
        }
        admission::admit(self.roster().values_mut(), MAX_RUNNING, Instant::now());
    }

    /// Returns the number of jobs that are awake.
    fn note_due_times(&self, group: u32, listing: &Listing) -> usize {
        let now = Instant::now();
        let table = self.table();
        let mut roster = self.roster();
        for job in roster.values_mut() {
            job.due.remove(&group);
            job.is_delivering = false;
            job.is_backing_off = false;
        }
        for (info, due_at) in listing.with_due_times().filter(|(info, _)| info.state == QueueState::Running) {
            let name = job_of(info.name.trim_start_matches(PREFIX));
            let job = roster.entry(name.to_owned()).or_insert_with(|| Job::new(now));
            // A head and one of its shards can be in the same group.
            let earliest = job.due.entry(group).or_default();
            *earliest = earliest.iter().copied().chain(due_at).min();
        }
        roster.retain(|_, job| !job.due.is_empty());
        for entry in table.values().filter(|entry| !entry.is_done()) {
            let Some(job) = roster.get_mut(job_of(&entry.name)) else { continue };
            job.is_delivering |= entry.watch.sinks().iter().any(|sink| sink.lag > 0);
            job.is_backing_off |= entry.not_before > now;
        }
        for job in roster.values_mut() {
            job.wake_or_sleep(now);
        }
        roster.values().filter(|job| job.phase != Phase::Asleep).count()
    }

    async fn read_priorities(&self, group: u32) {
        let mut reads = Vec::new();
        for (name, job) in self.roster().iter().filter(|(_, job)| job.phase != Phase::Asleep) {
            let is_known = job.priority_read_at.is_some_and(|at| at.elapsed() < PRIORITY_MEMORY);
            if !is_known && reads.len() < MAX_READS && self.node.group_of(&format!("{PREFIX}{name}")) == group
            {
                reads.push(self.read_priority(group, name.clone()));
            }
        }
        join_all(reads).await;
    }

    async fn read_priority(&self, group: u32, job: String) {
        if let Ok(Some((_, spec))) = self.node.queue(group, &format!("{PREFIX}{job}")).await {
            self.set_priority(&job, Spec::read(&spec).ok().and_then(|spec| spec.options.priority));
        }
    }

    pub(super) fn set_priority(&self, job: &str, priority: Option<u32>) {
        if let Some(job) = self.roster().get_mut(job) {
            job.priority = priority.unwrap_or(DEFAULT_PRIORITY);
            job.priority_read_at = Some(Instant::now());
        }
    }

    /// The phase of the job that has this queue. `None` if it is not running.
    pub(super) fn phase(&self, queue: &str) -> Option<Phase> {
        Some(self.roster().get(job_of(queue.trim_start_matches(PREFIX)))?.phase)
    }

    /// [`SLEEPING`] or [`WAITING`], and the reason.
    pub(crate) fn why_closed(&self, name: &str) -> Option<(&'static str, String)> {
        let is_full = super::open_jobs(&self.table(), name) >= MAX_RUNNING;
        let roster = self.roster();
        let job = roster.get(name)?;
        if job.phase == Phase::Asleep {
            let Some(due_at) = job.due_at() else { return Some((SLEEPING, "nothing is due".to_owned())) };
            let wait = humantime::format_duration(Duration::from_secs((due_at - Instant::now()).as_secs()));
            return Some((SLEEPING, format!("nothing is due for {wait}")));
        }
        let reason = format!(
            "the node runs {MAX_RUNNING} jobs at once, and they take turns; a `priority` above {} goes sooner",
            job.priority
        );
        (job.phase == Phase::Waiting || is_full).then_some((WAITING, reason))
    }
}
