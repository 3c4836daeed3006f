//! A page as Firecrawl's clients expect it, made from a response or from a job's record.

use std::{collections::HashSet, sync::Arc};

use dolomedes_document::scan::{self, CharsetHints, ContentType, DocumentKind, ScanOptions};
use dolomedes_items::{Comparison, Input, Output, RuleVersion, extract};
use dolomedes_rules::{Content, ContentFormat, CssSelector};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json, value::RawValue};
use url::Url;

use super::flags::Dialect;

pub(super) const STILL_CHECKS_TLS: &str = "certificates are checked despite `skipTlsVerification`";
/// The keys of `metadata` that a page's own tags must not set.
const OWN_KEYS: [&str; 8] = ["change", "url", "title", "language", "error", "items", "render", "timezone"];

/// The parts of a document that a caller wants. A crawl keeps it in a checkpoint.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Formats {
    pub markdown: bool,
    pub html: bool,
    pub raw_html: bool,
    pub links: bool,
    pub main: bool,
    pub include: Vec<String>,
    pub exclude: Vec<String>,
    /// The caller has asked not to check certificates, which are checked all the same.
    pub skips_tls: bool,
    pub dialect: Dialect,
    /// Whether the start of a crawl is left out, because it does not match the crawl's patterns.
    pub hides_start: bool,
    pub is_batch: bool,
    /// What each document says about options that have no effect.
    pub warnings: Vec<String>,
}

impl Formats {
    /// Whether a job can write the final content. Otherwise it keeps the HTML, which is converted when it is read.
    pub(super) fn is_only_markdown(&self) -> bool {
        !(self.html || self.raw_html || self.links || self.has_tags())
    }

    fn has_tags(&self) -> bool {
        !self.include.is_empty() || !self.exclude.is_empty()
    }

    pub(super) fn selectors(&self) -> Result<[Vec<CssSelector>; 2], String> {
        let parse =
            |text: &String| CssSelector::parse(text).map_err(|error| format!("the tag `{text}`: {error}"));
        Ok([
            self.include.iter().map(parse).collect::<Result<_, _>>()?,
            self.exclude.iter().map(parse).collect::<Result<_, _>>()?,
        ])
    }
}

#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Document {
    #[serde(skip_serializing_if = "Option::is_none")]
    markdown: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    html: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    raw_html: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    links: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub screenshot: Option<String>,
    /// Clients keep the keys in here that they do not know.
    metadata: Metadata,
    #[serde(skip_serializing_if = "String::is_empty")]
    warning: String,
}

#[derive(Clone, Default, Serialize)]
struct Metadata {
    #[serde(flatten)]
    members: Map<String, Value>,
    /// As text, which keeps the order of their fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    items: Option<Vec<Box<RawValue>>>,
}

/// The keys of a record in pages.jsonl that the API reads.
#[derive(Deserialize)]
pub(super) struct Record {
    #[serde(deserialize_with = "url")]
    pub url: Url,
    pub outcome: String,
    pub error: Option<String>,
    pub trace_id: String,
    pub fetched_at: String,
    pub notes: Vec<String>,
    pub links: dolomedes_sink::record::LinkCounts,
    pub redirect_to: Option<String>,
    pub requested_url: Option<String>,
    pub hops: u32,
    /// Set from the second round on.
    pub change: Option<String>,
    referrer: Option<String>,
    status: Option<u16>,
    title: Option<String>,
    lang: Option<String>,
    content_type: Option<String>,
    /// Set for HTML.
    charset: Option<String>,
    truncated: bool,
    #[serde(default)]
    metadata: Value,
    content: Option<String>,
}

impl Record {
    pub(super) fn parse(line: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(line)
    }

    pub(super) fn is_disallowed_seed(&self) -> bool {
        self.referrer.is_none() && self.error.as_deref() == Some("robots")
    }

    /// Whether a job with these formats shows it as a document.
    pub(super) fn is_document(&self, formats: &Formats) -> bool {
        if formats.hides_start && self.referrer.is_none() || self.change.as_deref() == Some("unchanged") {
            return false;
        }
        match &self.error {
            None => self.outcome == "fetched",
            Some(code) => {
                formats.dialect == Dialect::Firecrawl
                    && self.outcome == "fetched"
                    && code.starts_with("status_")
            }
        }
    }
}

