//! The browser's network for one page. Each request passes the same checks as a page's, but not its politeness delay.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::{Instant, SystemTime},
};

use bytes::Bytes;
use dolomedes_browser::{MAX_BODY, Network, Purpose, Request, Response};
use dolomedes_document::{
    scan::{links::MAX_LINKS, resolve::MAX_URL, script},
    url::action,
    usage::Usage,
};
use dolomedes_fetch::{Cut, FetchFailure, redirect};
use dolomedes_options::redact::is_credential;
use dolomedes_sink::record::SkipReason;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use url::Url;

use super::{Renderer, Target, cache::Resource};
use crate::{
    links::redirect::same_site,
    middleware::BoxFuture,
    model::cause::Cause,
    politeness::FetchResult,
    stages::{
        s2_send::{host_result, request::Requester},
        s3_judge::{self, Policy, Verdict},
    },
};

/// The limits of one page.
const MAX_REQUESTS: u32 = 500;
const MAX_BYTES: usize = 64 << 20;
const MAX_CONCURRENT: usize = 6;
/// Failed requests that a record names.
const MAX_NOTES: usize = 6;

/// Stands in for images. A failure would run their `onerror` handlers, which often replace the `src` that rules read.
const BLANK_IMAGE: &[u8] = br#"<svg xmlns="http://www.w3.org/2000/svg" width="1" height="1"/>"#;

/// Whether script or data requests have failed.
#[derive(Clone, Copy, Default)]
pub(crate) struct Failures {
    pub any: bool,
    /// One of them is worth another attempt.
    pub may_pass: bool,
}

/// What a page has requested.
#[derive(Default)]
pub(crate) struct Log {
    pub requests: u32,
    pub failed: u32,
    pub own_site: Failures,
    pub all_sites: Failures,
    /// Whether a data request to any site has failed or got a whole HTML page, as a login or a maintenance notice is.
    pub has_doubtful_data: bool,
    pub resources: Vec<Arc<Resource>>,
    /// A response by which the page's host has asked us to slow down.
    pub throttle: Option<FetchResult>,
    /// The method and pattern of each request that looked like an action.
    pub withheld: Vec<String>,
    /// What `--assets` queues. The frontier then fetches each once, and finds what it refers to.
    pub assets: BTreeSet<Url>,
    /// What the page's data allows.
    pub usage: Usage,
    /// Whether `resources` lacks one because of `--purpose`.
    pub has_reserved: bool,
    bytes: usize,
    /// The JSON that rules want, by the number of its request.
    replies: BTreeMap<u32, (Url, Arc<Resource>)>,
    /// The URLs of such requests, by the targets of their redirects.
    moved: HashMap<Url, Url>,
    /// Those about the page's own site come first.
    problems: Vec<String>,
}

impl Log {
    /// In the order of the requests. A reply that repeats an earlier one is left out.
    pub(super) fn replies(&self) -> impl Iterator<Item = (&Url, Cow<'_, str>)> {
        let mut seen = std::collections::HashSet::new();
        let distinct =
            self.replies.values().filter(move |(url, it)| seen.insert((url.path(), &it.response.body[..])));
        distinct.map(|(url, it)| (url, String::from_utf8_lossy(&it.response.body)))
    }

    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        let more = self.problems.len().saturating_sub(MAX_NOTES);
        let more = (more > 0).then(|| format!("{more} more of the page's requests failed"));
        self.problems.iter().take(MAX_NOTES).cloned().chain(more)
    }
}

/// Why a request gave the page nothing.
struct Problem {
    text: String,
    may_pass: bool,
    /// Set if that is the problem.
    status: Option<u16>,
}

impl Problem {
    fn lasting(text: &str) -> Self {
        Self { text: text.to_owned(), may_pass: false, status: None }
    }
}

pub(super) struct Resources<'a> {
    renderer: &'a Renderer,
    requester: &'a Requester,
    target: Target<'a>,
    wanted_replies: &'a [String],
    slots: Semaphore,
    log: Mutex<Log>,
}

impl<'a> Resources<'a> {
    pub(super) fn new(
        renderer: &'a Renderer,
        requester: &'a Requester,
        target: Target<'a>,
        wanted_replies: &'a [String],
    ) -> Self {
        Self {
            renderer,
            requester,
            target,
            wanted_replies,
            slots: Semaphore::new(MAX_CONCURRENT),
            log: Mutex::default(),
        }
    }

