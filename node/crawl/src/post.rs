//! Delivers events to the user's own services: the webhooks of the API, and the messages of `--notify`.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use anyhow::anyhow;
use dolomedes_document::url::registrable_domain;
use dolomedes_fetch::{Fetched, retry_after::retry_after};
use dolomedes_options::{
    clock::{Clock, wall_ms},
    redact::MASK,
};
use http::StatusCode;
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
const MAX_REASON_CHARS: usize = 200;
const MIN_SECRET_BYTES: usize = 8;
const MAX_DELAY_MS: u64 = 3_600_000;

/// The delay after a failed attempt, counted from 0. It doubles up to an hour, so the last attempt comes after about a day.
pub fn delay_ms(attempt: u32) -> u64 {
    (15_000 << attempt.min(16)).min(MAX_DELAY_MS)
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
    let Fetched { status, headers, body, .. } =
        sent.map_err(|_| anyhow!("no answer within {TIMEOUT:?}"))??;
    if status.is_success() {
        return Ok(());
    }

    // A page of HTML is from a proxy, and says no more than its status.
    let text = String::from_utf8_lossy(&body[..body.len().min(4 * MAX_REASON_CHARS)]);
    let words = Vec::from_iter(
        text.split(|c: char| c.is_control() || c.is_whitespace()).filter(|word| !word.is_empty()),
    );
    let mut reason = if text.trim_start().starts_with('<') { String::new() } else { words.join(" ") };
    // The address is a secret, and a service may repeat it.
    for secret in url.path().split('/').chain(url.query()).filter(|part| part.len() >= MIN_SECRET_BYTES) {
        reason = reason.replace(secret, MASK);
    }
    let reason = reason.chars().take(MAX_REASON_CHARS).collect();
    Err(Refusal { status, reason, wait: retry_after(&headers, SystemTime::now()) }.into())
}

/// An answer that is no success.
#[derive(Debug, thiserror::Error)]
#[error("it answers with status {status}{}{reason}", if reason.is_empty() { "" } else { ": " })]
struct Refusal {
    status: StatusCode,
    reason: String,
    /// Its `Retry-After`.
    wait: Option<Duration>,
}

/// When it is worth sending a message again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// The failure may pass.
    Soon,
    /// The service has asked for this pause.
    After(Duration),
    /// It refuses the address, which the user has to repair.
    Later,
    /// It refuses this message, which must not hold up the others.
    Never,
}

impl Retry {
    fn of(error: &anyhow::Error) -> Self {
        let Some(Refusal { status, wait, .. }) = error.downcast_ref() else { return Self::Soon };
        match status.as_u16() {
            400 | 413 | 422 => Self::Never,
            408 | 409 | 425 | 429 | 500.. => wait.map_or(Self::Soon, Self::After),
            _ => Self::Later,
        }
    }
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
    /// The end of the pause that the service has asked for.
    pub quiet_until_ms: u64,
    /// A hash of the address that has failed. Another one need not wait.
    failed_address: Option<u64>,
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

    /// Whether a job should send a message now.
    pub fn is_due(&self, target: &Target, now_ms: u64) -> bool {
        let has_new_address = self.failed_address.is_some_and(|failed| failed != address_of(target));
        !self.pending.is_empty() && (self.not_before_ms <= now_ms || has_new_address)
    }

    /// Sends the oldest message. The error says what its failure means.
    pub async fn deliver(&mut self, target: &Target) -> Result<(), Retry> {
        let Some(message) = self.pending.first() else { return Ok(()) };
        if let Err(error) = post(target, message).await {
            return Err(self.fail(target, &error, wall_ms()));
        }

        self.pending.remove(0);
        (self.attempts, self.not_before_ms, self.error) = (0, 0, None);
        Ok(())
    }

    /// Counts a failed attempt for the oldest message.
    pub fn fail(&mut self, target: &Target, error: &anyhow::Error, now_ms: u64) -> Retry {
        let retry = Retry::of(error);
        let delay_ms = match retry {
            Retry::Soon => delay_ms(self.attempts),
            Retry::After(wait) => wait.as_millis() as u64,
            Retry::Later => MAX_DELAY_MS,
            Retry::Never => 0,
        };
        self.not_before_ms = now_ms.saturating_add(delay_ms);
        self.quiet_until_ms = if matches!(retry, Retry::After(_)) { self.not_before_ms } else { 0 };
        self.failed_address = Some(address_of(target));
        self.attempts += 1;

        let mut outlook = "it will be tried again";
        if (self.attempts >= MAX_ATTEMPTS || retry == Retry::Never) && !self.pending.is_empty() {
            self.pending.remove(0);
            self.attempts = 0;
            outlook = "it is given up";
        }
        let cause = format!("{error:#}").replace(target.url.as_str(), "its URL");
        let host = target.url.host_str().unwrap_or_default();
        self.error = Some(format!("--notify could not deliver a message to {host}, and {outlook}: {cause}"));
        retry
    }
}

fn address_of(target: &Target) -> u64 {
    dolomedes_results::page_key(target.url.as_str()) as u64
}

/// Without `wait=true`, Discord answers with success before it has accepted a message.
fn with_confirmation(mut url: Url) -> Url {
    let is_discord = matches!(registrable_domain(&url), Some("discord.com" | "discordapp.com"));
    if is_discord && url.query_pairs().all(|(name, _)| name != "wait") {
        url.query_pairs_mut().append_pair("wait", "true");
    }
    url
}

async fn post(target: &Target, message: &Value) -> anyhow::Result<()> {
    let requester = Requester::new(&resolve::network(&target.network)?, false, 0, Clock::start())?;
    // ntfy would show the whole JSON as the message. The other services ignore these headers.
    let headers = [("content-type", "application/json"), ("x-template", "yes"), ("x-message", "{{.text}}")];
    send(
        &requester,
        &with_confirmation(target.url.clone()),
        headers.map(|(name, value)| (name.into(), value.into())).into(),
        message.to_string(),
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_discord_is_asked_to_confirm() {
        for (url, added) in [
            ("https://discord.com/api/webhooks/1/abc", "?wait=true"),
            ("https://ptb.discord.com/api/v10/webhooks/1/abc?thread_id=2", "&wait=true"),
            ("https://discordapp.com/api/webhooks/1/abc?wait=false", ""),
            ("https://example.com/api/webhooks/1/abc?signature=x", ""),
        ] {
            assert_eq!(with_confirmation(url.parse().unwrap()).as_str(), format!("{url}{added}"));
        }
    }
}
