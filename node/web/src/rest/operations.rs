//! The table of the API's operations. The router and the OpenAPI document are both made from it.

use std::sync::Arc;

use axum::routing::{MethodRouter, delete, get, patch, post, put};
use schemars::{
    JsonSchema, Schema, SchemaGenerator, generate::SchemaSettings, transform::RecursiveTransform,
};
use serde_json::{Map, Value, json};

use super::{
    crawls, differences, error::ErrorReply, jobs, map, progress, repair, results, rules, schemas, scrape,
    team, why,
};
use crate::routes::App;

pub(super) struct Operation {
    method: &'static str,
    pub path: String,
    pub handler: MethodRouter<Arc<App>>,
    summary: &'static str,
    /// The schema of the body, or for `get` and `delete` an object whose properties are the query parameters.
    input: Option<Value>,
    /// Gives the schemas of a successful reply, by media type.
    output: fn(&mut SchemaGenerator) -> Value,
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

fn reply<T: JsonSchema>(generator: &mut SchemaGenerator) -> Value {
    json!({"application/json": {"schema": generator.subschema_for::<T>()}})
}

fn query<T: JsonSchema>() -> Option<Value> {
    let settings = settings().with(|settings| settings.inline_subschemas = true);
    Some(settings.into_generator().into_root_schema_for::<T>().into())
}

fn settings() -> SchemaSettings {
    let settings = SchemaSettings::draft2020_12().with_transform(RecursiveTransform(simplify));
    settings.with(|settings| settings.definitions_path = "/components/schemas".into())
}

/// Drops what only Rust's types imply: the widths of numbers, and null for a member that is left out instead.
fn simplify(schema: &mut Schema) {
    schema.remove("format");
    let required = schema.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
    for (name, member) in schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
        if member["type"][1] == "null" && !required.contains(&name.as_str().into()) {
            member["type"] = member["type"][0].take();
        }
    }
}

