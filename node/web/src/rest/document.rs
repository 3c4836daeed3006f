//! A page as Firecrawl's clients expect it, made from a response or from a job's record.

use std::collections::HashSet;

use data_encoding::BASE64;
use dolomedes_crawl::crawl::{Diagnostics, Outline, SinglePage};
use dolomedes_document::scan::ContentType;
use dolomedes_document::url::AsWritten as _;
use dolomedes_items::Input;
use dolomedes_results::{
    Record,
    record::{Change, UrlOutcome},
};
use dolomedes_rules::{Content, ContentFormat, CssSelector};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json, value::RawValue};
use url::Url;

use super::tracking::{Tracked, Tracking};

pub(super) const STILL_CHECKS_TLS: &str = "certificates are checked despite `skipTlsVerification`";
const NO_CONTENT: &str = "this type of file has no content in these formats";
/// The keys of `metadata` that a page's own tags must not set.
const OWN_KEYS: [&str; 10] =
    ["sourceURL", "statusCode", "change", "url", "title", "language", "error", "items", "render", "timezone"];

/// The parts of a document that a caller wants. A crawl keeps it in a checkpoint.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Formats {
    pub markdown: bool,
    pub html: bool,
    pub raw_html: bool,
    pub links: bool,
    pub tracking: Option<Tracking>,
    pub main: bool,
    pub include: Vec<String>,
    pub exclude: Vec<String>,
    /// The caller has asked not to check certificates, which are checked all the same.
    pub skips_tls: bool,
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

    /// The page as `includeTags` and `excludeTags` leave it. `None` without tags, or if it is not HTML.
    fn filter(&self, input: &Input) -> Result<Option<Input>, String> {
        if !self.has_tags() {
            return Ok(None);
        }
        let [include, exclude] = self.selectors()?;
        let html = dolomedes_rules::filter(&input.page(), &include, &exclude)?;
        let content_type = ContentType::parse("text/html; charset=utf-8");
        Ok(html.map(|html| Input { body: html.into(), content_type, ..input.clone() }))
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

#[derive(Clone, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Document {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub markdown: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    html: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    raw_html: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    links: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    screenshot: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change_tracking: Option<Tracked>,
    /// In Unix milliseconds.
    #[serde(skip)]
    pub fetched_ms: u64,
    /// Clients keep the keys in here that they do not know.
    pub metadata: Metadata,
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

#[derive(Clone, Default, Serialize, JsonSchema)]
#[schemars(extend("required" = ["url", "sourceURL", "statusCode"]))]
pub(super) struct Metadata {
    pub url: String,
    #[serde(rename = "sourceURL")]
    pub source_url: String,
    #[serde(rename = "statusCode", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u16", range(min = 100))]
    pub status: Option<u16>,
    #[serde(flatten)]
    members: Map<String, Value>,
    /// As text, which keeps the order of their fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<Value>")]
    pub items: Option<Vec<Box<RawValue>>>,
}

impl Formats {
    /// Whether a job with these formats shows the record as a document.
    pub(super) fn show(&self, record: &Record) -> bool {
        if (self.hides_start && record.referrer.is_none()) || record.change == Some(Change::Unchanged) {
            return false;
        }
        let is_error_page = record.outcome == UrlOutcome::Fetched
            && record.error.as_ref().is_some_and(|code| code.starts_with("status_"));
        record.is_fetched() || is_error_page
    }
}

/// The `warning` of a reply.
pub(super) fn warning<'a>(texts: impl Iterator<Item = &'a str>) -> Option<String> {
    let mut seen = HashSet::new();
    let texts = Vec::from_iter(texts.filter(|text| seen.insert(*text)));
    (!texts.is_empty()).then(|| texts.join(". "))
}

/// These functions need the stack of the extraction pool.
impl Document {
    pub(super) fn of_page(mut page: SinglePage, formats: &Formats) -> Self {
        let mut document = Self { fetched_ms: dolomedes_options::clock::wall_ms(), ..Self::default() };
        let Outline { title, lang, links } = page.outline(formats.links);
        document.links = formats.links.then_some(links);
        let metadata = document.convert(&mut page, formats, true);

        document.describe(&page.input.url, Some(page.status.as_u16()), title, lang, &metadata);
        document.set("contentType", page.input.content_type.map(|it| it.essence));
        document.set("render", json!(page.render));
        document.set("error", (!page.status.is_success()).then(|| page.status.to_string()));
        document.screenshot =
            page.screenshot.map(|png| format!("data:image/png;base64,{}", BASE64.encode(&png)));
        document.warning =
            warning(page.diagnostics.texts().chain(formats.warnings.iter().map(String::as_str)));
        document
    }

