//! Runs the extraction engine ([`dolomedes_rules`]) for crawls and commands: versions of a rule file, the CPU pool, the lines
//! of `items.jsonl`, and rule health.
//!
//! This crate is internal and may change in any release. Programs use the `dolomedes` crate.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod changes;
pub mod documents;
mod gone;
pub mod handlers;
mod health;
mod held;
mod pool;

use std::{collections::HashSet, path::Path, sync::Arc};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use dolomedes_document::scan::ContentType;
use dolomedes_netproto::fetch::link_header;
use dolomedes_options::document::read_text;
use dolomedes_rules as rules;
use dolomedes_rules::{
    Answer, Content, ContentFormat, Extraction, FieldError, FileKind, Item, ListingPage, Metadata, NaiveDate,
    Page, Planned, Problem, Profile, Request, RuleSet, bound::Bound,
};
use serde::Serialize;
use tokio::sync::oneshot;
use url::Url;

use self::changes::Change;
pub use self::changes::Digests;
pub use self::gone::{GONE_FILE, Missed};
pub use self::health::{Health, Symptom, describe};
pub use self::held::Held;
pub use self::pool::submit as on_pool;

/// The name of the output file.
pub const FILE: &str = "items.jsonl";
const TRUNCATED: &str = "the page is incomplete, so values may be cut off or missing; `cap` in its record says why, and --max-body raises the size limit";
/// Bytes of item lines per page. Each line repeats the URL, so the engine's limit on field data does not bound them.
const MAX_ITEM_BYTES: usize = 32 << 20;

/// Relations of one link in a header.
const MAX_RELATIONS: usize = 16;

/// One version of a rule file.
#[derive(Debug)]
pub struct RuleVersion {
    /// The `rules_version` of its items.
    pub id: String,
    /// The rule file.
    pub text: String,
    /// Its compiled rules.
    pub rules: RuleSet,
    /// One for each of them.
    pub profiles: Vec<Profile>,
}

impl RuleVersion {
    /// Compiles the text of a rule file.
    pub fn parse(text: String) -> anyhow::Result<Self> {
        let rules = RuleSet::parse(&text)?;
        Ok(Self { id: version_id(&text), profiles: rules.profiles(), rules, text })
    }

    /// The profile of the rule with this name.
    pub fn profile(&self, rule: &str) -> Option<&Profile> {
        self.profiles.iter().find(|profile| profile.name == rule)
    }

    /// Whether any rule has a `key`.
    pub fn has_keys(&self) -> bool {
        self.profiles.iter().any(|profile| !profile.key.is_empty())
    }

    /// Reads and compiles a rule file.
    pub fn load(path: &Path) -> anyhow::Result<Self> {
        Self::load_with(path, &[])
    }

    /// The same with the values of `--arg`.
    pub fn load_with(path: &Path, args: &[String]) -> anyhow::Result<Self> {
        Self::parse(with_args(&read_rules(path)?, args)?)
            .with_context(|| format!("in the rule file `{}`", path.display()))
    }
}

/// Identifies a rule file by its text, so that the id is the same on every node and in every command.
pub fn version_id(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex()[..12].to_owned()
}

/// The text of a rule file with these values for its `args`, each written as `NAME=VALUE`.
pub fn with_args(text: &str, args: &[String]) -> anyhow::Result<String> {
    let (own, mut bound) = Bound::split(text);
    for arg in args {
        let (name, value) = arg.split_once('=').context("--arg needs the form NAME=VALUE")?;
        bound.args.insert(name.trim().to_owned(), value.to_owned());
    }
    Ok(bound.join(own))
}

/// The `args` that [`with_args`] has given a text.
pub fn args_of(text: &str) -> Vec<String> {
    Bound::split(text).1.args.iter().map(|(name, value)| format!("{name}={value}")).collect()
}

