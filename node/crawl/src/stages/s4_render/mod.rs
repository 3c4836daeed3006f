//! Stage 4: renders a fetched page: decides whether it needs a browser, and answers the browser's requests through the crawl's
//! [`Requester`].

mod cache;
pub(crate) mod rendered;
mod resources;
mod verdicts;

use std::{collections::HashSet, sync::Arc, time::Duration};

use bytes::Bytes;
use dolomedes_browser as browser;
use dolomedes_document::{
    outline,
    scan::{self, CharsetHints, ContentType, DocumentKind},
    url::host_key,
};
use dolomedes_fetch::{Cut, Fetched};
use dolomedes_items::{Comparison, Pending, RuleVersion};
use dolomedes_rules::{Content, ContentFormat, Page, RenderMode, Rendering, Request, Step};
use dolomedes_sink::record::{RenderRecord, millis};
use http::{HeaderValue, header};
use parking_lot::Mutex;
use url::Url;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use self::cache::Robots;
use self::{
    cache::Cache,
    resources::{Log, Resources},
    verdicts::Verdicts,
};
use crate::{
    config::{CrawlConfig, NetworkConfig, Preset, RenderConfig},
    links::rules::LinkRules,
    middleware::{BoxFuture, SITE_COOKIES},
    stages::{s2_send::request::Requester, s3_judge::input_of},
};

/// How long scripts and styles are shared at most.
const CACHE_TIME: Duration = Duration::from_secs(600);
const MAX_USED_CLICKS: usize = 1_000;
/// A DOM of this many characters fits into one message of the browser.
const MAX_DOM_CHARS: u64 = 32 << 20;

/// The memory permit taken from a large page. It is released if the page goes to a browser, whose scripts may need it.
type Room = Option<Arc<tokio::sync::OwnedSemaphorePermit>>;

/// Renders the pages of one crawl.
pub struct Renderer {
    config: RenderConfig,
    /// Keeps its tabs apart from those of other crawls.
    id: u64,
    user_agent: String,
    max_body: u64,
    /// `None` if robots.txt is ignored.
    robots: Option<Robots>,
    /// Applies if the requester has credentials.
    actions: crate::links::actions::ActionGuard,
    /// Whether the crawl has `--assets`, and whether it is that of `download`.
    lists_assets: bool,
    is_for_copy: bool,
    cache: Cache,
    /// `None` for single pages, each of which is tried, so that none depends on those before it.
    verdicts: Option<Mutex<Verdicts>>,
    /// The click steps that have acted.
    used_clicks: Mutex<HashSet<String>>,
}

/// A page that may be rendered.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// Its URL in the records.
    pub url: &'a Url,
    /// The same as it was requested.
    pub requested: &'a Url,
    /// What a rule has added to the request.
    pub request: &'a Arc<Request>,
    /// Its successful response.
    pub response: &'a Fetched,
    /// The rules that will read it.
    pub rules: Option<&'a Arc<RuleVersion>>,
    /// Replaces the mode of the options, but not that of a rule.
    pub mode: Option<RenderMode>,
    /// Only pages of the same round share scripts and styles.
    pub round: u64,
}

/// The result of a page's time in the browser.
pub(crate) struct Rendition {
    /// `None` if `auto` has found that it changes nothing.
    pub dom: Option<Dom>,
    pub log: Log,
}

/// A rendered page.
pub struct Dom {
    /// The page's response, with the DOM as its body.
    pub response: Fetched,
    /// For its record.
    pub record: RenderRecord,
    /// Where a script tried to go.
    pub navigation: Option<Url>,
    /// A PNG.
    pub screenshot: Option<Bytes>,
    /// Why content may be missing.
    pub notes: Vec<String>,
    /// Whether that is likely.
    pub(crate) is_partial: bool,
    /// Whether another attempt could give more.
    pub(crate) may_improve: bool,
    /// The click steps that have found nothing on any page so far.
    pub(crate) idle_clicks: Vec<String>,
    /// The reservations of the data that it shows.
    pub(crate) usage: dolomedes_document::usage::Usage,
    /// That of the fetched page.
    pub(crate) charset: String,
}

