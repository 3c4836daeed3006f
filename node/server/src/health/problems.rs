//! Combines and words the problems that nodes report while the cluster is available. A core.

use std::time::Duration;

use dolomedes_crawl::status::faults::Fault;
use dolomedes_netproto::{
    admission::{MAX_CLIENTS, Occupancy},
    wire::v1,
};

/// Records wait for a sink.
pub const SINK: &str = "sink";
/// A job has ended without a page.
pub const NO_SEED: &str = "no_seed";
/// A shard of a running job is unavailable.
pub const SHARD: &str = "shard";
/// Scheduled snapshots fail or are overdue.
pub const SNAPSHOT: &str = "snapshot";
/// A member of a Raft group answers but does not catch up.
pub const MEMBER: &str = "member";
/// Results are damaged, or have too few copies.
pub const COPIES: &str = "copies";
/// The clocks of two nodes differ.
pub const CLOCK: &str = "clock";
/// A scheduled round has not started, or an expired job cannot be deleted.
pub const SCHEDULE: &str = "schedule";
/// Some nodes cannot connect to the address of a node that may vote.
pub const UNREACHABLE: &str = "unreachable";
/// A group keeps losing its leader.
pub const ELECTIONS: &str = "elections";
/// A node takes no work, because its disk is nearly full.
pub const DISK: &str = "disk";
/// A node fails on hosts that work for another.
pub const FETCH: &str = "fetch";
/// A node refuses clients, because it has too many.
pub const CLIENTS: &str = "clients";
/// A job cannot read or write its stream.
pub const STREAM: &str = "stream";
/// The requests to a site keep failing.
pub const SITE: &str = "site";

/// Problems in one report.
pub(crate) const MAX_PROBLEMS: usize = 1_000;

/// One report for the cluster. `without_pages` has the jobs that ended without a page, each with a cause for when no node
/// remembers a better one.
pub(crate) fn merge(
    reports: Vec<v1::ProblemReport>,
    without_pages: Vec<(String, String)>,
) -> v1::ProblemReport {
    // Each node may see only the snapshots on its own disk.
    let schedules = reports.iter().filter_map(|report| report.snapshots);
    let snapshots = schedules.min_by_key(|schedule| schedule.age_ms.unwrap_or(u64::MAX));
    let mut problems: Vec<v1::Problem> = Vec::new();
    for new in reports.into_iter().flat_map(|report| report.problems) {
        if new.kind == NO_SEED && without_pages.iter().all(|(job, _)| *job != new.job) {
            continue;
        }
        let same =
            |old: &&mut v1::Problem| (&old.kind, &old.job, &old.sink) == (&new.kind, &new.job, &new.sink);
        let Some(old) = problems
            .iter_mut()
            .find(same)
            .filter(|_| ![MEMBER, UNREACHABLE, DISK, FETCH, CLIENTS].contains(&new.kind.as_str()))
        else {
            problems.push(new);
            continue;
        };
        old.records = old.records.saturating_add(new.records);
        old.nodes.extend(new.nodes);
        old.nodes.sort_unstable();
        old.nodes.dedup();
        if old.cause.is_empty() {
            old.cause = new.cause;
        }
    }
    let overdue = snapshots.is_some_and(|it| it.age_ms.is_some_and(|age| age / 2 > it.every_ms));
    let overdue =
        overdue.then(|| (SNAPSHOT, String::new(), "overdue; set --snapshots on every voter".to_owned()));
    for (kind, job, cause) in
        without_pages.into_iter().map(|(job, cause)| (NO_SEED, job, cause)).chain(overdue)
    {
        if problems.iter().all(|old| old.kind != kind || old.job != job) {
            problems.push(v1::Problem { kind: kind.to_owned(), job, cause, ..Default::default() });
        }
    }
    problems.truncate(MAX_PROBLEMS);
    v1::ProblemReport { problems, snapshots }
}

/// One problem for each node whose faults are more than chance.
pub(crate) fn of_faults(mut faults: Vec<Fault>) -> Vec<v1::Problem> {
    faults.sort_by_key(|fault| (fault.node, fault.may_be_chance));
    let mut problems = Vec::new();
    for same in faults.chunk_by(|one, other| one.node == other.node) {
        let first = &same[0];
        if !first.may_be_chance || same.iter().any(|fault| fault.host != first.host) {
            problems.push(found_by(first.node, FETCH, "", first.text.clone()));
        }
    }
    problems
}

/// The problem of a node that is full, or was in the last minute.
pub(crate) fn of_clients(
    node: u64,
    Occupancy { clients, limit, since_refusal, .. }: &Occupancy,
) -> Option<v1::Problem> {
    if clients < limit && since_refusal.is_none_or(|time| time > Duration::from_secs(60)) {
        return None;
    }
    let remedy = if *limit < MAX_CLIENTS {
        "raise its limit on open files"
    } else {
        "spread the clients over more nodes"
    };
    Some(found_by(
        node,
        CLIENTS,
        "",
        format!(
            "node {node} has reached its limit of {limit} client connections in the last minute; {remedy}"
        ),
    ))
}

