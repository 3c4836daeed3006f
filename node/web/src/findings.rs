//! What only a call for each job can tell, and the cache that keeps the list of jobs from making all those calls at every poll. A core.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use dolomedes_netproto::wire::{ext::JobView, v1};

/// How long the findings about a job count as fresh while it runs or some are unknown, and otherwise.
const SHORT_AGE: Duration = Duration::from_secs(4);
const LONG_AGE: Duration = Duration::from_secs(15);
/// The jobs that one poll asks about.
const MAX_DUE: usize = 64;

#[derive(Clone, Default)]
pub(super) struct Findings {
    /// `None` if the cluster cannot tell.
    pub completeness: Option<v1::ShortfallList>,
    /// See [`v1::Round::over_host_budget`].
    pub over_host_budget: Option<u64>,
    /// The first host whose circuit breaker is open.
    pub blocked: Option<v1::OpenBreaker>,
    /// Why a node cannot run the job.
    pub trouble: Option<String>,
    /// If no node has opened the job: `waiting` or `sleeping`, and the reason.
    pub idle: Option<(String, String)>,
}

impl Findings {
    pub(super) fn of(view: &JobView) -> Self {
        let statuses = || view.nodes.iter().filter_map(|node| node.status.as_ref());
        let has_leases = view.job.as_ref().is_some_and(|job| job.counts.unwrap_or_default().leased > 0);
        let mut idle = None;
        if !has_leases && !statuses().any(|status| status.working) {
            let node = view.nodes.iter().find(|node| !node.idle_state.is_empty());
            idle = node.map(|node| (node.idle_state.clone(), node.idle_reason.clone()));
        }
        Self {
            completeness: view.completeness.clone(),
            over_host_budget: view.over_host_budget,
            blocked: view.job.as_ref().and_then(|job| job.open_breakers.first().cloned()),
            trouble: statuses().map(|status| status.trouble.clone()).find(|text| !text.is_empty()),
            idle,
        }
    }
}

/// Findings are never shown once any of this has changed.
#[derive(PartialEq)]
struct Stamp {
    id: String,
    state: v1::JobState,
    /// `None` while the job runs. Its findings are then only those so far.
    counts: Option<v1::JobCounts>,
    /// The records on a node that is down are missing from a result.
    nodes_up: Vec<u64>,
}

impl Stamp {
    fn of(job: &v1::Job, health: &v1::HealthReply) -> Self {
        Self {
            id: job.id.clone(),
            state: job.state(),
            counts: if job.state() == v1::JobState::Running { None } else { job.counts },
            nodes_up: health.nodes.iter().filter(|node| node.up).map(|node| node.id).collect(),
        }
    }
}

struct Entry {
    findings: Findings,
    stamp: Stamp,
    due_at: Instant,
}

/// By the names of jobs. It holds only those that exist.
#[derive(Default)]
pub(super) struct Cache(HashMap<String, Entry>);

impl Cache {
    /// Forgets what is outdated, and returns the jobs to ask about: those without findings, and then the most overdue.
    pub(super) fn due<'j>(
        &mut self,
        jobs: &'j [v1::Job],
        health: &v1::HealthReply,
        now: Instant,
    ) -> Vec<&'j v1::Job> {
        let mut before = std::mem::take(&mut self.0);
        let mut due = Vec::new();
        for job in jobs {
            match before.remove(&job.name) {
                Some(entry) if entry.stamp == Stamp::of(job, health) => {
                    if entry.due_at <= now {
                        due.push((Some(entry.due_at), job));
                    }
                    self.0.insert(job.name.clone(), entry);
                }
                _ => due.push((None, job)),
            }
        }
        due.sort_by_key(|(due_at, _)| *due_at);
        due.into_iter().take(MAX_DUE).map(|(_, job)| job).collect()
    }

    pub(super) fn store(
        &mut self,
        job: &v1::Job,
        health: &v1::HealthReply,
        mut findings: Findings,
        now: Instant,
    ) {
        // The list shows only the first of them.
        findings.completeness.iter_mut().for_each(|list| list.sites.truncate(1));
        let is_settled = job.state() != v1::JobState::Running && findings.completeness.is_some();
        let due_at = now + if is_settled { LONG_AGE } else { SHORT_AGE };
        self.0.insert(job.name.clone(), Entry { findings, stamp: Stamp::of(job, health), due_at });
    }

    pub(super) fn get(&self, job: &v1::Job, health: &v1::HealthReply) -> Option<&Findings> {
        let entry = self.0.get(&job.name)?;
        (entry.stamp == Stamp::of(job, health)).then_some(&entry.findings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(name: usize) -> v1::Job {
        v1::Job { name: name.to_string(), state: v1::JobState::Finished.into(), ..Default::default() }
    }

    #[test]
    fn findings_end_with_anything_that_can_change_a_verdict() {
        let health = |up| v1::HealthReply {
            nodes: vec![v1::NodeHealth { up, ..Default::default() }],
            ..Default::default()
        };
        let counts = Some(v1::JobCounts { pages: 1, ..Default::default() });
        for (later, is_up, is_kept) in [
            (job(1), true, true),
            (job(1), false, false),
            (v1::Job { id: "other".into(), ..job(1) }, true, false),
            (v1::Job { counts, ..job(1) }, true, false),
            (v1::Job { state: v1::JobState::Running.into(), ..job(1) }, true, false),
        ] {
            let mut cache = Cache::default();
            cache.store(&job(1), &health(true), Findings::default(), Instant::now());
            assert_eq!(cache.get(&later, &health(is_up)).is_some(), is_kept, "{later:?}");
        }
    }

    #[test]
    fn every_job_gets_its_turn_although_a_poll_asks_about_few() {
        let jobs = Vec::from_iter((0..10 * MAX_DUE).map(job));
        let (mut cache, health, mut now) = (Cache::default(), v1::HealthReply::default(), Instant::now());
        for _ in 0..10 {
            now += LONG_AGE;
            let due = cache.due(&jobs, &health, now);
            assert_eq!(due.len(), MAX_DUE);
            due.into_iter().for_each(|job| cache.store(job, &health, Findings::default(), now));
        }
        assert!(jobs.iter().all(|job| cache.get(job, &health).is_some()));
        assert!(cache.due(&[], &health, now).is_empty() && cache.0.is_empty());
    }
}
