//! `/v1/jobs`: the gRPC services for jobs, as JSON.

use std::{convert::Infallible, time::Duration};

use axum::{
    Extension, Json,
    extract::{Path, Query, rejection::QueryRejection},
    response::IntoResponse,
};
use dolomedes_netproto::wire::v1::{self, explain_client::ExplainClient};
use http::{StatusCode, header};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Call,
    error::{Body, Error},
    options::Options,
    scrape::compute,
};
use crate::jobs::Spec;

/// How often a stream that follows a job looks for new lines.
const POLL: Duration = Duration::from_secs(1);

fn describe(job: v1::Job) -> Value {
    json!({
        "state": job.state().as_str_name().trim_start_matches("JOB_STATE_").to_lowercase(),
        "name": job.name,
        "budget_reached": job.budget_reached,
        "counts": job.counts,
        "seeds": job.seeds,
        "options": serde_json::from_str::<Value>(&job.options).ok(),
        "open_breakers": job.open_breakers,
    })
}

fn query<T>(parsed: Result<Query<T>, QueryRejection>) -> Result<T, Error> {
    parsed.map(|Query(query)| query).map_err(|refusal| Error::bad(refusal.body_text()))
}

pub(super) async fn list(Extension(call): Extension<Call>) -> Result<Json<Value>, Error> {
    Ok(Json(json!({"jobs": call.all_jobs().await?.into_iter().map(describe).collect::<Value>()})))
}

pub(super) async fn show(
    Extension(call): Extension<Call>,
    Path(name): Path<String>,
) -> Result<Json<Value>, Error> {
    Ok(Json(describe(call.job(&name).await?)))
}

pub(super) async fn submit(
    Extension(call): Extension<Call>,
    Path(name): Path<String>,
    Body(body): Body,
) -> Result<impl IntoResponse, Error> {
    let mut body = Options(body);
    let (seeds, options) =
        (body.list("seeds")?, body.take::<serde_json::Map<_, _>>("options")?.unwrap_or_default());
    body.finish()?;
    let options =
        compute(move || Spec::options(&Value::Object(options).to_string())).await?.map_err(Error::bad)?;
    let status = if call.submit(&name, seeds, options).await? { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, Json(describe(call.job(&name).await?))))
}

pub(super) async fn set_state(
    Extension(call): Extension<Call>,
    Path(name): Path<String>,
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

pub(super) async fn delete(
    Extension(call): Extension<Call>,
    Path(name): Path<String>,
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
    Path(name): Path<String>,
    asked: Result<Query<Why>, QueryRejection>,
) -> Result<impl IntoResponse, Error> {
    let request = v1::WhyRequest { name, url: query(asked)?.url };
    let reply = call
        .ask(request, async |api, request| ExplainClient::new(api.services.clone()).why(request).await)
        .await?;
    Ok(([(header::CONTENT_TYPE, "application/json")], reply.answer))
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Reading {
    cursor: String,
    follow: bool,
}

/// Streams a line for each record or item with its cursor, then one that says why the stream ends.
pub(super) async fn results(
    Extension(call): Extension<Call>,
    Path((name, kind)): Path<(String, String)>,
    reading: Result<Query<Reading>, QueryRejection>,
) -> Result<impl IntoResponse, Error> {
    let Reading { cursor, follow } = query(reading)?;
    let kind = match kind.as_str() {
        "pages" => v1::ResultKind::Pages,
        "items" => v1::ResultKind::Items,
        _ => return Err(Error::new(StatusCode::NOT_FOUND, "a job has `pages`, `items`, `why` and `state`")),
    };
    // Before the status is sent, so that a wrong name or cursor gets its own.
    let first = call.results(&name, kind, &cursor).await?;
    let chunks = futures_util::stream::unfold(Some((Some(first), cursor)), move |state| {
        let (call, name) = (call.clone(), name.clone());
        async move {
            let (first, mut cursor) = state?;
            let reply = match first {
                Some(first) => Ok(first),
                None => call.results(&name, kind, &cursor).await,
            };
            let reply = reply.unwrap_or_else(|error| v1::ReadResultsReply {
                problems: vec![error.text],
                ..Default::default()
            });
            let mut chunk = Vec::new();
            for line in &reply.lines {
                chunk.extend(
                    [br#"{"cursor":""#, line.cursor.as_bytes(), br#"","data":"#, &line.json, b"}\n"].concat(),
                );
                cursor.clone_from(&line.cursor);
            }
            let waits = follow && !reply.is_final && reply.problems.is_empty();
            if !reply.has_more && !waits {
                let end = json!({"cursor": cursor, "end": {"complete": reply.is_final, "problems": reply.problems}});
                chunk.extend(format!("{end}\n").into_bytes());
            } else if chunk.is_empty() {
                tokio::time::sleep(POLL).await;
            }
            Some((Ok::<_, Infallible>(chunk), (reply.has_more || waits).then_some((None, cursor))))
        }
    });
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], axum::body::Body::from_stream(chunks)))
}
