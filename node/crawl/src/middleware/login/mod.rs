//! Middleware that submits a login form before a host's first page, and again when a page shows that the session has ended.
//!
//! That a host is logged in is noted in its cookies, under a path that no request has. So the note is replicated and dropped
//! together with the session, and the host's next node does not log in again.

mod settings;

use std::{collections::HashMap, sync::Arc, time::Duration};

use dolomedes_document::scan::ContentType;
use dolomedes_netproto::fetch::{FailureKind, Fetched, redirect};
use dolomedes_options::host_pattern;
use dolomedes_rules::Page;
use dolomedes_sink::items::on_pool;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, sleep_until},
};
use url::{Position, Url};

pub(super) use self::settings::{Settings, inline_password, names_local_password};
use super::{BoxFuture, Call, Middleware, Next, Reply};
use crate::crawl::{SITE_COOKIES, may_sign_in};

const MARKER_PATH: &str = "/.dolomedes-login";
const MAX_REDIRECTS: usize = 10;
/// How long a refused login is not tried again, so that the account is not locked.
const REFUSAL_KEPT: Duration = Duration::from_secs(15 * 60);
const LOCKS: usize = 64;
const MAX_REFUSALS: usize = 256;

/// What is known of the origins that share a lock.
#[derive(Default)]
struct Origins {
    /// The cause and time of the last refusal.
    refusals: HashMap<String, (String, Instant)>,
    /// When the politeness delay ends after a request that waited here. The host scheduler knows only when that one was due.
    delayed_until: HashMap<String, Instant>,
}

impl Origins {
    /// Notes a request that is sent now, later than it was due.
    fn delay(&mut self, origin: &str, pause: Duration) {
        let now = Instant::now();
        self.delayed_until.retain(|_, until| *until > now);
        self.delayed_until.insert(origin.to_owned(), now + pause);
    }

    fn end_of_delay(&self, origin: &str) -> Option<Instant> {
        self.delayed_until.get(origin).copied().filter(|until| *until > Instant::now())
    }
}

pub(super) struct Login {
    settings: Arc<Settings>,
    /// The hosts that may get the password, besides that of the login page.
    hosts: Vec<String>,
    /// A host's lock is held during its login.
    locks: Vec<Mutex<Origins>>,
}

/// Why there is no session.
enum Failure {
    Refused(String),
    /// The site did not answer, and the page is retried as if that had been its reply.
    Passing(Box<Reply>),
}

fn failed(message: String) -> Reply {
    Reply { login_failed: true, ..Reply::unsent(FailureKind::InvalidRequest, message) }
}

fn same_page(one: &Url, other: &Url) -> bool {
    one.host() == other.host() && one.path().trim_end_matches('/') == other.path().trim_end_matches('/')
}

/// Whether the reply redirects to what may be a step before the login page. If it does so with a new session too, it is not.
fn leads_to_sign_in(url: &Url, reply: &Reply) -> bool {
    let is_temporary = |response: &&Fetched| matches!(response.status.as_u16(), 302 | 303 | 307);
    let target = |it: &Fetched| redirect::location(url, it.status, &it.headers).ok().flatten();
    let target = reply.result.as_ref().ok().filter(is_temporary).and_then(target);
    target.is_some_and(|target| may_sign_in(&target, url) && !may_sign_in(url, &target))
}

impl Login {
    pub(super) fn new(settings: Settings, hosts: Vec<String>) -> Self {
        Self { settings: Arc::new(settings), hosts, locks: (0..LOCKS).map(|_| Mutex::default()).collect() }
    }

    /// The number of the host's latest login under these settings.
    fn session(&self, url: &Url, next: Next<'_>) -> Option<u64> {
        let cookies = next.transport.cookies()?.header(SITE_COOKIES, &url.join(MARKER_PATH).ok()?)?;
        let prefix = format!("dolomedes-login={:x}.", self.settings.hash);
        String::from_utf8_lossy(cookies.as_bytes())
            .split("; ")
            .find_map(|it| it.strip_prefix(&prefix)?.parse().ok())
    }