    pub(super) fn into_log(self) -> Log {
        self.log.into_inner()
    }

    fn add_asset(&self, url: Url) {
        let mut log = self.log.lock();
        if self.renderer.lists_assets && log.assets.len() < MAX_LINKS && url.as_str().len() <= MAX_URL {
            log.assets.insert(url);
        }
    }

    /// Whether `--assets` queues the URL of a request. An archive has what the browser fetches anyway.
    fn is_asset(&self, request: &Request) -> bool {
        let is_own = request.url.origin() == self.target.url.origin();
        request.method == Method::GET
            && match request.purpose {
                Purpose::Image | Purpose::Font => {
                    request.is_from_page && !self.renderer.config.images || is_own
                }
                Purpose::Script | Purpose::Style => is_own,
                // A copy can hold data only as a file.
                Purpose::Data => {
                    is_own
                        && self.renderer.is_for_copy
                        && request.url.query().is_none()
                        && request.url.path().contains('.')
                }
                Purpose::Document => false,
            }
    }

    /// Whether `--purpose` keeps a resource out of the archive. The reservations of its own site's data also apply to the page.
    async fn is_reserved(&self, request: &Request, resource: &Resource) -> bool {
        let Some(robots) = self.renderer.robots.as_ref().filter(|_| !self.requester.purposes.is_empty())
        else {
            return false;
        };
        let robots = robots.of(&request.url, self.requester).await;
        let usage = self.requester.usage(
            &request.url,
            Some(&robots.verdict),
            &resource.response.headers,
            &resource.response.body,
        );
        let is_reserved = usage.reserves(&self.requester.purposes, request.purpose == Purpose::Image);
        if is_reserved && request.purpose == Purpose::Data && same_site(&request.url, self.target.url) {
            self.log.lock().usage.add(usage);
        }
        is_reserved
    }

    async fn answer(&self, request: Request) -> Option<Response> {
        if self.is_asset(&request) {
            self.add_asset(request.url.clone());
        }
        match request.purpose {
            Purpose::Image if !self.renderer.config.images => return Some(blank_image()),
            Purpose::Font if !self.renderer.config.images => return None,
            _ => {}
        }
        let number = {
            let mut log = self.log.lock();
            log.requests = log.requests.saturating_add(1);
            log.requests
        };
        let result = match number <= MAX_REQUESTS {
            true => self.get(&request).await,
            false => Err(Problem::lasting("a page may make 500 requests")),
        };
        let resource = result.map_err(|problem| self.report(&request, problem)).ok()?;
        let response = &resource.response;
        let exchange = Ok(response.clone());
        let may_pass =
            matches!(s3_judge::response(&request.url, &exchange, Policy::default()), Verdict::Repeat(_));
        let status = response.status.as_u16();
        let is_reserved = self.is_reserved(&request, &resource).await;
        {
            let mut log = self.log.lock();
            log.bytes += response.body.len();
            log.has_reserved |= is_reserved;
            if !is_reserved {
                log.resources.push(resource.clone());
            }
            if matches!(status, 429 | 503) && request.url.origin() == self.target.url.origin() {
                log.throttle = Some(host_result(&exchange, SystemTime::now()));
            }
        }
        if let Some(cut) = response.truncated {
            let text = match cut {
                Cut::WireSize | Cut::DecodedSize => "it is larger than --max-body, or than 48 MiB".to_owned(),
                _ => format!("it did not arrive intact ({})", cut.as_str()),
            };
            self.report(&request, Problem { text, may_pass, status: None });
            return None;
        }
        if status >= 400 {
            self.report(
                &request,
                Problem { text: format!("status {status}"), may_pass, status: Some(status) },
            );
        } else if request.purpose == Purpose::Data && request.method != Method::OPTIONS {
            self.keep_reply(number, &resource);
        }
        Some(Response {
            status: response.status,
            headers: response.headers.clone(),
            body: response.body.clone(),
        })
    }

