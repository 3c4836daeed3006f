//! The tools that read and search a job's results.

use dolomedes_netproto::wire::v1;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::brief::{PAGE_BYTES, brief_item, brief_page, fit};
use crate::rest::{
    Call,
    changes::{Changes, Wanted},
    error::Error,
};

/// The batches of results that one search reads without a match.
const MAX_BATCHES: usize = 200;
/// The bytes of a page's content on each side of a match.
const EXCERPT_BYTES: usize = 300;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Search {
    job: String,
    /// Words that must all occur in an item, or in a page's URL, title or content. Case is ignored.
    query: String,
    /// Search the pages also if the job has rules.
    #[serde(default)]
    pages: bool,
    /// The `cursor` of the last result.
    #[serde(default)]
    cursor: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Results {
    job: String,
    /// Give the pages also if the job has rules.
    #[serde(default)]
    pages: bool,
    /// The `cursor` of the last result.
    #[serde(default)]
    cursor: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Changed {
    job: String,
    /// The `cursor` of the last result. It also gives what later rounds change.
    #[serde(default)]
    cursor: String,
    /// From this time on, such as 2027-01-05 or 7d. The default is the last round.
    since: Option<String>,
    /// The whole history of the item with this id, or of the items of the page at this URL.
    #[serde(default)]
    item: String,
    /// Only the items of this host.
    #[serde(default)]
    site: String,
    /// Leave out the changed items in which this field has stayed the same.
    #[serde(default)]
    field: String,
}

pub(super) async fn changes(
    call: Call,
    Changed { job, mut cursor, since, item, site, field }: Changed,
) -> Result<Value, Error> {
    let last_round = cursor.is_empty() && since.is_none() && item.is_empty();
    let wanted = Wanted { cursor: cursor.clone(), last_round, since, item, site, field, ..Wanted::default() };
    let mut changes = Changes::new(call, job, wanted)?;
    let mut rows = Vec::new();
    let mut bytes = 0;
    while let Some(line) = changes.next().await? {
        let mut row: Value = serde_json::from_slice(&line.json).map_err(Error::bad)?;
        let is_shown = |key: &str| !["diff", "site", "fetched_at", "previous_fetched_at"].contains(&key);
        row.as_object_mut().into_iter().for_each(|members| members.retain(|key, _| is_shown(key)));
        fit(&mut row);
        bytes += row.to_string().len();
        if bytes > PAGE_BYTES && !rows.is_empty() {
            return Ok(json!({"changes": rows, "cursor": cursor, "has_more": true}));
        }
        rows.push(row);
        cursor = line.cursor;
    }
    Ok(json!({"changes": rows, "cursor": changes.cursor(), "has_more": false}))
}

/// Gives only the lines that have all `words`.
pub(super) async fn results(
    call: Call,
    Results { job: name, pages, mut cursor }: Results,
    words: &[String],
) -> Result<Value, Error> {
    let job = call.job(&name).await?;
    let has_rules =
        serde_json::from_str::<Value>(&job.options).is_ok_and(|options| options["rules-text"].is_string());
    let (kind, key) =
        if has_rules && !pages { (v1::ResultKind::Items, "items") } else { (v1::ResultKind::Pages, "pages") };
    let reply = call.results(&name, kind, &cursor).await?;
    let mut rows = Vec::new();
    let mut bytes = 0;
    let mut has_more = reply.has_more;
    for line in &reply.lines {
        let record: Value = serde_json::from_slice(&line.json).map_err(Error::bad)?;
        let has = |word: &String| {
            ["url", "title", "content", "data"].iter().any(|key| contains(&record[key], word))
        };
        if record["change"] == "unchanged" || !words.iter().all(has) {
            cursor.clone_from(&line.cursor);
            continue;
        }
        let mut row = if kind == v1::ResultKind::Items { brief_item(&record) } else { brief_page(&record) };
        if let Some(word) = words.first() {
            row["fetched_at"] = record["fetched_at"].clone();
            if let Some(content) = record["content"].as_str() {
                row["content"] = excerpt(content, word).into();
            }
        }
        fit(&mut row);
        bytes += row.to_string().len();
        if bytes > PAGE_BYTES && !rows.is_empty() {
            has_more = true;
            break;
        }
        rows.push(row);
        cursor.clone_from(&line.cursor);
    }
    let list = call.describe(&name).await?.completeness;
    Ok(json!({
        key: rows,
        "cursor": cursor,
        "has_more": has_more,
        "job_has_ended": reply.is_final,
        "stopped_at_max_pages": job.budget_reached,
        "shortfalls": list.shortfalls.iter().map(|it| format!("{} {}", it.count, it.kind)).collect::<Vec<_>>(),
        "problems": reply.problems,
    }))
}

pub(super) async fn search(
    call: Call,
    Search { job, query, pages, mut cursor }: Search,
) -> Result<Value, Error> {
    let words = Vec::from_iter(query.split_whitespace().map(str::to_lowercase));
    if words.is_empty() {
        return Err(Error::bad("`query` needs a word; `job_results` gives everything"));
    }
    let mut result = Value::Null;
    for _ in 0..MAX_BATCHES {
        result = results(call.clone(), Results { job: job.clone(), pages, cursor }, &words).await?;
        if result["has_more"] == false || !result["items"][0].is_null() || !result["pages"][0].is_null() {
            break;
        }
        cursor = result["cursor"].as_str().unwrap_or_default().to_owned();
    }
    Ok(result)
}

fn contains(value: &Value, word: &str) -> bool {
    match value {
        Value::Null => false,
        Value::String(text) => text.to_lowercase().contains(word),
        Value::Array(values) => values.iter().any(|value| contains(value, word)),
        Value::Object(members) => members.values().any(|value| contains(value, word)),
        other => other.to_string().contains(word),
    }
}

fn excerpt(text: &str, word: &str) -> String {
    // A few letters change their length with their case, which only moves the excerpt a little.
    let at = text.to_lowercase().find(word).unwrap_or(0);
    text[text.floor_char_boundary(at.saturating_sub(EXCERPT_BYTES))
        ..text.floor_char_boundary(at + EXCERPT_BYTES)]
        .to_owned()
}
