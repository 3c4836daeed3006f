//! Reports the start, the pages and the end of a job to a URL, at least once. A pending webhook is a checkpoint. Any node with the API and the secret may
//! send it, after it has taken the attempt by a compare-and-set.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use aws_lc_rs::hmac;
use dolomedes_crawl::{
    config::resolve,
    crawl::Requester,
    post::{self, MAX_ATTEMPTS},
};
use dolomedes_netproto::wire::{v1, v1::checkpoints_client::CheckpointsClient};
use dolomedes_raft::{
    cluster::META,
    command::{Command, QueueState, Reply},
    machine::read::State,
};
use dolomedes_results::Record;
use dolomedes_server::jobs::{PREFIX as JOB_PREFIX, rules::Checkpoints as _, spec::WEBHOOK_PREFIX as PREFIX};
use futures_util::StreamExt as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{
    Call, ask,
    crawls::{checkpoint, hashed_uuid},
    document::{Document, Formats},
    error::Error,
    options::Options,
    progress::has_no_page,
    scrape::compute,
};

const INTERVAL: Duration = Duration::from_secs(1);
/// Webhooks that one pass looks at, and that it sends at once.
const BATCH: usize = 256;
const CONCURRENCY: usize = 8;
const MAX_BYTES: usize = 16 << 10;
const EVENTS: [&str; 4] = ["started", "page", "completed", "failed"];
/// How long one attempt goes on to further pages. With a last timeout, it ends before another node may take the next.
const PAGE_TIME: Duration = Duration::from_secs(4);
/// Firecrawl's clients verify this header.
const SIGNATURE: &str = "x-firecrawl-signature";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Webhook {
    url: String,
    /// The first part of the event's type.
    subject: String,
    metadata: Map<String, Value>,
    /// Those that are still wanted. Empty for the end alone, whatever it is.
    events: Vec<String>,
    /// After the last page that was delivered.
    cursor: String,
    /// Tells this webhook's events from those of an earlier one of the job.
    created_ms: u64,
    attempts: u32,
    not_before_ms: u64,
    error: Option<String>,
}

impl Webhook {
    fn wants(&self, event: &str) -> bool {
        self.events.iter().any(|wanted| wanted == event)
    }