    fn keep_reply(&self, number: u32, resource: &Arc<Resource>) {
        let (Resource { url, response, .. }, mut log) = (&**resource, self.log.lock());
        let start = response.body.trim_ascii_start().get(..5).unwrap_or_default();
        log.has_doubtful_data |= start.eq_ignore_ascii_case(b"<!doc") || start.eq_ignore_ascii_case(b"<html");
        let is_wanted = self
            .wanted_replies
            .iter()
            .any(|text| dolomedes_document::url::pattern::contains(url.as_str(), text));
        let Some(first) = log.moved.remove(url).or_else(|| is_wanted.then(|| url.clone())) else { return };
        if let Ok(Some(mut target)) = redirect::location(url, response.status, &response.headers) {
            target.set_fragment(None);
            log.moved.insert(target, first);
        } else if !response.body.trim_ascii().is_empty() {
            log.replies.insert(number, (first, resource.clone()));
        }
    }

    fn report(&self, request: &Request, Problem { text, may_pass, status }: Problem) {
        let mut log = self.log.lock();
        log.failed = log.failed.saturating_add(1);
        if !matches!(request.purpose, Purpose::Script | Purpose::Data | Purpose::Document) {
            return;
        }
        let is_own = same_site(&request.url, self.target.url);
        // A frame is no part of the DOM, and sites are used to files that do not exist.
        if (request.is_from_page || request.purpose != Purpose::Document) && status != Some(404) {
            log.has_doubtful_data |= request.purpose == Purpose::Data && (may_pass || status.is_some());
            let Log { own_site, all_sites, .. } = &mut *log;
            for failures in [all_sites].into_iter().chain(is_own.then_some(own_site)) {
                *failures = Failures { any: true, may_pass: failures.may_pass || may_pass };
            }
        }
        // A query may hold a token.
        let url = format!("{}{}", request.url.origin().ascii_serialization(), request.url.path());
        let note = format!("the page's request for {} failed: {text}", &url[..url.floor_char_boundary(200)]);
        if log.problems.len() <= MAX_REQUESTS as usize && !log.problems.contains(&note) {
            let position = if is_own { 0 } else { log.problems.len() };
            log.problems.insert(position, note);
        }
    }

    fn refuse_action(&self, request: &Request) -> Result<(), Problem> {
        let guard = &self.renderer.actions;
        let method = intended_method(request);
        let reason = match request.purpose {
            Purpose::Script | Purpose::Data => guard.check_scripted(&request.url, &method),
            _ => guard.check(&request.url).or_else(|| guard.check_scripted(&request.url, &method)),
        };
        match reason {
            None => Ok(()),
            Some(SkipReason::Logout) => {
                Err(Problem::lasting("it looks like a logout; --follow-logout allows it"))
            }
            Some(_) => {
                self.log.lock().withheld.push(format!("{method} {}", action::pattern(&request.url)));
                Err(Problem::lasting("it may change the site; --follow-action allows it in a crawl"))
            }
        }
    }

    async fn get(&self, request: &Request) -> Result<Arc<Resource>, Problem> {
        let Self { renderer, requester, target, .. } = self;
        let url = &request.url;
        if requester.has_credentials() {
            self.refuse_action(request)?;
        }
        let _slot = self.slots.acquire().await;
        if self.log.lock().bytes > MAX_BYTES {
            return Err(Problem::lasting("a page may load 64 MiB"));
        }
        if let Some(robots) = &renderer.robots {
            let robots = robots.of(url, requester).await;
            if !robots.verdict.allows(url) {
                return Err(match &robots.cause {
                    Some(cause) => Problem {
                        text: cause.to_string(),
                        may_pass: cause.attempts(2, false) > 1,
                        status: None,
                    },
                    None => Problem::lasting(
                        "robots.txt disallows it; pass --ignore-robots --fresh if the site is yours",
                    ),
                });
            }
        }
        let is_trusted = is_trusted(request, target.url, |url| requester.credentials.covers(url));
        let send = || self.send(request, is_trusted);
        let result = if request.method == Method::GET
            && !matches!(request.purpose, Purpose::Data | Purpose::Document)
        {
            let origin = request.headers.get(header::ORIGIN);
            renderer.cache.get(&format!("{url} {origin:?} {is_trusted} {}", target.round), send).await
        } else {
            send().await
        };
        result.map_err(|failure| Problem {
            text: Cause::of(&failure).to_string(),
            may_pass: failure.kind.is_retryable(),
            status: None,
        })
    }

