//! How many workers the running jobs need at one moment. A core.

use dolomedes_netproto::wire::v1::{Demand, JobDemand};

/// Workers needed to fetch the backlog in `target_ms`. Each job has its own request slots on every node, so the most
/// demanding job decides.
pub(super) fn workers_needed(demand: &Demand, target_ms: u64) -> u32 {
    let nodes = demand.jobs.iter().map(|job| nodes_needed(job, target_ms as f64 / 1_000.0)).max();
    nodes.unwrap_or(0).saturating_sub(demand.other_nodes)
}

fn nodes_needed(job: &JobDemand, target_seconds: f64) -> u32 {
    // One node has to start before anything can be measured.
    let Some(load) = &job.load else { return 1 };
    let latency = load.p95_ms.max(1.0) / 1_000.0;
    let host_interval = (latency / f64::from(job.per_host.max(1))).max(job.delay_ms as f64 / 1_000.0);
    let wanted_rate = (job.backlog as f64 / target_seconds).min(job.hosts as f64 / host_interval);
    // Slots that a node gave up because sites push back are no reason to add nodes.
    let slots = load.concurrency.max(1) as f64 / load.weight.clamp(0.1, 1.0);
    // Little's law. P95 understates the capacity if few requests are slow, which the measured rate corrects.
    let node_rate = (slots / latency).max(load.requests_per_second);
    // A host is leased to one node at a time.
    (wanted_rate / node_rate).ceil().min(job.hosts as f64) as u32
}

#[cfg(test)]
mod tests {
    use dolomedes_netproto::wire::v1::JobLoad;

    use super::*;

    #[test]
    fn workers_follow_the_backlog_that_politeness_allows() {
        for (case, backlog, hosts, delay_ms, p95_ms, requests_per_second, weight, workers) in [
            ("idle", 0, 0, 0, 500.0, 0.0, 1.0, 0),
            ("broad", 12_000, 1_000, 1_000, 500.0, 20.0, 1.0, 9),
            ("slower sites", 12_000, 1_000, 1_000, 1_000.0, 10.0, 1.0, 19),
            ("few slow requests", 12_000, 1_000, 1_000, 1_000.0, 50.0, 1.0, 3),
            ("one host", 9_000_000, 1, 0, 500.0, 2.0, 1.0, 0),
            ("long delay", 9_000_000, 1_000, 10_000, 500.0, 20.0, 1.0, 4),
            ("pushback", 12_000, 1_000, 1_000, 500.0, 20.0, 0.1, 0),
        ] {
            let load =
                Some(JobLoad { p95_ms, requests_per_second, concurrency: 10, weight, name: case.into() });
            let job = JobDemand { backlog, hosts, delay_ms, per_host: 1, load, name: case.into() };
            let demand = Demand { workers: 0, other_nodes: 1, jobs: vec![job, JobDemand::default()] };
            assert_eq!(workers_needed(&demand, 60_000), workers, "{case}");
        }
    }
}
