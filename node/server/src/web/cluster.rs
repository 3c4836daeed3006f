//! The dashboard of a cluster node. It calls the node's own gRPC services in process with the browser's token, so
//! authentication, roles and forwarding are those of any other client.

use std::{
    num::NonZeroUsize,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::Context as _;
use dolomedes_crawl::status::activity::now_ms;
use dolomedes_netproto::{
    peer::Security,
    wire::v1::{
        self, jobs_client::JobsClient, monitor_client::MonitorClient, problems_client::ProblemsClient,
        queues_client::QueuesClient, shortfalls_client::ShortfallsClient,
    },
};
use futures_util::future::join_all;
use lru::LruCache;
use tonic::{Response, Status, service::Routes};

use super::{
    backend::{Backend, Caller, DEAD_LETTERS, DeadLetter, JobDetail, JobNode, JobSummary, Overview},
    merge,
};
use crate::{api::Role, health::Monitor, jobs::PREFIX};

/// For a call without which the page can still be shown.
const OPTIONAL_TIMEOUT: Duration = Duration::from_millis(1_500);
const CACHED_REPORTS: NonZeroUsize = NonZeroUsize::new(128).unwrap();
const MAX_MESSAGE_BYTES: usize = 8 << 20;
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
        let path = crate::keys::Keys::of(data_dir).operator_token();
        let token = std::fs::read_to_string(&path).with_context(|| {
            format!(
                "cannot read `{}`, which stands in for the callers' tokens; pass --require-token",
                path.display()
            )
        })?;
        Ok(Self { operator: Some(Caller::with_token(&token)?), ..self })
    }

    fn jobs(&self) -> JobsClient<Routes> {
        JobsClient::new(self.api.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    async fn problems(&self, caller: &Caller) -> Vec<v1::Problem> {
        let mut client = ProblemsClient::new(self.api.clone());
        optional(client.list_problems(caller.request(v1::ListProblemsRequest {})))
            .await
            .unwrap_or_default()
            .problems
    }

    async fn on_node(
        &self,
        caller: &Caller,
        name: &str,
        member: &v1::NodeHealth,
    ) -> (JobNode, v1::JobActivityReply) {
        let node = member.id;
        let (mut jobs, mut monitor) = (self.jobs(), MonitorClient::new(self.api.clone()));
        let status = caller.request(v1::JobOnNodeRequest { name: name.to_owned(), node, lines: LOG_LINES });
        let report = caller.request(v1::JobActivityRequest { name: name.to_owned(), node });
        let (status, report) = match member.up {
            true => tokio::join!(optional(jobs.job_on_node(status)), optional(monitor.job_activity(report))),
            false => (None, None),
        };
        let row = JobNode { id: node, status, reporting: report.is_some() };
        let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = reports.get_or_insert_mut((name.to_owned(), node), Default::default);
        if let Some(report) = report {
            *cached = merge::align(report, now_ms());
        }
        (row, cached.clone())
    }
}

async fn optional<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Option<T> {
    Some(tokio::time::timeout(OPTIONAL_TIMEOUT, call).await.ok()?.ok()?.into_inner())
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
        let listed = match health.get_ref().ready {
            true => Some(self.jobs().list_jobs(caller.request(v1::ListJobsRequest::default())).await?),
            false => None,
        };
        let problems = if listed.is_some() { self.problems(caller).await } else { Vec::new() };
        let summarize = |job| JobSummary::with_problems(job, &problems);
        let jobs = listed.map(|listed| listed.into_inner().jobs.into_iter().map(summarize).collect());
        let read_only = health.extensions().get() == Some(&Role::Read);
        Ok(Overview { embedded: false, read_only, health: health.into_inner(), jobs })
    }

    async fn job(&self, caller: &Caller, name: &str) -> Result<JobDetail, Status> {
        let job = self.jobs().show_job(caller.request(v1::ShowJobRequest { name: name.to_owned() })).await?;
        let dead = v1::DeadRequest { queue: format!("{PREFIX}{name}"), limit: DEAD_LETTERS, after: None };
        let dead = QueuesClient::new(self.api.clone()).dead(caller.request(dead)).await?.into_inner().letters;
        let (health, asked_at) = (self.monitor.current(), now_ms());
        let answers = join_all(health.nodes.iter().map(|member| self.on_node(caller, name, member)));
        let mut account = ShortfallsClient::new(self.api.clone());
        let shortfalls = optional(
            account.list_shortfalls(caller.request(v1::ListShortfallsRequest { name: name.to_owned() })),
        );
        let (answers, problems, shortfalls) = tokio::join!(answers, self.problems(caller), shortfalls);
        let (nodes, reports) = answers.into_iter().unzip();
        Ok(JobDetail {
            summary: JobSummary::with_problems(job.into_inner(), &problems),
            activity: merge::merge(reports, asked_at),
            completeness: shortfalls.unwrap_or_default(),
            dead_letters: dead
                .into_iter()
                .map(|letter| DeadLetter::new(&letter.payload, letter.reason, letter.attempts))
                .collect(),
            nodes,
        })
    }

    async fn set_paused(&self, caller: &Caller, name: &str, paused: bool) -> Result<(), Status> {
        let state = if paused { v1::JobState::Paused } else { v1::JobState::Running };
        let request = v1::SetJobStateRequest { name: name.to_owned(), state: state.into() };
        self.jobs().set_job_state(caller.request(request)).await.map(drop)
    }

    async fn redrive(&self, caller: &Caller, name: &str) -> Result<u64, Status> {
        let request = v1::RedriveRequest { queue: format!("{PREFIX}{name}"), ..Default::default() };
        Ok(QueuesClient::new(self.api.clone()).redrive(caller.request(request)).await?.into_inner().redriven)
    }
}
