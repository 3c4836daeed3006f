//! Firecrawl's crawls and batches. Each is a job named after its id, with the wanted formats in a checkpoint.

use std::time::Duration;

use axum::{
    Extension, Json,
    extract::{Path, Query},
};
use dolomedes_crawl::config::resolve;
use dolomedes_document::url::ScopeKind;
use dolomedes_netproto::wire::v1::{self, JobState};
use dolomedes_options::{JobOptions, redact};
use http::{StatusCode, Uri};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    Call, RETRY_DELAY,
    document::{Document, Formats, Record},
    error::{Body, Checked, Error},
    options::{Options, take_crawl},
    scrape::compute,
    webhooks::Webhook,
};
use crate::jobs::{PREFIX, rules::Checkpoints as _};

/// Begins the names of these jobs.
const NAME_PREFIX: &str = "api-";
/// How long a further page of an ended job waits for a node. Clients take its failure for the end of the results.
const NODE_WAIT: Duration = Duration::from_secs(120);
const MAX_ERRORS: usize = 10_000;

fn checkpoint(id: &str) -> String {
    format!("{PREFIX}{id}/formats")
}

impl Call {
    async fn start(
        &self,
        route: &str,
        seeds: Vec<String>,
        options: JobOptions,
        formats: &Formats,
        webhook: Option<Webhook>,
    ) -> Result<Value, Error> {
        let random =
            crate::keys::random().map_err(|error| Error::new(StatusCode::INTERNAL_SERVER_ERROR, error))?;
        let id = format!("{NAME_PREFIX}{random:032x}");
        // The job comes first, so that a refused one leaves nothing behind.
        self.submit(&id, seeds, JobOptions { expire_after: self.api.expire_after.clone(), ..options })
            .await?;
        let value = Some(json!(formats).to_string().into());
        let request = v1::SetCheckpointRequest { name: checkpoint(&id), value, ..Default::default() };
        self.ask(request, async |api, request| api.checkpoints().set_checkpoint(request).await).await?;
        self.register(&id, webhook).await?;
        Ok(json!({"success": true, "url": format!("{}/v2/{route}/{id}", self.origin), "id": id}))
    }

    async fn formats(&self, id: &str) -> Result<Formats, Error> {
        let stored = self.get(&checkpoint(id)).await?;
        serde_json::from_slice(&stored.value).map_err(|_| {
            Error::new(
                StatusCode::NOT_FOUND,
                format!("job `{id}` was not started through /v2; read it at /v1/jobs/{id}/pages"),
            )
        })
    }
}

pub(super) async fn crawl(Extension(call): Extension<Call>, Body(body): Body) -> Result<Json<Value>, Error> {
    let mut options = Options(body);
    let (url, webhook) = (options.url()?, call.take_webhook(&mut options, "crawl")?);
    let page = call.page_options(Options(options.take("scrapeOptions")?.unwrap_or_default())).await?;
    let mut job = page.for_job();
    take_crawl(&mut options, &mut job, &call.api.defaults)?;
    options.finish()?;
    call.start("crawl", vec![url.into()], job, &page.formats, webhook).await.map(Json)
}

pub(super) async fn batch(Extension(call): Extension<Call>, Body(body): Body) -> Result<Json<Value>, Error> {
    let mut options = Options(body);
    let (ignores_invalid, concurrency) =
        (options.take("ignoreInvalidURLs")?.unwrap_or(true), options.take("maxConcurrency")?);
    let (urls, invalid): (Vec<_>, Vec<_>) =
        options.list("urls")?.into_iter().partition(|url| resolve::seed(url).is_ok());
    if let Some(Err(error)) =
        invalid.first().filter(|_| !ignores_invalid || urls.is_empty()).map(|url| resolve::seed(url))
    {
        return Err(Error::bad(error));
    }
    if urls.is_empty() {
        return Err(Error::bad("`urls` is missing or empty"));
    }
    let webhook = call.take_webhook(&mut options, "batch_scrape")?;
    let page = call.page_options(options).await?;
    // With any scope, a redirect to another site is followed.
    let job = JobOptions {
        max_depth: Some(0),
        no_sitemaps: true,
        keep_tracking: true,
        scope: Some(ScopeKind::Any),
        concurrency,
        ..page.for_job()
    };
    let mut reply = call.start("batch/scrape", urls, job, &page.formats, webhook).await?;
    reply["invalidURLs"] = invalid.iter().map(|url| redact::url(url)).collect();
    Ok(Json(reply))
}

#[derive(Deserialize)]
pub(super) struct Paging {
    #[serde(default)]
    cursor: String,
}

#[derive(Serialize)]
pub(super) struct Progress {
    success: bool,
    status: &'static str,
    completed: u64,
    total: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    warning: String,
    #[serde(flatten)]
    completeness: v1::ShortfallList,
    data: Vec<Document>,
}

fn records(lines: &[v1::ResultLine]) -> Result<Vec<Record>, Error> {
    let unreadable =
        |error| Error::new(StatusCode::INTERNAL_SERVER_ERROR, format!("a record is unreadable: {error}"));
    lines.iter().map(|line| serde_json::from_slice(&line.json).map_err(unreadable)).collect()
}