    fn set_session(&self, url: &Url, number: u64, next: Next<'_>) {
        let cookie = format!("dolomedes-login={:x}.{number}; Path={MARKER_PATH}", self.settings.hash);
        if let Some((jar, cookie)) = next.transport.cookies().zip(HeaderValue::try_from(cookie).ok()) {
            jar.store(SITE_COOKIES, url, &HeaderMap::from_iter([(header::SET_COOKIE, cookie)]));
        }
    }

    /// Runs `look` on a response. Parsing needs the stack of the extraction threads.
    async fn inspect<T: Default + Send + 'static>(
        &self,
        url: &Url,
        response: &Fetched,
        look: fn(&Settings, &Page<'_>, u16) -> T,
    ) -> T {
        let (settings, url, body) = (self.settings.clone(), url.clone(), response.body.clone());
        let (content_type, status) = (ContentType::of(&response.headers), response.status.as_u16());
        let work = move || {
            look(&settings, &Page { url: &url, content_type: content_type.as_ref(), body: &body }, status)
        };
        on_pool(work).await.unwrap_or_default()
    }

    /// Whether the reply to a request for `url` is what a visitor without a session gets.
    async fn is_bounced(&self, url: &Url, login: &Url, reply: &Reply) -> bool {
        let Some(response) = reply.result.as_ref().ok().filter(|_| url != login) else { return false };
        match redirect::location(url, response.status, &response.headers) {
            Ok(Some(target)) => {
                same_page(&target, login) && !same_page(url, login) || self.settings.is_expired_url(&target)
            }
            _ if response.status == StatusCode::UNAUTHORIZED => true,
            _ if same_page(url, login) || !self.settings.may_be_expired(&response.body) => false,
            _ => self.inspect(url, response, Settings::is_expired).await,
        }
    }

