//! Middleware that submits a login form before a host's first page, and again when a page shows that the session has ended.
//!
//! That a host is logged in is noted in its cookies, under a path that no request has. So the note is replicated and dropped
//! together with the session, and the host's next node does not log in again.

mod control;
mod form;
mod settings;

use std::{sync::Arc, time::Duration};

use dolomedes_document::{scan::ContentType, url::AsWritten as _};
use dolomedes_fetch::{FailureKind, Fetched, redirect};
use dolomedes_items::on_pool;
use dolomedes_rules::Page;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use lru::LruCache;
use tokio::{
    sync::{Mutex, MutexGuard},
    time::{Instant, sleep, sleep_until},
};
use url::{Position, Url};

pub(super) use self::settings::{Settings, inline_password, names_local_password};
use self::{
    control::{Check, ControlPage},
    form::Failure,
};
use super::{BoxFuture, Call, LoginFailure, Middleware, Next, Reply, SITE_COOKIES};
use crate::model::sign_in::may_sign_in;

const MARKER_PATH: &str = "/.dolomedes-login";
/// How often a request starts again because another one has logged in.
const MAX_TURNS: usize = 10;
/// How long a host's refusal, and its needless logins, are remembered.
const MEMORY: Duration = Duration::from_secs(15 * 60);
/// Logins in that time that change nothing, on a host without a control page.
const MAX_NEEDLESS_LOGINS: usize = 2;
/// After this time without a request, a session may have ended unnoticed.
const IDLE: Duration = Duration::from_secs(5 * 60);
/// A page on which `success` does not hold raises a doubt. If that was needless, the next one does only after so many others.
const MARKED_PAGES: u32 = 2;
const MAX_ORIGINS: usize = 16_384;

/// What this process knows of one origin. Its lock is held during a login.
#[derive(Default)]
struct Origin {
    /// The cause and time of the last refusal.
    refusal: Option<(String, Instant)>,
    /// When the politeness delay ends after a request that waited here. The host scheduler knows only when that one was due.
    delayed_until: Option<Instant>,
    control: Option<ControlPage>,
    /// The page at which the last login ended, and the last one that was served. Either may be a control page.
    landing: Option<Url>,
    served: Option<Url>,
    /// Whether a page has asked for a login right after one.
    has_forbidden_pages: bool,
    needless_logins: Vec<Instant>,
    /// The round in which the session was last seen to work, and the time of the last request since.
    verified: Option<(Option<u64>, Instant)>,
    /// Counts down from [`MARKED_PAGES`].
    marks_awaited: u32,
    has_warned: bool,
    has_reported_outage: bool,
}

impl Origin {
    /// Notes a request that is sent now, later than it was due.
    fn delay(&mut self, pause: Duration) {
        self.delayed_until = Some(Instant::now() + pause);
    }

    fn verify(&mut self, call: &Call<'_>) {
        self.verified = Some((call.round, Instant::now()));
    }

    /// Takes a reply that raises no doubt.
    fn note_served(&mut self, call: &Call<'_>, reply: &Reply) {
        if reply.status() == Some(200) && call.round.is_some() && call.request.method == Method::GET {
            self.verify(call);
            self.served = Some(call.request.url.clone());
        }
    }

    fn note_mark(&mut self, has_mark: Option<bool>, reply: &Reply) {
        // A 304 may stand for a page with the mark, and a control page makes a doubt cheap.
        let may_have_mark = reply.status() == Some(304) && self.control.is_some();
        if has_mark == Some(false) {
            self.marks_awaited = MARKED_PAGES;
        } else if has_mark == Some(true) || may_have_mark {
            self.marks_awaited = self.marks_awaited.saturating_sub(1);
        }
    }

    fn is_verified(&self, call: &Call<'_>) -> bool {
        self.verified.is_some_and(|(round, at)| round >= call.round && at.elapsed() < IDLE)
    }

    fn candidates(&self, check: &Check<'_, '_>, doubt: Doubt) -> Vec<Url> {
        let call = check.page;
        let landing = self.landing.clone().or_else(|| check.login.settings.landing(&call.request.url));
        let own = (doubt == Doubt::Unmarked).then(|| call.request.url.clone());
        let referrer = call.referrer.and_then(|text| Url::parse_as_written(text).ok());
        [landing, referrer, self.served.clone(), own].into_iter().flatten().collect()
    }
}

pub(super) struct Login {
    settings: Arc<Settings>,
    /// The hosts that may get the password, besides that of the login page.
    hosts: Vec<String>,
    origins: parking_lot::Mutex<LruCache<String, Arc<Mutex<Origin>>>>,
}

/// Why a response may be the one that a visitor without a session gets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Doubt {
    /// It asks for a login.
    Bounced,
    /// It redirects to what may be a step before the login page.
    SignInStep,
    /// Many sites hide their private pages behind 403 or 404.
    Missing,
    /// `success` does not hold on it, and it is the first page of a round or follows pages on which that did.
    Unmarked,
}