/// The text of a rule file with normalised encoding and line ends, and with the CSV files that it names.
pub fn read_rules(path: &Path) -> anyhow::Result<String> {
    let read = || {
        let limit = rules::MAX_FILE as u64;
        ensure!(path.metadata()?.len() <= limit, "it is larger than {limit} bytes; remove some rules");
        let text = read_text(path, limit)?;
        let (own, mut bound) = Bound::split(&text);
        for name in rules::bound::file_names(own) {
            let file = path.with_file_name(&name);
            let rows =
                read_text(&file, limit).with_context(|| format!("cannot read `{}`", file.display()))?;
            bound.files.insert(name, rows);
        }
        let text = bound.join(own);
        ensure!(
            text.len() as u64 <= limit,
            "with its CSV files it is larger than {limit} bytes; remove columns, or split the crawl"
        );
        Ok(text)
    };
    read().with_context(|| format!("cannot read the rule file `{}`", path.display()))
}

/// The checkpoint that holds the rules published for a job.
pub fn checkpoint_name(job: &str) -> String {
    format!("job/{job}/rules")
}

/// A fetched document.
#[derive(Clone)]
pub struct Input {
    /// Where it was fetched from.
    pub url: Url,
    /// What a rule has added to the request.
    pub request: Arc<Request>,
    /// Its declared media type.
    pub content_type: Option<ContentType>,
    /// The headers of its response.
    pub headers: http::HeaderMap,
    /// Its body, decompressed.
    pub body: Bytes,
    /// Whether the body is incomplete.
    pub truncated: bool,
    /// RFC 3339.
    pub fetched_at: String,
}

impl Input {
    /// The document as the engine takes it.
    pub fn page(&self) -> Page<'_> {
        Page { url: &self.url, content_type: self.content_type.as_ref(), body: &self.body }
    }

    fn parsed_headers(&self) -> rules::Headers {
        let mut links = Vec::new();
        // With an anchor, a link is about another resource.
        for link in link_header::links(&self.headers).into_iter().filter(|link| link.anchor.is_none()) {
            links.extend(
                link.rels.into_iter().take(MAX_RELATIONS).map(|relation| (relation, link.target.clone())),
            );
        }
        rules::Headers { fields: self.headers.clone(), links }
    }
}

/// How a page's items relate to those of its last visit.
#[derive(Clone, Default)]
pub struct Comparison {
    /// The items of that visit.
    pub last: Digests,
    /// Whether each item says how it has changed.
    pub marks: bool,
    /// Whether unchanged items are left out.
    pub only_changes: bool,
    /// The URL in the items' ids, if it is not the requested one, which may hold a session id or stand for several requests.
    pub id_url: Option<String>,
    /// Whether the page may lack some of its content, so that no item counts as gone.
    pub is_partial: bool,
    /// The `version` of the items without a key.
    pub version: Option<u64>,
    /// The day of the round, if it is not that of the visit.
    pub today: Option<NaiveDate>,
    /// Why the request has given no page.
    pub failure: Option<String>,
    /// What the functions of rules have found. [`Pending::start`] sets it.
    pub answers: Vec<Answer>,
}

/// What was extracted from a document.
#[derive(Default)]
pub struct Output {
    /// The items, as JSON lines.
    pub lines: Bytes,
    /// The items that have a key or files, which are not in `lines`. Each key occurs once.
    pub held: Vec<Held>,
    /// The rule of each item that was dropped because an earlier one has its key.
    pub duplicates: Vec<String>,
    /// The requests that are more than a plain link.
    pub requests: Vec<Planned>,
    /// See [`rules::Results::next_page`].
    pub next_page: Option<Planned>,
    /// See [`rules::Results::repeats`].
    pub repeats: Option<String>,
    /// Hash of the items' fields, if a rule with fields matched. It shows the trap detector what is new.
    pub data_hash: Option<u64>,
    /// What to compare the next visit with.
    pub digests: Digests,
    /// Whether the extraction ended in an internal error, so that the other fields say nothing about the page.
    pub failed: bool,
    /// Set if a rule's function has given no answer. The page then has no results at all.
    pub call_failure: Option<handlers::CallFailure>,
    /// If it was asked for.
    pub metadata: Option<Metadata>,
    /// The notes of `rest` that the extraction itself has caused, each with its kind.
    pub problems: Vec<(Problem, String)>,
    /// The first error of a field, with the names of its rule and field.
    pub field_error: Option<String>,
    /// The items of the last visit that the page lacks.
    pub missed: Vec<Missed>,
    /// The ids of the items without a key, if they have a `version`.
    pub unkeyed: Vec<u128>,
    /// Whether one of those should have had a key, or a key is undecodable.
    pub lacks_key: bool,
    /// See [`rules::Results::listings`].
    pub listings: Vec<ListingPage>,
    /// See [`rules::Results::filled`].
    pub filled: Vec<Vec<u32>>,
    /// See [`rules::Results::field_names`].
    pub field_names: Vec<Vec<String>>,
    /// See [`rules::Results::left_out`].
    pub left_out: Vec<u32>,
    /// See [`rules::Results::warnings`].
    pub warnings: Vec<String>,
    /// See [`rules::Results::depends_on_headers`].
    pub depends_on_headers: bool,
    /// See [`rules::Results::remark`].
    pub remark: Option<&'static str>,
    /// The title of a PDF or Office file.
    pub title: Option<String>,
    /// Everything but the items.
    pub rest: Extraction,
}