    /// Sends one request of the login and follows its redirects, with the politeness delay after each response.
    async fn browse<'a>(
        &self,
        page: &Call<'a>,
        (mut url, mut form): (Url, Option<(String, &Url)>),
        next: Next<'a>,
    ) -> Result<(Url, Fetched), Failure> {
        for _ in 0..=MAX_REDIRECTS {
            let mut call = Call { body: bytes::Bytes::new(), referrer: None, ..page.clone() };
            let request = &mut call.request;
            (request.method, request.conditional, request.keep_wire) = (Method::GET, None, false);
            request.limits = Default::default();
            let is_own = url.origin() == page.request.url.origin();
            let headers =
                page.request.headers.iter().filter(|(name, value)| {
                    **name != header::CONTENT_TYPE && (is_own || !value.is_sensitive())
                });
            request.headers = headers.map(|(name, value)| (name.clone(), value.clone())).collect();
            request.url = url.clone();
            if let Some((body, from)) = &form {
                // Frameworks compare these with the site's own.
                let own = [
                    (header::CONTENT_TYPE, "application/x-www-form-urlencoded"),
                    (header::ORIGIN, &from[..Position::BeforePath]),
                    (header::REFERER, &from[..Position::AfterQuery]),
                ];
                request
                    .headers
                    .extend(own.into_iter().filter_map(|(name, it)| Some((name, it.parse().ok()?))));
                (request.method, call.body) = (Method::POST, body.clone().into());
            }
            let reply = next.run(call).await;
            let is_final =
                |it: &Fetched| !it.status.is_server_error() && it.status != StatusCode::TOO_MANY_REQUESTS;
            let response = match reply.result {
                Ok(response) if is_final(&response) => Fetched { room: None, ..response },
                _ => return Err(Failure::Passing(Box::new(reply))),
            };
            sleep(page.pause + reply.extra_delay).await;
            let Ok(Some(target)) = redirect::location(&url, response.status, &response.headers) else {
                return Ok((url, response));
            };
            form = form
                .filter(|_| matches!(response.status.as_u16(), 307 | 308) && target.origin() == url.origin());
            url = target;
        }
        Err(Failure::Refused("it redirects too often".into()))
    }

    async fn log_in<'a>(&self, page: &Call<'a>, login: &Url, next: Next<'a>) -> Result<(), Failure> {
        let refused = |cause: String| Err(Failure::Refused(cause));
        let (url, response) = self.browse(page, (login.clone(), None), next).await?;
        let Some(form) = self.inspect(&url, &response, Settings::find_form).await else {
            // Sites send a visitor with a session away from their login page.
            if self.session(&page.request.url, next).is_some()
                && self.inspect(&url, &response, Settings::is_success).await
            {
                return Ok(());
            }
            let status = response.status.as_u16();
            return refused(format!(
                "the page (status {status}) has no form with a password; check `url` and `form`"
            ));
        };
        let action = form.action.clone();
        let is_known = action.origin() == login.origin()
            || self.hosts.iter().any(|it| host_pattern::matches(it, &action));
        if !is_known || login.scheme() == "https" && action.scheme() != "https" {
            let origin = action.origin().ascii_serialization();
            return refused(format!(
                "its form would send the password to {origin}; if that is right, add it to `hosts`"
            ));
        }
        let (url, response) =
            self.browse(page, (action, Some((self.settings.fill(form), &url))), next).await?;
        if self.inspect(&url, &response, Settings::is_success).await {
            return Ok(());
        }
        let (shown, status) = (&url[..Position::AfterPath], response.status.as_u16());
        refused(format!(
            "it ends at {shown} (status {status}), where `success` does not hold; check that and the password"
        ))
    }

    async fn fetch<'a>(&'a self, call: Call<'a>, next: Next<'a>) -> Reply {
        let url = call.request.url.clone();
        let (origin, Ok(login)) = (url.origin().ascii_serialization(), url.join(&self.settings.url)) else {
            return failed("the login's `url` is invalid".into());
        };
        let lock = &self.locks[xxhash_rust::xxh3::xxh3_64(origin.as_bytes()) as usize % LOCKS];
        // The session that the site has just refused. Each turn that does not return has seen another request log in.
        let mut expired = None;
        for _ in 0..MAX_REDIRECTS {
            let mut origins = match lock.try_lock().ok().filter(|_| expired.is_none()) {
                Some(mut origins) => {
                    if let Some(until) = origins.end_of_delay(&origin) {
                        sleep_until(until).await;
                        origins.delay(&origin, call.pause);
                    }
                    origins
                }
                None => {
                    // Under the lock, so that no other request starts meanwhile, and those that waited leave one by one.
                    let mut origins = lock.lock().await;
                    sleep(call.pause).await;
                    origins.delay(&origin, call.pause);
                    origins
                }
            };
            let session = self.session(&url, next);
            if session.is_some() && session != expired {
                drop(origins);
                let reply = next.run(call.clone()).await;
                let is_suspect = expired.is_none() && leads_to_sign_in(&url, &reply);
                if !(is_suspect || self.is_bounced(&url, &login, &reply).await) {
                    return Reply { was_bounced: expired.is_some(), ..reply };
                }
                expired = session;
                continue;
            }
            origins.refusals.retain(|_, (_, at)| at.elapsed() < REFUSAL_KEPT);
            if let Some((message, _)) = origins.refusals.get(&origin) {
                return failed(message.clone());
            }
            match self.log_in(&call, &login, next).await {
                Ok(()) => self.set_session(&url, session.map_or(1, |last| last.wrapping_add(1)), next),
                Err(Failure::Passing(reply)) => {
                    origins.delay(&origin, call.pause);
                    return *reply;
                }
                Err(Failure::Refused(cause)) => {
                    let message = format!("cannot log in at {}: {cause}", &login[..Position::AfterPath]);
                    next.announce(format!(
                        "warning: {message}; then use --retry-failed, or `queue redrive` for a job"
                    ));
                    if origins.refusals.len() < MAX_REFUSALS {
                        origins.refusals.insert(origin, (message.clone(), Instant::now()));
                    }
                    return failed(message);
                }
            }
            // Still under the lock, so that no other request can end the new session first.
            let pause = call.pause;
            let reply = next.run(call).await;
            origins.delay(&origin, pause);
            if self.is_bounced(&url, &login, &reply).await {
                return failed(
                    "the page asks for a login right after one; the account may lack access to it".into(),
                );
            }
            return Reply { was_bounced: expired.is_some(), ..reply };
        }
        Reply::unsent(
            FailureKind::Reset,
            "the session ends before the page can be fetched; lower --per-host".into(),
        )
    }
}

impl Middleware for Login {
    fn handle<'a>(&'a self, call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
        let is_page = !call.is_robots && !call.is_mirrored && call.request.method != Method::HEAD;
        if is_page { Box::pin(self.fetch(call, next)) } else { next.run(call) }
    }
}
