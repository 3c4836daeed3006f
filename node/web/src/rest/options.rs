//! Reads the options of Firecrawl's requests. One that would change the result and is not supported is refused by name. A core.

use std::{collections::BTreeMap, sync::Arc};

use dolomedes_crawl::config::{RenderConfig, resolve};
use dolomedes_document::url::{Scope, ScopeKind};
use dolomedes_items::RuleVersion;
use dolomedes_options::{JobOptions, redact};
use dolomedes_rules::{ContentFormat, Extract, RenderMode};
use http::{HeaderMap, HeaderName, HeaderValue};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use url::Url;

use super::{document::Formats, error::Error, tracking::Tracking};

/// Clients send these unasked. They name the client, or allow a cache or a clean-up that a result may lack.
const HINTS: [&str; 9] = [
    "ignoreCache",
    "fastMode",
    "origin",
    "integration",
    "maxAge",
    "storeInCache",
    "blockAds",
    "removeBase64Images",
    "deduplicateSimilarURLs",
];
const MAX_WAIT_MS: u64 = 60_000;
const DEFAULT_LIMIT: u64 = 10_000;
/// Rules with which a crawl follows no link, but reads the sitemaps.
const SITEMAP_ONLY: &str = "{follow-only: true, sitemaps: true, rules: [{name: page, emit: false, fields: {url: {template: '{{ url }}'}}}]}";
const WHOLE_PAGE: &str = "a screenshot is a PNG of the whole page, whatever its `viewport` and `quality`";
const MAX_TAGS: usize = 100;
/// The fetcher sets these.
const OWN_HEADERS: [&str; 5] =
    ["host", "content-length", "transfer-encoding", "connection", "accept-encoding"];

/// The members of a request that have not been read yet.
pub(super) struct Options(pub Map<String, Value>);

impl Options {
    pub(super) fn take<T: DeserializeOwned>(&mut self, key: &str) -> Result<Option<T>, Error> {
        let value = self.0.remove(key).unwrap_or_default();
        serde_json::from_value(value).map_err(|error| {
            // The message would quote the value, which may be a secret.
            let text = error.to_string();
            Error::bad(format!(
                "`{key}` is invalid: expected {}",
                text.rsplit("expected ").next().unwrap_or_default()
            ))
        })
    }

    pub(super) fn list(&mut self, key: &str) -> Result<Vec<String>, Error> {
        Ok(self.take(key)?.unwrap_or_default())
    }

    pub(super) fn flag(&mut self, key: &str) -> Result<bool, Error> {
        Ok(self.take(key)?.unwrap_or(false))
    }

    pub(super) fn url(&mut self) -> Result<Url, Error> {
        let text: String = self.take("url")?.ok_or_else(|| Error::bad("`url` is missing"))?;
        resolve::seed(&text).map_err(Error::bad)
    }

    /// Refuses the remaining members, unless they are turned off.
    pub(super) fn finish(self) -> Result<(), Error> {
        let left = self.0.iter().filter(|(key, value)| !changes_nothing(key, value));
        let names: Vec<String> =
            left.take(10).map(|(key, _)| format!("`{}`", redact::excerpt(key))).collect();
        match names.is_empty() {
            true => Ok(()),
            false => {
                Err(Error::bad(format!("not supported: {}; remove that from the request", names.join(", "))))
            }
        }
    }
}

/// Whether an option that nothing has read is off, or asks for what happens anyway.
fn changes_nothing(key: &str, value: &Value) -> bool {
    let is_pdf = |parser: &Value| *parser == "pdf" || *parser == json!({"type": "pdf"});
    match (key, value) {
        (_, Value::Null | Value::Bool(false)) | ("parsePDF", Value::Bool(true)) => true,
        ("proxy", Value::String(kind)) => kind == "auto" || kind == "basic",
        ("parsers", Value::Array(parsers)) => parsers.iter().all(is_pdf),
        (_, Value::String(text)) if text.is_empty() => true,
        (_, Value::Array(values)) if values.is_empty() => true,
        (_, Value::Object(members)) if members.is_empty() => true,
        _ => HINTS.contains(&key),
    }
}

