//! The dashboard of a cluster node. It calls the node's own gRPC services in process with the browser's token, so
//! authentication, roles and forwarding are those of any other client.

use std::{
    collections::HashMap,
    num::NonZeroUsize,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use dolomedes_crawl::status::{activity::now_ms, completeness::Omissions};
use dolomedes_netproto::{
    call,
    peer::Security,
    wire::{
        ext::{DescribeJobRequest, job_views_client::JobViewsClient},
        v1::{
            self, jobs_client::JobsClient, monitor_client::MonitorClient, placement_client::PlacementClient,
            problems_client::ProblemsClient, queues_client::QueuesClient, times_client::TimesClient,
        },
    },
};
use dolomedes_server::{
    api::Role,
    health::{self, DEGRADED, Monitor},
    jobs::PREFIX,
};
use futures_util::{StreamExt as _, stream};
use lru::LruCache;
use parking_lot::Mutex;
use tonic::{Response, Status, service::Routes};

use super::{
    backend::{Backend, Caller, DeadLetter, JobDetail, JobNode, JobSummary, Overview},
    findings::{self, Findings},
    merge,
};

/// For a call without which the page can still be shown.
const OPTIONAL_TIMEOUT: Duration = Duration::from_millis(1_500);
/// For the verdict of a job that does not run.
const FINDINGS_TIMEOUT: Duration = Duration::from_secs(5);
const CACHED_REPORTS: NonZeroUsize = NonZeroUsize::new(128).unwrap();
const LOG_LINES: u32 = 20;
const CONCURRENT_CALLS: usize = 8;

/// The dashboard's view of a cluster.
pub struct ClusterBackend {
    api: Routes,
    monitor: Monitor,
    secure: bool,
    /// Acts for every caller, so that none needs a token.
    operator: Option<Caller>,
    /// The last report by the id of a job and by node, so that a node's past work stays in the charts while it is down.
    reports: Mutex<LruCache<(String, u64), v1::JobActivityReply>>,
    findings: Arc<Mutex<findings::Cache>>,
    /// Held while the findings are being updated.
    asking: Arc<tokio::sync::Mutex<()>>,
}

impl ClusterBackend {
    /// A backend that calls the gRPC services in `api`.
    pub fn new(api: Routes, monitor: Monitor, security: &Security) -> Self {
        let secure = !matches!(security, Security::Insecure);
        Self {
            api: api.prepare(),
            monitor,
            secure,
            operator: None,
            reports: Mutex::new(LruCache::new(CACHED_REPORTS)),
            findings: Arc::default(),
            asking: Arc::default(),
        }
    }

    /// Lets callers on this machine act with the initial access token of the node in `data_dir`.
    pub fn without_tokens(self, data_dir: &std::path::Path) -> anyhow::Result<Self> {
        let path = dolomedes_server::keys::Keys::of(data_dir).operator_token();
        let token = std::fs::read_to_string(&path).with_context(|| {
            format!(
                "cannot read `{}`, which stands in for the callers' tokens; pass --require-token",
                path.display()
            )
        })?;
        Ok(Self { operator: Some(Caller::with_token(&token)?), ..self })
    }

    async fn optional<T>(&self, call: impl Future<Output = Result<Response<T>, Status>>) -> Option<T> {
        let reply = tokio::time::timeout(self.monitor.extend(OPTIONAL_TIMEOUT), Box::pin(call)).await;
        Some(reply.ok()?.ok()?.into_inner())
    }

    /// Asks about the jobs whose findings are due. The calls outlast the poll, or a busy node would never answer one.
    async fn update_findings(&self, caller: &Caller, jobs: &[v1::Job], health: &v1::HealthReply) {
        let Ok(turn) = self.asking.clone().try_lock_owned() else { return };
        let (health, limit) = (Arc::new(health.clone()), self.monitor.extend(2 * FINDINGS_TIMEOUT));
        let mut calls = Vec::new();
        for job in self.findings.lock().due(jobs, &health, Instant::now()) {
            let is_open = matches!(job.state(), v1::JobState::Running | v1::JobState::Failed);
            // An open job's call may wait for a frozen node.
            let timeout = if is_open { OPTIONAL_TIMEOUT / 2 } else { FINDINGS_TIMEOUT };
            let request = caller.request(DescribeJobRequest {
                name: job.name.clone(),
                with_all_nodes: is_open && job.counts.unwrap_or_default().leased == 0,
                timeout_ms: timeout.as_millis() as u32,
                ..Default::default()
            });
            let (api, cache, job, health) =
                (self.api.clone(), self.findings.clone(), job.clone(), health.clone());
            calls.push(async move {
                let reply =
                    tokio::time::timeout(limit, Box::pin(call!(api, JobViewsClient.describe_job(request))))
                        .await;
                let view = reply.ok().and_then(Result::ok).map_or_default(Response::into_inner);
                cache.lock().store(
                    view.job.as_ref().unwrap_or(&job),
                    &health,
                    Findings::of(&view),
                    Instant::now(),
                );
            });
        }

        let all = tokio::spawn(async move {
            stream::iter(calls).buffer_unordered(CONCURRENT_CALLS).count().await;
            drop(turn);
        });
        let _ = tokio::time::timeout(self.monitor.extend(OPTIONAL_TIMEOUT), all).await;
    }
}

#[tonic::async_trait]
impl Backend for ClusterBackend {
    fn needs_token(&self) -> bool {
        self.secure && self.operator.is_none()
    }

    fn caller(&self, headers: &http::HeaderMap) -> Caller {
        self.operator.clone().unwrap_or_else(|| Caller::of(headers))
    }

    fn health(&self) -> v1::HealthReply {
        Arc::unwrap_or_clone(self.monitor.current())
    }

    fn is_spread(&self) -> bool {
        self.monitor.is_spread()
    }

    async fn overview(&self, caller: &Caller) -> Result<Overview, Status> {
        let health =
            MonitorClient::new(self.api.clone()).health(caller.request(v1::HealthRequest {})).await?;
        let read_only = health.extensions().get() == Some(&Role::Read);
        let health = health.into_inner();
        let is_degraded = health.summary.starts_with(DEGRADED);
        if !health.ready {
            return Ok(Overview {
                embedded: false,
                read_only,
                health,
                is_degraded,
                notes: Vec::new(),
                jobs: None,
            });
        }

        let api = || self.api.clone();
        let request = caller.request(v1::ListJobsRequest::default());
        let listed = call!(api(), JobsClient.list_jobs(request)).await?.into_inner().jobs;
        let (report, placed, times, ()) = tokio::join!(
            self.optional(call!(api(), ProblemsClient.list_problems(caller.request(Default::default())))),
            self.optional(call!(api(), PlacementClient.get_placement(caller.request(Default::default())))),
            self.optional(call!(api(), TimesClient.list_times(caller.request(Default::default())))),
            self.update_findings(caller, &listed, &health),
        );

        let (report, times) = (report.unwrap_or_default(), times.unwrap_or_default().jobs);
        let times = HashMap::<_, _>::from_iter(times.iter().map(|times| (&times.name, times)));
        let (cache, unknown) = (self.findings.lock(), Findings::default());
        let mut jobs = Vec::new();
        for job in listed {
            let (times, findings) = (times.get(&job.name).copied(), cache.get(&job, &health));
            jobs.push(JobSummary::new(job, &report.problems, times, findings.unwrap_or(&unknown)));
        }
        let notes = health::notes(&health, &report, placed.as_ref(), 0);
        Ok(Overview { embedded: false, read_only, health, is_degraded, notes, jobs: Some(jobs) })
    }

    async fn job(&self, caller: &Caller, name: &str) -> Result<JobDetail, Status> {
        let request = caller.request(DescribeJobRequest {
            name: name.to_owned(),
            with_all_nodes: true,
            with_problems: true,
            with_activity: true,
            log_lines: LOG_LINES,
            timeout_ms: OPTIONAL_TIMEOUT.as_millis() as u32,
        });
        let asked_at = now_ms();
        let view = call!(self.api.clone(), JobViewsClient.describe_job(request)).await?.into_inner();
        let findings = Findings::of(&view);
        let job = view.job.unwrap_or_default();
        self.findings.lock().store(&job, &self.monitor.current(), findings.clone(), Instant::now());

        let mut nodes = Vec::new();
        let mut reports = Vec::new();
        let mut cache = self.reports.lock();
        for node in view.nodes {
            nodes.push(JobNode { id: node.id, status: node.status, reporting: node.activity.is_some() });
            let cached = cache.get_or_insert_mut((format!("{name} {}", job.id), node.id), Default::default);
            if let Some(report) = node.activity {
                // A report has been made at some time during the call.
                let made_at = report.now_ms.max(asked_at).min(now_ms());
                *cached = merge::align(report, made_at);
            }
            reports.push(cached.clone());
        }

        let dead =
            view.dead_letters.into_iter().map(|it| DeadLetter::new(&it.payload, it.reason, it.attempts));
        Ok(JobDetail {
            summary: JobSummary::new(job, &view.problems, view.times.as_ref(), &findings),
            activity: merge::merge(reports, asked_at),
            completeness: view.completeness.unwrap_or_default(),
            omissions: Omissions { not_followed: view.not_followed, not_offered: view.not_offered },
            dead_letters: dead.collect(),
            nodes,
        })
    }

    async fn set_paused(&self, caller: &Caller, name: &str, paused: bool) -> Result<(), Status> {
        let state = if paused { v1::JobState::Paused } else { v1::JobState::Running };
        let request = v1::SetJobStateRequest { name: name.to_owned(), state: state.into() };
        JobsClient::new(self.api.clone()).set_job_state(caller.request(request)).await.map(drop)
    }

    async fn redrive(&self, caller: &Caller, name: &str) -> Result<u64, Status> {
        let request = v1::RedriveRequest { queue: format!("{PREFIX}{name}"), ..Default::default() };
        Ok(QueuesClient::new(self.api.clone()).redrive(caller.request(request)).await?.into_inner().redriven)
    }
}