impl Output {
    /// Appends the held items to `lines` without fetching files, except those whose key is in `seen`.
    pub fn settle_offline(&mut self, seen: &mut HashSet<u128>) {
        let mut lines = Vec::from(std::mem::take(&mut self.lines));
        for held in std::mem::take(&mut self.held) {
            if held.key.is_none_or(|key| seen.insert(key)) {
                held.append_to(&mut lines);
            } else {
                self.duplicates.push(held.rule);
            }
        }
        self.lines = lines.into();
        self.discount_duplicates();
    }

    /// Takes `duplicates` out of the counts of their rules.
    pub fn discount_duplicates(&mut self) {
        for (name, counts) in &mut self.rest.counts {
            let dropped = self.duplicates.iter().filter(|rule| *rule == name).count();
            counts.items = counts.items.saturating_sub(dropped as u64);
        }
    }
}

/// An extraction that is queued or running. Dropping it cancels a queued one.
pub struct Pending(oneshot::Receiver<Output>);

impl Pending {
    /// Queues a document for the functions of its rules, and then on the CPU pool. The caller bounds how many it has pending.
    pub fn start(
        input: Input,
        version: Option<Arc<RuleVersion>>,
        content: Option<Content>,
        metadata: bool,
        mut with: Comparison,
    ) -> Self {
        let has_calls =
            |it: &&Arc<RuleVersion>| !it.rules.calls_for(&input.page(), &input.request).is_empty();
        let Some(version) = version.as_ref().filter(|_| with.failure.is_none()).filter(has_calls).cloned()
        else {
            return Self(pool::submit(move || extract(&input, version.as_deref(), content, metadata, &with)));
        };
        let (mut result, receiver) = oneshot::channel();
        let is_running = handlers::spawn(async move {
            let answers = tokio::select! {
                biased;
                () = result.closed() => return,
                answers = handlers::answers(&version.rules, &input) => answers,
            };
            let output = match answers {
                Ok(answers) => {
                    with.answers = answers;
                    let work = move || extract(&input, Some(&version), content, metadata, &with);
                    Self(pool::submit(work)).finish().await
                }
                Err(failure) => unanswered(failure),
            };
            let _ = result.send(output);
        });
        if is_running {
            return Self(receiver);
        }
        let cause = "the rules call a function; pass --handler".to_owned();
        Self(pool::submit(|| unanswered(handlers::CallFailure { is_lost: false, cause, traceback: None })))
    }

    /// Waits for the result.
    pub async fn finish(self) -> Output {
        self.0.await.unwrap_or_else(|_| failed())
    }

    /// The same outside a runtime.
    pub fn wait(self) -> Output {
        self.0.blocking_recv().unwrap_or_else(|_| failed())
    }
}

fn unanswered(failure: handlers::CallFailure) -> Output {
    let mut output = Output { failed: true, ..Output::default() };
    output.rest.notes.push(failure.cause.clone());
    output.rest.notes.extend(failure.traceback.clone());
    output.call_failure = Some(failure);
    output
}

