//! What a node reports about its parts of a job: their activity and their waiting records.
//!
//! `failed` is not a replicated state, because its cause may be temporary. A poll that was slow is repeated less often, so
//! that open jobs do not add to an overload.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dolomedes_crawl::crawl::{Stats, Watch};
use dolomedes_netproto::wire::v1;
use dolomedes_sink::sink::SinkStatus;

use super::{Supervisor, table::Entry};
use crate::{
    health::problems::{DISK, NO_SEED, SINK, SITE, found_by, of_faults},
    jobs::Part,
};

/// Consecutive failures, while no node completes a URL, after which a job counts as stuck here.
const STUCK_AFTER_FAILURES: u32 = 3;
/// A healthy sink needs a moment for the last records of a job.
const DELIVERY_GRACE: Duration = Duration::from_secs(3);
/// How long a sink's error from the previous run stands in for the first attempt of a new one.
const ERROR_MEMORY: Duration = Duration::from_secs(10);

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

impl Supervisor {
    /// This node's own part of the newest job with this name, or of each of its shards.
    fn own<'a>(&self, table: &'a BTreeMap<Part, Entry>, name: &str) -> Vec<(&'a Part, &'a Entry)> {
        let own =
            table.iter().filter(|(part, entry)| entry.name.belongs_to(name) && self.store.is_own(**part));
        own.map(|found| (&found.1.name, found)).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// The current or last run of a job on this node, or of each of its shards.
    pub(crate) fn watches(&self, name: &str) -> Vec<Arc<Watch>> {
        self.own(&self.table.lock(), name).into_iter().map(|(_, entry)| entry.watch.clone()).collect()
    }

    /// The status of a job on this node. The sinks include received parts.
    pub(crate) fn on_node(&self, name: &str, lines: usize) -> v1::JobOnNodeReply {
        let table = self.table.lock();
        let own = self.own(&table, name);
        let Some((_, first)) = own.first() else { return v1::JobOnNodeReply::default() };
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
        v1::JobOnNodeReply {
            working: running().next().is_some(),
            in_flight: running().map(|stats| Stats::get(&stats.in_flight)).sum(),
            limit: running().map(|stats| Stats::get(&stats.limit)).sum(),
            weight: running().map(|stats| Stats::get(&stats.weight)).max().unwrap_or(0) as f64 / 100.0,
            hosts: running().map(|stats| Stats::get(&stats.hosts)).sum(),
            pages: entries().map(|entry| Stats::get(&entry.watch.stats.pages)).sum(),
            trouble: trouble.cloned().unwrap_or_default(),
            stuck: entries().any(|entry| entry.failures >= STUCK_AFTER_FAILURES)
                && entries()
                    .filter(is_working)
                    .all(|entry| !entry.trouble.is_empty() || Stats::get(&entry.watch.stats.pages) == 0),
            sinks: sinks.into_iter().map(sink_status).collect(),
            delivered: parts().all(Entry::is_done),
            log: first
                .log
                .newest(lines)
                .into_iter()
                .map(|(at_ms, text)| v1::LogLine { at_ms, text })
                .collect(),
        }
    }

    /// The records that wait for a sink on this node, the sites that fail, and why seeds failed. The job may have reached other seeds.
    pub(crate) fn problems(&self) -> Vec<v1::Problem> {
        let mut problems = Vec::new();
        problems.extend(
            self.fitness
                .disk_shortage
                .lock()
                .clone()
                .map(|cause| found_by(self.node.number(), DISK, "", cause)),
        );
        let members = self.node.members();
        let mut faults = Vec::from_iter(self.table.lock().values().flat_map(|entry| entry.watch.faults()));
        faults.retain(|fault| members.contains_key(&fault.node));
        problems.extend(of_faults(faults));

        for entry in self.table.lock().values() {
            let problem = |kind, cause| found_by(self.node.number(), kind, entry.name.job(), cause);
            let blocked = entry.blocked_sinks();
            if blocked.is_empty()
                && !entry.has_declined
                && entry.job_ended_at.is_some()
                && !entry.trouble.is_empty()
            {
                // The run fails before it knows its sinks.
                problems.push(problem(SINK, entry.trouble.clone()));
            }
            problems.extend(blocked.into_iter().map(|SinkStatus { name, lag, error, .. }| v1::Problem {
                sink: name,
                records: lag,
                ..problem(SINK, error.unwrap_or_default())
            }));
            problems.extend(entry.watch.failing_hosts().map(|cause| problem(SITE, cause)));
            let warning = entry.watch.seed_warning().or_else(|| entry.seed_warning.clone());
            if let Some(warning) = warning {
                let for_job = warning
                    .replace("pass --ignore-robots --fresh", "submit another job with --ignore-robots");
                problems.push(problem(NO_SEED, for_job));
            }
        }
        problems
    }
}

fn sink_status(SinkStatus { name, lag, rejected, error }: SinkStatus) -> v1::SinkStatus {
    v1::SinkStatus { name, lag, rejected, error: error.unwrap_or_default() }
}