impl Renderer {
    /// For single pages; `None` if none can be rendered. Their requests obey robots.txt, as they would in a crawl.
    ///
    /// # Errors
    /// If no browser starts.
    pub async fn start(config: RenderConfig, network: &NetworkConfig) -> anyhow::Result<Option<Self>> {
        if !config.is_enabled {
            return Ok(None);
        }
        config.pool.check().await?;
        Ok(Some(Self::new(config, network)))
    }

    pub(crate) fn new(config: RenderConfig, network: &NetworkConfig) -> Self {
        Self {
            config,
            id: fastrand::u64(..),
            user_agent: network.user_agent.clone(),
            max_body: network.max_body,
            robots: Some(Robots::default()),
            actions: Default::default(),
            cache: Cache::new(CACHE_TIME),
            verdicts: None,
            lists_assets: false,
            is_for_copy: false,
            used_clicks: Mutex::default(),
        }
    }

    /// One for a single page with steps of its own, or a screenshot.
    pub(crate) fn with(&self, network: &NetworkConfig, steps: Vec<Step>, screenshot: bool) -> Self {
        let mut config = self.config.clone();
        config.steps = steps;
        config.screenshot = screenshot;
        config.images |= screenshot;
        Self::new(config, network)
    }

    pub(crate) fn for_crawl(config: &CrawlConfig, rules: &LinkRules) -> Self {
        Self {
            robots: (!rules.ignore_robots).then(Robots::default),
            actions: rules.actions.clone(),
            cache: Cache::new(config.run.every_ms.map_or(CACHE_TIME, Duration::from_millis).min(CACHE_TIME)),
            verdicts: Some(Mutex::default()),
            lists_assets: rules.assets && rules.reach.preset != Some(Preset::Check),
            is_for_copy: rules.reach.preset == Some(Preset::Copy),
            ..Self::new(config.render.clone(), &config.network)
        }
    }