pub(super) fn all() -> Vec<Operation> {
    use schemas::*;
    let lines: fn(&mut _) -> _ = |_| json!({"application/x-ndjson": {}});
    let files: fn(&mut _) -> _ =
        |_| json!({"application/x-ndjson": {}, "text/csv": {}, "application/vnd.apache.parquet": {}});
    let tables: fn(&mut _) -> _ = |_| json!({"application/x-ndjson": {}, "text/csv": {}, "application/vnd.apache.parquet": {}, results::current::XLSX_TYPE: {}});
    let mut all = vec![
        operation!(post "/v1/map" => map::map::<String>, "List a site's URLs", Some(map_request()), reply::<map::Mapped<String>>),
        operation!(post "/v2/map" => map::map::<map::Link>, "List a site's URLs", Some(map_request()), reply::<map::Mapped<map::Link>>),
        operation!(post "/v1/rules/draft" => rules::draft, "Draft rules for a page", Some(draft_request()), reply::<rules::Drafted>),
        operation!(post "/v1/jobs/{name}/refresh" => jobs::refresh, "Start a new round", Some(request(json!({}), &[])), reply::<jobs::Refreshed>),
        operation!(get "/v1/jobs/{name}/rounds" => jobs::rounds, "Count the items of the last rounds", None, reply::<jobs::Rounds>),
        operation!(get "/v1/jobs/{name}/sites" => super::sites::list, "List the sites with their states", None, reply::<super::sites::Sites>),
        operation!(post "/v1/jobs/{name}/sites/accept" => super::sites::accept, "Accept the held rounds of sites", Some(accept_request()), reply::<super::sites::Accepted>),
        operation!(get "/v1/jobs/{name}/sites/held" => differences::held, "Compare the held round of a site with its rows", query::<differences::OfSite>(), reply::<differences::Differences>),
        operation!(get "/v1/jobs/{name}/pages/changes" => differences::pages, "List the pages that the last round has changed", None, reply::<differences::Differences>),
        operation!(post "/v1/jobs/{name}/rules/repair" => repair::repair, "Repair the rules after a redesign", Some(repair_request()), reply::<repair::Repaired>),
        operation!(get "/v1/jobs" => jobs::list, "List jobs", None, reply::<jobs::JobList>),
        operation!(get "/v1/jobs/{name}" => jobs::show, "Show a job", None, reply::<jobs::JobDetail>),
        operation!(put "/v1/jobs/{name}" => jobs::submit, "Submit a job", Some(job_request()), reply::<jobs::Job>),
        operation!(patch "/v1/jobs/{name}" => jobs::update, "Change a job's options", Some(update_request()), reply::<jobs::Job>),
        operation!(delete "/v1/jobs/{name}" => jobs::delete, "Delete a job and its results", query::<jobs::Deletion>(), reply::<jobs::Deleted>),
        operation!(put "/v1/jobs/{name}/state" => jobs::set_state, "Pause, resume or cancel a job", Some(request(json!({"state": one_of(&["running", "paused", "cancelled"])}), &["state"])), reply::<jobs::Job>),
        operation!(get "/v1/jobs/{name}/rules" => rules::show, "Show the current rules", None, reply::<rules::Rules>),
        operation!(put "/v1/jobs/{name}/rules" => rules::publish, "Publish rules", Some(request(json!({"text": text(), "replaces": text()}), &["text"])), reply::<rules::Published>),
        operation!(get "/v1/jobs/{name}/why" => why::why, "Explain why a URL was fetched or not", query::<why::Why>(), reply::<Map<String, Value>>),
        operation!(get "/v1/jobs/{name}/pages" => results::pages, "Stream the records", query::<results::Streaming>(), lines),
        operation!(get "/v1/jobs/{name}/items" => results::items, "Stream the items", query::<results::Streaming>(), lines),
        operation!(get "/v1/jobs/{name}/changes" => super::changes::stream, "Stream the changes of the items", query::<super::changes::Wanted>(), lines),
        operation!(get "/v1/jobs/{name}/download" => results::download, "Download records or items", query::<results::Download>(), files),
        operation!(get "/v1/jobs/{name}/current" => results::current::download, "Download the current items or pages", query::<results::current::Wanted>(), tables),
    ];
    for version in ["/v2", "/v1"] {
        let at = |path: &str| format!("{version}{path}");
        all.extend([
            operation!(post at("/scrape") => scrape::scrape, "Fetch one page", Some(scrape_request()), reply::<scrape::Scraped>),
            operation!(post at("/crawl") => crawls::crawl, "Start a crawl", Some(crawl_request()), reply::<crawls::Started>),
            operation!(post at("/batch/scrape") => crawls::batch, "Start fetching a list of pages", Some(batch_request()), reply::<crawls::Started>),
            operation!(get at("/crawl/active") => crawls::active, "List running crawls", None, reply::<crawls::ActiveCrawls>),
            operation!(get at("/team/credit-usage") => team::usage, "Test a key", None, reply::<team::Usage>),
            operation!(get at("/team/token-usage") => team::usage, "Test a key", None, reply::<team::Usage>),
            operation!(get at("/team/queue-status") => team::queue, "Count the URLs of running jobs", None, reply::<team::QueueStatus>),
            operation!(get at("/concurrency-check") => team::concurrency, "Count the requests in progress", None, reply::<team::Concurrency>),
        ]);
        for path in [at("/crawl/{id}"), at("/batch/scrape/{id}")] {
            all.extend([
                operation!(get path.clone() => progress::status, "Read its status and pages", query::<progress::Paging>(), reply::<progress::Progress>),
                operation!(delete path.clone() => crawls::cancel, "Cancel it", None, reply::<crawls::Cancelled>),
                operation!(get format!("{path}/errors") => crawls::errors, "List its URLs without a page", None, reply::<crawls::Failures>),
            ]);
        }
    }
    all
}

/// The OpenAPI 3.1 document.
pub(super) fn document() -> Value {
    let mut generator = settings().for_serialize().into_generator();
    let error = json!({"description": "An error", "content": reply::<ErrorReply>(&mut generator)});
    let mut paths = json!({});
    for Operation { method, path, summary, input, output, .. } in all() {
        let in_path = path.split('/').filter_map(|part| part.strip_circumfix('{', '}'));
        let mut parameters: Vec<Value> = in_path
            .map(|name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string", "pattern": schemas::JOB_NAME}}))
            .collect();
        let output = output(&mut generator);
        let mut operation = json!({"summary": summary, "responses": {"2XX": {"description": "Success", "content": output}, "4XX": error, "503": error}});
        match input {
            Some(query) if matches!(method, "get" | "delete") => {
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
        "components": {"schemas": generator.take_definitions(true), "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}}},
    })
}
