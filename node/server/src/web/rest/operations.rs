//! The table of the API's operations. The router and the OpenAPI document are both made from it.

use std::sync::Arc;

use axum::routing::{MethodRouter, delete, get, patch, post, put};
use serde_json::{Map, Value, json};

use super::{crawls, jobs, map, progress, results, rules, schemas, scrape, team};
use crate::web::routes::App;

pub(super) struct Operation {
    method: &'static str,
    pub path: String,
    pub handler: MethodRouter<Arc<App>>,
    summary: &'static str,
    /// The schema of the body, or for `get` an object whose properties are the query parameters.
    input: Option<Value>,
    /// The schemas of a successful reply, by media type.
    output: Value,
}

macro_rules! operation {
    ($method:ident $path:expr => $handler:path, $summary:literal, $input:expr, $output:expr) => {
        Operation {
            method: stringify!($method),
            path: $path.into(),
            handler: $method($handler),
            summary: $summary,
            input: $input,
            output: $output,
        }
    };
}

pub(super) fn all() -> Vec<Operation> {
    use schemas::*;
    let of = |name: &str| json!({"application/json": {"schema": named(name)}});
    let with = |members: Value| json!({"application/json": {"schema": reply(members)}});
    let lines = || json!({"application/x-ndjson": {}});
    let files = json!({"application/x-ndjson": {}, "text/csv": {}, "application/vnd.apache.parquet": {}});
    let mut all = vec![
        operation!(post "/v1/rules/draft" => rules::draft, "Draft rules for a page", Some(draft_request()), with(json!({"text": text()}))),
        operation!(post "/v1/jobs/{name}/refresh" => jobs::refresh, "Start a new round", Some(request(json!({}), &[])), with(json!({"started": flag()}))),
        operation!(get "/v1/jobs/{name}/rounds" => jobs::rounds, "Count the items of the last rounds", None, with(json!({"rounds": list(json!({"type": "object"}))}))),
        operation!(get "/v1/jobs" => jobs::list, "List jobs", None, with(json!({"jobs": list(named("Job"))}))),
        operation!(get "/v1/jobs/{name}" => jobs::show, "Show a job", None, of("Job")),
        operation!(put "/v1/jobs/{name}" => jobs::submit, "Submit a job", Some(job_request()), of("Job")),
        operation!(patch "/v1/jobs/{name}" => jobs::update, "Change a job's options", Some(update_request()), of("Job")),
        operation!(delete "/v1/jobs/{name}" => jobs::delete, "Delete a job and its results", None, with(json!({"deleted": flag()}))),
        operation!(put "/v1/jobs/{name}/state" => jobs::set_state, "Pause, resume or cancel a job", Some(request(json!({"state": one_of(&["running", "paused", "cancelled"])}), &["state"])), of("Job")),
        operation!(get "/v1/jobs/{name}/rules" => rules::show, "Show the current rules", None, with(json!({"version": text(), "text": text(), "names": list(text())}))),
        operation!(put "/v1/jobs/{name}/rules" => rules::publish, "Publish rules", Some(request(json!({"text": text(), "replaces": text()}), &["text"])), with(json!({"version": text(), "changed": flag()}))),
        operation!(get "/v1/jobs/{name}/why" => jobs::why, "Explain why a URL was fetched or not", Some(request(json!({"url": text()}), &["url"])), with(json!({}))),
        operation!(get "/v1/jobs/{name}/pages" => results::pages, "Stream the records", Some(stream_query()), lines()),
        operation!(get "/v1/jobs/{name}/items" => results::items, "Stream the items", Some(stream_query()), lines()),
        operation!(get "/v1/jobs/{name}/download" => results::download, "Download records or items", Some(download_query()), files.clone()),
        operation!(get "/v1/jobs/{name}/current" => results::current::download, "Download the current items", Some(current_query()), files),
    ];
    for (version, link) in [("/v2", reply(json!({"url": text()}))), ("/v1", text())] {
        let at = |path: &str| format!("{version}{path}");
        all.extend([
            operation!(post at("/scrape") => scrape::scrape, "Fetch one page", Some(scrape_request()), with(json!({"data": named("Document")}))),
            operation!(post at("/map") => map::map, "List a site's URLs", Some(map_request()), with(json!({"links": list(link)}))),
            operation!(post at("/crawl") => crawls::crawl, "Start a crawl", Some(crawl_request()), of("Started")),
            operation!(post at("/batch/scrape") => crawls::batch, "Start fetching a list of pages", Some(batch_request()), of("Started")),
            operation!(get at("/crawl/active") => crawls::active, "List running crawls", None, with(json!({"crawls": list(reply(json!({"id": text(), "url": text()})))}))),
            operation!(get at("/team/credit-usage") => team::usage, "Test a key", None, with(json!({}))),
            operation!(get at("/team/token-usage") => team::usage, "Test a key", None, with(json!({}))),
            operation!(get at("/team/queue-status") => team::queue, "Count the URLs of running jobs", None, with(json!({}))),
            operation!(get at("/concurrency-check") => team::concurrency, "Count the requests in progress", None, with(json!({}))),
        ]);
        for path in [at("/crawl/{id}"), at("/batch/scrape/{id}")] {
            all.extend([
                operation!(get path.clone() => progress::status, "Read its status and pages", Some(request(json!({"cursor": text()}), &[])), of("Progress")),
                operation!(delete path.clone() => crawls::cancel, "Cancel it", None, with(json!({"status": one_of(&["cancelled"])}))),
                operation!(get format!("{path}/errors") => crawls::errors, "List its URLs without a page", None, of("Failures")),
            ]);
        }
    }
    all
}

/// The OpenAPI 3.1 document.
pub(super) fn document() -> Value {
    let mut paths = json!({});
    for Operation { method, path, summary, input, output, .. } in all() {
        let in_path = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        let mut parameters: Vec<Value> = in_path
            .map(|name| json!({"name": name, "in": "path", "required": true, "schema": schemas::job_name()}))
            .collect();
        let error = json!({"description": "An error", "content": {"application/json": {"schema": schemas::named("Error")}}});
        let mut operation = json!({"summary": summary, "responses": {"2XX": {"description": "Success", "content": output}, "4XX": error, "503": error}});
        match input {
            Some(query) if method == "get" => {
                let is_required = |name: &str| {
                    query["required"].as_array().is_some_and(|all| all.iter().any(|it| it == name))
                };
                let describe = |(name, schema): (&String, _)| json!({"name": name, "in": "query", "required": is_required(name), "schema": schema});
                parameters
                    .extend(query["properties"].as_object().into_iter().flat_map(Map::iter).map(describe));
            }
            Some(body) => {
                operation["requestBody"] =
                    json!({"required": true, "content": {"application/json": {"schema": body}}})
            }
            None => {}
        }
        operation["parameters"] = parameters.into();
        paths[path][method] = operation;
    }
    json!({
        "openapi": "3.1.0",
        "info": {"title": "Dolomedes", "version": env!("CARGO_PKG_VERSION")},
        "paths": paths,
        "security": [{"token": []}, {}],
        "components": {"schemas": schemas::components(), "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}}},
    })
}