    pub(super) fn of_record(record: Record, formats: &Formats) -> Self {
        let mut document = Self { fetched_ms: record.time_ms(), ..Self::default() };
        let Ok(url) = Url::parse_as_written(&record.url) else {
            return Self { warning: Some("the record of this page is damaged".to_owned()), ..document };
        };
        let mut diagnostics = Diagnostics::default();
        match record.content {
            None if record.error.is_some() => {
                document.markdown = formats.markdown.then(String::new);
                let status = record.status.and_then(|status| http::StatusCode::from_u16(status).ok());
                document.set("error", status.map(|status| status.to_string()));
            }
            None => diagnostics.note(NO_CONTENT),
            Some(markdown) if formats.is_only_markdown() => document.markdown = Some(markdown),
            Some(text) => {
                let media_type = if record.charset.is_some() { "text/html" } else { "text/plain" };
                let content_type = ContentType::parse(&format!("{media_type}; charset=utf-8"));
                let mut page = SinglePage::stored(Input::new(url.clone(), content_type, text.into()));
                document.convert(&mut page, formats, false);
                // The record has the notes on the links, and the job may have followed a refresh.
                diagnostics = std::mem::take(&mut page.diagnostics);
                document.links = formats.links.then(|| page.outline(true).links);
            }
        }

        let metadata = record.metadata.and_then(|it| serde_json::from_str(it.get()).ok());
        document.describe(&url, record.status, record.title, record.lang, &metadata.unwrap_or_default());
        document.metadata.source_url = record.requested_url.unwrap_or(record.url);
        document.set("contentType", record.content_type);
        document.set("change", record.change.map(Change::as_str));
        let notes = record.notes.iter().chain(&formats.warnings).map(String::as_str);
        document.warning = warning(notes.chain(diagnostics.texts()));
        document
    }

    /// Fills in the text formats, and returns the page's metadata if it is wanted.
    fn convert(&mut self, page: &mut SinglePage, formats: &Formats, wants_metadata: bool) -> Value {
        let html = |main| Some(Content { format: ContentFormat::Html, main });
        if formats.raw_html {
            self.raw_html = page.content(html(false), false).found.extraction.content;
        }

        // The other formats show only what the tags select.
        let mut whole = None;
        match formats.filter(&page.input) {
            Ok(None) => {}
            Ok(Some(filtered)) => whole = Some(std::mem::replace(&mut page.input, filtered)),
            Err(error) => page.diagnostics.note(format!("the tags were not applied: {error}")),
        }

        // What the caller has selected is not searched for its main content again.
        let main = formats.main && formats.include.is_empty();
        if formats.html
            && !main
            && let Some((cleaned, problems)) = dolomedes_rules::cleaned(&page.input.page())
        {
            page.diagnostics.add_problems(&problems);
            self.html = Some(cleaned);
        } else if formats.html {
            self.html = page.content(html(main), false).found.extraction.content;
        }

        let markdown = formats.markdown.then_some(Content { format: ContentFormat::Markdown, main });
        let output = page.content(markdown, wants_metadata);
        self.set("title", output.title);
        self.markdown = output.found.extraction.content;
        if formats.markdown && self.markdown.is_none() {
            page.diagnostics.note(NO_CONTENT);
        }
        if !formats.include.is_empty() && self.markdown.as_ref().is_some_and(|text| text.trim().is_empty()) {
            page.diagnostics.note("`includeTags` select no text");
        }

        if let Some(whole) = whole {
            page.input = whole;
        }
        json!(output.found.metadata)
    }

    pub(super) fn warn(&mut self, text: &str) {
        self.warning = warning(self.warning.as_deref().into_iter().chain([text]));
    }

    fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.metadata
            .members
            .extend(Some(value.into()).filter(|value| !value.is_null()).map(|value| (key.to_owned(), value)));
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
        self.metadata.url = url.to_string();
        self.metadata.status = status;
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
