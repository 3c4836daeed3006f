//! The service for problems that need an operator, and the gauges that publish them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dolomedes_crawl::crawl::Task;
use dolomedes_netproto::admission::{Occupancy, Seats};
use dolomedes_netproto::wire::v1::{
    self, problems_client::ProblemsClient, problems_server::Problems, queues_server::Queues as _,
};
use dolomedes_options::{clock::wall_ms, redact};
use dolomedes_raft::{
    cluster::META,
    command::{
        QueueState,
        shards::{LedgerEntry, Query, split_name},
    },
    machine::{limits::QUEUES, read::QueueInfo},
};
use dolomedes_telemetry::metrics::sampler::{Sampler, Samples};
use futures_util::future::join_all;
use opentelemetry::KeyValue;
use tokio::time::timeout;
use tonic::{Request, Response};

use super::{Answer, Api, queues::QueueService, there};
use crate::{
    health::problems::{
        COPIES, MAX_PROBLEMS, MEMBER, SHARD, SINK, SNAPSHOT, found_by, merge, of_clients, skew,
    },
    jobs::PREFIX,
    snapshot::Snapshotter,
};

/// The header of a node's report that has its system time.
const WALL_TIME: &str = "dolomedes-wall-ms";
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct ProblemService {
    api: Api,
    snapshots: Snapshotter,
    _gauges: Option<Arc<Sampler>>,
}

impl ProblemService {
    pub(super) fn new(api: Api, snapshots: Snapshotter) -> Self {
        let service = Self { api, snapshots, _gauges: None };
        let sampled = service.clone();
        let sampler = Sampler::start(move |samples| {
            gauges(samples, &sampled.report());
            client_gauges(samples, &Seats::of_process().occupancy());
            round_gauges(samples, &sampled.api.timetable);
        });
        Self { _gauges: Some(Arc::new(sampler)), ..service }
    }

    fn report(&self) -> v1::ProblemReport {
        let mut report = self.snapshots.schedule_report();
        report.problems.extend(self.stuck_members());
        report.problems.extend(of_clients(self.api.node.number(), &Seats::of_process().occupancy()));
        report.problems.extend(crate::health::links::problems(&self.api.node));
        report.problems.extend(self.api.store.copying.problems());
        report.problems.extend(self.api.timetable.problems());
        report.problems.extend(self.api.bridges.list());
        report.problems.extend(self.api.supervisor.problems());
        report.problems.sort_by_key(|problem| problem.kind != SNAPSHOT && problem.kind != SINK);
        report.problems.truncate(MAX_PROBLEMS);
        report
    }

    /// The members that do not catch up with the groups that this node leads.
    fn stuck_members(&self) -> Vec<v1::Problem> {
        let node = self.snapshots.node();
        let mut problems = Vec::new();
        for number in [META].into_iter().chain(node.queue_groups()) {
            let Some(group) = node.group(number) else { continue };
            for member in group.stuck_members() {
                let cause = format!(
                    "node {member} answers but does not catch up with group {number}; check its disk and its log, or replace it"
                );
                problems.push(found_by(node.number(), MEMBER, "", cause));
            }
        }
        problems
    }
}

#[tonic::async_trait]
impl Problems for ProblemService {
    async fn list_problems(&self, _: Request<v1::ListProblemsRequest>) -> Answer<v1::ProblemReport> {
        let limit = self.api.node.extend(TIMEOUT);
        let reports = join_all(self.api.node.members().into_keys().map(|node| async move {
            let asking = self.node_problems(Request::new(v1::NodeProblemsRequest { node }));
            let reply = timeout(limit, asking).await.ok()?.ok()?;
            let time =
                reply.metadata().get(WALL_TIME).and_then(|time| time.to_str().ok()?.parse::<u64>().ok());
            Some((reply.into_inner(), time.map(|time| (time.wrapping_sub(wall_ms()).cast_signed(), node))))
        }));
        let groups =
            join_all(self.api.node.queue_groups().map(|group| timeout(limit, self.without_pages(group))));
        let shards =
            join_all(self.api.node.queue_groups().map(|group| timeout(limit, self.lost_shards(group))));
        let (reports, groups, shards) = tokio::join!(reports, groups, shards);
        let (reports, offsets): (Vec<_>, Vec<_>) = reports.into_iter().flatten().unzip();
        let skew = skew(&Vec::from_iter(offsets.into_iter().flatten()));
        let own = v1::ProblemReport {
            problems: shards.into_iter().flatten().flatten().chain(skew).collect(),
            snapshots: None,
        };
        Ok(Response::new(merge(
            reports.into_iter().chain([own]).collect(),
            groups.into_iter().flatten().flatten().collect(),
        )))
    }

    async fn node_problems(&self, request: Request<v1::NodeProblemsRequest>) -> Answer<v1::ProblemReport> {
        let here = |_| std::future::ready(Ok(self.report()));
        let there = there!(ProblemsClient.node_problems);
        let node = request.get_ref().node;
        let mut reply = self.api.rpc.serve_on(node, request, here, there).await?;
        if node == self.api.node.number() {
            reply.metadata_mut().insert(WALL_TIME, wall_ms().into());
        }
        Ok(reply)
    }
}

