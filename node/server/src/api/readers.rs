//! What a token with the role `read` sees of a job: its definition without the secrets in it.
//!
//! The node that a client calls applies this to the reply, because a forwarded call has the admin role.

use bytes::Bytes;
use dolomedes_crawl::crawl::Task;
use dolomedes_items::{checkpoint_name, masked_rules};
use dolomedes_netproto::wire::v1;
use dolomedes_options::redact::{self, MASK};
use serde_json::Value;
use tonic::Request;

use super::Role;
use crate::jobs::{
    PREFIX,
    spec::{TRACKED_PREFIX, WEBHOOK_PREFIX},
};

pub(super) fn is_reader<T>(request: &Request<T>) -> bool {
    request.extensions().get() == Some(&Role::Read)
}

/// Masks what [`describe`](super::describe_job) shows only so that a writer can repeat or edit it.
pub(super) fn mask_job(job: &mut v1::Job) {
    job.seeds = job.seeds.iter().map(|seed| redact::url_and_query(seed)).collect();
    let Ok(mut options) = serde_json::from_str::<Value>(&job.options) else { return };
    if let Some(Value::String(text)) = options.get_mut("rules-text") {
        *text = masked_rules(text);
    }

    for (option, separator) in [("header", ':'), ("arg", '=')] {
        for line in list(&mut options, option) {
            let name = line.as_str().unwrap_or_default().split(separator).next().unwrap_or_default();
            if option == "arg" || !redact::is_public_header(name) {
                *line = format!("{name}{separator}{MASK}").into();
            }
        }
    }
    for step in list(&mut options, "middleware") {
        for (name, value) in step.get_mut("headers").and_then(Value::as_object_mut).into_iter().flatten() {
            if !redact::is_public_header(name) {
                *value = MASK.into();
            }
        }
    }
    job.options = options.to_string();
}

fn list<'a>(options: &'a mut Value, name: &str) -> impl Iterator<Item = &'a mut Value> {
    options.get_mut(name).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Masks the published rules of a job, the address and metadata of its webhook, and the pages that others have scraped.
pub(super) fn mask_checkpoint(name: &str, value: &mut Bytes) {
    if value.is_empty() {
        return;
    }
    let job = name.strip_prefix(PREFIX).and_then(|rest| rest.split('/').next());
    if job.is_some_and(|job| name == checkpoint_name(job)) {
        *value = masked_rules(&String::from_utf8_lossy(value)).into();
    } else if name.starts_with(TRACKED_PREFIX) {
        *value = MASK.into();
    } else if name.starts_with(WEBHOOK_PREFIX) {
        let mut webhook: serde_json::Map<String, Value> = serde_json::from_slice(value).unwrap_or_default();
        webhook.insert("url".to_owned(), MASK.into());
        webhook.remove("metadata");
        *value = Value::from(webhook).to_string().into();
    }
}

/// Leaves out the headers and the body that a rule has added to the failed requests of a job.
pub(super) fn mask_dead_letters(letters: &mut [v1::DeadLetter]) {
    for letter in letters {
        letter.payload = Task::decode(&letter.payload).map_or_default(|task| task.encode().into());
    }
}