impl Doubt {
    fn asks_for_login(self) -> bool {
        matches!(self, Self::Bounced | Self::SignInStep)
    }

    /// The result if the session works.
    fn settle(self, reply: Reply) -> Reply {
        const FORBIDDEN: &str =
            "the page asks for a login right after one; the account may lack access to it";
        if self == Self::Bounced {
            Reply::failed_login(LoginFailure::Forbidden, FORBIDDEN.into())
        } else {
            reply
        }
    }
}

/// A response that is held back until its session has been checked.
struct Doubted {
    session: Option<u64>,
    doubt: Doubt,
    reply: Reply,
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
        Self { settings: Arc::new(settings), hosts, origins: LruCache::unbounded().into() }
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

    /// Whether `success` holds on a page. `None` if it could not hold on such a response.
    async fn has_mark(&self, call: &Call<'_>, reply: &Reply) -> Option<bool> {
        let response = reply.result.as_ref().ok().filter(|it| it.status == StatusCode::OK)?;
        let is_html = ContentType::of(&response.headers).is_some_and(|it| it.essence.contains("html"));
        if !is_html || call.round.is_none() || !self.settings.can_show_member() {
            return None;
        }
        Some(self.inspect(&call.request.url, response, Settings::shows_member).await)
    }

    async fn doubt(&self, call: &Call<'_>, login: &Url, reply: &Reply, lacks_mark: bool) -> Option<Doubt> {
        let url = &call.request.url;
        if self.is_bounced(url, login, reply).await {
            return Some(Doubt::Bounced);
        }
        if leads_to_sign_in(url, reply) {
            return Some(Doubt::SignInStep);
        }
        let is_repeatable = call.round.is_some() && call.request.method == Method::GET;
        let response = reply.result.as_ref().ok().filter(|_| is_repeatable)?;
        match response.status.as_u16() {
            403 | 404 | 410 => Some(Doubt::Missing),
            200 if lacks_mark => Some(Doubt::Unmarked),
            _ => None,
        }
    }

    fn origin(&self, url: &Url) -> Arc<Mutex<Origin>> {
        let mut origins = self.origins.lock();
        if origins.len() > MAX_ORIGINS {
            origins.pop_lru();
        }
        origins.get_or_insert(url.origin().ascii_serialization(), Arc::default).clone()
    }

    async fn fetch<'a>(&'a self, call: Call<'a>, next: Next<'a>) -> Reply {
        let url = &call.request.url;
        let Ok(login_url) = url.join_as_written(&self.settings.url) else {
            return Reply::failed_login(LoginFailure::Refused, "the login's `url` is invalid".into());
        };
        let check = Check { login: self, login_url: &login_url, page: &call, next };
        let lock = self.origin(url);
        // Each turn that does not return has seen another request log in.
        let mut doubted: Option<Doubted> = None;
        for _ in 0..MAX_TURNS {
            let mut origin = wait_for_turn(&lock, call.pause, doubted.is_some()).await;
            let session = self.session(url, next);
            if session.is_none() || doubted.as_ref().is_some_and(|it| it.session == session) {
                let reply = Box::pin(self.renew(&check, &mut origin, session, doubted)).await;
                origin.delay(call.pause);
                return reply;
            }
            let is_verified = origin.is_verified(&call);
            let expects_mark = origin.marks_awaited == 0;
            drop(origin);
            let mut reply = next.run(call.clone()).await;
            let was_bounced = doubted.is_some_and(|it| it.doubt.asks_for_login());
            let has_mark = self.has_mark(&call, &reply).await;
            let lacks_mark =
                !is_verified && has_mark != Some(true) || expects_mark && has_mark == Some(false);
            let doubt = self.doubt(&call, &login_url, &reply, lacks_mark).await;
            let Some(doubt) = doubt.filter(|doubt| !was_bounced || *doubt != Doubt::SignInStep) else {
                if let Ok(mut origin) = lock.try_lock() {
                    origin.note_served(&call, &reply);
                    origin.note_mark(has_mark, &reply);
                }
                return Reply { was_bounced, ..reply };
            };
            reply.release_room();
            doubted = Some(Doubted { session, doubt, reply });
        }
        Reply::unsent(
            FailureKind::Reset,
            "the session ends before the page can be fetched; lower --per-host".into(),
        )
    }

    /// Logs in and fetches the page, unless the session turns out to work.
    async fn renew(
        &self,
        check: &Check<'_, '_>,
        origin: &mut Origin,
        session: Option<u64>,
        doubted: Option<Doubted>,
    ) -> Reply {
        let Check { page: call, login_url, next, .. } = *check;
        if let Some((message, _)) = origin.refusal.as_ref().filter(|(_, at)| at.elapsed() < MEMORY) {
            return Reply::failed_login(LoginFailure::Refused, message.clone());
        }
        let doubted = match doubted.filter(|_| session.is_some()) {
            Some(it) if keeps_session(check, origin, it.doubt).await => {
                if it.doubt == Doubt::Unmarked {
                    origin.note_mark(self.has_mark(call, &it.reply).await, &it.reply);
                }
                origin.verify(call);
                return it.doubt.settle(it.reply);
            }
            other => other,
        };
        let earlier = doubted.as_ref().map(|it| it.doubt);
        match (self.log_in(call, login_url, next).await, doubted) {
            (Ok(landing), _) => origin.landing = Some(landing),
            // The site offers no login, because the visitor has a session.
            (Err(Failure::NoForm(200)), Some(it)) if !it.doubt.asks_for_login() => {
                origin.verify(call);
                return it.reply;
            }
            // The site blocks the crawler, which is a matter for its circuit breaker.
            (Err(Failure::NoForm(403)), Some(it)) if it.reply.status() == Some(403) => return it.reply,
            (Err(failure), _) => return reply_to(failure, check, origin),
        }
        self.set_session(&call.request.url, session.map_or(1, |last| last.wrapping_add(1)), next);
        origin.verify(call);
        // Still under the lock, so that no other request can end the new session first.
        let mut reply = next.run(call.clone()).await;
        reply.was_bounced = earlier.is_some_and(Doubt::asks_for_login);
        let Some(doubt) = self.doubt(call, login_url, &reply, false).await else {
            let has_mark = self.has_mark(call, &reply).await;
            origin.note_mark(has_mark, &reply);
            // A 304 in place of the doubted page shows that the login has helped.
            if earlier == Some(Doubt::Unmarked) && has_mark != Some(true) && reply.status() != Some(304) {
                origin.needless_logins.push(Instant::now());
            }
            origin.note_served(call, &reply);
            return reply;
        };
        // The login has not helped. A control page spares the next such page one.
        reply.release_room();
        sleep(call.pause).await;
        origin.has_forbidden_pages |= doubt.asks_for_login();
        origin.control = check.find(origin.candidates(check, doubt)).await;
        if origin.control.is_none() {
            origin.needless_logins.push(Instant::now());
        }
        doubt.settle(reply)
    }
}