fn url<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Url, D::Error> {
    String::deserialize(input)?.parse().map_err(serde::de::Error::custom)
}

/// What one pass over an HTML page gives.
#[derive(Default)]
pub(super) struct Outline {
    pub title: Option<String>,
    lang: Option<String>,
    /// The target of a meta refresh.
    refresh: Option<Url>,
    pub links: Vec<String>,
}

impl Outline {
    pub(super) fn of(input: &Input, wants_links: bool) -> Self {
        let kind = DocumentKind::of(input.content_type.as_ref(), &input.body);
        if !matches!(kind, DocumentKind::Html | DocumentKind::Xhtml) {
            return Self::default();
        }
        let header = input.content_type.as_ref().and_then(|it| it.charset.as_deref());
        let tld = input.url.host_str().and_then(|host| host.rsplit('.').next());
        let text =
            scan::decode(&input.body, CharsetHints { header, tld, is_xml: kind == DocumentKind::Xhtml });
        let page = scan::scan(&text.text, &ScanOptions::default());
        let (base, mut seen) = (scan::resolve::base_of(&page, &input.url), HashSet::new());
        let resolve = |link: &scan::Link<'_>| {
            let mut url = scan::resolve::join(&link.href, &base, text.encoding)
                .ok()
                .filter(|url| url.scheme().starts_with("http"))?;
            let route = dolomedes_document::url::route::of(&url).map(str::to_owned);
            url.set_fragment(route.as_deref());
            Some(String::from(url))
        };
        let links = page.links.iter().filter(|link| wants_links && !link.kind.is_asset()).filter_map(resolve);
        let links = links.filter(|link| seen.insert(link.clone())).collect();
        let refresh =
            page.refresh.as_ref().and_then(|it| base.join(&it.href).ok()).filter(|url| *url != input.url);
        Self { refresh, title: page.title.clone(), lang: page.lang.as_deref().map(str::to_owned), links }
    }
}

/// These functions need the stack of the extraction pool.
impl Document {
    /// `source` is the URL that the caller gave.
    pub(super) fn of_response(
        input: &Input,
        source: &str,
        status: u16,
        formats: &Formats,
        rules: Option<&RuleVersion>,
    ) -> Self {
        let mut document = Self::default();
        let Outline { title, lang, refresh, links } = Outline::of(input, formats.links);
        refresh
            .iter()
            .for_each(|url| document.warn(&format!("the page refreshes to {url}, which was not fetched")));
        let metadata = document.convert(input, formats, true);
        document.links = formats.links.then_some(links);
        if rules.is_some() {
            let mut output = document.extract(input, rules, None, false);
            output.settle_offline(&mut HashSet::new());
            let items = serde_json::Deserializer::from_slice(&output.lines).into_iter().flatten();
            document.metadata.items = Some(items.collect());
        }
        document.describe(&input.url, Some(status), title, lang, &metadata);
        document.set("sourceURL", source);
        document.set("contentType", input.content_type.as_ref().map(|it| it.essence.as_str()));
        document
    }

    pub(super) fn of_record(record: Record, formats: &Formats) -> Self {
        let mut document = Self::default();
        record.notes.iter().for_each(|note| document.warn(note));
        match record.content {
            None if record.error.is_some() => {
                document.markdown = formats.markdown.then(String::new);
                let status = record.status.and_then(|status| http::StatusCode::from_u16(status).ok());
                document.set("error", status.map(|status| status.to_string()));
            }
            None => document.warn("this type of file has no content in these formats"),
            Some(markdown) if formats.is_only_markdown() => {
                formats.warnings.iter().for_each(|warning| document.warn(warning));
                document.markdown = Some(markdown);
            }
            Some(text) => {
                let media_type = if record.charset.is_some() { "text/html" } else { "text/plain" };
                let input = Input {
                    url: record.url.clone(),
                    request: Arc::default(),
                    content_type: ContentType::parse(&format!("{media_type}; charset=utf-8")),
                    headers: Default::default(),
                    body: text.into(),
                    truncated: record.truncated,
                    fetched_at: record.fetched_at,
                };
                document.convert(&input, formats, false);
                document.links = formats.links.then(|| Outline::of(&input, true).links);
            }
        }
        document.describe(&record.url, record.status, record.title, record.lang, &record.metadata);
        document.set("sourceURL", record.requested_url.as_deref().unwrap_or(record.url.as_str()));
        document.set("contentType", record.content_type);
        document.set("change", record.change);
        document
    }

