//! Runs the extraction engine ([`dolomedes_rules`]) for crawls and commands: versions of a rule file, the CPU pool, the lines
//! of `items.jsonl`, and rule health.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod changes;
pub mod documents;
mod extraction;
mod gone;
pub mod handlers;
mod health;
mod held;
mod masked;
mod pool;
mod sample;

use std::{collections::HashSet, path::Path, sync::Arc};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use dolomedes_document::scan::ContentType;
use dolomedes_fetch::link_header;
use dolomedes_options::document::read_text;
use dolomedes_results::record::Change;
use dolomedes_rules as rules;
use dolomedes_rules::{
    Answer, Content, FieldError, NaiveDate, Page, Problem, Profile, Request, RuleSet, bound::Bound,
};
use serde::Serialize;
use tokio::sync::oneshot;
use url::Url;

pub use self::{
    changes::Digests,
    extraction::extract,
    gone::Missed,
    health::{Health, Symptom, describe},
    held::Held,
    masked::masked_rules,
    pool::submit as on_pool,
    sample::Sample,
};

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
    Bound::split(text).1.masks.unwrap_or_else(|| blake3::hash(text.as_bytes()).to_hex()[..12].to_owned())
}

/// Refuses a text from [`masked_rules`], which would send the mask in place of each secret.
pub fn require_unmasked(text: &str) -> anyhow::Result<()> {
    ensure!(
        Bound::split(text).1.masks.is_none(),
        "these rules were read with a `read` token, so their secrets are masked; read them with a `write` token"
    );
    Ok(())
}

/// The text of a rule file with these values for its `args`, each written as `NAME=VALUE`.
pub fn with_args(text: &str, args: &[String]) -> anyhow::Result<String> {
    require_unmasked(text)?;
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
    /// That of its response, if there is one.
    pub status: Option<u16>,
    /// For an errback, the `error` of its record.
    pub error: Option<String>,
}

impl Input {
    /// A whole document that no rule has requested, without headers or a date.
    pub fn new(url: Url, content_type: Option<ContentType>, body: Bytes) -> Self {
        let (request, headers, fetched_at) = Default::default();
        Self {
            url,
            request,
            content_type,
            headers,
            body,
            truncated: false,
            fetched_at,
            status: Some(200),
            error: None,
        }
    }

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
    /// What tells the page's keys from those of other sites. The first site of a job has nothing.
    pub key_site: Option<String>,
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
    /// The same for those of them that had other values than the earlier one.
    pub conflicts: Vec<String>,
    /// The same for those of them that are other things altogether, and not other views of the same.
    pub collisions: Vec<String>,
    /// For each rule in the `counts` of `found`.
    pub samples: Vec<Sample>,
    /// Hash of the items' fields, if a rule with fields matched. It shows the trap detector what is new.
    pub data_hash: Option<u64>,
    /// What to compare the next visit with.
    pub digests: Digests,
    /// Whether the extraction ended in an internal error, so that the other fields say nothing about the page.
    pub failed: bool,
    /// Set if a rule's function has given no answer. The page then has no results at all.
    pub call_failure: Option<handlers::CallFailure>,
    /// The items of the last visit that the page lacks.
    pub missed: Vec<Missed>,
    /// The ids of the items without a key, if they have a `version`.
    pub unkeyed: Vec<u128>,
    /// Whether one of those should have had a key, or a key is undecodable.
    pub lacks_key: bool,
    /// The title of a PDF or Office file.
    pub title: Option<String>,
    /// The URLs that functions have built, and not found as links.
    pub built_urls: Vec<String>,
    /// What the engine has found, but for the items, which have moved to `lines` and `held`.
    pub found: rules::Results,
}

impl Output {
    /// Whether the page may have items or links that this output lacks.
    pub fn may_lack_content(&self) -> bool {
        self.found.problems.iter().any(|(problem, _)| problem.hides_content())
    }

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
        for (name, counts) in &mut self.found.extraction.counts {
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
    let mut problems = vec![(Problem::Rule, failure.cause.clone())];
    problems.extend(failure.traceback.clone().map(|traceback| (Problem::Rule, traceback)));
    let found = rules::Results { problems, ..Default::default() };
    Output { failed: true, found, call_failure: Some(failure), ..Output::default() }
}

fn failed() -> Output {
    let cause = "extraction failed with an internal error; please report this page".to_owned();
    let found = rules::Results { problems: vec![(Problem::Document, cause)], ..Default::default() };
    Output { failed: true, found, ..Output::default() }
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
    change: Option<Change>,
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
