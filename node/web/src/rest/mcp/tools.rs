//! The tools, over the API's handlers. Pages can steer a model, so no argument widens the network, names a sink or ignores robots.txt.

use std::{collections::BTreeMap, time::Duration};

use axum::Json;
use dolomedes_netproto::wire::v1::{self, JobState, explain_client::ExplainClient};
use dolomedes_server::jobs::Spec;
use rmcp::model::{Tool, ToolAnnotations};
use schemars::JsonSchema;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    brief::{brief, fit, page_of_list, page_of_text, shorten},
    results::{Changed, Results, Search, changes, results, search},
    trial::{self, Try},
};
use crate::rest::{
    Call, RETRY_DELAY, ask, crawls,
    error::{Body, Error, Name},
    jobs, map, rules, scrape,
};

const MAX_WAIT_SECONDS: u64 = 50;
const DEFAULT_MAX_PAGES: u64 = 1_000;
const MANUAL: &str =
    concat!(include_str!("../../../../../docs/rules.md"), include_str!("../../../../../docs/cookbook.md"),);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Scrape {
    url: String,
    /// `markdown` (the default), `html` for writing selectors, `rawHtml` with scripts, or `links`.
    format: Option<String>,
    /// Keep the navigation, sidebars and footers.
    #[serde(default)]
    whole_page: bool,
    /// Keep only what this CSS selector matches.
    selector: Option<String>,
    /// Give the page's `product`, `article`, `recipe`, `job` or `event` as an object, in place of its content. `auto` takes any of them.
    extract: Option<String>,
    /// The `next_offset` of the last result.
    #[serde(default)]
    offset: usize,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Map {
    url: String,
    /// Words that must all occur in a URL.
    search: Option<String>,
    /// The `next_offset` of the last result.
    #[serde(default)]
    offset: usize,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Draft {
    url: String,
    /// Field names with their values on this page, such as {"name": "Oak desk", "price": "19.99"}. On a list, take them from one entry.
    #[serde(default)]
    examples: BTreeMap<String, Value>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Paged {
    /// The `next_offset` of the last result.
    #[serde(default)]
    offset: usize,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Start {
    /// Where to start.
    urls: Vec<String>,
    /// Letters, digits, dots, dashes and underscores. The default is random.
    name: Option<String>,
    /// A rule file in YAML. Without one, the job keeps each page's main content as Markdown.
    rules: Option<String>,
    /// In place of `rules`: one item for each `product`, `article`, `recipe`, `job` or `event`, or with `auto` for any of them.
    extract: Option<String>,
    /// The default is 1000.
    max_pages: Option<u64>,
    /// Links from a start URL; 0 fetches only those URLs.
    max_depth: Option<u32>,
    /// `host` (the default), `domain`, or `prefix` for the directories of the URLs.
    scope: Option<String>,
    /// Regular expressions of URLs to leave out.
    #[serde(default)]
    exclude: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Status {
    job: String,
    /// Wait this long, up to 50, for the job to end.
    #[serde(default)]
    wait_seconds: u64,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Cancel {
    job: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Why {
    job: String,
    url: String,
}

fn tool<T: JsonSchema + 'static>(name: &'static str, only_reads: bool, description: &'static str) -> Tool {
    let annotations = ToolAnnotations::new().read_only(only_reads).destructive(name == "cancel_job");
    Tool::new(name, description, serde_json::Map::new())
        .with_input_schema::<T>()
        .with_annotations(annotations)
}

pub(super) fn all() -> Vec<Tool> {
    vec![
        tool::<Scrape>("scrape", true, "Fetches one page, PDF or Office file, and gives its content."),
        tool::<Map>("map", true, "Lists the URLs that a page links to and that its site's sitemaps name."),
        tool::<Draft>(
            "draft_rules",
            true,
            "Drafts a rule file, which extracts items from pages like this one without a model.",
        ),
        tool::<Try>(
            "try_rules",
            true,
            "Gives the items that a rule file extracts from one page, and the requests that it makes. Pass such a request to try its detail page.",
        ),
        tool::<Paged>(
            "rules_manual",
            true,
            "Explains rule files: selectors, types, links, pagination and examples.",
        ),
        tool::<Start>(
            "start_job",
            false,
            "Starts a crawl, which goes on in the background and survives restarts.",
        ),
        tool::<Status>(
            "job_status",
            true,
            "Gives a job's state, its counts, and whether its result is complete.",
        ),
        tool::<Results>(
            "job_results",
            true,
            "Gives a job's items, or its pages if it has no rules. Later rounds add only what is new or changed.",
        ),
        tool::<Search>(
            "search_results",
            true,
            "Finds words in a job's items or pages. An item that has changed is found once for each version, with its time.",
        ),
        tool::<Changed>(
            "job_changes",
            true,
            "Gives a job's new, changed and gone items in order, with their old and new values.",
        ),
        tool::<Paged>("list_jobs", true, "Lists the jobs, with their states and counts."),
        tool::<Why>("why", true, "Explains why a job has fetched a URL, or has not."),
        tool::<Cancel>("cancel_job", false, "Stops a job for good, and keeps its results."),
    ]
}

fn parse<T: DeserializeOwned>(mut arguments: Value) -> Result<T, Error> {
    // Some models fill in every optional argument.
    if let Some(members) = arguments.as_object_mut() {
        members.retain(|_, value| !value.is_null() && value != "");
    }
    serde_json::from_value(arguments).map_err(Error::bad)
}

fn body(members: Value) -> Body {
    Body(if let Value::Object(members) = members { members } else { serde_json::Map::new() })
}

pub(super) async fn run(call: Call, name: &str, arguments: Value) -> Result<Value, Error> {
    match name {
        "scrape" => read_page(call, parse(arguments)?).await,
        "map" => {
            let Map { url, search, offset } = parse(arguments)?;
            let request =
                json!({"url": url, "search": search, "limit": 100_000, "ignoreQueryParameters": false});
            let Json(reply) = map::map(call, body(request)).await?;
            let mut result = page_of_list("urls", reply.links, offset);
            result["warning"] = reply.warning.into();
            Ok(result)
        }
        "draft_rules" => {
            let Draft { url, examples } = parse(arguments)?;
            let Json(draft) = rules::draft(call, body(json!({"url": url, "examples": examples}))).await?;
            Ok(json!({"rules": draft.text, "tried": draft.tried, "warning": draft.warning}))
        }
        "try_rules" => trial::run(call, parse(arguments)?).await,
        "rules_manual" => Ok(page_of_text(MANUAL, parse::<Paged>(arguments)?.offset)),
        "start_job" => start(call, parse(arguments)?).await,
        "job_status" => status(call, parse(arguments)?).await,
        "job_results" => results(call, parse(arguments)?, &[]).await,
        "search_results" => search(call, parse(arguments)?).await,
        "job_changes" => changes(call, parse(arguments)?).await,
        "list_jobs" => {
            let Paged { offset } = parse(arguments)?;
            let reply = json!(jobs::list(call).await?.0);
            let jobs = reply["jobs"].as_array().into_iter().flatten();
            Ok(page_of_list(
                "jobs",
                jobs.map(|job| brief(job, &["name", "state", "counts"])).collect(),
                offset,
            ))
        }
        "why" => {
            let Why { job, url } = parse(arguments)?;
            let reply = ask!(call, ExplainClient.why(v1::WhyRequest { name: job, url }));
            serde_json::from_str(&reply.await?.answer).map_err(Error::bad)
        }
        _ => {
            let Cancel { job } = parse(arguments)?;
            Ok(json!(crawls::cancel(call, Name(job)).await?.0))
        }
    }
}

async fn fetch(call: Call, request: Value) -> Result<Value, Error> {
    let Json(reply) = scrape::scrape(call, body(request)).await?;
    Ok(json!(reply)["data"].take())
}

fn with_status(mut result: Value, page: &mut Value) -> Value {
    for (key, own) in [("url", "url"), ("status", "statusCode"), ("title", "title")] {
        result[key] = page["metadata"][own].take();
    }
    result["warning"] = page["warning"]
        .as_str()
        .map(|text| text.replace("`includeTags` select", "`selector` selects"))
        .into();
    shorten(&mut result["title"], 500);
    result
}

async fn read_page(
    call: Call,
    Scrape { url, format, whole_page, selector, extract, offset }: Scrape,
) -> Result<Value, Error> {
    if let Some(kind) = extract {
        if format.is_some() || selector.is_some() || whole_page {
            return Err(Error::bad(
                "`extract` gives an item; leave out `format`, `selector` and `whole_page`",
            ));
        }
        return read_item(call, url, kind).await;
    }
    let format = format.unwrap_or_else(|| "markdown".to_owned());
    if !["markdown", "html", "rawHtml", "links"].contains(&format.as_str()) {
        return Err(Error::bad("`format` must be markdown, html, rawHtml or links"));
    }
    if selector.is_some() && !["markdown", "html"].contains(&format.as_str()) {
        return Err(Error::bad("`selector` needs the format markdown or html, which also have the links"));
    }
    let tags = Vec::from_iter(selector);
    let request =
        json!({"url": url, "formats": [format], "onlyMainContent": !whole_page, "includeTags": tags});
    let mut page = fetch(call, request).await?;
    let result = match page[&format].take() {
        Value::Array(links) => page_of_list("links", links, offset),
        text => page_of_text(text.as_str().unwrap_or_default(), offset),
    };
    Ok(with_status(result, &mut page))
}

async fn read_item(call: Call, url: String, kind: String) -> Result<Value, Error> {
    let mut page = fetch(call, json!({"url": url, "formats": ["links"], "extract": kind})).await?;
    let mut item = page.pointer_mut("/metadata/items/0/data").map_or_default(Value::take);
    let lacks_item = item.is_null();
    fit(&mut item);
    let mut result = with_status(json!({"item": item}), &mut page);
    if lacks_item && result["warning"].is_null() {
        result["warning"] = "the page is no such thing; for a list, use `draft_rules`".into();
    }
    Ok(result)
}

async fn start(call: Call, start: Start) -> Result<Value, Error> {
    let name = match start.name {
        Some(name) => name,
        None => crawls::new_id(call.version, &http::HeaderMap::new(), &serde_json::Map::new())?,
    };
    if start.scope.as_ref().is_some_and(|scope| !["host", "domain", "prefix"].contains(&scope.as_str())) {
        return Err(Error::bad("`scope` must be host, domain or prefix"));
    }
    let max_pages = start.max_pages.unwrap_or(DEFAULT_MAX_PAGES);
    let mut options = json!({"max-pages": max_pages, "max-depth": start.max_depth, "scope": start.scope, "exclude": start.exclude});
    if start.rules.is_none() && start.extract.is_none() {
        (options["content"], options["main-content"]) = ("markdown".into(), true.into());
    }
    (options["rules-text"], options["extract"]) = (start.rules.into(), start.extract.into());
    options.as_object_mut().into_iter().for_each(|options| options.retain(|_, value| !value.is_null()));
    let options = scrape::compute(move || Spec::options(&options.to_string())).await?.map_err(Error::bad)?;
    let is_new = call.submit(&name, start.urls, options).await?;
    Ok(json!({"job": name, "is_new": is_new, "max_pages": max_pages}))
}

async fn status(call: Call, Status { job, wait_seconds }: Status) -> Result<Value, Error> {
    let deadline = Instant::now() + Duration::from_secs(wait_seconds.min(MAX_WAIT_SECONDS));
    while Instant::now() < deadline && call.job(&job).await?.state() == JobState::Running {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let mut shown = json!(jobs::show(call, Name(job)).await?.0);
    if shown["state"] == "finished" && shown["counts"]["pages"] == 0 {
        shown["error"] = "the job has got no page; `why` explains a start URL".into();
        shown["complete"] = false.into();
    }
    let kept = [
        "name",
        "state",
        "counts",
        "budget_reached",
        "complete",
        "shortfalls",
        "not_followed",
        "not_offered",
        "waiting",
        "error",
    ];
    Ok(kept.into_iter().map(|key| (key.to_owned(), shown[key].take())).collect())
}
