//! Formats queues and messages as text or JSON.

use std::io::Write as _;

use anyhow::Context as _;
use data_encoding::BASE64;
use dolomedes_crawl::crawl::Task;
use dolomedes_netproto::wire::v1;
use dolomedes_options::redact;
use dolomedes_server::jobs::PREFIX;
use serde_json::{Value, json};

use crate::cli::time::span;

/// The output format.
#[derive(Clone, Copy)]
pub(super) enum Format {
    Text,
    Json,
}

pub(super) fn say(text: &str) -> anyhow::Result<()> {
    writeln!(std::io::stdout(), "{text}").context("cannot write to standard output")
}

/// A number with its noun, such as `1 message` or `2 messages`.
pub(super) fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// A message id in the form that `replay --from` accepts.
pub(super) fn id(id: Option<v1::MessageId>) -> String {
    let v1::MessageId { index, ordinal } = id.unwrap_or_default();
    format!("{index}.{ordinal}")
}

/// Adds bytes as a string, or as `NAME_base64` if they are not UTF-8.
pub(in crate::cli) fn add(to: &mut Value, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => to[name] = text.into(),
        Err(_) => to[format!("{name}_base64")] = BASE64.encode(bytes).into(),
    }
}

/// A printable key, or `-` for a binary or generated one.
fn key(key: &[u8]) -> &str {
    std::str::from_utf8(key).ok().filter(|key| !key.contains(char::is_control)).unwrap_or("-")
}

fn state(queue: &v1::QueueDescription) -> &'static str {
    match queue.state() {
        v1::QueueState::Running => "running",
        v1::QueueState::Paused => "paused",
        v1::QueueState::Cancelled => "cancelled",
        v1::QueueState::Finished => "finished",
        v1::QueueState::BudgetReached => "budget reached",
        v1::QueueState::Unspecified => "unknown",
    }
}

/// A message with its key, as `queue take --json` prints it.
pub(super) fn message(message: &v1::Message, key: &[u8]) -> Value {
    let mut object = json!({
        "id": id(message.id),
        "attempt": message.attempt,
        "priority": message.priority,
    });
    add(&mut object, "key", key);
    add(&mut object, "payload", &message.payload);
    object
}

impl Format {
    pub(super) fn of(json: bool) -> Self {
        if json { Self::Json } else { Self::Text }
    }

    pub(super) fn queue_line(self, queue: &v1::QueueDescription) -> String {
        if matches!(self, Self::Json) {
            return self.queue(queue);
        }
        let counts = queue.counts.unwrap_or_default();
        format!(
            "{:<24} {:<9} {} ready, {} delayed, {} leased, {} done, {} dead",
            queue.name,
            state(queue),
            counts.ready,
            counts.delayed,
            counts.leased,
            counts.done,
            counts.dead
        )
    }

    pub(super) fn queue(self, queue: &v1::QueueDescription) -> String {
        let (counts, rules) = (queue.counts.unwrap_or_default(), queue.rules.unwrap_or_default());
        if matches!(self, Self::Json) {
            return json!({
                "queue": queue.name,
                "state": state(queue),
                "accepted": counts.accepted,
                "ready": counts.ready,
                "delayed": counts.delayed,
                "leased": counts.leased,
                "done": counts.done,
                "dead": counts.dead,
                "purged": counts.purged,
                "duplicates": counts.duplicates,
                "rules": {
                    "max_attempts": rules.max_attempts,
                    "capacity": rules.capacity,
                    "retry_ms": rules.retry_ms,
                    "key_delay_ms": rules.key_delay_ms,
                    "key_concurrency": rules.key_concurrency,
                    "keep_ms": rules.retention_ms,
                },
            })
            .to_string();
        }
        let time = |ms: u64| match ms {
            0 => "none".to_owned(),
            ms if ms < 2_000 => format!("{ms} ms"),
            ms => span(ms),
        };
        let concurrency = match rules.key_concurrency {
            0 => "default".to_owned(),
            most => most.to_string(),
        };
        let lines = [
            format!("{} is {}", queue.name, state(queue)),
            format!(
                "  {} accepted: {} ready, {} delayed, {} leased, {} done, {} dead, {} purged; duplicates skipped: {}",
                counts.accepted,
                counts.ready,
                counts.delayed,
                counts.leased,
                counts.done,
                counts.dead,
                counts.purged,
                counts.duplicates
            ),
            format!(
                "  max attempts: {}; first retry delay: {}; capacity: {}",
                rules.max_attempts,
                time(rules.retry_ms),
                rules.capacity
            ),
            format!("  key concurrency: {concurrency}; key delay: {}", time(rules.key_delay_ms)),
            format!("  retention of completed messages: {}", time(rules.retention_ms)),
        ];
        lines.join("\n")
    }

    pub(super) fn waiting(self, waiting: v1::WaitingMessage) -> String {
        let found = waiting.message.unwrap_or_default();
        if matches!(self, Self::Json) {
            let mut object = message(&found, &waiting.key);
            object["due_ms"] = waiting.due_ms.into();
            return object.to_string();
        }
        let due = if waiting.due_ms == 0 {
            "ready".to_owned()
        } else {
            format!("due in {} s", waiting.due_ms.div_ceil(1_000))
        };
        let payload = String::from_utf8_lossy(&found.payload).replace(char::is_control, " ");
        format!("{:<12} {:<24} {due}, attempt {}: {payload}", id(found.id), key(&waiting.key), found.attempt)
    }

    pub(super) fn pending(self, message: &v1::PendingMessage) -> String {
        let consumer = message.consumer.unwrap_or_default().number;
        match self {
            Self::Json => {
                let mut object = json!({
                    "id": id(message.id),
                    "consumer": consumer,
                    "fence": message.fence,
                    "idle_ms": message.idle_ms,
                    "left_ms": message.left_ms,
                    "attempt": message.attempts,
                    "priority": message.priority,
                });
                add(&mut object, "key", &message.key);
                object.to_string()
            }
            Self::Text => format!(
                "{:<12} {:<24} consumer {consumer}, attempt {}, idle for {} s, {} s left",
                id(message.id),
                key(&message.key),
                message.attempts,
                message.idle_ms / 1_000,
                message.left_ms / 1_000
            ),
        }
    }

    /// A dead letter of `queue`. That of a job is shown as its URL.
    pub(super) fn dead(self, queue: &str, letter: &v1::DeadLetter) -> String {
        let task = queue.starts_with(PREFIX).then(|| Task::decode(&letter.payload).ok()).flatten();
        let url = task.map(|task| redact::url(&task.url));
        match self {
            Self::Json => {
                let mut object =
                    json!({"id": id(letter.id), "reason": letter.reason, "attempts": letter.attempts});
                add(&mut object, "key", &letter.key);
                add(&mut object, "payload", &letter.payload);
                if let Some(url) = url {
                    object["url"] = url.into();
                }
                object.to_string()
            }
            Self::Text => format!(
                "{:<12} {:<24} {} after {}: {}",
                id(letter.id),
                key(&letter.key),
                letter.reason,
                count(letter.attempts.into(), "attempt"),
                url.map_or_else(|| String::from_utf8_lossy(&letter.payload), Into::into)
                    .replace(char::is_control, " ")
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_letter_is_one_line_without_control_characters() {
        let letter = v1::DeadLetter { payload: b"a\n\x1b[2Jb".to_vec().into(), ..v1::DeadLetter::default() };
        assert!(Format::Text.dead("q", &letter).ends_with(": a  [2Jb"));
    }
}
