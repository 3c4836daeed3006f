//! What the dashboard needs from a cluster node or an embedded crawl, and the JSON that it gets.

use dolomedes_crawl::{crawl::Task, status::completeness::Omissions};
use dolomedes_netproto::wire::v1;
use dolomedes_options::redact;
use dolomedes_server::{
    health::{
        Note,
        problems::{describe, of_job},
    },
    jobs::display::{Times, state_name},
};
use http::{HeaderMap, header};
use serde::{Deserialize, Serialize};
use tonic::{Request, Status, metadata::MetadataMap};

use super::{findings::Findings, merge::Merged, standing::Standing};

#[tonic::async_trait]
pub trait Backend: Send + Sync + 'static {
    /// Whether the calls below check the caller's access token.
    fn needs_token(&self) -> bool;
    /// On whose behalf a request with these headers acts.
    fn caller(&self, headers: &HeaderMap) -> Caller {
        Caller::of(headers)
    }
    /// For `/readyz`. Must not wait for the disk or the network.
    fn health(&self) -> v1::HealthReply;
    /// Whether each group has its own voters. Must not wait either.
    fn is_spread(&self) -> bool {
        false
    }
    async fn overview(&self, caller: &Caller) -> Result<Overview, Status>;
    async fn job(&self, caller: &Caller, name: &str) -> Result<JobDetail, Status>;
    async fn set_paused(&self, caller: &Caller, name: &str, paused: bool) -> Result<(), Status>;
    /// Requeues one batch of dead letters and returns its size.
    async fn redrive(&self, caller: &Caller, name: &str) -> Result<u64, Status>;
}

/// The browser's `Authorization` header. No other header reaches the gRPC API.
#[derive(Clone)]
pub struct Caller(MetadataMap);

impl Caller {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let token = headers.get(header::AUTHORIZATION).map(|value| (header::AUTHORIZATION, value.clone()));
        Self(MetadataMap::from_headers(token.into_iter().collect()))
    }

    /// The holder of an access token.
    pub(super) fn with_token(token: &str) -> anyhow::Result<Self> {
        let mut value = http::HeaderValue::try_from(format!("Bearer {}", token.trim()))?;
        value.set_sensitive(true);
        Ok(Self::of(&HeaderMap::from_iter([(header::AUTHORIZATION, value)])))
    }

    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.0.clone(), http::Extensions::new(), message)
    }
}

#[derive(Serialize)]
pub struct Overview {
    pub(super) embedded: bool,
    /// Only disables the buttons; the API enforces the role.
    pub(super) read_only: bool,
    pub(super) health: v1::HealthReply,
    pub(super) is_degraded: bool,
    /// What `cluster health` prints below its summary.
    pub(super) notes: Vec<Note>,
    /// `None` while a group is unavailable.
    pub(super) jobs: Option<Vec<JobSummary>>,
}

#[derive(Serialize)]
pub(super) struct JobSummary {
    name: String,
    id: String,
    state: &'static str,
    budget_reached: bool,
    seed: Option<String>,
    options: ShownOptions,
    counts: v1::JobCounts,
    /// Those of `counts.dead` that only wait, because their host has used up its budget.
    over_host_budget: u64,
    open_breakers: Vec<v1::OpenBreaker>,
    problems: Vec<String>,
    #[serde(flatten)]
    times: Times,
    #[serde(flatten)]
    standing: Standing,
}

/// The options that every poll needs.
#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
struct ShownOptions {
    max_pages: Option<u64>,
    every: Option<serde_json::Value>,
    schedule: Option<String>,
    timezone: Option<String>,
}

impl JobSummary {
    /// `problems` may include those of other jobs.
    pub(super) fn new(
        job: v1::Job,
        problems: &[v1::Problem],
        times: Option<&v1::JobTimes>,
        findings: &Findings,
    ) -> Self {
        let problems = of_job(problems, &job);
        let counts = job.counts.unwrap_or_default();
        Self {
            standing: Standing::of(&job, &problems, findings),
            state: state_name(&job),
            name: job.name,
            id: job.id,
            budget_reached: job.budget_reached,
            seed: job.seeds.first().map(|seed| redact::url_and_query(seed)),
            options: serde_json::from_str(&job.options).unwrap_or_default(),
            counts,
            over_host_budget: findings.over_host_budget.unwrap_or(0).min(counts.dead),
            open_breakers: job.open_breakers,
            problems: problems.iter().map(describe).collect(),
            times: times.into(),
        }
    }
}

#[derive(Serialize)]
pub struct JobDetail {
    #[serde(flatten)]
    pub(super) summary: JobSummary,
    #[serde(flatten)]
    pub(super) activity: Merged,
    #[serde(flatten)]
    pub(super) completeness: v1::ShortfallList,
    #[serde(flatten)]
    pub(super) omissions: Omissions,
    pub(super) dead_letters: Vec<DeadLetter>,
    /// Empty for an embedded crawl.
    pub(super) nodes: Vec<JobNode>,
}

#[derive(Serialize)]
pub(super) struct JobNode {
    pub id: u64,
    /// `None`: the node did not answer.
    pub status: Option<v1::JobOnNodeReply>,
    /// Whether its part of the activity is current.
    pub reporting: bool,
}

#[derive(Serialize)]
pub(super) struct DeadLetter {
    url: String,
    reason: String,
    attempts: u32,
}

impl DeadLetter {
    pub(super) fn new(payload: &[u8], reason: String, attempts: u32) -> Self {
        let url = Task::decode(payload).map_or_else(|error| error.to_string(), |task| redact::url(&task.url));
        Self { url, reason, attempts }
    }
}