    /// The rendered page, unless it is to be read as it was fetched.
    pub fn dom<'a>(
        &'a self,
        requester: &'a Requester,
        target: Target<'a>,
        room: &'a mut Room,
    ) -> BoxFuture<'a, anyhow::Result<Option<Dom>>> {
        Box::pin(async move {
            Ok(self.render(requester, target, room).await?.and_then(|rendition| rendition.dom))
        })
    }

    /// `None` if the page needs no browser.
    pub(crate) async fn render(
        &self,
        requester: &Requester,
        target: Target<'_>,
        room: &mut Room,
    ) -> Result<Option<Rendition>, browser::Error> {
        let Target { url, response, .. } = target;
        let content_type = ContentType::of(&response.headers);
        let kind = DocumentKind::of(content_type.as_ref(), &response.body);
        let is_xml = kind == DocumentKind::Xhtml;
        if !(is_xml || kind == DocumentKind::Html) || !is_document(response) {
            return Ok(None);
        }
        let page = Page { url, content_type: content_type.as_ref(), body: &response.body };
        let mut wanted = target.rules.map_or_default(|it| it.rules.rendering(&page, target.request));
        wanted.steps.splice(..0, self.config.steps.iter().cloned());
        let mode = wanted.mode.or(target.mode).unwrap_or_else(|| self.config.mode(url));
        if mode == RenderMode::Never {
            return Ok(None);
        }
        let header = content_type.as_ref().and_then(|it| it.charset.as_deref());
        let tld = url.host_str().and_then(|host| host.rsplit('.').next());
        let fetched = scan::decode(&response.body, CharsetHints { header, tld, is_xml });
        let charset = fetched.encoding.name().to_ascii_lowercase();
        let media_type = if is_xml { "application/xhtml+xml" } else { "text/html" };
        let run = async {
            *room = None;
            self.run(requester, target, &wanted, media_type, &charset).await
        };
        if mode == RenderMode::Always {
            return run.await.map(|(dom, log)| Some(Rendition { dom: Some(dom), log }));
        }
        let Some(scripts) = outline::scripts(&fetched.text) else { return Ok(None) };
        let host = host_key(url);
        let before = Extracted::of(target, response).await;
        // The pages of one template differ in what their scripts do, so those of each set of rules get a trial.
        let group = scripts ^ before.rules;
        let is_suspect =
            before.missing > 0 || response.body.len() < 1 << 20 && outline::is_bare(&fetched.text);
        let verdicts = || Some(self.verdicts.as_ref()?.lock());
        if verdicts().is_some_and(|mut verdicts| !verdicts.wants(&host, group, is_suspect)) {
            return Ok(None);
        }
        let (dom, log) = run.await?;
        let html = String::from_utf8_lossy(&dom.response.body);
        let (old_text, new_text) = (text_of(url, response).await, text_of(url, &dom.response).await);
        let has_gained = outline::has_gained(url, &fetched.text, &html)
            || has_replaced_line(&old_text, &new_text)
            || Extracted::of(target, &dom.response).await != before;
        // A page that could not finish says nothing about the others, and its notes must reach the user.
        let is_open = is_suspect && (dom.is_partial || dom.navigation.is_some());
        let mut is_kept = has_gained
            || is_open
            || old_text != new_text
            || outline::has_other_links(url, &fetched.text, &html);
        if let Some(mut verdicts) = verdicts() {
            if has_gained || !is_open {
                verdicts.learn(&host, group, is_suspect, has_gained);
            }
            is_kept |= verdicts.needs_browser(&host, group);
        }
        Ok(Some(Rendition { dom: is_kept.then_some(dom), log }))
    }

    fn idle_clicks(&self, steps: &[Step], counts: &[u32]) -> Vec<String> {
        let mut used = self.used_clicks.lock();
        let mut idle = Vec::new();
        for (step, count) in steps.iter().zip(counts).filter(|(step, _)| matches!(step, Step::Click { .. })) {
            if used.len() >= MAX_USED_CLICKS {
                used.clear();
            }
            match (count, step.to_string()) {
                (0, text) => idle.extend((!used.contains(&text)).then_some(text)),
                (_, text) => _ = used.insert(text),
            }
        }
        idle
    }

    async fn run(
        &self,
        requester: &Requester,
        target: Target<'_>,
        wanted: &Rendering,
        media_type: &str,
        charset: &str,
    ) -> Result<(Dom, Log), browser::Error> {
        let Target { requested, response, .. } = target;
        let mut headers = response.headers.clone();
        // The browser must decode the page as we do.
        headers.extend(
            HeaderValue::try_from(format!("{media_type}; charset={charset}"))
                .map(|it| (header::CONTENT_TYPE, it)),
        );
        let given = requester.storage.get(requested, target.round);
        let page = browser::Page {
            url: requested,
            response: browser::Response {
                status: http::StatusCode::OK,
                headers,
                body: response.body.clone(),
            },
            context: &format!("{} {}", self.id, host_key(requested)),
            user_agent: &self.user_agent,
            cookies: requester.cookies.for_scripts(SITE_COOKIES, requested),
            storage: &given,
            steps: &wanted.steps,
            needs_all_rows: wanted.replies.is_empty(),
            timeout: self.config.timeout + wanted.steps.iter().map(Step::sleep).sum::<Duration>(),
            max_chars: self.max_body.min(MAX_DOM_CHARS),
            screenshot: self.config.screenshot,
        };
        let resources = Resources::new(self, requester, target, &wanted.replies);
        let observed = requester.telemetry.render();
        let result = self.config.pool.render(&page, &resources).await;
        observed.end(&result);
        let (rendered, log) = (result?, resources.into_log());
        let browser::Rendered {
            mut html,
            is_cut,
            url,
            navigation,
            steps,
            screenshot,
            mut notes,
            is_partial,
            first_error,
            storage,
            took,
        } = rendered;
        requester.storage.update(requested, target.round, &given, storage);
        // Another site's script or API matters if the page is empty without it.
        let is_bare = outline::is_bare(&html);
        let failures = if is_bare { log.all_sites } else { log.own_site };
        notes.extend(
            first_error
                .filter(|_| is_bare)
                .map(|error| format!("the page has almost no text, and a script failed: {error}")),
        );
        let idle_clicks = self.idle_clicks(&wanted.steps, &steps);
        log.replies().for_each(|(url, json)| dolomedes_rules::append_reply(&mut html, url, &json));
        notes.extend(log.notes());
        let mut response = Fetched { body: html.into(), wire: None, ..response.clone() };
        response.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
        if is_cut {
            response.truncated = response.truncated.or(Some(Cut::DecodedSize));
        }
        let record = RenderRecord {
            ms: millis(took),
            requests: log.requests,
            failed: log.failed,
            url: (url != *requested).then(|| url.into()),
            steps,
            screenshot: None,
        };
        let (is_partial, may_improve) = (is_partial || failures.any, failures.may_pass);
        Ok((
            Dom {
                response,
                record,
                navigation,
                screenshot,
                notes,
                is_partial,
                may_improve,
                idle_clicks,
                charset: charset.to_owned(),
                usage: log.usage,
            },
            log,
        ))
    }
}

