//! The JSON Schemas of the API's requests and replies. docs/api.md says what the values mean.

use serde_json::{Map, Value, json};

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

pub(super) fn named(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

pub(super) fn job_name() -> Value {
    json!({"type": "string", "pattern": "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$"})
}

pub(super) fn request(properties: Value, required: &[&str]) -> Value {
    json!({"type": "object", "properties": properties, "required": required})
}

/// An object that always has these members.
pub(super) fn reply(properties: Value) -> Value {
    let required: Vec<&String> = properties.as_object().into_iter().flat_map(Map::keys).collect();
    json!({"type": "object", "required": required, "properties": properties})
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
    let format = one_of(&["markdown", "html", "rawHtml", "links", "screenshot"]);
    json!({
        "formats": list(json!({"anyOf": [format, reply(json!({"type": format}))]})),
        "onlyMainContent": flag(),
        "includeTags": list(text()),
        "excludeTags": list(text()),
        "headers": {"type": "object", "additionalProperties": text()},
        "timeout": count(1),
        "waitFor": count(0),
        "actions": list(request(json!({"type": one_of(&["wait", "click", "scroll"]), "selector": text(), "milliseconds": count(0), "all": flag()}), &["type"])),
        "render": one_of(&["never", "auto", "always"]),
        "rules": {"type": ["string", "object"]},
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

pub(super) fn map_request() -> Value {
    let members = json!({
        "url": url(),
        "limit": count(1),
        "sitemap": one_of(&["include", "skip", "only"]),
        "includeSubdomains": flag(),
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
    request(
        json!({"options": options(crate::jobs::UPDATABLE.map(|(name, _)| name.to_owned()))}),
        &["options"],
    )
}

fn filter() -> Value {
    json!({"q": text(), "error": text(), "rule": text()})
}

pub(super) fn stream_query() -> Value {
    request(and(filter(), json!({"cursor": text(), "follow": flag(), "limit": count(1)})), &[])
}

pub(super) fn current_query() -> Value {
    request(and(filter(), json!({"format": one_of(&["jsonl", "csv", "parquet"])})), &[])
}

pub(super) fn download_query() -> Value {
    request(
        and(
            filter(),
            json!({"kind": one_of(&["pages", "items"]), "format": one_of(&["jsonl", "csv", "parquet"])}),
        ),
        &[],
    )
}

pub(super) fn components() -> Value {
    let metadata = reply(json!({"url": text(), "sourceURL": text(), "statusCode": count(100)}));
    let document = json!({"markdown": text(), "html": text(), "rawHtml": text(), "links": list(text()), "screenshot": text(), "metadata": metadata, "warning": text()});
    let progress = json!({
        "status": one_of(&["scraping", "completed", "failed", "cancelled"]),
        "completed": count(0),
        "total": count(0),
        "data": list(named("Document")),
        "next": text(),
        "error": text(),
        "createdAt": text(),
        "expiresAt": text(),
        "warning": text(),
        "complete": {"type": ["boolean", "null"]},
        "shortfalls": list(named("Shortfall")),
    });
    let failure = reply(json!({"id": text(), "timestamp": text(), "url": text(), "error": text()}));
    json!({
        "Error": reply(json!({"success": {"const": false}, "error": text()})),
        "Document": request(document, &["metadata"]),
        "Started": reply(json!({"id": job_name(), "url": text()})),
        "Progress": request(progress, &["status", "completed", "total", "data"]),
        "Shortfall": reply(json!({"kind": text(), "count": count(1), "url": text(), "cause": text(), "remedy": text(), "retryable": flag()})),
        "Failures": reply(json!({"errors": list(failure), "robotsBlocked": list(text())})),
        "Job": reply(json!({
            "name": job_name(),
            "state": one_of(&["running", "paused", "finished", "cancelled", "failed"]),
            "budget_reached": flag(),
            "counts": {"type": "object", "additionalProperties": count(0)},
            "seeds": list(text()),
            "options": {"type": ["object", "null"]},
        })),
    })
}