/// The step of a rule file that does what one of Firecrawl's `actions` does.
fn step_of(action: &Value) -> Result<Value, Error> {
    let selector = action["selector"].as_str();
    Ok(match (action["type"].as_str().unwrap_or_default(), selector) {
        ("wait", Some(css)) => json!({"wait": css}),
        ("wait", None) => json!({"sleep": format!("{}ms", action["milliseconds"].as_u64().unwrap_or(0))}),
        ("click", Some(css)) if action["all"] == true => json!({"click": css}),
        ("click", Some(css)) => json!({"click": css, "max": 1}),
        ("scroll", None) if action["direction"] != "up" => json!({"scroll": "end", "max": 1}),
        (kind, _) => {
            return Err(Error::bad(format!(
                "this `{}` in `actions` is not supported; use wait, click with a selector, or scroll down the whole page",
                redact::excerpt(kind)
            )));
        }
    })
}

/// What is wanted of each page.
pub(super) struct PageOptions {
    pub formats: Formats,
    pub headers: HeaderMap,
    pub timeout_ms: Option<u64>,
    pub mode: Option<RenderMode>,
    pub rules: Option<Arc<RuleVersion>>,
    /// In the syntax of a rule file.
    pub steps: Vec<Value>,
    pub screenshot: bool,
}

impl PageOptions {
    pub(super) fn take(options: &mut Options) -> Result<Self, Error> {
        let mut formats = Formats {
            main: options.take("onlyMainContent")?.unwrap_or(true),
            include: options.list("includeTags")?,
            exclude: options.list("excludeTags")?,
            ..Formats::default()
        };
        let named: Vec<Value> = options.take("formats")?.unwrap_or_default();
        formats.markdown = named.is_empty();
        formats.skips_tls = options.flag("skipTlsVerification")?;
        let mut screenshot = false;
        let tracking_options = options.take::<Value>("changeTrackingOptions")?;
        for format in &named {
            match format.as_str().or(format["type"].as_str()).unwrap_or_default() {
                "markdown" => formats.markdown = true,
                "html" => formats.html = true,
                "rawHtml" => formats.raw_html = true,
                "links" => formats.links = true,
                "changeTracking" | "change_tracking" => {
                    formats.markdown = true;
                    formats.tracking = Some(Tracking::parse(tracking_options.as_ref().unwrap_or(format))?);
                }
                "screenshot" | "screenshot@fullPage" => {
                    screenshot = true;
                    if !format["viewport"].is_null() || !format["quality"].is_null() {
                        formats.warnings.push(WHOLE_PAGE.to_owned());
                    }
                }
                other => {
                    let name = redact::excerpt(other);
                    return Err(Error::bad(format!(
                        "the format `{name}` is not supported; use markdown, html, rawHtml, links, screenshot or changeTracking"
                    )));
                }
            }
        }
        if formats.include.len() + formats.exclude.len() > MAX_TAGS {
            return Err(Error::bad(format!(
                "`includeTags` and `excludeTags` may have {MAX_TAGS} selectors in all"
            )));
        }
        formats.selectors().map_err(Error::bad)?;
        let mut headers = HeaderMap::new();
        for (name, value) in options.take::<BTreeMap<String, String>>("headers")?.unwrap_or_default() {
            let parsed =
                HeaderName::try_from(&name).ok().filter(|name| !OWN_HEADERS.contains(&name.as_str()));
            let refused =
                || Error::bad(format!("the header `{}` cannot be sent; remove it", redact::excerpt(&name)));
            let (name, value) =
                parsed.zip(HeaderValue::from_bytes(value.as_bytes()).ok()).ok_or_else(refused)?;
            headers.try_insert(name, value).map_err(|_| refused())?;
        }
        let mut text = options
            .take::<Value>("rules")?
            .map(|rules| rules.as_str().map_or_else(|| rules.to_string(), str::to_owned));
        // Firecrawl's own `extract` is an object for a language model, which stays unsupported.
        if let Some(kind) = options.0.get("extract").and_then(Value::as_str).filter(|kind| !kind.is_empty()) {
            let extract =
                Extract::parse(kind).map_err(|cause| Error::bad(format!("in `extract`: {cause}")))?;
            if text.replace(extract.rule_file()).is_some() {
                return Err(Error::bad(
                    "`extract` cannot be combined with `rules`; write it into one of those",
                ));
            }
            options.0.remove("extract");
        }
        let rules = text
            .map(RuleVersion::parse)
            .transpose()
            .map_err(|error| Error::bad(format!("in `rules`: {error:#}")))?;
        let mut steps = Vec::new();
        if let Some(ms) = options.take::<u64>("waitFor")?.filter(|ms| *ms > 0) {
            // Any longer time has always been accepted.
            steps.push(json!({"sleep": format!("{}ms", ms.min(MAX_WAIT_MS))}));
        }
        let actions: Vec<Value> = options.take("actions")?.unwrap_or_default();
        for action in &actions {
            steps.push(step_of(action)?);
        }
        RenderConfig::parse_steps(&steps).map_err(|error| Error::bad(format!("in `actions`: {error:#}")))?;
        let mut mode = options.take("render")?;
        if mode == Some(RenderMode::Never) {
            if screenshot || !actions.is_empty() {
                return Err(Error::bad("`actions` and `screenshot` need a browser; remove `render: never`"));
            }
            if steps.pop().is_some() {
                formats.warnings.push("`waitFor` has no effect with `render: never`".to_owned());
            }
        } else if screenshot || !actions.is_empty() {
            mode = Some(RenderMode::Always);
        } else if !steps.is_empty() {
            mode = mode.or(Some(RenderMode::Always));
        }
        let timeout_ms = options.take("timeout")?;
        Ok(Self { formats, headers, timeout_ms, mode, rules: rules.map(Arc::new), steps, screenshot })
    }

