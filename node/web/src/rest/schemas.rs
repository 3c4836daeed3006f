//! The JSON Schemas of the request bodies, which are read key by key because they may hold any of Firecrawl's options.
//! Replies and queries derive theirs. docs/api.md says what the values mean.

use std::num::NonZeroU64;

use dolomedes_options::declaration::updatable;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value, json};

pub(super) const JOB_NAME: &str = "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$";

/// Whether a result is complete, and what it lacks.
#[derive(Serialize, JsonSchema)]
pub(super) struct Completeness {
    complete: Option<bool>,
    shortfalls: Vec<Shortfall>,
    sites: Vec<SiteShortfall>,
}

#[derive(Serialize, JsonSchema)]
struct SiteShortfall {
    site: String,
    #[schemars(extend("enum" = ["held", "incomplete"]))]
    state: String,
    url: String,
    cause: String,
}

/// What a result leaves out without being incomplete.
#[derive(Serialize, JsonSchema)]
pub(super) struct LeftOut {
    not_followed: Vec<Shortfall>,
    not_offered: Vec<Shortfall>,
}

#[derive(Serialize, JsonSchema)]
struct Shortfall {
    kind: String,
    count: NonZeroU64,
    url: String,
    cause: String,
    remedy: String,
    retryable: bool,
}

pub(super) fn text() -> Value {
    json!({"type": "string"})
}

pub(super) fn flag() -> Value {
    json!({"type": "boolean"})
}

fn count(minimum: u64) -> Value {
    json!({"type": "integer", "minimum": minimum})
}

pub(super) fn list(items: Value) -> Value {
    json!({"type": "array", "items": items})
}

pub(super) fn one_of(words: &[&str]) -> Value {
    json!({"type": "string", "enum": words})
}

pub(super) fn request(properties: Value, required: &[&str]) -> Value {
    json!({"type": "object", "properties": properties, "required": required})
}

/// The members of both objects.
fn and(mut one: Value, other: Value) -> Value {
    if let (Some(one), Value::Object(other)) = (one.as_object_mut(), other) {
        one.extend(other);
    }
    one
}

fn url() -> Value {
    json!({"type": "string", "examples": ["https://example.com/"]})
}

fn page_options() -> Value {
    let format = one_of(&["markdown", "html", "rawHtml", "links", "screenshot", "changeTracking"]);
    let tracking =
        json!({"type": one_of(&["changeTracking"]), "modes": list(one_of(&["git-diff"])), "tag": text()});
    json!({
        "formats": list(json!({"anyOf": [format, request(json!({"type": format}), &["type"]), request(tracking, &["type"])]})),
        "onlyMainContent": flag(),
        "includeTags": list(text()),
        "excludeTags": list(text()),
        "headers": {"type": "object", "additionalProperties": text()},
        "timeout": count(1),
        "waitFor": count(0),
        "actions": list(request(json!({"type": one_of(&["wait", "click", "scroll"]), "selector": text(), "milliseconds": count(0), "all": flag()}), &["type"])),
        "render": one_of(&["never", "auto", "always"]),
        "rules": {"type": ["string", "object"]},
        "extract": one_of(&dolomedes_rules::Extract::names()),
    })
}

fn webhook() -> Value {
    let members = json!({"url": url(), "metadata": {"type": "object"}, "events": list(one_of(&["started", "page", "completed", "failed"]))});
    json!({"anyOf": [url(), request(members, &["url"])]})
}

pub(super) fn scrape_request() -> Value {
    request(and(page_options(), json!({"url": url()})), &["url"])
}

pub(super) fn draft_request() -> Value {
    let examples = json!({"type": "object", "additionalProperties": text()});
    request(
        json!({"url": url(), "examples": examples, "render": one_of(&["never", "auto", "always"])}),
        &["url"],
    )
}

pub(super) fn repair_request() -> Value {
    let examples = json!({"type": "object", "additionalProperties": text()});
    request(json!({"text": text(), "site": text(), "url": url(), "examples": examples}), &[])
}

pub(super) fn accept_request() -> Value {
    let sites = json!({"type": "array", "items": text(), "minItems": 1});
    request(json!({"sites": sites, "round": count(1)}), &["sites"])
}

pub(super) fn map_request() -> Value {
    let members = json!({
        "url": url(),
        "limit": count(1),
        "sitemap": one_of(&["include", "skip", "only"]),
        "includeSubdomains": flag(),
        "filterByPath": flag(),
        "ignoreQueryParameters": flag(),
        "search": text(),
        "timeout": count(1),
    });
    request(members, &["url"])
}

pub(super) fn crawl_request() -> Value {
    let members = json!({
        "url": url(),
        "limit": count(1),
        "crawlEntireDomain": flag(),
        "allowSubdomains": flag(),
        "includePaths": list(text()),
        "excludePaths": list(text()),
        "regexOnFullURL": flag(),
        "maxDiscoveryDepth": count(0),
        "sitemap": one_of(&["include", "skip", "only"]),
        "ignoreQueryParameters": flag(),
        "allowExternalLinks": flag(),
        "delay": {"type": "number", "minimum": 0},
        "maxConcurrency": count(1),
        "ignoreRobotsTxt": flag(),
        "scrapeOptions": request(page_options(), &[]),
        "webhook": webhook(),
    });
    request(members, &["url"])
}

pub(super) fn batch_request() -> Value {
    let members = json!({"urls": list(url()), "ignoreInvalidURLs": flag(), "maxConcurrency": count(1), "webhook": webhook()});
    request(and(page_options(), members), &["urls"])
}

fn options(names: impl IntoIterator<Item = String>) -> Value {
    let members: Map<String, Value> = names.into_iter().map(|name| (name, json!({}))).collect();
    json!({"type": "object", "description": "Named after the flags of `dolomedes crawl`", "properties": members, "additionalProperties": false})
}

pub(super) fn job_request() -> Value {
    request(
        json!({"seeds": list(url()), "options": options(dolomedes_options::file::job_keys()), "webhook": webhook()}),
        &[],
    )
}

pub(super) fn update_request() -> Value {
    let members = json!({
        "options": options(updatable().map(|(name, _)| name)),
        "add_seeds": list(url()),
        "remove_seeds": list(url()),
        "remove_excludes": list(text()),
        "replaces": text(),
    });
    request(members, &["options"])
}
