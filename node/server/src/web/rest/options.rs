//! Reads the options of Firecrawl's requests. One that would change the result and is not supported is refused by name. A core.

use std::{collections::BTreeMap, sync::Arc};

use dolomedes_crawl::config::resolve;
use dolomedes_document::url::{Scope, ScopeKind};
use dolomedes_items::RuleVersion;
use dolomedes_options::{JobOptions, redact};
use dolomedes_rules::{ContentFormat, RenderMode};
use http::{HeaderMap, HeaderName, HeaderValue};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use url::Url;

use super::{document::Formats, error::Error};

/// Clients send these unasked. They name the client, or allow a cache or a clean-up that a result may lack.
const HINTS: [&str; 7] = [
    "origin",
    "integration",
    "maxAge",
    "storeInCache",
    "blockAds",
    "removeBase64Images",
    "deduplicateSimilarURLs",
];
const DEFAULT_LIMIT: u64 = 10_000;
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
        let is_off =
            |value: &Value| value.is_null() || *value == false || value.as_array().is_some_and(Vec::is_empty);
        let left = self.0.iter().filter(|(key, value)| !HINTS.contains(&key.as_str()) && !is_off(value));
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

/// What is wanted of each page.
pub(super) struct PageOptions {
    pub formats: Formats,
    pub headers: HeaderMap,
    pub timeout_ms: Option<u64>,
    pub mode: Option<RenderMode>,
    pub rules: Option<Arc<RuleVersion>>,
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
        for format in &named {
            match format.as_str().or(format["type"].as_str()).unwrap_or_default() {
                "markdown" => formats.markdown = true,
                "html" => formats.html = true,
                "rawHtml" => formats.raw_html = true,
                "links" => formats.links = true,
                other => {
                    let name = redact::excerpt(other);
                    return Err(Error::bad(format!(
                        "the format `{name}` is not supported; use markdown, html, rawHtml or links"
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
            let (name, value) = parsed.zip(HeaderValue::try_from(value).ok()).ok_or_else(refused)?;
            headers.try_insert(name, value).map_err(|_| refused())?;
        }
        let text = options
            .take::<Value>("rules")?
            .map(|rules| rules.as_str().map_or_else(|| rules.to_string(), str::to_owned));
        let rules = text
            .map(RuleVersion::parse)
            .transpose()
            .map_err(|error| Error::bad(format!("in `rules`: {error:#}")))?;
        let waits = options.take::<u64>("waitFor")?.is_some_and(|ms| ms > 0);
        let mode = options.take("render")?.or(waits.then_some(RenderMode::Always));
        Ok(Self { formats, headers, timeout_ms: options.take("timeout")?, mode, rules: rules.map(Arc::new) })
    }

    pub(super) fn needs_browser(&self) -> bool {
        self.mode > Some(RenderMode::Never) || self.rules.as_ref().is_some_and(|it| it.rules.renders())
    }

    /// The options of a job whose records can be turned into these formats.
    pub(super) fn for_job(&self) -> JobOptions {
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
        job
    }
}

/// Takes the options of a crawl, other than those for each page. A caller's delay and concurrency count only where they are
/// more polite than the `defaults`.
pub(super) fn take_crawl(
    options: &mut Options,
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
    job.scope = Some(match (options.flag("allowSubdomains")?, options.flag("crawlEntireDomain")?) {
        (true, _) => ScopeKind::Domain,
        (false, true) => ScopeKind::Host,
        (false, false) => ScopeKind::Prefix,
    });
    job.no_sitemaps = match options.take::<String>("sitemap")?.as_deref() {
        None | Some("include") => false,
        Some("skip") => true,
        Some(_) => {
            return Err(Error::bad(
                "`sitemap` must be `include` or `skip`; for the URLs of a sitemap alone, use /v2/map",
            ));
        }
    };
    job.ignore_robots = options.flag("ignoreRobotsTxt")?;
    job.delay = options.take::<f64>("delay")?.map(|seconds| (seconds * 1e3) as u64).max(defaults.delay);
    job.concurrency = options.take("maxConcurrency")?;
    Ok(())
}

/// Turns a regular expression on the path into one on the URL.
fn on_path(pattern: &str) -> String {
    const ORIGIN: &str = "^https?://[^/]+";
    let (mut anchored, mut previous) = (String::new(), '|');
    for next in pattern.chars() {
        match (previous, next) {
            ('|' | '(' | ':' | ')', '^') => anchored += ORIGIN,
            _ => anchored.push(next),
        }
        previous = next;
    }
    match (anchored == pattern, pattern.contains('/')) {
        (false, _) => anchored,
        (true, true) => format!("{ORIGIN}.*(?:{pattern})"),
        // Otherwise it could match the host's name.
        (true, false) => format!("{ORIGIN}/.*(?:{pattern})"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_path_pattern_sees_only_the_path() {
        for (pattern, matching, other) in [
            ("^/blog", "/blog/a", "/en/blog"),
            ("blog", "/my-blog", "/shop"),
            (".*/blog/.*", "/blog/a", "/blogs"),
            ("^/a$|^/b$", "/b", "/x/b"),
            ("^/[^/]+$", "/a", "/a/b"),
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
            (json!({"mobile": true, "actions": [1]}), "`actions`, `mobile`"),
            (json!({"formats": ["summary"]}), "`summary`"),
            (json!({"includeTags": ["a["]}), "`a[`"),
            (json!({"headers": {"Host": "secret"}}), "`Host`"),
            (json!({"headers": "secret"}), "`headers` is invalid"),
            (json!({"rules": {"rules": [{"name": "a"}]}}), "in `rules`"),
        ] {
            let mut options = Options(request.as_object().unwrap().clone());
            let error = PageOptions::take(&mut options)
                .and_then(|_| options.finish())
                .err()
                .map(|it| it.text)
                .unwrap_or_default();
            assert!(
                error.contains(expected)
                    && error.is_empty() == expected.is_empty()
                    && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