/// Waits under the lock, so that no other request starts meanwhile, and those that waited leave one by one.
async fn wait_for_turn(lock: &Mutex<Origin>, pause: Duration, is_repeat: bool) -> MutexGuard<'_, Origin> {
    let Some(mut origin) = lock.try_lock().ok().filter(|_| !is_repeat) else {
        let mut origin = lock.lock().await;
        sleep(pause).await;
        origin.delay(pause);
        return origin;
    };
    if let Some(until) = origin.delayed_until.filter(|until| *until > Instant::now()) {
        sleep_until(until).await;
        origin.delay(pause);
    }
    origin
}

/// Whether to believe a doubtful response without logging in again.
async fn keeps_session(check: &Check<'_, '_>, origin: &mut Origin, doubt: Doubt) -> bool {
    // Sites ask for the password again although their other pages still know the visitor.
    if doubt.asks_for_login() && !origin.has_forbidden_pages {
        return false;
    }
    if let Some(control) = &origin.control {
        return check.passes(control).await;
    }
    origin.needless_logins.retain(|at| at.elapsed() < MEMORY);
    if origin.needless_logins.len() < MAX_NEEDLESS_LOGINS {
        origin.control = check.find(origin.candidates(check, doubt)).await;
        return origin.control.is_some();
    }
    if !std::mem::replace(&mut origin.has_warned, true) {
        let site = &check.page.request.url[..Position::BeforePath];
        check.next.announce(format!(
            "warning: no page of {site} shows whether the session still works, so its private pages may seem missing; \
             give the login a `success` with `css` or `text` that every page has for members only"
        ));
    }
    true
}

fn reply_to(failure: Failure, check: &Check<'_, '_>, origin: &mut Origin) -> Reply {
    let place = &check.login_url[..Position::AfterPath];
    let cause = match failure {
        Failure::Passing(reply) => {
            if let Some(status) = reply.status()
                && !std::mem::replace(&mut origin.has_reported_outage, true)
            {
                check.next.announce(format!(
                    "warning: the login at {place} has status {status}; its pages are tried again"
                ));
            }
            return *reply;
        }
        Failure::Withheld(cause) => return Reply::withheld(place, &cause),
        Failure::Refused(cause) => cause,
        Failure::NoForm(status) => {
            format!("the page (status {status}) has no form with a password; check `url` and `form`")
        }
    };
    let message = format!("cannot log in at {place}: {cause}");
    origin.refusal = Some((message.clone(), Instant::now()));
    Reply::failed_login(LoginFailure::Refused, message)
}

impl Middleware for Login {
    fn handle<'a>(&'a self, call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
        let is_page = !call.is_robots && !call.is_mirrored && call.request.method != Method::HEAD;
        if is_page && !call.is_anonymous && !next.transport.withholds_from(&call.request.url) {
            Box::pin(self.fetch(call, next))
        } else {
            next.run(call)
        }
    }
}
