//! `/v1/jobs`: the gRPC services for jobs, as JSON.

use std::{collections::BTreeMap, time::Duration};

use axum::{Json, response::IntoResponse};
use dolomedes_crawl::{publication::checkpoints, rounds_checkpoint, status::completeness::Omissions};
use dolomedes_netproto::wire::{
    ext::{
        ChangeJobRequest, DescribeJobRequest, job_changes_client::JobChangesClient,
        job_views_client::JobViewsClient,
    },
    v1::{self, jobs_client::JobsClient, rounds_client::RoundsClient, times_client::TimesClient},
};
use dolomedes_options::{clock::rfc3339_ms, redact};
use dolomedes_server::jobs::{
    Changes, Spec,
    display::{Times, state_name},
    rules::Checkpoints as _,
    spec::set_options,
};
use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{
    Call, ask,
    error::{Body, Error, Name, Query},
    flags,
    options::Options,
    schemas::{Completeness, JOB_NAME, LeftOut},
    scrape::compute,
    webhooks::WebhookState,
};

const TIMES_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize, JsonSchema)]
pub(super) struct Job {
    #[schemars(pattern(JOB_NAME))]
    name: String,
    id: String,
    revision: String,
    #[schemars(extend("enum" = ["running", "paused", "finished", "cancelled", "failed"]))]
    state: &'static str,
    budget_reached: bool,
    #[schemars(with = "BTreeMap<String, u64>")]
    counts: v1::JobCounts,
    seeds: Vec<String>,
    options: Option<Map<String, Value>>,
    #[schemars(with = "Vec<Map<String, Value>>")]
    open_breakers: Vec<v1::OpenBreaker>,
}

impl From<v1::Job> for Job {
    fn from(job: v1::Job) -> Self {
        Self {
            state: state_name(&job),
            name: job.name,
            id: job.id,
            revision: job.revision,
            budget_reached: job.budget_reached,
            counts: job.counts.unwrap_or_default(),
            seeds: job.seeds.iter().map(|seed| redact::url_and_query(seed)).collect(),
            options: serde_json::from_str(&job.options).ok(),
            open_breakers: job.open_breakers,
        }
    }
}

/// A job as this node sees it.
pub(super) struct Described {
    pub job: v1::Job,
    /// Has no verdict while a shard is unavailable.
    pub completeness: v1::ShortfallList,
    pub omissions: Omissions,
    pub times: Option<v1::JobTimes>,
    /// Why this node cannot run a job that has failed.
    pub failure: Option<String>,
    /// Why this node does not crawl a job that has work.
    pub waiting: Option<String>,
}

