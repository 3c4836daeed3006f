//! What the dashboard needs from a cluster node or an embedded crawl, and the JSON that it gets.

use dolomedes_crawl::crawl::Task;
use dolomedes_netproto::wire::v1;
use dolomedes_options::redact;
use dolomedes_server::{health::problems::describe, jobs::display::state_name};
use http::{HeaderMap, header};
use serde::Serialize;
use tonic::{Request, Status, metadata::MetadataMap};

use super::merge::Merged;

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
    /// `None` while a group is unavailable.
    pub(super) jobs: Option<Vec<JobSummary>>,
}

#[derive(Serialize)]
pub(super) struct JobSummary {
    name: String,
    state: &'static str,
    budget_reached: bool,
    seed: Option<String>,
    max_pages: Option<u64>,
    counts: v1::JobCounts,
    open_breakers: Vec<v1::OpenBreaker>,
    problems: Vec<JobProblem>,
}

#[derive(Serialize)]
struct JobProblem {
    kind: String,
    text: String,
}

impl JobSummary {
    /// The job with those of the cluster's `problems` that are its own.
    pub(super) fn new(job: v1::Job, problems: &[v1::Problem]) -> Self {
        let own = problems.iter().filter(|problem| problem.job == job.name);
        let problems = own.map(|it| JobProblem { kind: it.kind.clone(), text: describe(it) }).collect();
        Self {
            state: state_name(&job),
            name: job.name,
            budget_reached: job.budget_reached,
            seed: job.seeds.first().map(|seed| redact::url_and_query(seed)),
            max_pages: serde_json::from_str::<serde_json::Value>(&job.options)
                .ok()
                .and_then(|it| it["max-pages"].as_u64()),
            counts: job.counts.unwrap_or_default(),
            open_breakers: job.open_breakers,
            problems,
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