    pub(super) fn warn(&mut self, note: &str) {
        if !self.warning.contains(note) {
            self.warning += if self.warning.is_empty() { "" } else { ". " };
            self.warning += note;
        }
    }

    pub(super) fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.metadata
            .members
            .extend(Some(value.into()).filter(|value| !value.is_null()).map(|value| (key.to_owned(), value)));
    }

    fn extract(
        &mut self,
        input: &Input,
        rules: Option<&RuleVersion>,
        content: Option<Content>,
        metadata: bool,
    ) -> Output {
        let output = extract(input, rules, content, metadata, &Comparison::default());
        for note in output.rest.notes.iter().map(String::as_str).chain(output.remark) {
            self.warn(note);
        }
        self.set("title", output.title.clone());
        output
    }

    /// Fills in the text formats, and returns the page's metadata if it is wanted.
    fn convert(&mut self, input: &Input, formats: &Formats, wants_metadata: bool) -> Value {
        for warning in &formats.warnings {
            self.warn(warning);
        }
        let filter = || {
            formats
                .selectors()
                .and_then(|[include, exclude]| dolomedes_rules::filter(&input.page(), &include, &exclude))
        };
        let filtered = formats.has_tags().then(filter).transpose().unwrap_or_else(|error| {
            self.warn(&format!("the tags were not applied: {error}"));
            None
        });
        let content_type = || ContentType::parse("text/html; charset=utf-8");
        let filtered = filtered.flatten().map(|html| Input {
            body: html.into(),
            content_type: content_type(),
            ..input.clone()
        });
        // What the caller has selected is not searched for its main content again.
        let (shown, main) = (filtered.as_ref().unwrap_or(input), formats.main && formats.include.is_empty());
        let markdown = formats.markdown.then_some(Content { format: ContentFormat::Markdown, main });
        let output = self.extract(shown, None, markdown, wants_metadata);
        let mut html = |input, main| {
            self.extract(input, None, Some(Content { format: ContentFormat::Html, main }), false).rest.content
        };
        let cleaned = (formats.html && !main).then(|| dolomedes_rules::cleaned(&shown.page())).flatten();
        (self.html, self.raw_html) = (
            cleaned.or_else(|| formats.html.then(|| html(shown, main)).flatten()),
            formats.raw_html.then(|| html(input, false)).flatten(),
        );
        self.markdown = output.rest.content;
        if formats.markdown && self.markdown.is_none() {
            self.warn("this type of file has no content in these formats");
        }
        if !formats.include.is_empty() && self.markdown.as_ref().is_some_and(|text| text.trim().is_empty()) {
            self.warn("`includeTags` select no text");
        }
        json!(output.metadata)
    }

    fn describe(
        &mut self,
        url: &Url,
        status: Option<u16>,
        title: Option<String>,
        lang: Option<String>,
        metadata: &Value,
    ) {
        for (name, value) in metadata["tags"].as_object().into_iter().flatten() {
            // Clients turn our keys into snake case, which a tag must not imitate.
            if !OWN_KEYS.contains(&name.as_str()) && (name.contains(':') || !name.contains('_')) {
                self.set(name, value.clone());
            }
        }
        for (name, value) in metadata["opengraph"].as_object().into_iter().flatten() {
            self.set(&format!("og:{name}"), value.clone());
        }
        self.set("url", url.as_str());
        self.set("statusCode", status);
        self.set("title", title);
        self.set("language", lang.map_or_else(|| metadata["language"].clone(), Value::from));
        for (key, ours) in [
            ("description", "description"),
            ("author", "author"),
            ("publishedTime", "published"),
            ("modifiedTime", "modified"),
            ("ogImage", "image"),
        ] {
            self.set(key, metadata[ours].clone());
        }
        for (key, ours) in [
            ("ogTitle", "title"),
            ("ogDescription", "description"),
            ("ogUrl", "url"),
            ("ogSiteName", "site_name"),
        ] {
            self.set(key, metadata["opengraph"][ours].clone());
        }
    }
}