/// A sitemap or feed is often labelled as HTML.
fn is_document(response: &Fetched) -> bool {
    let body = &response.body;
    let is_sitemap =
        DocumentKind::of(None, body) != DocumentKind::Html && dolomedes_document::sitemap::is_sitemap(body);
    !body.is_empty() && body.len() <= browser::MAX_BODY && !is_sitemap
}

/// What a reader sees of a page.
async fn text_of(url: &Url, response: &Fetched) -> String {
    let (url, content_type, body) = (url.clone(), ContentType::of(&response.headers), response.body.clone());
    let text = dolomedes_items::on_pool(move || {
        let page = Page { url: &url, content_type: content_type.as_ref(), body: &body };
        dolomedes_rules::extract(&page, None, Some(Content { format: ContentFormat::Text, main: false }))
            .content
    });
    text.await.ok().flatten().unwrap_or_default()
}

/// Whether a script has changed some of the text, and not only added or removed some.
fn has_replaced_line(old: &str, new: &str) -> bool {
    let (old, new): (HashSet<_>, HashSet<_>) = (old.lines().collect(), new.lines().collect());
    !old.is_subset(&new) && !new.is_subset(&old)
}

/// What the rules find in a page.
#[derive(Default, PartialEq)]
struct Extracted {
    /// A hash of the names of those that apply.
    rules: u64,
    /// How many items lack a required field, and how many rules find nothing at all.
    missing: u64,
    data_hash: Option<u64>,
    requests: usize,
}

impl Extracted {
    async fn of(target: Target<'_>, response: &Fetched) -> Self {
        let mut found = Self::default();
        let Some(rules) = target.rules else { return found };
        let input = input_of(target.url, target.request, response, "");
        if !rules.rules.applies_to(&input.page(), &input.request) {
            return found;
        }
        let output =
            Pending::start(input, Some(rules.clone()), None, false, Comparison::default()).finish().await;
        for (name, counts) in &output.found.extraction.counts {
            found.rules = xxh3_64_with_seed(name.as_bytes(), found.rules);
            found.missing += counts.missing_required + counts.empty;
        }
        found.missing += u64::from(output.call_failure.is_some());
        found.data_hash = output.data_hash;
        found.requests = output.found.extraction.follow.len() + output.found.requests.len();
        found
    }
}