pub(super) async fn status(
    Extension(call): Extension<Call>,
    Checked(Path(id)): Checked<Path<String>>,
    Checked(Query(Paging { mut cursor })): Checked<Query<Paging>>,
    uri: Uri,
) -> Result<Json<Progress>, Error> {
    let (job, formats) = (call.job(&id).await?, call.formats(&id).await?);
    let has_ended = matches!(job.state(), JobState::Finished | JobState::Cancelled);
    let (is_first, deadline) = (cursor.is_empty(), Instant::now() + NODE_WAIT);
    let (reply, data) = loop {
        let mut reply = call.results(&id, v1::ResultKind::Pages, &cursor).await?;
        if has_ended && !is_first && !reply.is_final && !reply.has_more {
            if Instant::now() > deadline {
                return Err(Error::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    format!("{}; ask again", reply.problems.join("; ")),
                ));
            }
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        }
        let (lines, formats) = (std::mem::take(&mut reply.lines), formats.clone());
        cursor = lines.last().map_or(cursor, |line| line.cursor.clone());
        let data = compute(move || {
            let pages = records(&lines)?
                .into_iter()
                .filter(|record| record.outcome == "fetched" && record.error.is_none());
            Ok::<Vec<_>, Error>(pages.map(|record| Document::of_record(record, &formats)).collect())
        });
        let data = data.await??;
        // Clients stop at an empty page.
        if !data.is_empty() || !reply.has_more {
            break (reply, data);
        }
    };
    let counts = job.counts.unwrap_or_default();
    let status = match job.state() {
        JobState::Failed => "failed",
        _ if !has_ended || !reply.is_final => "scraping",
        JobState::Cancelled => "cancelled",
        _ if counts.pages == 0 => "failed",
        _ => "completed",
    };
    let mut warnings = reply.problems;
    if job.budget_reached && counts.ready + counts.delayed > 0 {
        warnings.push("the crawl stopped at its `limit`, and has found more URLs".into());
    }
    if let Some(cause) = call.failure(&job).await? {
        warnings.push(format!("no node can run the job at present: {cause}"));
    } else if counts.dead > 0 || status == "failed" {
        warnings.push(format!("some URLs failed; see {}/errors", uri.path()));
    }
    if let Some(reason) = call.waiting(&job).await? {
        warnings.push(format!("the job is waiting: {reason}"));
    }
    let completeness = call.shortfalls(&id).await;
    if let Some(v1::Shortfall { count, kind, .. }) = completeness.shortfalls.first() {
        warnings.push(format!("the result is incomplete ({count} {kind}); see `shortfalls`"));
    }
    let has_mode =
        serde_json::from_str::<Value>(&job.options).is_ok_and(|options| options.get("render").is_some());
    if !has_mode && let Some(reason) = call.api.browser.reason_to_skip().await {
        warnings.push(format!("pages are read without running their scripts: {reason}"));
    }
    let waiting = if has_ended { 0 } else { counts.ready + counts.delayed + counts.leased };
    let next = reply.has_more.then(|| format!("{}{}?cursor={cursor}", call.origin, uri.path()));
    Ok(Json(Progress {
        success: true,
        status,
        completed: counts.pages,
        total: counts.pages + waiting,
        next,
        warning: warnings.join(". "),
        completeness,
        data,
    }))
}

pub(super) async fn errors(
    Extension(call): Extension<Call>,
    Checked(Path(id)): Checked<Path<String>>,
) -> Result<Json<Value>, Error> {
    let (mut errors, mut blocked, mut cursor) = (Vec::new(), Vec::new(), String::new());
    let warnings = loop {
        let v1::ReadResultsReply { lines, has_more, problems, .. } =
            call.results(&id, v1::ResultKind::Pages, &cursor).await?;
        cursor = lines.last().map_or(cursor, |line| line.cursor.clone());
        for Record { url, outcome, error, trace_id, fetched_at, notes, links, redirect_to, .. } in
            compute(move || records(&lines)).await??
        {
            let unfollowed = redirect_to.filter(|_| outcome == "redirected" && links.followed == 0);
            match error.or(unfollowed.map(|target| format!("redirects to {target}"))) {
                Some(code) if code == "robots" => blocked.push(String::from(url)),
                Some(code) => {
                    let error = [code].into_iter().chain(notes).collect::<Vec<_>>().join(": ");
                    errors.push(
                        json!({"id": trace_id, "timestamp": fetched_at, "url": url.as_str(), "error": error}),
                    );
                }
                None => {}
            }
        }
        if !has_more || errors.len() + blocked.len() >= MAX_ERRORS {
            break problems
                .into_iter()
                .chain(has_more.then(|| format!("there may be more; read /v1/jobs/{id}/pages")))
                .collect::<Vec<_>>();
        }
    };
    let warning = (!warnings.is_empty()).then(|| warnings.join(". "));
    Ok(Json(json!({"success": true, "errors": errors, "robotsBlocked": blocked, "warning": warning})))
}

pub(super) async fn cancel(
    Extension(call): Extension<Call>,
    Checked(Path(id)): Checked<Path<String>>,
) -> Result<Json<Value>, Error> {
    if call.job(&id).await?.state() == JobState::Finished {
        call.require_write().await?;
        return Err(Error::new(
            StatusCode::CONFLICT,
            format!("it has already finished; DELETE /v1/jobs/{id} removes its results"),
        ));
    }
    call.set_state(&id, JobState::Cancelled).await?;
    Ok(Json(json!({"success": true, "status": "cancelled"})))
}

pub(super) async fn active(Extension(call): Extension<Call>) -> Result<Json<Value>, Error> {
    let is_active = |job: &v1::Job| {
        job.name.starts_with(NAME_PREFIX) && !matches!(job.state(), JobState::Finished | JobState::Cancelled)
    };
    let describe = |job: v1::Job| json!({"id": job.name, "teamId": "", "url": job.seeds.first().map(|seed| redact::url_and_query(seed)).unwrap_or_default()});
    let crawls: Value = call.all_jobs().await?.into_iter().filter(is_active).map(describe).collect();
    Ok(Json(json!({"success": true, "crawls": crawls})))
}
