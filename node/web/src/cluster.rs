//! The dashboard of a cluster node. It calls the node's own gRPC services in process with the browser's token, so
//! authentication, roles and forwarding are those of any other client.

use std::{num::NonZeroUsize, sync::Arc, time::Duration};

use anyhow::Context as _;
use dolomedes_crawl::status::activity::now_ms;
use dolomedes_netproto::{
    call,
    peer::Security,
    wire::{
        ext::{DescribeJobRequest, job_views_client::JobViewsClient},
        v1::{
            self, jobs_client::JobsClient, monitor_client::MonitorClient, problems_client::ProblemsClient,
            queues_client::QueuesClient,
        },
    },
};
use dolomedes_server::{api::Role, health::Monitor, jobs::PREFIX};
use lru::LruCache;
use parking_lot::Mutex;
use tonic::{Status, service::Routes};

use super::{
    backend::{Backend, Caller, DeadLetter, JobDetail, JobNode, JobSummary, Overview},
    merge,
};

/// For a call without which the page can still be shown.
const OPTIONAL_TIMEOUT: Duration = Duration::from_millis(1_500);
const CACHED_REPORTS: NonZeroUsize = NonZeroUsize::new(128).unwrap();
const LOG_LINES: u32 = 20;

/// The dashboard's view of a cluster.
pub struct ClusterBackend {
    api: Routes,
    monitor: Monitor,
    secure: bool,
    /// Acts for every caller, so that none needs a token.
    operator: Option<Caller>,
    /// The last report by job and node, so that a node's past work stays in the charts while it is down.
    reports: Mutex<LruCache<(String, u64), v1::JobActivityReply>>,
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
        let mut jobs = None;
        if health.get_ref().ready {
            let request = caller.request(v1::ListJobsRequest::default());
            let listed = call!(self.api.clone(), JobsClient.list_jobs(request)).await?.into_inner().jobs;
            let request = caller.request(v1::ListProblemsRequest {});
            let asked = call!(self.api.clone(), ProblemsClient.list_problems(request));
            let problems = match tokio::time::timeout(self.monitor.extend(OPTIONAL_TIMEOUT), asked).await {
                Ok(Ok(report)) => report.into_inner().problems,
                _ => Vec::new(),
            };
            jobs = Some(listed.into_iter().map(|job| JobSummary::new(job, &problems)).collect());
        }
        let read_only = health.extensions().get() == Some(&Role::Read);
        Ok(Overview { embedded: false, read_only, health: health.into_inner(), jobs })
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

        let mut nodes = Vec::new();
        let mut reports = Vec::new();
        let mut cache = self.reports.lock();
        for node in view.nodes {
            nodes.push(JobNode { id: node.id, status: node.status, reporting: node.activity.is_some() });
            let cached = cache.get_or_insert_mut((name.to_owned(), node.id), Default::default);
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
            summary: JobSummary::new(view.job.unwrap_or_default(), &view.problems),
            activity: merge::merge(reports, asked_at),
            completeness: view.completeness.unwrap_or_default(),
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
