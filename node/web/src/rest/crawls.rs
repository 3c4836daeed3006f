//! Firecrawl's crawls and batches. Each is a job named after its id, with the wanted formats in a checkpoint.

use std::collections::HashSet;

use axum::Json;
use dolomedes_crawl::config::resolve;
use dolomedes_document::url::{Scope, ScopeKind};
use dolomedes_fetch::FailureKind;
use dolomedes_netproto::wire::v1::{self, JobState, checkpoints_client::CheckpointsClient};
use dolomedes_options::{JobOptions, redact};
use dolomedes_results::{Record, record::UrlOutcome};
use dolomedes_server::jobs::{PREFIX, rules::Checkpoints as _};
use http::{HeaderMap, StatusCode, header};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::{
    Call, ask,
    document::{Formats, STILL_CHECKS_TLS},
    error::{Body, Error, Name},
    options::{Options, take_crawl},
    progress::{Stage, records},
    schemas::JOB_NAME,
    scrape::compute,
    version_one,
    webhooks::Webhook,
};

/// Began the names of these jobs in earlier releases.
const FORMER_PREFIX: &str = "api-";
const MAX_ERRORS: usize = 10_000;

pub(super) fn checkpoint(id: &str) -> String {
    format!("{PREFIX}{id}/formats")
}