    async fn send(&self, request: &Request, is_trusted: bool) -> Result<Arc<Resource>, FetchFailure> {
        let mut call = self.requester.call(&request.url, Some(self.renderer.max_body.min(MAX_BODY as u64)));
        (call.request.method, call.request.headers) = (request.method.clone(), request.headers.clone());
        for (name, value) in &mut call.request.headers {
            // An anonymous call loses its sensitive headers, and these are the page's own.
            value.set_sensitive(is_trusted && is_credential(name.as_str()));
        }
        (call.body, call.is_anonymous) = (request.body.clone(), !is_trusted);
        let reply = self.requester.send(call, &|| {}).await;
        if reply.login_failure.is_some()
            || reply.was_bounced && !reply.result.as_ref().is_ok_and(|it| it.status.is_success())
        {
            // The page holds tokens of the session that has ended, so only a new attempt can use the new one.
            let failures = Failures { any: true, may_pass: true };
            let mut log = self.log.lock();
            (log.own_site, log.all_sites) = (failures, failures);
        }
        let mut response = reply.result?;
        // A permit that the cache held would never come back. The limits of the page and the cache bound these bodies.
        response.room = None;
        Ok(Arc::new(Resource {
            url: request.url.clone(),
            request_body: request.body.clone(),
            response,
            received: Instant::now(),
            is_archived: false.into(),
        }))
    }
}

impl Network for Resources<'_> {
    fn fetch(&self, request: Request) -> BoxFuture<'_, Option<Response>> {
        Box::pin(self.answer(request))
    }

    fn skip(&self, url: Url, is_prefetch: bool) {
        if !is_prefetch || script::is_for_scripts(url.path()) {
            self.add_asset(url);
        }
    }

    fn keep_cookies(&self, lines: HeaderMap) {
        self.requester.keep_script_cookies(self.target.requested, lines);
    }
}

/// Frameworks send other methods as a POST with a header or a form field.
fn intended_method(request: &Request) -> Method {
    let header =
        ["x-http-method-override", "x-http-method"].into_iter().find_map(|name| request.headers.get(name));
    let field = || request.body.split(|byte| *byte == b'&').find_map(|pair| pair.strip_prefix(b"_method="));
    let named = header.map(HeaderValue::as_bytes).or_else(field).filter(|_| request.method == Method::POST);
    named
        .and_then(|name| Method::from_bytes(&name.to_ascii_uppercase()).ok())
        .unwrap_or_else(|| request.method.clone())
}

fn blank_image() -> Response {
    let headers = [(header::CONTENT_TYPE, "image/svg+xml"), (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*")];
    let headers: HeaderMap =
        headers.into_iter().map(|(name, value)| (name, HeaderValue::from_static(value))).collect();
    Response { status: StatusCode::OK, headers, body: Bytes::from_static(BLANK_IMAGE) }
}

/// Whether a request may carry the crawl's credentials and cookies. It must come from the site of `page`, and go to that site or
/// from one host that the user has named to another. Otherwise any crawled page or advertisement could act as the user.
fn is_trusted(request: &Request, page: &Url, is_named: impl Fn(&Url) -> bool) -> bool {
    let initiator = request.headers.get(header::ORIGIN).or(request.headers.get(header::REFERER));
    let is_from_site = initiator.map_or(request.is_from_page, |value| {
        value.to_str().ok().and_then(|text| Url::parse(text).ok()).is_some_and(|url| same_site(&url, page))
    });
    is_from_site && (same_site(&request.url, page) || is_named(page) && is_named(&request.url))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pages_own_site_acts_as_the_user() {
        let url = |host: &str| Url::parse(&format!("https://{host}.com/")).unwrap();
        for (page, origin, is_from_page, target, expected) in [
            ("shop", None, true, "api.shop", true),
            ("shop", Some("https://shop.com"), false, "shop", true),
            ("shop", Some("https://shop.com"), true, "named", true),
            ("shop", None, true, "cdn", false),
            ("shop", Some("https://ads.com"), false, "shop", false),
            ("shop", Some("null"), true, "shop", false),
            ("shop", None, false, "shop", false),
            ("stranger", Some("https://stranger.com"), true, "shop", false),
        ] {
            let request = Request {
                url: url(target),
                method: Method::GET,
                headers: origin
                    .map(|it| (header::ORIGIN, HeaderValue::from_static(it)))
                    .into_iter()
                    .collect(),
                body: Bytes::new(),
                purpose: Purpose::Data,
                is_from_page,
            };
            let is_named = |it: &Url| [url("shop"), url("named")].contains(it);
            assert_eq!(is_trusted(&request, &url(page), is_named), expected, "{page} {origin:?} {target}");
        }
    }
}
