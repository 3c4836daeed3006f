//! The status and the documents of a crawl or batch.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use axum::{
    Json,
    extract::{WebSocketUpgrade, ws::rejection::WebSocketUpgradeRejection},
    response::{IntoResponse as _, Response},
};
use dolomedes_crawl::status::completeness::{BUDGET_REACHED, Omissions};
use dolomedes_netproto::wire::v1::{self, JobState};
use dolomedes_options::clock::rfc3339_ms;
use dolomedes_results::Record;
use http::{StatusCode, Uri};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;

use super::{
    Call, RETRY_DELAY,
    document::{Document, Formats},
    error::{Error, Name, Query},
    jobs::Described,
    schemas::{Completeness, LeftOut},
    scrape::compute,
    tracking, watch,
};

/// How long a further page of an ended job waits for a node. Clients take its failure for the end of the results.
const NODE_WAIT: Duration = Duration::from_secs(120);
/// The records behind one reply. Some clients never ask for a second.
const PAGE_BYTES: usize = 10 << 20;
const MAX_REDIRECTS: usize = 200_000;
/// Clients of version 1 require a time.
const NEVER: &str = "9999-12-31T23:59:59.000Z";

#[derive(Deserialize, JsonSchema)]
pub(super) struct Paging {
    #[serde(default)]
    cursor: String,
    #[schemars(skip)]
    skip: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    Scraping,
    Completed,
    Failed,
    Cancelled,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Progress {
    success: bool,
    pub status: Stage,
    completed: u64,
    total: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    credits_used: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    created_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    warning: String,
    #[serde(flatten)]
    #[schemars(with = "Completeness")]
    completeness: v1::ShortfallList,
    #[serde(flatten)]
    #[schemars(with = "LeftOut")]
    omissions: Omissions,
    pub data: Vec<Document>,
}

pub(super) fn records(lines: &[v1::ResultLine]) -> Result<Vec<Record>, Error> {
    let unreadable =
        |error| Error::new(StatusCode::INTERNAL_SERVER_ERROR, format!("a record is unreadable: {error}"));
    lines.iter().map(|line| serde_json::from_slice::<Record>(&line.json).map_err(unreadable)).collect()
}

/// Whether a job that has ended got no page at all, or only error pages.
pub(super) fn has_no_page(pages: u64, list: &v1::ShortfallList) -> bool {
    let error_pages =
        list.shortfalls.iter().filter(|it| it.kind.starts_with("status_4") && it.kind != "status_429");
    error_pages.map(|it| it.count).sum::<u64>() >= pages
}

/// By the target of a redirect, the URLs that lead there, each with whether it was itself reached by one.
#[derive(Default)]
struct Redirects(HashMap<String, Vec<(String, bool)>>);

impl Redirects {
    /// The URLs that were asked for and have ended at this record.
    fn sources(&self, record: &Record) -> Vec<String> {
        let own = record.requested_url.clone().unwrap_or_else(|| record.url.clone());
        let mut sources = Vec::from_iter((record.hops == 0).then(|| own.clone()));
        let mut known = vec![record.url.as_str()];
        let mut at = 0;
        while let Some(target) = known.get(at).copied() {
            for (url, is_hop) in self.0.get(target).into_iter().flatten() {
                if !known.contains(&url.as_str()) {
                    known.push(url);
                    sources.extend((!is_hop).then(|| url.clone()));
                }
            }
            at += 1;
        }
        if sources.is_empty() { vec![own] } else { sources }
    }
}

impl Call {
    /// A redirect's record may come anywhere, so this reads the whole job.
    async fn redirects(&self, id: &str) -> Result<Redirects, Error> {
        let mut redirects = Redirects::default();
        let mut cursor = String::new();
        loop {
            let mut reply = self.results(id, v1::ResultKind::Pages, &cursor).await?;
            cursor = reply.lines.last().map_or(cursor, |line| line.cursor.clone());
            reply.lines.retain(|line| {
                str::from_utf8(&line.json).is_ok_and(|it| it.contains(r#""outcome":"redirected""#))
            });
            for record in records(&reply.lines)? {
                let Some(target) = record.redirect_to else { continue };
                redirects.0.entry(target).or_default().push((record.url, record.hops > 0));
            }
            if !reply.has_more || redirects.0.len() > MAX_REDIRECTS {
                return Ok(redirects);
            }
        }
    }

    /// The documents after `cursor`, which moves past them. The reply is the last one that was read.
    async fn documents(
        &self,
        job: &v1::Job,
        formats: &Formats,
        cursor: &mut String,
    ) -> Result<(v1::ReadResultsReply, Vec<Document>), Error> {
        let has_ended = matches!(job.state(), JobState::Finished | JobState::Cancelled);
        let counts = job.counts.unwrap_or_default();
        let is_first = cursor.is_empty();
        let deadline = Instant::now() + NODE_WAIT;
        let mut redirects = None;
        let mut documents = Vec::new();
        let mut warnings = BTreeSet::new();
        let mut bytes = 0;
        loop {
            let mut reply = self.results(&job.name, v1::ResultKind::Pages, cursor).await?;
            if has_ended && !is_first && !reply.is_final && !reply.has_more {
                if Instant::now() > deadline {
                    let text = format!("{}; ask again", reply.problems.join("; "));
                    return Err(Error::new(StatusCode::SERVICE_UNAVAILABLE, text));
                }
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            let lines = std::mem::take(&mut reply.lines);
            lines.last().inspect(|line| cursor.clone_from(&line.cursor));
            bytes += lines.iter().map(|line| line.json.len()).sum::<usize>();
            let mut records = compute(move || records(&lines)).await??;
            for record in &records {
                let warning = if record.referrer.is_none() && record.error.as_deref() == Some("robots") {
                    "robots.txt disallows a start URL; see `robotsBlocked` among the errors"
                } else if record.change.is_some() {
                    "the job has run again, so a page has a further document, with `metadata.change`, if it has changed"
                } else {
                    continue;
                };
                warnings.insert(warning);
            }
            records.retain(|record| formats.show(record));
            let has_aliases = formats.is_batch && counts.done > counts.pages && !records.is_empty();
            if redirects.is_none() && (has_aliases || records.iter().any(|record| record.hops > 0)) {
                redirects = Some(Arc::new(self.redirects(&job.name).await?));
            }
            let (own, redirects) = (formats.clone(), redirects.clone());
            let converted = compute(move || convert(records, &own, redirects.as_deref())).await?;
            documents.extend(tracking::track_all(&self.api.node, formats, converted).await?);
            // Clients stop at an empty page.
            if !reply.has_more || bytes >= PAGE_BYTES && !documents.is_empty() {
                reply.problems.extend(warnings.into_iter().map(str::to_owned));
                return Ok((reply, documents));
            }
        }
    }

    /// `path` is that of the job's status.
    pub(super) async fn progress(
        &self,
        id: &str,
        path: &str,
        cursor: &mut String,
    ) -> Result<Progress, Error> {
        let Described { job, completeness, omissions, times, failure, waiting } = self.describe(id).await?;
        let formats = self.formats(id).await?;
        let has_ended = matches!(job.state(), JobState::Finished | JobState::Cancelled);
        let (reply, data) = self.documents(&job, &formats, cursor).await?;
        let counts = job.counts.unwrap_or_default();
        let status = match job.state() {
            JobState::Failed => Stage::Failed,
            _ if !has_ended || !reply.is_final => Stage::Scraping,
            JobState::Cancelled => Stage::Cancelled,
            _ if counts.pages == 0 || has_no_page(counts.pages, &completeness) && !formats.is_batch => {
                Stage::Failed
            }
            _ => Stage::Completed,
        };
        let mut warnings = reply.problems;
        if job.budget_reached && counts.ready + counts.delayed > 0 {
            warnings.push("the crawl stopped at its `limit`, and has found more URLs".into());
        }
        if let Some(cause) = failure {
            warnings.push(format!("no node can run the job at present: {cause}"));
        } else if counts.dead > 0 || status == Stage::Failed {
            warnings.push(format!("some URLs failed; see {path}/errors"));
        }
        if let Some(reason) = waiting {
            warnings.push(format!("the job is waiting: {reason}"));
        }
        if let Some(v1::Shortfall { count, kind, .. }) =
            completeness.shortfalls.iter().find(|it| it.kind != BUDGET_REACHED)
        {
            warnings.push(format!("the result is incomplete ({count} {kind}); see `shortfalls`"));
        }
        let has_mode =
            serde_json::from_str::<Value>(&job.options).is_ok_and(|options| options.get("render").is_some());
        if !has_mode && let Some(reason) = self.api.browser.reason_to_skip().await {
            warnings.push(format!("pages are read without running their scripts: {reason}"));
        }
        let waiting = if has_ended { 0 } else { counts.ready + counts.delayed + counts.leased };
        let times = times.unwrap_or_default();
        let is_old = self.version == 1;
        let warning = warnings.join(". ");
        Ok(Progress {
            success: true,
            status,
            completed: counts.pages,
            total: counts.pages + waiting,
            credits_used: is_old.then_some(0),
            created_at: times.created_ms.map(rfc3339_ms),
            expires_at: times.expires_ms.map(rfc3339_ms).or_else(|| is_old.then(|| NEVER.to_owned())),
            next: reply.has_more.then(|| format!("{}{path}?cursor={cursor}", self.origin)),
            error: (status == Stage::Failed).then(|| warning.clone()),
            warning,
            completeness,
            omissions,
            data,
        })
    }
}

/// With `redirects`, a batch gets one document for each of its URLs.
fn convert(records: Vec<Record>, formats: &Formats, redirects: Option<&Redirects>) -> Vec<Document> {
    let mut documents = Vec::new();
    for record in records {
        let mut sources = redirects.map_or_default(|redirects| redirects.sources(&record));
        if !formats.is_batch {
            sources.truncate(1);
        }
        let mut document = Document::of_record(record, formats);
        let last = sources.pop();
        for source in sources {
            document.metadata.source_url = source;
            documents.push(document.clone());
        }
        document.metadata.source_url = last.unwrap_or(document.metadata.source_url);
        documents.push(document);
    }
    documents
}

pub(super) async fn status(
    call: Call,
    Name(id): Name,
    Query(Paging { mut cursor, skip }): Query<Paging>,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
    uri: Uri,
) -> Result<Response, Error> {
    if skip.is_some_and(|skip| !matches!(skip.as_str(), "" | "0")) {
        return Err(Error::bad("`skip` is not supported; request the URL in `next`"));
    }
    match upgrade {
        Ok(upgrade) => watch::accept(call, id, uri.path().to_owned(), upgrade).await,
        Err(_) => Ok(Json(call.progress(&id, uri.path(), &mut cursor).await?).into_response()),
    }
}
