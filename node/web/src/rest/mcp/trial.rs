//! The tool that tries rules on one page.

use std::collections::HashSet;

use dolomedes_crawl::crawl::Scrape;
use dolomedes_rules::Request;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::brief::{brief, brief_item, fit, page_of_list};
use crate::rest::{Call, document::warning, error::Error, options::Options, scrape::deadline};

const MAX_REQUESTS: usize = 10;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Try {
    url: String,
    /// A rule file in YAML.
    rules: String,
    /// For a detail page: the `rule` that the listing's request names.
    rule: Option<String>,
    /// The values that this request carries.
    #[serde(default)]
    carried: serde_json::Map<String, Value>,
    /// The `next_offset` of the last result.
    #[serde(default)]
    offset: usize,
}

pub(super) async fn run(call: Call, Try { url, rules, rule, carried, offset }: Try) -> Result<Value, Error> {
    call.require_write().await?;
    let mut options =
        Options([("url".to_owned(), url.into()), ("rules".to_owned(), rules.into())].into_iter().collect());
    let url = options.url()?;
    let version = call.page_options(options).await?.rules.ok_or_else(|| Error::bad("`rules` is empty"))?;
    if let Some(name) = &rule
        && version.rules.names().all(|known| known != name)
    {
        return Err(Error::bad(format!("the file has no rule `{name}`")));
    }
    let carried = if carried.is_empty() { String::new() } else { json!(carried).to_string() };
    let request = Request { rules: Vec::from_iter(rule.clone()), carried, ..Request::default() };
    let mut page = call
        .fetch(Scrape { request, rules: Some(version.clone()), ..Scrape::new(url, deadline(None)?) })
        .await?;

    let mut items = Vec::new();
    let mut requests = Vec::new();
    if page.status.is_success() {
        let output = page.items(&version, &mut HashSet::new()).await;
        items.extend(
            serde_json::Deserializer::from_slice(&output.lines)
                .into_iter()
                .flatten()
                .map(|line| brief_item(&line)),
        );
        for planned in &output.found.requests {
            let Request { rules, carried, method, .. } = &planned.request;
            let shown = json!({"url": planned.url.as_str(), "method": method, "rule": rules.first(), "carried": carried.parse::<Value>().ok()});
            requests.push(brief(&shown, &["url", "method", "rule", "carried"]));
        }
        requests.extend(output.found.extraction.follow.iter().map(|link| json!({"url": link.url.as_str()})));
    }
    let named = Vec::from_iter(version.rules.names().filter(|name| version.rules.is_named(name)));
    if rule.is_none() && items.is_empty() && requests.is_empty() && !named.is_empty() {
        page.diagnostics.note(format!("if this is a detail page, pass its `rule`: {}", named.join(" or ")));
    }

    let mut result = page_of_list("items", items, offset);
    result["total_requests"] = requests.len().into();
    if requests.len() > MAX_REQUESTS {
        // The request for the next page is usually the last.
        requests.drain(MAX_REQUESTS - 1..requests.len() - 1);
    }
    result["requests"] = requests.into();
    fit(&mut result["requests"]);
    result["url"] = page.input.url.as_str().into();
    result["status"] = page.status.as_u16().into();
    let (title, page) = crate::rest::scrape::compute(move || (page.outline(false).title, page)).await?;
    result["title"] = title.into();
    result["warning"] = warning(page.diagnostics.texts()).into();
    Ok(result)
}