/// Takes how far each node's clock is ahead of some clock, in milliseconds.
pub(crate) fn skew(offsets: &[(i64, u64)]) -> Option<v1::Problem> {
    /// Far more than the time that a report may take.
    const MAX_SKEW_MS: u64 = 5_000;
    let (slow, fast) = offsets.iter().min().zip(offsets.iter().max())?;
    let skew = fast.0.abs_diff(slow.0);
    (skew > MAX_SKEW_MS).then(|| v1::Problem {
        kind: CLOCK.to_owned(),
        cause: format!(
            "node {} is {} s ahead of node {}, so records get wrong dates; synchronize them",
            fast.1,
            skew / 1_000,
            slow.1
        ),
        nodes: vec![slow.1, fast.1],
        ..Default::default()
    })
}

/// The problems of one job. Once it has stopped, its verdict says what the failures of a site have cost.
pub fn of_job(problems: &[v1::Problem], job: &v1::Job) -> Vec<v1::Problem> {
    let is_running = job.state() == v1::JobState::Running;
    let is_own = |problem: &&v1::Problem| problem.job == job.name && (is_running || problem.kind != SITE);
    problems.iter().filter(is_own).cloned().collect()
}

/// Whether a problem says something about the cluster, and not only about the sites that a job crawls.
pub fn concerns_cluster(problem: &v1::Problem) -> bool {
    problem.kind != NO_SEED && problem.kind != SITE
}

/// One line about a problem, without the name of its job.
pub fn describe(problem: &v1::Problem) -> String {
    let v1::Problem { kind, sink, records, cause, .. } = problem;
    let what = match kind.as_str() {
        SINK if sink.is_empty() => "records cannot be delivered".to_owned(),
        SINK if *records == 1 => format!("1 record waits for sink {sink}"),
        SINK => format!("{records} records wait for sink {sink}"),
        SHARD => "the hosts of some shards wait".to_owned(),
        NO_SEED => "no seed could be reached".to_owned(),
        SNAPSHOT => "scheduled snapshots are not being saved".to_owned(),
        MEMBER => "a member makes no progress".to_owned(),
        COPIES => "results are at risk".to_owned(),
        CLOCK => "the clocks differ".to_owned(),
        UNREACHABLE => "an address cannot be reached".to_owned(),
        ELECTIONS => "elections repeat".to_owned(),
        DISK => "a disk is nearly full".to_owned(),
        FETCH => "a node fails where others succeed".to_owned(),
        CLIENTS => "clients are refused".to_owned(),
        STREAM => "its stream is held up".to_owned(),
        SITE => "a site is failing".to_owned(),
        SCHEDULE => "behind schedule".to_owned(),
        other => other.to_owned(),
    };
    if cause.is_empty() { what } else { format!("{what}: {cause}") }
}

/// One line about the newest snapshot.
pub(super) fn describe_snapshots(schedule: v1::SnapshotSchedule) -> String {
    let Some(age) = schedule.age_ms else { return "last snapshot: none".to_owned() };
    format!("last snapshot: {} ago", humantime::format_duration(Duration::from_secs(age / 1_000)))
}

/// A problem that `node` has found. `job` is empty if it concerns none.
pub(crate) fn found_by(node: u64, kind: &str, job: &str, cause: String) -> v1::Problem {
    v1::Problem { kind: kind.to_owned(), job: job.to_owned(), cause, nodes: vec![node], ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(node: u64, problems: &[(&str, &str, u64, &str)], age_ms: Option<u64>) -> v1::ProblemReport {
        let problem = |&(kind, job, records, cause): &(&str, &str, u64, &str)| v1::Problem {
            kind: kind.into(),
            job: job.into(),
            sink: if kind == SINK { "s3://b".into() } else { String::new() },
            records,
            cause: cause.into(),
            nodes: vec![node],
        };
        let snapshots = Some(v1::SnapshotSchedule { every_ms: 10, age_ms });
        v1::ProblemReport { problems: problems.iter().map(problem).collect(), snapshots }
    }

    fn lines(report: &v1::ProblemReport) -> Vec<String> {
        report.problems.iter().map(|problem| format!("{} {}", problem.job, describe(problem))).collect()
    }

    #[test]
    fn nodes_add_up_and_seed_warnings_count_only_for_jobs_without_pages() {
        let reports = vec![
            report(
                1,
                &[(SINK, "a", 2, ""), (NO_SEED, "a", 0, "one of many"), (NO_SEED, "b", 0, "no such host")],
                None,
            ),
            report(2, &[(SINK, "a", 3, "denied")], None),
        ];
        let merged = merge(reports, vec![("b".into(), "dns".into()), ("c".into(), "timeout".into())]);
        assert_eq!(merged.problems[0].nodes, [1, 2]);
        assert_eq!(
            lines(&merged),
            [
                "a 5 records wait for sink s3://b: denied",
                "b no seed could be reached: no such host",
                "c no seed could be reached: timeout"
            ]
        );
    }

    #[test]
    fn the_newest_snapshot_of_any_node_counts() {
        for (ages, age, overdue) in [
            ([None, None], None, false),
            ([Some(90), Some(5)], Some(5), false),
            ([None, Some(30)], Some(30), true),
        ] {
            let merged = merge(ages.map(|age| report(1, &[], age)).into(), Vec::new());
            assert_eq!((merged.snapshots.unwrap().age_ms, !merged.problems.is_empty()), (age, overdue));
        }
    }
}