    /// `detail` tells apart the events of one type, so that `webhookId` is the same only in a repeated delivery.
    fn event(&self, job: &str, event: &str, detail: &str, data: &[Document]) -> Value {
        json!({
            "success": !matches!(event, "failed" | "cancelled"),
            "type": format!("{}.{event}", self.subject),
            "id": job,
            "webhookId": hashed_uuid(&json!([job, self.created_ms, event, detail])),
            "data": data,
            "metadata": self.metadata,
        })
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct WebhookState {
    attempts: u32,
    error: Option<String>,
    given_up: bool,
}

impl Call {
    /// Takes `webhook`: a URL, or an object with one.
    pub(super) fn take_webhook(
        &self,
        options: &mut Options,
        subject: &str,
    ) -> Result<Option<Webhook>, Error> {
        let mut given = match options.take("webhook")? {
            None => return Ok(None),
            Some(Value::Object(members)) => Options(members),
            Some(url) => Options([("url".to_owned(), url)].into_iter().collect()),
        };
        let url = given.url()?;
        if dolomedes_options::redact::has_credentials(&url) {
            return Err(Error::bad(
                "the webhook's URL has a login, which is not sent; check the signature instead",
            ));
        }
        let mut events = given.list("events")?;
        let is_job = subject == "job";
        if events.iter().any(|event| !EVENTS.contains(&event.as_str()) || is_job && event == "page") {
            return Err(Error::bad(
                "a webhook's `events` can be `started`, `completed`, `failed` and, for a crawl or batch, `page`",
            ));
        }
        if events.is_empty() && !is_job {
            events = EVENTS.map(str::to_owned).into();
        }
        let metadata = given.take("metadata")?.unwrap_or_default();
        given.finish().map_err(|error| Error::bad(format!("in `webhook`: {}", error.text)))?;
        let webhook = Webhook {
            url: url.into(),
            subject: subject.to_owned(),
            metadata,
            events,
            created_ms: self.api.node.now_ms(),
            ..Webhook::default()
        };
        if json!(webhook).to_string().len() > MAX_BYTES {
            return Err(Error::bad(format!(
                "`webhook` is over {} KiB; shorten its `metadata`",
                MAX_BYTES >> 10
            )));
        }
        match self.api.webhooks.is_some() {
            true => Ok(Some(webhook)),
            false => Err(Error::bad(
                "`webhook` needs a key for its signature; start the server with DOLOMEDES_WEBHOOK_SECRET",
            )),
        }
    }

    pub(super) async fn register(&self, job: &str, webhook: Option<Webhook>) -> Result<(), Error> {
        let Some(webhook) = webhook else { return Ok(()) };
        let value = Some(json!(webhook).to_string().into());
        let request =
            v1::SetCheckpointRequest { name: format!("{PREFIX}{job}"), value, ..Default::default() };
        ask!(self, CheckpointsClient.set_checkpoint(request)).await.map(drop)
    }

    /// `None` unless the job has a webhook that is not delivered.
    pub(super) async fn webhook_state(&self, job: &str) -> Result<Option<WebhookState>, Error> {
        let stored = serde_json::from_slice(&self.get(&format!("{PREFIX}{job}")).await?.value);
        let Ok(Webhook { attempts, error, .. }) = stored else { return Ok(None) };
        Ok(Some(WebhookState { attempts, error, given_up: attempts >= MAX_ATTEMPTS }))
    }
}

pub(super) struct Sender {
    pub server: dolomedes_server::api::Api,
    /// Has the address guard.
    pub requester: Requester,
    pub key: hmac::Key,
}

impl Sender {
    pub(super) async fn run(self) {
        let mut after: Option<String> = None;
        loop {
            tokio::time::sleep(INTERVAL).await;
            let (Some(meta), from) = (self.server.node.group(META), after.take()) else { continue };
            // A replica that lags only loses the compare-and-set.
            let list = move || {
                meta.view(|reader, at| {
                    State::new(reader, META, at).checkpoints(PREFIX, from.as_deref(), BATCH)
                })
            };
            let Ok(Ok(pending)) = tokio::task::spawn_blocking(list).await else { continue };
            after = pending.last().filter(|_| pending.len() == BATCH).map(|(name, _)| name.clone());
            let this = &self;
            let attempts = futures_util::stream::iter(pending).for_each_concurrent(
                CONCURRENCY,
                |(name, stored)| async move {
                    if let Err(error) = this.attempt(&name, stored.version, &stored.value).await {
                        tracing::debug!(checkpoint = name, "a webhook has to wait: {error:#}");
                    }
                },
            );
            attempts.await;
        }
    }

    /// Returns the new version, unless another node has changed the checkpoint.
    async fn store(&self, name: &str, version: u64, webhook: Option<&Webhook>) -> anyhow::Result<u64> {
        let value = webhook.map(|webhook| json!(webhook).to_string().into());
        let command = Command::SetCheckpoint {
            name: name.to_owned(),
            expect: Some(version),
            value,
            keep: 0,
            guard: None,
        };
        match self.server.node.submit(META, command).await? {
            Reply::Checkpoint { written: true, version, .. } => Ok(version),
            _ => anyhow::bail!("another node has taken it"),
        }
    }

    async fn attempt(&self, name: &str, version: u64, stored: &[u8]) -> anyhow::Result<()> {
        let (mut webhook, now_ms): (Webhook, _) =
            (serde_json::from_slice(stored)?, self.server.node.now_ms());
        let job = name.trim_prefix(PREFIX);
        let queue = format!("{JOB_PREFIX}{job}");
        let Some((info, _)) = self.server.node.queue(self.server.node.group_of(&queue), &queue).await? else {
            return self.store(name, version, None).await.map(drop);
        };
        if webhook.attempts >= MAX_ATTEMPTS || webhook.not_before_ms > now_ms {
            return Ok(());
        }
        let has_ended = !matches!(info.state, QueueState::Running | QueueState::Paused);
        let mut lines = Vec::new();
        let mut has_all_pages = true;
        if webhook.wants("page") {
            let reply = self.server.pages(job, &webhook.cursor).await?;
            has_all_pages = reply.is_final && reply.lines.is_empty();
            lines = reply.lines;
        }
        let is_at_end = has_ended && has_all_pages;
        if !is_at_end && lines.is_empty() && !webhook.wants("started") {
            return Ok(());
        }
        let mut last = None;
        if is_at_end {
            let list = dolomedes_server::results::shortfalls::of_job(&self.server.store, &info).await?;
            let event = match info.state {
                QueueState::Cancelled => "cancelled",
                _ if has_no_page(info.counters.units, &list) => "failed",
                _ => "completed",
            };
            let mut body = webhook.event(job, event, "", &[]);
            body["budget_reached"] = (info.state == QueueState::BudgetReached).into();
            body["complete"] = list.complete.into();
            body["shortfalls"] = json!(list.shortfalls);
            body["sites"] = json!(list.sites);
            let omissions =
                dolomedes_server::results::shortfalls::omissions(&self.server.node, &info.name).await?;
            body["not_followed"] = json!(omissions.not_followed);
            body["not_offered"] = json!(omissions.not_offered);
            body["counts"] = json!(dolomedes_server::api::describe_job(0, info, None).counts);
            let is_wanted = webhook.events.is_empty()
                || webhook.wants(if event == "cancelled" { "failed" } else { event });
            last = is_wanted.then_some(body);
        }
        webhook.not_before_ms = now_ms.saturating_add(post::delay_ms(webhook.attempts));
        webhook.attempts += 1;
        let version = self.store(name, version, Some(&webhook)).await?;
        match self.deliver(job, &mut webhook, lines, last).await {
            Ok(has_events) if is_at_end || !has_events => {
                return self.store(name, version, None).await.map(drop);
            }
            Ok(_) => (webhook.attempts, webhook.not_before_ms, webhook.error) = (0, 0, None),
            Err(error) => {
                tracing::warn!(job, attempt = webhook.attempts, "the job's webhook failed: {error:#}");
                webhook.error = Some(format!("{error:#}"));
            }
        }
        self.store(name, version, Some(&webhook)).await.map(drop)
    }

    /// Sends what is due, in order, and notes in `webhook` how far it has come. Returns whether it wants further events.
    async fn deliver(
        &self,
        job: &str,
        webhook: &mut Webhook,
        lines: Vec<v1::ResultLine>,
        last: Option<Value>,
    ) -> anyhow::Result<bool> {
        let started = tokio::time::Instant::now();
        if webhook.wants("started") {
            self.send(&webhook.url, webhook.event(job, "started", "", &[]).to_string()).await?;
            if webhook.events.iter().all(|event| event == "started") {
                return Ok(false);
            }
            webhook.events.retain(|event| event != "started");
        }
        if !lines.is_empty() {
            let stored =
                self.server.node.checkpoint(&checkpoint(job)).await?.context("the job has no formats")?;
            let formats: Arc<Formats> = Arc::new(serde_json::from_slice(&stored)?);
            for v1::ResultLine { cursor, json } in lines {
                if started.elapsed() > PAGE_TIME {
                    break;
                }
                let record = serde_json::from_slice::<Record>(&json)?;
                if formats.show(&record) {
                    let detail = format!("{} {}", record.trace_id, record.fetched_at);
                    let own = formats.clone();
                    let document = compute(move || Document::of_record(record, &own)).await?;
                    let document = super::tracking::track(&self.server.node, &formats, document).await?;
                    self.send(&webhook.url, webhook.event(job, "page", &detail, &[document]).to_string())
                        .await?;
                    // The attempts are those of one event.
                    webhook.attempts = 1;
                }
                webhook.cursor = cursor;
            }
        }
        if let Some(body) = last {
            self.send(&webhook.url, body.to_string()).await?;
        }
        Ok(true)
    }

    async fn send(&self, url: &str, body: String) -> anyhow::Result<()> {
        let digest = data_encoding::HEXLOWER.encode(hmac::sign(&self.key, body.as_bytes()).as_ref());
        let headers = [(SIGNATURE.to_owned(), format!("sha256={digest}"))].into();
        post::send(&self.requester, &resolve::seed(url)?, headers, body).await
    }
}
