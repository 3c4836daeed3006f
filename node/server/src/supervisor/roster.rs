//! Feeds the listings to [admission](super::admission), and says why a job is not open on this node.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    MAX_RUNNING, SLEEPING, Supervisor, WAITING,
    admission::{self, Job, Phase},
};
use crate::jobs::{FrontierName, JobId, Listing, Part};

/// Settings that one poll of a group reads at once.
const CONCURRENT_READS: usize = 16;

/// The running jobs, by name.
#[derive(Default)]
pub(super) struct Roster(Mutex<BTreeMap<String, Job>>);

impl Supervisor {
    /// Takes in a listing of `group`.
    pub(super) async fn admit(&self, group: u32, listing: &Listing) {
        self.note_due_times(group, listing);
        if self.read_zone().await {
            self.read_settings(listing).await;
        }
        admission::admit(self.roster.0.lock().values_mut(), MAX_RUNNING, Instant::now());
    }

    fn note_due_times(&self, group: u32, listing: &Listing) {
        let now = Instant::now();
        let table = self.table.lock();
        let mut roster = self.roster.0.lock();
        for job in roster.values_mut() {
            job.due.remove(&group);
            job.is_delivering = false;
            job.is_backing_off = false;
        }
        for listed in listing.iter().filter(|it| it.is_running()) {
            let job = roster.entry(listed.name.job().to_owned()).or_insert_with(|| {
                let mut job = Job::new(now);
                job.refusal = Some("the node is reading its options".to_owned());
                job
            });
            job.note_due(group, listed.due_at);
        }
        roster.retain(|_, job| !job.due.is_empty());
        for entry in table.values().filter(|entry| !entry.is_done()) {
            let Some(job) = roster.get_mut(entry.name.job()) else { continue };
            job.is_delivering |= entry.watch.sinks().iter().any(|sink| sink.lag > 0);
            job.is_backing_off |= entry.not_before > Some(now);
        }
        for job in roster.values_mut() {
            job.wake_or_sleep(now);
        }
    }

    async fn read_settings(&self, listing: &Listing) {
        let mut reads = Vec::new();
        for job in listing.iter() {
            if self.phase(&job.name).is_some_and(|phase| phase != Phase::Asleep) {
                reads.push(self.apply_settings(&job.name, job.id));
            }
        }
        stream::iter(reads).buffer_unordered(CONCURRENT_READS).collect::<()>().await;
    }

    async fn apply_settings(&self, name: &FrontierName, id: JobId) {
        if let Ok(Some(settings)) = self.jobs.settings(name, id).await
            && let Some(job) = self.roster.0.lock().get_mut(name.job())
        {
            job.priority = settings.priority;
            job.refusal = self.refusal(&settings);
        }
    }

    /// Whether a listing that was handled before needs nothing now: its jobs sleep or have ended, and their parts are closed.
    pub(super) fn is_at_rest(&self, group: u32, listing: &Listing) -> bool {
        let now = Instant::now();
        let table = self.table.lock();
        let roster = self.roster.0.lock();
        let origin = self.node.number();
        if listing.frontiers().any(|it| !table.contains_key(&Part { job: it.id, origin })) {
            return false;
        }
        for listed in listing.iter().filter(|it| it.is_running()) {
            if !roster.get(listed.name.job()).is_some_and(|job| job.stays_asleep(now)) {
                return false;
            }
        }
        table.range(Part::all_in(group)).all(|(_, entry)| entry.is_done())
    }

    /// The phase of the job that has this frontier. `None` if it is not running.
    pub(crate) fn phase(&self, name: &FrontierName) -> Option<Phase> {
        Some(self.roster.0.lock().get(name.job())?.phase)
    }

    /// [`SLEEPING`] or [`WAITING`], and the reason.
    pub(crate) fn why_closed(&self, name: &str) -> Option<(&'static str, String)> {
        let is_full = super::open_jobs(&self.table.lock(), name) >= MAX_RUNNING;
        let roster = self.roster.0.lock();
        let job = roster.get(name)?;
        if job.phase == Phase::Asleep {
            let Some(due_at) = job.due_at() else { return Some((SLEEPING, "nothing is due".to_owned())) };
            let wait = humantime::format_duration(Duration::from_secs((due_at - Instant::now()).as_secs()));
            return Some((SLEEPING, format!("nothing is due for {wait}")));
        }
        if let Some(refusal) = &job.refusal {
            return Some((WAITING, refusal.clone()));
        }
        let reason = format!(
            "the node runs {MAX_RUNNING} jobs at once, and they take turns; a `priority` above {} goes sooner",
            job.priority
        );
        (job.phase == Phase::Waiting || is_full).then_some((WAITING, reason))
    }
}