/// In the form of version 4, which some clients insist on.
pub(super) fn uuid(bits: u128) -> String {
    let hex = format!("{:032x}", bits & !(0xf << 76 | 0b11 << 62) | 4 << 76 | 0b10 << 62);
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

pub(super) fn hashed_uuid(parts: &Value) -> String {
    let hash = blake3::hash(parts.to_string().as_bytes());
    uuid(u128::from_be_bytes(hash.as_bytes().first_chunk().copied().unwrap_or_default()))
}

fn is_id(name: &str) -> bool {
    let is_uuid = name.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && name.bytes().all(|it| it == b'-' || it.is_ascii_hexdigit());
    is_uuid || name.starts_with(FORMER_PREFIX)
}

/// A request that is repeated with its idempotency key gets the same one.
pub(super) fn new_id(version: u8, headers: &HeaderMap, body: &Map<String, Value>) -> Result<String, Error> {
    let text = |name: &str| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
    if let Some(key) = text("x-idempotency-key").or(text("idempotency-key")).filter(|key| !key.is_empty()) {
        return Ok(hashed_uuid(&json!([version, key, text(header::AUTHORIZATION.as_str()), body])));
    }
    dolomedes_server::keys::random()
        .map(uuid)
        .map_err(|error| Error::new(StatusCode::INTERNAL_SERVER_ERROR, error))
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Started {
    success: bool,
    #[schemars(pattern(JOB_NAME))]
    id: String,
    url: String,
    #[serde(rename = "invalidURLs", skip_serializing_if = "Option::is_none")]
    invalid_urls: Option<Vec<String>>,
}

impl Call {
    /// The members of a request, under their names in version 2.
    pub(super) fn options(&self, body: Map<String, Value>) -> Result<Options, Error> {
        let mut options = Options(body);
        if self.version == 1 {
            version_one::rename_options(&mut options)?;
        }
        Ok(options)
    }

    async fn start(
        &self,
        id: String,
        seeds: Vec<String>,
        options: JobOptions,
        formats: Formats,
        webhook: Option<Webhook>,
    ) -> Result<Started, Error> {
        let route = if formats.is_batch { "batch/scrape" } else { "crawl" };
        // The job comes first, so that a refused one leaves nothing behind.
        self.submit(&id, seeds, JobOptions { expire_after: self.api.expire_after.clone(), ..options })
            .await?;
        let value = Some(json!(formats).to_string().into());
        let request = v1::SetCheckpointRequest { name: checkpoint(&id), value, ..Default::default() };
        ask!(self, CheckpointsClient.set_checkpoint(request)).await?;
        self.register(&id, webhook).await?;
        let url = format!("{}/v{}/{route}/{id}", self.origin, self.version);
        Ok(Started { success: true, id, url, invalid_urls: None })
    }

    pub(super) async fn formats(&self, id: &str) -> Result<Formats, Error> {
        let stored = self.get(&checkpoint(id)).await?;
        serde_json::from_slice(&stored.value).map_err(|_| {
            Error::new(
                StatusCode::NOT_FOUND,
                format!("job `{id}` was not started through /v2; read it at /v1/jobs/{id}/pages"),
            )
        })
    }
}

pub(super) async fn crawl(call: Call, headers: HeaderMap, Body(body): Body) -> Result<Json<Started>, Error> {
    let id = new_id(call.version, &headers, &body)?;
    let mut options = call.options(body)?;
    let (url, webhook) = (options.url()?, call.take_webhook(&mut options, "crawl")?);
    let page = call.page_options(Options(options.take("scrapeOptions")?.unwrap_or_default())).await?;
    let mut job = page.for_job()?;
    take_crawl(&mut options, &url, &mut job, &call.api.defaults)?;
    options.finish()?;
    job.try_sitemap = !job.no_sitemaps && job.max_depth != Some(0);
    job.follow_moved_seeds = true;
    let patterns = Scope::new(ScopeKind::Any, &[], &job.include, &job.exclude).map_err(Error::bad)?;
    let hides_start = !patterns.check(&url).is_in();
    call.start(id, vec![url.into()], job, Formats { hides_start, ..page.formats }, webhook).await.map(Json)
}

pub(super) async fn batch(call: Call, headers: HeaderMap, Body(body): Body) -> Result<Json<Started>, Error> {
    let id = new_id(call.version, &headers, &body)?;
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
        ..page.for_job()?
    };
    let mut reply = call.start(id, urls, job, Formats { is_batch: true, ..page.formats }, webhook).await?;
    reply.invalid_urls = Some(invalid.iter().map(|url| redact::url(url)).collect());
    Ok(Json(reply))
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Failures {
    success: bool,
    errors: Vec<Failure>,
    robots_blocked: Vec<String>,
    warning: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Failure {
    id: String,
    timestamp: String,
    url: String,
    error: String,
}

pub(super) async fn errors(call: Call, Name(id): Name) -> Result<Json<Failures>, Error> {
    let (mut errors, mut blocked, mut cursor) = (Vec::new(), Vec::new(), String::new());
    // A later round repeats them.
    let mut listed = HashSet::new();
    let skips_tls = call.formats(&id).await.is_ok_and(|formats| formats.skips_tls);
    let warnings = loop {
        let v1::ReadResultsReply { lines, has_more, problems, .. } =
            call.results(&id, v1::ResultKind::Pages, &cursor).await?;
        cursor = lines.last().map_or(cursor, |line| line.cursor.clone());
        for record in compute(move || records(&lines)).await?? {
            let Record {
                url,
                outcome,
                error,
                trace_id,
                fetched_at,
                notes,
                links,
                redirect_to,
                shortfalls,
                ..
            } = record;
            let unfollowed = redirect_to.filter(|_| outcome == UrlOutcome::Redirected && links.followed == 0);
            match error.or(unfollowed.map(|target| format!("redirects to {target}"))) {
                Some(_) if !listed.insert(url.clone()) => {}
                Some(code) if code == "robots" => blocked.push(url),
                Some(code) => {
                    let mut error = [code].into_iter().chain(notes).collect::<Vec<_>>().join(": ");
                    if skips_tls && shortfalls.iter().any(|it| it.kind == FailureKind::Tls.as_str()) {
                        error += &format!("; {STILL_CHECKS_TLS}");
                    }
                    errors.push(Failure { id: trace_id, timestamp: fetched_at, url, error });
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
    Ok(Json(Failures { success: true, errors, robots_blocked: blocked, warning }))
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Cancelled {
    success: bool,
    status: Stage,
}

pub(super) async fn cancel(call: Call, Name(id): Name) -> Result<Json<Cancelled>, Error> {
    if call.job(&id).await?.state() == JobState::Finished {
        call.require_write().await?;
        return Err(Error::conflict(format!(
            "it has already finished; DELETE /v1/jobs/{id} removes its results"
        )));
    }
    call.set_state(&id, JobState::Cancelled).await?;
    Ok(Json(Cancelled { success: true, status: Stage::Cancelled }))
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ActiveCrawls {
    success: bool,
    crawls: Vec<ActiveCrawl>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct ActiveCrawl {
    id: String,
    team_id: &'static str,
    url: String,
}

pub(super) async fn active(call: Call) -> Result<Json<ActiveCrawls>, Error> {
    let mut crawls = Vec::new();
    for job in call.all_jobs().await? {
        if is_id(&job.name) && !matches!(job.state(), JobState::Finished | JobState::Cancelled) {
            let url = job.seeds.first().map_or_default(|seed| redact::url_and_query(seed));
            crawls.push(ActiveCrawl { id: job.name, team_id: "", url });
        }
    }
    Ok(Json(ActiveCrawls { success: true, crawls }))
}
