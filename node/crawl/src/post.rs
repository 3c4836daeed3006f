//! Delivers events to the user's own services: the webhooks of the API, and the messages of `--notify`.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{anyhow, ensure};
use dolomedes_options::clock::Clock;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use url::Url;

use crate::{
    config::{notify::Target, resolve},
    crawl::Requester,
};

/// After this many attempts, an event is given up.
pub const MAX_ATTEMPTS: u32 = 32;
const TIMEOUT: Duration = Duration::from_secs(10);
/// The messages that wait in an outbox, at up to 16 KiB each.
const MAX_PENDING: usize = 30;

/// The delay after a failed attempt, counted from 0. It doubles up to an hour, so the last attempt comes after about a day.
pub fn delay_ms(attempt: u32) -> u64 {
    (15_000 << attempt.min(16)).min(3_600_000)
}

/// Posts JSON once.
pub async fn send(
    requester: &Requester,
    url: &Url,
    headers: BTreeMap<String, String>,
    body: String,
) -> anyhow::Result<()> {
    let request = dolomedes_rules::Request {
        method: Some("POST".into()),
        headers,
        body: Some(body),
        ..Default::default()
    };
    let sent = tokio::time::timeout(TIMEOUT, requester.fetch(url, &request, Duration::ZERO)).await;
    let status = sent.map_err(|_| anyhow!("no answer within {TIMEOUT:?}"))??.status;
    ensure!(status.is_success(), "it answers with status {status}");
    Ok(())
}

/// The messages of `--notify` that are not delivered yet. It is stored before the first attempt, and after each.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Outbox {
    /// Identifies the last result that has been looked at.
    pub stamp: String,
    /// Whether a standalone crawl has begun a round since.
    pub is_owed: bool,
    /// The oldest first.
    pub pending: Vec<Value>,
    /// The failures of the oldest.
    pub attempts: u32,
    /// When a job tries again, in Unix milliseconds.
    pub not_before_ms: u64,
    /// What the user should know about the last failure.
    pub error: Option<String>,
}

impl Outbox {
    /// Takes the message for a result, if that is worth one.
    pub fn add(&mut self, stamp: String, message: Option<Value>) {
        self.stamp = stamp;
        self.is_owed = false;
        self.pending.extend(message);
        if self.pending.len() > MAX_PENDING {
            self.pending.remove(0);
            tracing::warn!(
                "--notify has dropped the oldest of {MAX_PENDING} messages that it could not deliver"
            );
        }
    }

    /// Sends the oldest message, and returns whether it has arrived.
    pub async fn deliver(&mut self, target: &Target, now_ms: u64) -> bool {
        let Some(message) = self.pending.first() else { return true };
        let Err(error) = post(target, message).await else {
            self.pending.remove(0);
            (self.attempts, self.not_before_ms, self.error) = (0, 0, None);
            return true;
        };

        self.fail(target, &error, now_ms);
        false
    }

    /// Counts a failed attempt for the oldest message.
    pub fn fail(&mut self, target: &Target, error: &anyhow::Error, now_ms: u64) {
        let cause = format!("{error:#}").replace(target.url.as_str(), "its URL");
        let host = target.url.host_str().unwrap_or_default();
        self.not_before_ms = now_ms.saturating_add(delay_ms(self.attempts));
        self.attempts += 1;
        let mut outlook = "it will be tried again";
        if self.attempts >= MAX_ATTEMPTS && !self.pending.is_empty() {
            self.pending.remove(0);
            self.attempts = 0;
            outlook = "it is given up";
        }
        self.error = Some(format!("--notify could not deliver a message to {host}, and {outlook}: {cause}"));
    }
}

async fn post(target: &Target, message: &Value) -> anyhow::Result<()> {
    let requester = Requester::new(&resolve::network(&target.network)?, false, 0, Clock::start())?;
    // ntfy would show the whole JSON as the message. The other services ignore these headers.
    let headers = [("content-type", "application/json"), ("x-template", "yes"), ("x-message", "{{.text}}")];
    send(
        &requester,
        &target.url,
        headers.map(|(name, value)| (name.into(), value.into())).into(),
        message.to_string(),
    )
    .await
}