    pub(super) fn needs_browser(&self) -> bool {
        self.mode > Some(RenderMode::Never) || self.rules.as_ref().is_some_and(|it| it.rules.renders())
    }

    /// The options of a job whose records can be turned into these formats.
    pub(super) fn for_job(&self) -> Result<JobOptions, Error> {
        if self.screenshot {
            return Err(Error::bad(
                "the format `screenshot` works only in a scrape; a job under /v1/jobs has the option `screenshot`",
            ));
        }
        let is_markdown = self.formats.is_only_markdown();
        let mut job = JobOptions {
            content: Some(if is_markdown { ContentFormat::Markdown } else { ContentFormat::Html }),
            main_content: is_markdown && self.formats.main,
            metadata: true,
            rules_text: self.rules.as_ref().map(|rules| rules.text.clone()),
            ..JobOptions::default()
        };
        let line = |(name, value): (&HeaderName, &HeaderValue)| {
            format!("{name}: {}", String::from_utf8_lossy(value.as_bytes()))
        };
        job.network.header = self.headers.iter().map(line).collect();
        (job.network.total_timeout, job.rendering.render) = (self.timeout_ms, self.mode);
        job.rendering.render_step.clone_from(&self.steps);
        Ok(job)
    }
}

/// Takes the options of a crawl, other than those for each page. A caller's delay and concurrency count only where they are
/// more polite than the `defaults`.
pub(super) fn take_crawl(
    options: &mut Options,
    start: &Url,
    job: &mut JobOptions,
    defaults: &JobOptions,
) -> Result<(), Error> {
    let on_full_url = options.flag("regexOnFullURL")?;
    let mut patterns = |key| -> Result<Vec<String>, Error> {
        let given = options.list(key)?;
        Scope::new(ScopeKind::Any, &[], &given, &[])
            .map_err(|error| Error::bad(format!("in `{key}`: {error}")))?;
        Ok(given.into_iter().map(|it| if on_full_url { it } else { on_path(&it) }).collect())
    };
    (job.include, job.exclude) = (patterns("includePaths")?, patterns("excludePaths")?);
    job.max_pages = Some(options.take("limit")?.unwrap_or(DEFAULT_LIMIT));
    if job.max_pages == Some(0) {
        return Err(Error::bad("`limit` must be at least 1"));
    }
    job.max_depth = options.take("maxDiscoveryDepth")?;
    let has_subdomains = options.flag("allowSubdomains")?;
    let is_whole_site = options.flag("crawlEntireDomain")?;
    job.scope = Some(match (has_subdomains, is_whole_site) {
        (true, _) => ScopeKind::Domain,
        (false, true) => ScopeKind::Host,
        (false, false) => ScopeKind::Prefix,
    });
    if !is_whole_site {
        job.below_path = section_of(start);
        if job.below_path.is_some() && !has_subdomains {
            job.scope = Some(ScopeKind::Host);
        }
    }
    job.ignore_query = options.flag("ignoreQueryParameters")?;
    job.external_links = options.flag("allowExternalLinks")?;
    match options.take::<String>("sitemap")?.as_deref() {
        None | Some("include") => {}
        Some("skip") => job.no_sitemaps = true,
        Some("only") if job.rules_text.is_none() => job.rules_text = Some(SITEMAP_ONLY.to_owned()),
        Some("only") => return Err(Error::bad("with `rules`, write `follow-only` and `sitemaps` there")),
        Some(_) => return Err(Error::bad("`sitemap` must be `include`, `skip` or `only`")),
    }
    job.ignore_robots = options.flag("ignoreRobotsTxt")?;
    job.delay = options.take::<f64>("delay")?.map(|seconds| (seconds * 1e3) as u64).max(defaults.delay);
    job.concurrency = options.take("maxConcurrency")?;
    Ok(())
}