impl Call {
    pub(super) async fn describe(&self, name: &str) -> Result<Described, Error> {
        let request = DescribeJobRequest { name: name.to_owned(), ..Default::default() };
        let mut view = ask!(self, JobViewsClient.describe_job(request)).await?;
        let job = view.job.unwrap_or_default();
        let node = view.nodes.pop().unwrap_or_default();
        let is_waiting = job.state() == v1::JobState::Running && node.idle_state == "waiting";
        Ok(Described {
            completeness: view.completeness.unwrap_or_default(),
            omissions: Omissions { not_followed: view.not_followed, not_offered: view.not_offered },
            times: view.times,
            failure: (job.state() == v1::JobState::Failed).then(|| node.status.unwrap_or_default().trouble),
            waiting: is_waiting.then_some(node.idle_reason),
            job,
        })
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct JobList {
    jobs: Vec<JobWithTimes>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct JobWithTimes {
    #[serde(flatten)]
    job: Job,
    #[serde(flatten)]
    times: Times,
}

pub(super) async fn list(call: Call) -> Result<Json<JobList>, Error> {
    let found = call.all_jobs().await?;

    // No times are known while group 0 is unavailable.
    let mut times = BTreeMap::new();
    let asked = ask!(call, TimesClient.list_times(v1::ListTimesRequest::default()));
    if let Ok(Ok(reply)) = tokio::time::timeout(TIMES_TIMEOUT, asked).await {
        times.extend(reply.jobs.into_iter().map(|times| (times.name.clone(), times)));
    }
    let with_times = |job: v1::Job| JobWithTimes { times: times.get(&job.name).into(), job: job.into() };
    Ok(Json(JobList { jobs: found.into_iter().map(with_times).collect() }))
}

#[derive(Serialize, JsonSchema)]
pub(super) struct JobDetail {
    #[serde(flatten)]
    job: JobWithTimes,
    #[serde(flatten)]
    #[schemars(with = "Completeness")]
    completeness: v1::ShortfallList,
    #[serde(flatten)]
    #[schemars(with = "LeftOut")]
    omissions: Omissions,
    waiting: Option<String>,
    error: Option<String>,
    webhook: Option<WebhookState>,
}

pub(super) async fn show(call: Call, Name(name): Name) -> Result<Json<JobDetail>, Error> {
    let Described { job, completeness, omissions, times, failure, waiting } = call.describe(&name).await?;
    let job = JobWithTimes { job: job.into(), times: times.as_ref().into() };
    let webhook = call.webhook_state(&name).await?;
    Ok(Json(JobDetail { job, completeness, omissions, waiting, error: failure, webhook }))
}

pub(super) async fn submit(
    call: Call,
    Name(name): Name,
    Body(body): Body,
) -> Result<impl IntoResponse, Error> {
    let mut body = Options(body);
    let (seeds, options) = (body.list("seeds")?, body.take::<Map<_, _>>("options")?.unwrap_or_default());
    let webhook = call.take_webhook(&mut body, "job")?;
    body.finish()?;
    let options =
        compute(move || Spec::options(&Value::Object(options).to_string())).await?.map_err(Error::bad)?;
    let status = if call.submit(&name, seeds, options).await? { StatusCode::CREATED } else { StatusCode::OK };
    call.register(&name, webhook).await?;
    Ok((status, Json(Job::from(call.job(&name).await?))))
}

pub(super) async fn update(call: Call, Name(name): Name, Body(body): Body) -> Result<Json<Job>, Error> {
    let mut body = Options(body);
    let mut changes: Map<_, _> = body.take("options")?.ok_or_else(|| Error::bad("`options` is missing"))?;
    let request = ChangeJobRequest {
        name,
        seeds: body.list("add_seeds")?,
        remove_seeds: body.list("remove_seeds")?,
        remove_excludes: body.list("remove_excludes")?,
        replaces: body.take("replaces")?.unwrap_or_default(),
        ..Default::default()
    };
    body.finish()?;

    // Here the defaults are the operator's.
    let defaults = set_options(&call.api.defaults)?;
    for (key, value) in changes.iter_mut().filter(|(_, value)| value.is_null()) {
        *value = defaults.get(key).cloned().unwrap_or_default();
    }
    let options = Value::Object(changes).to_string();
    flags::within(
        Changes::parse(&options).and_then(|changes| changes.given()).map_err(Error::bad)?,
        &call.api.defaults,
        &call.api.policy,
    )?;
    let reply = ask!(call, JobChangesClient.change_job(ChangeJobRequest { options, ..request })).await?;
    Ok(Json(Job::from(reply.job.unwrap_or_default())))
}

pub(super) async fn set_state(call: Call, Name(name): Name, Body(body): Body) -> Result<Json<Job>, Error> {
    let mut body = Options(body);
    let state = match body.take::<String>("state")?.as_deref() {
        Some("running") => v1::JobState::Running,
        Some("paused") => v1::JobState::Paused,
        Some("cancelled") => v1::JobState::Cancelled,
        _ => return Err(Error::bad("`state` must be `running`, `paused` or `cancelled`")),
    };
    body.finish()?;
    call.set_state(&name, state).await?;
    Ok(Json(Job::from(call.job(&name).await?)))
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Refreshed {
    started: bool,
}

pub(super) async fn refresh(
    call: Call,
    Name(name): Name,
    // A web page cannot send its type.
    Body(body): Body,
) -> Result<Json<Refreshed>, Error> {
    Options(body).finish()?;
    let reply =
        ask!(call, RoundsClient.refresh_job(v1::RefreshJobRequest { name, ..Default::default() })).await?;
    Ok(Json(Refreshed { started: reply.started }))
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Rounds {
    rounds: Vec<Map<String, Value>>,
    /// The rounds that the history holds, the oldest first.
    history: Vec<PublishedRound>,
}

#[derive(Serialize, JsonSchema)]
struct PublishedRound {
    round: u64,
    published_at: String,
}

pub(super) async fn rounds(call: Call, Name(name): Name) -> Result<Json<Rounds>, Error> {
    call.job(&name).await?;
    let stored = call.get(&rounds_checkpoint(&name)).await?;
    let call = &call;
    let timeline =
        checkpoints::read_timeline(&name, |name| async move { Ok(call.get(&name).await?.value) }).await?;

    let mut history = Vec::new();
    for step in timeline.steps {
        // A round that is audited again has several steps.
        history.pop_if(|last: &mut PublishedRound| last.round == step.round);
        history.push(PublishedRound { round: step.round, published_at: rfc3339_ms(step.at_ms) });
    }
    Ok(Json(Rounds { rounds: serde_json::from_slice(&stored.value).unwrap_or_default(), history }))
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(super) struct Deletion {
    id: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Deleted {
    deleted: bool,
}

pub(super) async fn delete(
    call: Call,
    Name(name): Name,
    Query(Deletion { id }): Query<Deletion>,
) -> Result<Json<Deleted>, Error> {
    let reply = ask!(call, JobsClient.delete_job(v1::DeleteJobRequest { name, id })).await?;
    Ok(Json(Deleted { deleted: reply.deleted }))
}
