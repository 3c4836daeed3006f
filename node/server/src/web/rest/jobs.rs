//! `/v1/jobs`: the gRPC services for jobs, as JSON.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Extension, Json,
    extract::{Path, Query},
    response::IntoResponse,
};
use dolomedes_crawl::rounds_checkpoint;
use dolomedes_netproto::wire::v1::{
    self, explain_client::ExplainClient, rounds_client::RoundsClient, shortfalls_client::ShortfallsClient,
    times_client::TimesClient,
};
use dolomedes_options::redact;
use http::{StatusCode, header};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Call,
    error::{Body, Checked, Error},
    flags,
    options::Options,
    scrape::compute,
};
use crate::{
    api::{MAX_RESULT_BYTES, add_job_times},
    jobs::{Changes, Spec, rules::Checkpoints as _, spec::set_options},
};

const SHORTFALLS_TIMEOUT: Duration = Duration::from_secs(5);
const TIMES_TIMEOUT: Duration = Duration::from_secs(3);

fn describe(job: v1::Job) -> Value {
    json!({
        "state": job.state().as_str_name().trim_start_matches("JOB_STATE_").to_lowercase(),
        "name": job.name,
        "budget_reached": job.budget_reached,
        "counts": job.counts,
        "seeds": job.seeds.iter().map(|seed| redact::url_and_query(seed)).collect::<Value>(),
        "options": serde_json::from_str::<Value>(&job.options).ok(),
        "open_breakers": job.open_breakers,
    })
}

impl Call {
    /// Has no verdict while a shard is unavailable.
    pub(super) async fn shortfalls(&self, name: &str) -> v1::ShortfallList {
        let request = v1::ListShortfallsRequest { name: name.to_owned() };
        let asked = self.ask(request, async |api, request| {
            ShortfallsClient::new(api.services.clone()).list_shortfalls(request).await
        });
        tokio::time::timeout(SHORTFALLS_TIMEOUT, asked).await.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// The times of the job `name`, or of all if that is empty. None are known while group 0 is unavailable.
    pub(super) async fn times(&self, name: &str) -> BTreeMap<String, v1::JobTimes> {
        let asked = self.ask(v1::ListTimesRequest { name: name.to_owned() }, async |api, request| {
            TimesClient::new(api.services.clone())
                .max_decoding_message_size(MAX_RESULT_BYTES)
                .list_times(request)
                .await
        });
        let reply =
            tokio::time::timeout(TIMES_TIMEOUT, asked).await.ok().and_then(Result::ok).unwrap_or_default();
        reply.jobs.into_iter().map(|times| (times.name.clone(), times)).collect()
    }
}

pub(super) async fn list(Extension(call): Extension<Call>) -> Result<Json<Value>, Error> {
    let found = call.all_jobs().await?;
    let times = call.times("").await;
    let mut jobs = Vec::new();
    for job in found {
        let times = times.get(&job.name);
        let mut job = describe(job);
        add_job_times(&mut job, times);
        jobs.push(job);
    }
    Ok(Json(json!({"jobs": jobs})))
}

pub(super) async fn show(
    Extension(call): Extension<Call>,
    Checked(Path(name)): Checked<Path<String>>,
) -> Result<Json<Value>, Error> {
    let job = call.job(&name).await?;
    let cause = call.failure(&job).await?;
    let waiting = call.waiting(&job).await?;
    let list = call.shortfalls(&name).await;
    let mut job = describe(job);
    add_job_times(&mut job, call.times(&name).await.get(&name));
    job["complete"] = list.complete.into();
    job["shortfalls"] = json!(list.shortfalls);
    job["waiting"] = waiting.into();
    job["error"] = cause.into();
    job["webhook"] = call.webhook_state(&name).await?;
    Ok(Json(job))
}

pub(super) async fn submit(
    Extension(call): Extension<Call>,
    Checked(Path(name)): Checked<Path<String>>,
    Body(body): Body,
) -> Result<impl IntoResponse, Error> {
    let mut body = Options(body);
    let (seeds, options) =
        (body.list("seeds")?, body.take::<serde_json::Map<_, _>>("options")?.unwrap_or_default());
    let webhook = call.take_webhook(&mut body, "job")?;
    body.finish()?;
    let options =
        compute(move || Spec::options(&Value::Object(options).to_string())).await?.map_err(Error::bad)?;
    let status = if call.submit(&name, seeds, options).await? { StatusCode::CREATED } else { StatusCode::OK };
    call.register(&name, webhook).await?;
    Ok((status, Json(describe(call.job(&name).await?))))
}

pub(super) async fn update(
    Extension(call): Extension<Call>,
    Checked(Path(name)): Checked<Path<String>>,
    Body(body): Body,
) -> Result<Json<Value>, Error> {
    let mut body = Options(body);
    let mut changes: serde_json::Map<_, _> =
        body.take("options")?.ok_or_else(|| Error::bad("`options` is missing"))?;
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
    let job = call
        .ask(v1::UpdateJobRequest { name, options }, async |api, request| {
            api.jobs().update_job(request).await
        })
        .await?;
    Ok(Json(describe(job)))
}

pub(super) async fn set_state(
    Extension(call): Extension<Call>,
    Checked(Path(name)): Checked<Path<String>>,
    Body(body): Body,
) -> Result<Json<Value>, Error> {
    let mut body = Options(body);
    let state = match body.take::<String>("state")?.as_deref() {
        Some("running") => v1::JobState::Running,
        Some("paused") => v1::JobState::Paused,
        Some("cancelled") => v1::JobState::Cancelled,
        _ => return Err(Error::bad("`state` must be `running`, `paused` or `cancelled`")),
    };
    body.finish()?;
    call.set_state(&name, state).await?;
    Ok(Json(describe(call.job(&name).await?)))
}

pub(super) async fn refresh(
    Extension(call): Extension<Call>,
    Checked(Path(name)): Checked<Path<String>>,
    // A web page cannot send its type.
    Body(body): Body,
) -> Result<Json<Value>, Error> {
    Options(body).finish()?;
    let reply = call
        .ask(v1::RefreshJobRequest { name }, async |api, request| {
            RoundsClient::new(api.services.clone()).refresh_job(request).await
        })
        .await?;
    Ok(Json(json!({"started": reply.started})))
}

pub(super) async fn rounds(
    Extension(call): Extension<Call>,
    Checked(Path(name)): Checked<Path<String>>,
) -> Result<Json<Value>, Error> {
    call.job(&name).await?;
    let stored = call.get(&rounds_checkpoint(&name)).await?;
    let rounds: Vec<Value> = serde_json::from_slice(&stored.value).unwrap_or_default();
    Ok(Json(json!({"rounds": rounds})))
}

pub(super) async fn delete(
    Extension(call): Extension<Call>,
    Checked(Path(name)): Checked<Path<String>>,
) -> Result<Json<Value>, Error> {
    let reply = call
        .ask(v1::DeleteJobRequest { name }, async |api, request| api.jobs().delete_job(request).await)
        .await?;
    Ok(Json(json!({"deleted": reply.deleted})))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Why {
    url: String,
}

pub(super) async fn why(
    Extension(call): Extension<Call>,
    Checked(Path(name)): Checked<Path<String>>,
    Checked(Query(Why { url })): Checked<Query<Why>>,
) -> Result<impl IntoResponse, Error> {
    let request = v1::WhyRequest { name, url };
    let reply = call
        .ask(request, async |api, request| ExplainClient::new(api.services.clone()).why(request).await)
        .await?;
    Ok(([(header::CONTENT_TYPE, "application/json")], reply.answer))
}
