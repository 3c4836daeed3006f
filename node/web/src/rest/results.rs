//! A job's records and items under `/v1`: as a stream that can be searched and resumed, and as one file.

pub(super) mod current;

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use dolomedes_netproto::wire::v1::{ReadResultsReply, ResultKind, ResultLine};
use dolomedes_results::Item;
use dolomedes_sink::sink::{self, table_file};
use http::header;
use regex::bytes::{Regex, RegexBuilder};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Call,
    error::{Error, Name, Query},
    scrape::compute,
};

/// How often a stream that follows a job looks for new lines.
const POLL: Duration = Duration::from_secs(1);
/// The lines of one download, which is built in memory.
const MAX_DOWNLOAD_BYTES: usize = 64 << 20;

#[derive(Clone, Copy, Default, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Kind {
    #[default]
    Pages,
    Items,
}

impl From<Kind> for ResultKind {
    fn from(kind: Kind) -> Self {
        if kind == Kind::Items { Self::Items } else { Self::Pages }
    }
}

#[derive(Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Format {
    #[default]
    Jsonl,
    Csv,
    Parquet,
}

impl Format {
    /// The format as the writers name it, the media type and the extension.
    fn describe(self) -> (sink::Format, &'static str, &'static str) {
        match self {
            Format::Jsonl => (sink::Format::Jsonl, "application/x-ndjson", "jsonl"),
            Format::Csv => (sink::Format::Csv, "text/csv; charset=utf-8", "csv"),
            Format::Parquet => (sink::Format::Parquet, "application/vnd.apache.parquet", "parquet"),
        }
    }
}

#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Streaming {
    q: String,
    error: String,
    rule: String,
    cursor: String,
    follow: bool,
    limit: Option<std::num::NonZeroUsize>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Download {
    q: String,
    error: String,
    rule: String,
    kind: Kind,
    format: Format,
}

/// Which lines are wanted. An empty `error` or `rule` accepts all.
#[derive(Clone)]
struct Filter {
    kind: Kind,
    /// Finds the text of `q` in any case.
    text: Option<Regex>,
    /// Whether JSON writes that text as it is, so that a line without it need not be parsed.
    is_verbatim: bool,
    error: String,
    rule: String,
}

impl Filter {
    fn new(kind: Kind, text: &str, error: String, rule: String) -> Result<Self, Error> {
        let is_verbatim = !text.contains(|c: char| c == '"' || c == '\\' || c.is_control());
        let pattern = || RegexBuilder::new(&regex::escape(text)).case_insensitive(true).build();
        let text = (!text.is_empty()).then(pattern).transpose().map_err(|_| Error::bad("`q` is too long"))?;
        match kind {
            Kind::Pages if !rule.is_empty() => Err(Error::bad("`rule` applies only to items")),
            Kind::Items if !["", "any"].contains(&error.as_str()) => {
                Err(Error::bad("items have no error codes; use `error=any`"))
            }
            _ => Ok(Self { kind, text, is_verbatim, error, rule }),
        }
    }

    fn is_empty(&self) -> bool {
        self.text.is_none() && self.error.is_empty() && self.rule.is_empty()
    }

    fn accepts(&self, line: &[u8]) -> bool {
        if self.is_verbatim && self.text.as_ref().is_some_and(|text| !text.is_match(line)) {
            return false;
        }
        // A line that nests too deeply to parse is shown rather than hidden.
        let Ok(line) = serde_json::from_slice::<Value>(line) else { return true };
        let has_error = match self.error.as_str() {
            "" => true,
            "any" => line["error"].is_string() || line["errors"].get(0).is_some(),
            code => line["error"] == code,
        };
        // Ids, digests and timings would match most short texts.
        let searched: &[&str] = if self.kind == Kind::Items {
            &["url", "data", "errors"]
        } else {
            &["url", "title", "content", "error", "notes"]
        };
        has_error
            && (self.rule.is_empty() || line["rule"] == self.rule)
            && self.text.as_ref().is_none_or(|text| searched.iter().any(|key| contains(&line[key], text)))
    }
}

fn contains(value: &Value, text: &Regex) -> bool {
    match value {
        Value::Null => false,
        Value::String(own) => text.is_match(own.as_bytes()),
        Value::Array(values) => values.iter().any(|value| contains(value, text)),
        Value::Object(members) => members.values().any(|value| contains(value, text)),
        other => text.is_match(other.to_string().as_bytes()),
    }
}

impl Call {
    /// Refuses a name that no version of the job's rules has.
    async fn check_rule(&self, job: &str, rule: &str) -> Result<(), Error> {
        if rule.is_empty() {
            return Ok(());
        }
        let (_, versions) = self.rules(self.job(job).await?).await?;
        match versions.iter().any(|version| version.rules.names().any(|name| name == rule)) {
            true => Ok(()),
            false => {
                Err(Error::bad(format!("the job has no rule `{}`", dolomedes_options::redact::excerpt(rule))))
            }
        }
    }

    /// The wanted lines of the batch after `cursor`, which moves past all of its lines.
    async fn read(
        &self,
        name: &str,
        filter: &Filter,
        cursor: &mut String,
    ) -> Result<ReadResultsReply, Error> {
        let _turn = self.api.batches.acquire().await;
        let mut reply = self.results(name, filter.kind.into(), cursor).await?;
        reply.lines.last().inspect(|line| cursor.clone_from(&line.cursor));
        if filter.is_empty() {
            return Ok(reply);
        }
        let filter = filter.clone();
        compute(move || {
            reply.lines.retain(|line| filter.accepts(&line.json));
            reply
        })
        .await
    }
}