/// The path below which a crawl stays. That of a file, such as `/docs/intro.html`, is its directory.
fn section_of(start: &Url) -> Option<String> {
    let (directory, name) = start.path().rsplit_once('/')?;
    let is_file = name.rsplit_once('.').is_some_and(|(_, ending)| ending.starts_with(char::is_alphabetic));
    Some(if is_file { directory } else { start.path().trim_end_matches('/') }.to_owned())
        .filter(|it| !it.is_empty())
}

/// Turns a regular expression on the path into one on the URL. It does not see the query.
fn on_path(pattern: &str) -> String {
    const ORIGIN: &str = "^https?://[^/]+";
    const ANY: &str = "[^?]";
    let mut anchored = String::new();
    let mut previous = '|';
    let mut is_anchored = false;
    let mut in_class = false;
    for next in pattern.chars() {
        match (previous, next) {
            ('\\', _) => anchored.push(next),
            ('|' | '(' | ':' | ')', '^') if !in_class => {
                anchored += ORIGIN;
                is_anchored = true;
            }
            (_, '.') if !in_class => anchored += ANY,
            (_, '$') if !in_class => anchored += r"(?:\?|$)",
            _ => {
                in_class = next == '[' || in_class && next != ']';
                anchored.push(next);
            }
        }
        // An escaped backslash escapes nothing.
        previous = if previous == '\\' { ' ' } else { next };
    }
    match (is_anchored, pattern.contains('/')) {
        (true, _) => anchored,
        (false, true) => format!("{ORIGIN}{ANY}*(?:{anchored})"),
        // Otherwise it could match the host's name.
        (false, false) => format!("{ORIGIN}/{ANY}*(?:{anchored})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_pattern_sees_only_the_path() {
        for (pattern, matching, other) in [
            ("^/blog", "/blog/a", "/en/blog"),
            ("blog", "/my-blog", "/shop"),
            (".*/blog/.*", "/blog/a", "/blogs"),
            ("^/a$|^/b$", "/b", "/x/b"),
            ("^/[^/]+$", "/a", "/a/b"),
            ("page", "/page/2", "/a?page=2"),
            (r"^/a\.b$", "/a.b?x=1", "/a.b/c"),
            ("^/[.$]x.*y", "/.xay", "/.x?y"),
        ] {
            let scope = Scope::new(ScopeKind::Any, &[], &[on_path(pattern)], &[]).unwrap();
            let is_in = |path| scope.check(&format!("https://blog.test{path}").parse().unwrap()).is_in();
            assert!(is_in(matching) && !is_in(other), "{pattern}");
        }
    }

    #[test]
    fn what_is_not_supported_is_named_and_no_secret_is() {
        for (request, expected) in [
            (json!({"mobile": false, "actions": [], "maxAge": 5, "formats": [{"type": "html"}]}), ""),
            (json!({"proxy": "auto", "location": {}, "parsers": ["pdf"], "skipTlsVerification": true}), ""),
            (json!({"mobile": true, "proxy": "stealth"}), "`mobile`, `proxy`"),
            (json!({"actions": [{"type": "write", "text": "secret"}]}), "`write` in `actions`"),
            (json!({"formats": ["summary"]}), "`summary`"),
            (json!({"includeTags": ["a["]}), "`a[`"),
            (json!({"headers": {"Host": "secret"}}), "`Host`"),
            (json!({"extract": "product"}), ""),
            (json!({"extract": "products"}), "did you mean `product`"),
            (json!({"extract": {"prompt": "secret"}}), "not supported: `extract`"),
            (json!({"headers": "secret"}), "`headers` is invalid"),
            (json!({"rules": {"rules": [{"name": "a"}]}}), "in `rules`"),
        ] {
            let mut options = Options(request.as_object().unwrap().clone());
            let error = PageOptions::take(&mut options)
                .and_then(|_| options.finish())
                .err()
                .map_or_default(|it| it.text);
            assert!(
                error.contains(expected)
                    && error.is_empty() == expected.is_empty()
                    && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