impl ProblemService {
    /// The jobs of a group whose latest round got no page, each with its first failure. Empty if the group is unavailable.
    async fn without_pages(&self, group: u32) -> Vec<(String, String)> {
        let mut jobs = Vec::new();
        for outlook in self.api.node.outlooks(group, PREFIX).await.unwrap_or_default() {
            let job = outlook.info;
            let never_had_a_page =
                job.state == QueueState::Finished && job.counters.units == 0 && job.counters.accepted > 0;
            if split_name(&job.name).is_none() && (never_had_a_page || outlook.reached_nothing) {
                jobs.push(job);
            }
        }
        let describe = |(place, job): (usize, QueueInfo)| async move {
            let failure = if place < MAX_PROBLEMS { self.first_failure(&job.name).await } else { None };
            let cause = failure.unwrap_or_else(|| "the records of `job export` have the cause".to_owned());
            (job.name.trim_start_matches(PREFIX).to_owned(), cause)
        };
        join_all(jobs.into_iter().enumerate().map(describe)).await
    }

    /// The running jobs of a group whose coordinators miss a shard.
    async fn lost_shards(&self, group: u32) -> Vec<v1::Problem> {
        let listing = self.api.jobs.poll_listing(group).await.unwrap_or_default();
        let heads = listing.heads().filter(|job| job.is_running());
        let problems = heads.map(|job| async {
            let head = self.api.node.shard_report(group, Query::of(&job.info.name)).await.ok()?.head?.state;
            let list = |is_wanted: fn(&LedgerEntry) -> bool| {
                let groups: Vec<_> =
                    head.ledger.iter().filter(|it| is_wanted(it)).map(|it| it.group.to_string()).collect();
                (!groups.is_empty()).then(|| groups.join(", "))
            };
            let lost =
                list(|it| it.is_unavailable).map(|groups| format!("no leader answers in group {groups}"));
            // All shards are created at once.
            let refused = list(|it| it.summary.queue > 0).and(list(|it| it.summary.queue == 0));
            let refused = refused.map(|groups| {
                format!("group {groups} has not created its shard; if it has {QUEUES} queues, drop one")
            });
            lost.or(refused).map(|cause| v1::Problem {
                kind: SHARD.to_owned(),
                job: job.name.to_string(),
                cause,
                ..Default::default()
            })
        });
        join_all(problems).await.into_iter().flatten().collect()
    }

    /// Asks the group's leader, because this node may have no replica.
    async fn first_failure(&self, queue: &str) -> Option<String> {
        let request = Request::new(v1::DeadRequest { queue: queue.to_owned(), limit: 1, after: None });
        let reply = timeout(self.api.node.extend(TIMEOUT) / 2, QueueService(self.api.clone()).dead(request))
            .await
            .ok()?
            .ok()?;
        let letter = reply.into_inner().letters.pop()?;
        Some(format!("{}: {}", redact::url(&Task::decode(&letter.payload).ok()?.url), letter.reason))
    }
}

fn client_gauges(samples: &mut Samples, Occupancy { clients, limit, refused, .. }: &Occupancy) {
    samples.gauge("crawler_client_connections", "Connections of clients, on all ports", &[], *clients as f64);
    samples.gauge("crawler_client_connections_limit", "The most that this node holds", &[], *limit as f64);
    samples.total(
        "crawler_clients_refused",
        "Requests that were refused because of that limit",
        &[],
        *refused as f64,
    );
}

fn round_gauges(samples: &mut Samples, timetable: &crate::timetable::Timetable) {
    for watch in timetable.watches() {
        let label = [KeyValue::new("crawl_job", watch.job.clone())];
        if let Some(verdict) = watch.verdict {
            samples.gauge(
                "crawler_round_incomplete",
                "1 if the last round has a shortfall",
                &label,
                verdict.is_incomplete.into(),
            );
            samples.gauge(
                "crawler_site_held_seconds",
                "The age of the oldest hold of a site, or 0",
                &label,
                verdict.held_since_ms.map_or(0.0, |since| wall_ms().saturating_sub(since) as f64 / 1_000.0),
            );
        }
        samples.gauge(
            "crawler_round_late",
            "1 while a scheduled round has not started",
            &label,
            watch.is_late.into(),
        );
        let stalled = watch.stalled(tokio::time::Instant::now()).as_secs_f64();
        samples.gauge(
            "crawler_round_stalled_seconds",
            "Time since a running round has finished a URL",
            &label,
            stalled,
        );
    }
}

fn gauges(samples: &mut Samples, report: &v1::ProblemReport) {
    // By kind, because a sink's name contains its address.
    let mut blocked = BTreeMap::<_, u64>::new();
    for problem in report.problems.iter().filter(|problem| problem.kind == SINK && !problem.cause.is_empty())
    {
        let kind = problem.sink.split(':').next().unwrap_or_default();
        *blocked.entry((&problem.job, kind)).or_default() += problem.records;
    }
    for ((job, kind), records) in blocked {
        let labels = [KeyValue::new("crawl_job", job.clone()), KeyValue::new("sink", kind.to_owned())];
        samples.gauge(
            "crawler_sink_blocked_records",
            "Records that wait for a failing sink",
            &labels,
            records as f64,
        );
    }
    let at_risk = report.problems.iter().filter(|problem| problem.kind == COPIES).count();
    samples.gauge(
        "crawler_parts_at_risk",
        "Parts of jobs that are damaged or have too few good copies",
        &[],
        at_risk as f64,
    );
    let Some(schedule) = report.snapshots else { return };
    let failing = report.problems.iter().any(|problem| problem.kind == SNAPSHOT);
    let age = schedule.age_ms.map_or(f64::INFINITY, |age| age as f64 / 1e3);
    samples.gauge(
        "crawler_snapshot_age_seconds",
        "Age of the newest snapshot that this node knows of",
        &[],
        age,
    );
    samples.gauge(
        "crawler_snapshot_interval_seconds",
        "Interval of scheduled snapshots",
        &[],
        schedule.every_ms as f64 / 1e3,
    );
    samples.gauge("crawler_snapshot_failing", "1 if the last scheduled snapshot failed", &[], failing.into());
}