pub(super) async fn pages(
    call: Call,
    Name(name): Name,
    Query(query): Query<Streaming>,
) -> Result<Response, Error> {
    stream(call, name, Kind::Pages, query).await
}

pub(super) async fn items(
    call: Call,
    Name(name): Name,
    Query(query): Query<Streaming>,
) -> Result<Response, Error> {
    stream(call, name, Kind::Items, query).await
}

/// Streams a line for each record or item with its cursor, then one that says why the stream ends.
async fn stream(call: Call, name: String, kind: Kind, query: Streaming) -> Result<Response, Error> {
    let Streaming { q, error, rule, mut cursor, follow, limit } = query;
    let filter = Filter::new(kind, &q, error, rule)?;
    call.become_transfer()?;
    call.check_rule(&name, &filter.rule).await?;
    // Before the status is sent, so that a wrong name or cursor gets its own.
    let first = call.read(&name, &filter, &mut cursor).await?;
    let chunks = futures_util::stream::unfold(
        Some((Some(first), cursor, limit.map_or(usize::MAX, usize::from))),
        move |state| {
            let (call, name, filter) = (call.clone(), name.clone(), filter.clone());
            async move {
                let (first, mut cursor, left) = state?;
                let reply = match first {
                    Some(first) => Ok(first),
                    None => call.read(&name, &filter, &mut cursor).await,
                };
                let mut reply = reply.unwrap_or_else(|error| ReadResultsReply {
                    problems: vec![error.text],
                    ..Default::default()
                });
                if reply.lines.len() > left {
                    reply.lines.truncate(left);
                    reply.has_more = true;
                    reply.lines.last().inspect(|line| cursor.clone_from(&line.cursor));
                }
                let wrap = |line: &ResultLine| {
                    [br#"{"cursor":""#, line.cursor.as_bytes(), br#"","data":"#, &line.json, b"}\n"].concat()
                };
                let (mut chunk, left) =
                    (reply.lines.iter().flat_map(wrap).collect::<Vec<u8>>(), left - reply.lines.len());
                let waits = follow && !reply.is_final && reply.problems.is_empty();
                let goes_on = left > 0 && (reply.has_more || waits);
                if !goes_on {
                    let end = json!({"complete": reply.is_final && !reply.has_more && reply.problems.is_empty(), "more": reply.has_more, "problems": reply.problems});
                    chunk.extend(format!("{}\n", json!({"cursor": cursor, "end": end})).into_bytes());
                } else if !reply.has_more && chunk.is_empty() {
                    tokio::time::sleep(POLL).await;
                }
                Some((Ok::<_, Infallible>(chunk), goes_on.then_some((None, cursor, left))))
            }
        },
    );
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], axum::body::Body::from_stream(chunks))
        .into_response())
}

pub(super) async fn download(
    call: Call,
    Name(name): Name,
    Query(Download { q, error, rule, kind, format }): Query<Download>,
) -> Result<Response, Error> {
    let filter = Filter::new(kind, &q, error, rule)?;
    call.become_transfer()?;
    call.check_rule(&name, &filter.rule).await?;
    let _turn = call.api.downloads.acquire().await;
    let (mut lines, mut bytes, mut cursor) = (Vec::new(), 0, String::new());
    loop {
        let reply = call.read(&name, &filter, &mut cursor).await?;
        if reply.missing_records > 0 {
            return Err(Error::conflict(format!("{}; the stream has the rest", reply.problems.join("; "))));
        }
        if !reply.problems.is_empty() {
            return Err(Error::unavailable(reply.problems.join("; ")));
        }
        bytes += reply.lines.iter().map(|line| line.json.len()).sum::<usize>();
        if bytes > MAX_DOWNLOAD_BYTES {
            let text = format!(
                "a download holds at most {} MiB; filter it, read the stream, or use `dolomedes job export`",
                MAX_DOWNLOAD_BYTES >> 20
            );
            return Err(Error::conflict(text));
        }
        // A copy, because a line would keep its whole batch in memory.
        lines.extend(reply.lines.iter().map(|line| Bytes::copy_from_slice(&line.json)));
        if !reply.has_more {
            break;
        }
    }
    let (table, media_type, extension) = format.describe();
    let file = format!(
        "attachment; filename=\"{name}-{}.{extension}\"",
        if kind == Kind::Items { "items" } else { "pages" }
    );
    let body = match (table, kind) {
        (sink::Format::Jsonl, _) => {
            lines.iter().flat_map(|line| [&line[..], b"\n"]).collect::<Vec<_>>().concat()
        }
        (format, Kind::Pages) => compute(move || table_file(&name, lines, None, format)).await??,
        (format, Kind::Items) => {
            let (_, versions) = call.rules(call.job(&name).await?).await?;
            let build = move || {
                let (mut rules, mut used) = (BTreeSet::new(), BTreeSet::new());
                for line in &lines {
                    let item = Item::parse(line)?;
                    rules.insert(item.rule.into_owned());
                    used.insert(item.rules_version.into_owned());
                }
                anyhow::ensure!(
                    rules.len() < 2,
                    "a table holds the items of one rule; choose a `rule`: {}",
                    rules.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
                );
                let versions: Vec<_> = versions
                    .into_iter()
                    .filter(|version| lines.is_empty() || used.contains(&version.id))
                    .collect();
                anyhow::ensure!(
                    used.iter().all(|id| versions.iter().any(|version| version.id == *id)),
                    "some items come from rules that are no longer kept, so their columns are unknown; use the format jsonl"
                );
                table_file(&name, lines, Some((rules.first().unwrap_or(&filter.rule), &versions)), format)
            };
            compute(build).await??
        }
    };
    Ok(([(header::CONTENT_TYPE, media_type), (header::CONTENT_DISPOSITION, &file)], body).into_response())
}