fn failed() -> Output {
    let mut output = Output { failed: true, ..Output::default() };
    let note = "extraction failed with an internal error; please report this page";
    output.rest.notes.push(note.to_owned());
    output.problems.push((Problem::Document, note.to_owned()));
    output
}

#[derive(Serialize)]
struct Line<'a, D> {
    id: &'a str,
    url: &'a str,
    rule: &'a str,
    rules_version: &'a str,
    fetched_at: &'a str,
    data: &'a D,
    errors: &'a [FieldError],
    #[serde(skip_serializing_if = "Option::is_none")]
    change: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    changed_fields: Option<&'a [String]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a serde_json::value::RawValue>,
}

impl<D: Serialize> Line<'_, D> {
    /// Returns whether the line could be written.
    fn append_to(&self, lines: &mut Vec<u8>) -> bool {
        let start = lines.len();
        let written = serde_json::to_writer(&mut *lines, self).is_ok();
        if written {
            lines.push(b'\n')
        } else {
            lines.truncate(start)
        }
        written
    }
}

/// See [`Comparison::id_url`]. `None` if that is `url`.
pub fn id_url(url: &str, request: &rules::RequestRecord) -> Option<String> {
    (!request.id.is_empty()).then(|| format!("{url} {}", request.id))
}

fn item_id(url: &str, position: u32, rule: &str) -> u128 {
    hash(&format!("{url} {position} {rule}"))
}

fn hash(text: &str) -> u128 {
    u128::from_be_bytes(blake3::hash(text.as_bytes()).as_bytes().first_chunk().copied().unwrap_or_default())
}

fn key_hash(item: &Item, version: Option<&RuleVersion>) -> Option<u128> {
    let text = serde_json::json!([item.rule, version?.rules.key_of(item)?]).to_string();
    Some(hash(&text))
}

