//! Reports the end of a job to a URL, at least once. A pending webhook is a checkpoint. Any node with the API and the secret may
//! send it, after it has taken the attempt by a compare-and-set.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use aws_lc_rs::hmac;
use dolomedes_crawl::{config::resolve, crawl::Requester};
use dolomedes_netproto::wire::v1;
use dolomedes_raft::{
    cluster::{ClusterNode, META},
    command::{Command, QueueState, Reply},
    machine::read::State,
};
use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{Call, error::Error, options::Options};
use crate::jobs::{PREFIX as JOB_PREFIX, rules::Checkpoints as _, spec::WEBHOOK_PREFIX as PREFIX};

const INTERVAL: Duration = Duration::from_secs(1);
/// Webhooks that one pass looks at, and that it sends at once.
const BATCH: usize = 256;
const CONCURRENCY: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(10);
/// The delay after the first attempt. It doubles up to an hour, so the last attempt comes after about a day.
const FIRST_DELAY_MS: u64 = 15_000;
const MAX_DELAY_MS: u64 = 3_600_000;
const MAX_ATTEMPTS: u32 = 32;
const MAX_BYTES: usize = 16 << 10;
/// Firecrawl's clients verify this header.
const SIGNATURE: &str = "x-firecrawl-signature";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Webhook {
    url: String,
    /// The first part of the event's type.
    subject: String,
    metadata: Map<String, Value>,
    attempts: u32,
    not_before_ms: u64,
    error: Option<String>,
}

/// Whether a stored webhook will be tried again.
pub(crate) fn is_pending(stored: &[u8]) -> bool {
    serde_json::from_slice::<Webhook>(stored).is_ok_and(|webhook| webhook.attempts < MAX_ATTEMPTS)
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
        if !given.list("events")?.iter().all(|event| ["completed", "failed"].contains(&event.as_str())) {
            return Err(Error::bad(
                "a webhook reports only a job's end; its `events` can be `completed` and `failed`",
            ));
        }
        let metadata = given.take("metadata")?.unwrap_or_default();
        given.finish()?;
        let webhook =
            Webhook { url: url.into(), subject: subject.to_owned(), metadata, ..Webhook::default() };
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
        self.ask(request, async |api, request| api.checkpoints().set_checkpoint(request).await)
            .await
            .map(drop)
    }

    /// Null unless the job has a webhook that is not delivered.
    pub(super) async fn webhook_state(&self, job: &str) -> Result<Value, Error> {
        let stored = serde_json::from_slice(&self.get(&format!("{PREFIX}{job}")).await?.value);
        Ok(stored.map_or(Value::Null, |Webhook { attempts, error, .. }| {
            json!({"attempts": attempts, "error": error, "given_up": attempts >= MAX_ATTEMPTS})
        }))
    }
}

pub(super) struct Sender {
    pub node: Arc<ClusterNode>,
    /// Has the address guard.
    pub requester: Requester,
    pub key: hmac::Key,
}

impl Sender {
    pub(super) async fn run(self) {
        let mut after: Option<String> = None;
        loop {
            tokio::time::sleep(INTERVAL).await;
            let (Some(meta), from) = (self.node.group(META), after.take()) else { continue };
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
        match self.node.submit(META, command).await? {
            Reply::Checkpoint { written: true, version, .. } => Ok(version),
            _ => anyhow::bail!("another node has taken it"),
        }
    }

    async fn attempt(&self, name: &str, version: u64, stored: &[u8]) -> anyhow::Result<()> {
        let (mut webhook, now_ms): (Webhook, _) = (serde_json::from_slice(stored)?, self.node.now_ms());
        let job = name.strip_prefix(PREFIX).unwrap_or(name);
        let queue = format!("{JOB_PREFIX}{job}");
        let Some((info, _)) = self.node.queue(self.node.group_of(&queue), &queue).await? else {
            return self.store(name, version, None).await.map(drop);
        };
        let event = match info.state {
            _ if webhook.attempts >= MAX_ATTEMPTS || webhook.not_before_ms > now_ms => return Ok(()),
            QueueState::Running | QueueState::Paused => return Ok(()),
            QueueState::Cancelled => "cancelled",
            _ if info.counters.units == 0 => "failed",
            QueueState::Finished | QueueState::BudgetReached => "completed",
        };
        let list = crate::jobs::shortfalls::of_job(&self.node, &info).await?;
        webhook.not_before_ms =
            now_ms.saturating_add((FIRST_DELAY_MS << webhook.attempts.min(16)).min(MAX_DELAY_MS));
        webhook.attempts += 1;
        let version = self.store(name, version, Some(&webhook)).await?;
        let body = json!({
            "success": event == "completed",
            "type": format!("{}.{event}", webhook.subject),
            "id": job,
            "data": [],
            "metadata": webhook.metadata,
            "budget_reached": info.state == QueueState::BudgetReached,
            "complete": list.complete,
            "shortfalls": list.shortfalls,
            "counts": crate::api::describe_job(0, info, None).counts,
        });
        let Err(error) = self.send(&webhook.url, body.to_string()).await else {
            return self.store(name, version, None).await.map(drop);
        };
        tracing::warn!(job, attempt = webhook.attempts, "the job's webhook failed: {error:#}");
        webhook.error = Some(format!("{error:#}"));
        self.store(name, version, Some(&webhook)).await.map(drop)
    }

    async fn send(&self, url: &str, body: String) -> anyhow::Result<()> {
        let digest: String = hmac::sign(&self.key, body.as_bytes())
            .as_ref()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let request = dolomedes_rules::Request {
            method: Some("POST".into()),
            headers: [(SIGNATURE.to_owned(), format!("sha256={digest}"))].into(),
            body: Some(body),
            ..Default::default()
        };
        let sent = tokio::time::timeout(
            TIMEOUT,
            self.requester.fetch(&resolve::seed(url)?, &request, Duration::ZERO),
        )
        .await;
        let status = sent.ok().with_context(|| format!("no answer within {TIMEOUT:?}"))??.status;
        ensure!(status.is_success(), "it answers with status {status}");
        Ok(())
    }
}