/// Extracts on this thread, which must be one of the [pool](on_pool).
pub fn extract(
    input: &Input,
    version: Option<&RuleVersion>,
    content: Option<Content>,
    wants_metadata: bool,
    with: &Comparison,
) -> Output {
    let rules::Results {
        extraction: mut rest,
        requests,
        next_page,
        repeats,
        mut metadata,
        mut problems,
        listings,
        filled,
        field_names,
        left_out,
        warnings,
        depends_on_headers,
        remark,
    } = rules::extract_visit(
        &input.page(),
        rules::Visit {
            headers: version.map(|_| input.parsed_headers()).as_ref(),
            request: &input.request,
            today: with.today.or_else(|| input.fetched_at.get(..10)?.parse().ok()),
            failure: with.failure.as_deref(),
            answers: &with.answers,
        },
        version.map(|version| &version.rules),
        content,
        wants_metadata,
    );
    let as_text = content.filter(|content| content.format != ContentFormat::Html);
    let mut title = None;
    if (as_text.is_some() || wants_metadata)
        && let Some(kind) = input.page().file_kind()
        && (as_text.is_some() || kind != FileKind::Unsupported)
    {
        let mut reply = documents::read(&input.body, kind, as_text);
        title = reply.title.take();
        metadata = metadata.map(|_| reply.metadata());
        rest.content = as_text.and(reply.content);
        problems.extend(reply.notes.iter().map(|note| (Problem::Document, note.clone())));
        rest.notes.extend(reply.notes);
    }
    let field_error = rest.items.iter().find_map(|item| {
        let FieldError { field, message } =
            item.errors.iter().find(|error| error.message != rules::UNDECODABLE)?;
        Some(format!("rule `{}`, field `{field}`: {message}", item.rule))
    });
    let (mut lines, mut dropped) = (Vec::new(), 0);
    let mut data = Vec::new();
    let mut data_hash = rest.counts.iter().any(|(_, counts)| counts.items + counts.empty > 0).then_some(0);
    if input.truncated {
        rest.notes.push(TRUNCATED.to_owned());
    }
    let rules_version = version.map_or("", |version| &version.id);
    let (mut items, mut keyed, mut keys, mut duplicates) =
        (Vec::new(), Vec::new(), HashSet::new(), Vec::new());
    for mut item in std::mem::take(&mut rest.items) {
        if input.truncated {
            item.errors.push(FieldError { field: String::new(), message: TRUNCATED.to_owned() });
        }
        data.clear();
        if serde_json::to_writer(&mut data, &item.data).is_ok() {
            data_hash = data_hash.map(|hash| xxhash_rust::xxh3::xxh3_64_with_seed(&data, hash));
        }
        match key_hash(&item, version) {
            None => items.push(item),
            Some(key) if keys.insert(key) => keyed.push((key, item)),
            Some(_) => duplicates.push(item.rule),
        }
    }
    let mut digests = Digests::of(&items, rules_version);
    let marked = with.marks.then(|| with.last.changes(&items, &digests));
    let id_url = with.id_url.as_deref().unwrap_or(input.url.as_str());
    let downloads: Vec<_> = version.into_iter().flat_map(|version| version.rules.downloads()).collect();
    let hold = |item: Item, id: String| {
        let rule = item.rule.clone();
        let mut held =
            Held::of(item, downloads.iter().filter(|(own, _)| *own == rule).map(|(_, field)| *field));
        (held.id, held.url) = (id, input.url.to_string());
        (held.rules_version, held.fetched_at) = (rules_version.to_owned(), input.fetched_at.clone());
        held
    };
    let mut held = Vec::new();
    let mut lacks_key = false;
    for (key, item) in keyed {
        for error in item.errors.iter().filter(|error| error.message == rules::UNDECODABLE) {
            lacks_key |=
                version.and_then(|it| it.profile(&item.rule)).is_some_and(|it| it.key.contains(&error.field));
        }
        digests.add_keyed(&item, rules_version, key);
        let mut item = hold(item, format!("{key:032x}"));
        item.key = Some(key);
        held.push(item);
    }
    let mut changes = marked.into_iter().flatten();
    let mut unkeyed = Vec::new();
    for item in items {
        let id = item_id(id_url, item.index, &item.rule);
        unkeyed.extend(with.version.map(|_| id));
        lacks_key |= !item.errors.is_empty()
            && version.and_then(|it| it.profile(&item.rule)).is_some_and(|it| !it.key.is_empty());
        let change = changes.next();
        let (change, changed_fields) = match &change {
            Some(Change::Unchanged) if with.only_changes => continue,
            Some(Change::Unchanged) => (Some("unchanged"), None),
            Some(Change::Changed(fields)) => (Some("changed"), fields.as_deref()),
            Some(Change::New) => (Some("new"), None),
            None => (None, None),
        };
        let id = format!("{id:032x}");
        if downloads.iter().any(|(rule, _)| *rule == item.rule) {
            let mut item = hold(item, id);
            item.version = with.version;
            (item.change, item.changed_fields) =
                (change.map(str::to_owned), changed_fields.map(<[_]>::to_vec));
            held.push(item);
            continue;
        }
        let line = Line {
            id: &id,
            url: input.url.as_str(),
            rule: &item.rule,
            rules_version,
            fetched_at: &input.fetched_at,
            data: &item.data,
            errors: &item.errors,
            change,
            changed_fields,
            version: with.version,
            key: None,
        };
        dropped += usize::from(lines.len() >= MAX_ITEM_BYTES || !line.append_to(&mut lines));
    }
    if dropped > 0 {
        let note = format!("{dropped} items exceed the output limit of one page; narrow the `each` selector");
        rest.notes.push(note.clone());
        problems.push((Problem::Rule, note));
    }
    let mut missed = with.missed(&digests, input.url.as_str());
    if with.is_partial && !missed.is_empty() {
        rest.notes.push("items of the last visit are missing, but are not marked as gone, because the page may be incomplete".into());
    }
    if !rest.notes.is_empty() {
        // A note means that items may be missing although the page has them.
        digests.keep_missing(&with.last);
        missed.clear();
    }
    Output {
        lines: lines.into(),
        held,
        duplicates,
        requests,
        next_page,
        repeats,
        data_hash,
        digests,
        failed: false,
        call_failure: None,
        metadata,
        problems,
        field_error,
        missed,
        unkeyed,
        lacks_key,
        listings,
        filled,
        field_names,
        left_out,
        warnings,
        depends_on_headers,
        remark,
        title,
        rest,
    }
}
