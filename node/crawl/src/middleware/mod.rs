//! The middleware chain that every request of a crawl passes through, and the built-in middleware.
//!
//! The chain runs after the robots.txt and politeness checks. The address guard, cookies and `--header` credentials apply
//! after it, to the URL that is really requested.

pub(crate) mod attempts;
mod cookie_file;
mod delay;
pub mod encoding;
mod headers;
mod login;
mod mirrors;
pub(crate) mod pins;
mod proxies;
pub mod spec;
#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc, time::Duration};

use dolomedes_fetch::{FailureKind, FetchFailure, Fetched, Request, Timings, cookies::CookieJar};
use dolomedes_options::{host_pattern, redact};
pub use futures_util::future::BoxFuture;
use http::{HeaderName, HeaderValue};
use url::Url;

use self::{
    attempts::{Attempts, Withheld},
    pins::Pins,
};
use crate::model::large_body::{StreamedBody, Streaming};

/// The jar's partition for the crawled sites.
pub(crate) const SITE_COOKIES: u64 = 0;

/// One step of the chain.
pub trait Middleware: Send + Sync + 'static {
    /// Handles a request. It may change the call, run `next` any number of times, and change the reply.
    fn handle<'a>(&'a self, call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply>;
}

/// A request on its way through the chain.
#[derive(Clone)]
#[non_exhaustive]
pub struct Call<'a> {
    /// What to send. Mark secret header values as sensitive, which keeps them from archives and mirrors.
    pub request: Request,
    /// The request's body, such as that of a POST.
    pub body: bytes::Bytes,
    /// The page that linked to it.
    pub referrer: Option<&'a str>,
    /// Whether it fetches robots.txt.
    pub is_robots: bool,
    /// The proxy to use instead of `--proxy`.
    pub proxy: Option<Url>,
    /// Exported cookies to merge into the crawl's jar first.
    pub(crate) cookies: Vec<u8>,
    /// A mirror has a jar of its own, because cookies do not tell ports or a domain's hosts apart.
    pub(crate) is_mirrored: bool,
    /// Made by a page that may not use the crawl's login, so it is sent without the crawl's credentials and cookies.
    pub(crate) is_anonymous: bool,
    /// The host's politeness delay, for a step that sends several requests to it.
    pub(crate) pause: Duration,
    /// The round of the visit, if the response becomes a record of a crawl.
    pub(crate) round: Option<u64>,
    /// Present if a large body need not stay in memory.
    pub(crate) streaming: Option<Streaming>,
    /// The cookies that the response may not set.
    pub(crate) pins: Vec<Pins>,
    /// Whether it follows a link that the crawler has found by itself, and so may not switch the currency or language.
    pub(crate) keeps_locale: bool,
}

impl Call<'_> {
    /// A call for a page without a referrer.
    pub fn new(request: Request) -> Self {
        Self {
            request,
            body: bytes::Bytes::new(),
            pause: Duration::ZERO,
            round: None,
            streaming: None,
            pins: Vec::new(),
            keeps_locale: false,
            referrer: None,
            is_robots: false,
            proxy: None,
            cookies: Vec::new(),
            is_mirrored: false,
            is_anonymous: false,
        }
    }

    /// A GET of another URL on behalf of this call. Another origin gets none of its secret headers.
    pub(crate) fn sibling(&self, url: Url) -> Self {
        let is_own = url.origin() == self.request.url.origin();
        let mut request = Request { deadlines: self.request.deadlines, ..Request::get(url) };
        for (name, value) in &self.request.headers {
            if name != http::header::CONTENT_TYPE && (is_own || !value.is_sensitive()) {
                request.headers.append(name, value.clone());
            }
        }
        Self {
            request,
            body: bytes::Bytes::new(),
            referrer: None,
            round: None,
            streaming: None,
            ..self.clone()
        }
    }

    /// Adds the method, headers and body that a rule has built.
    pub(crate) fn built(mut self, built: &dolomedes_rules::Request) -> Self {
        self.request.method = built.method.as_deref().and_then(|it| it.parse().ok()).unwrap_or_default();
        self.body = built.wire_body().into_owned().into();
        for (name, value) in built.wire_headers(&self.request.url) {
            if let (Ok(name), Ok(mut value)) =
                (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_bytes()))
            {
                value.set_sensitive(redact::is_credential(name.as_str()));
                self.request.headers.insert(name, value);
            }
        }
        self
    }
}

/// Why a login gives no access to a page.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoginFailure {
    /// The site does not accept the login.
    Refused,
    /// The session works, but not for this page.
    Forbidden,
}

/// The result of a call.
#[non_exhaustive]
pub struct Reply {
    /// The response, or why there is none.
    pub result: Result<Fetched, FetchFailure>,
    /// The URL that served it, if that is not the URL of the record.
    pub source: Option<Url>,
    /// Added to the politeness delay before the host's next request.
    pub extra_delay: Duration,
    pub(crate) cookies_changed: bool,
    /// The failure is that of a login, which another attempt would only repeat.
    pub(crate) login_failure: Option<LoginFailure>,
    /// An earlier response to this call showed that the session had ended.
    pub(crate) was_bounced: bool,
    /// Present if the response holds only the start of its body.
    pub(crate) streamed: Option<Box<StreamedBody>>,
}

impl Reply {
    /// A reply from the requested URL.
    pub fn new(result: Result<Fetched, FetchFailure>) -> Self {
        Self {
            result,
            source: None,
            extra_delay: Duration::ZERO,
            cookies_changed: false,
            login_failure: None,
            was_bounced: false,
            streamed: None,
        }
    }

    /// A failure without a request. The kind decides whether the URL is retried.
    pub fn unsent(kind: FailureKind, message: String) -> Self {
        Self::new(Err(FetchFailure { kind, message, timings: Timings::default() }))
    }

    pub(crate) fn failed_login(failure: LoginFailure, message: String) -> Self {
        Self { login_failure: Some(failure), ..Self::unsent(FailureKind::InvalidRequest, message) }
    }

    /// The reply to a request whose password was not sent to `place`.
    pub(crate) fn withheld(place: &str, cause: &Withheld) -> Self {
        match cause {
            Withheld::Paused(..) => Self::failed_login(
                LoginFailure::Refused,
                format!(
                    "cannot log in at {place}: {cause}; check the password and the site (or --exclude what the account may not see)"
                ),
            ),
            Withheld::Unknown(_) => Self::unsent(FailureKind::Reset, cause.to_string()),
        }
    }

    pub(crate) fn status(&self) -> Option<u16> {
        self.result.as_ref().ok().map(|response| response.status.as_u16())
    }

    /// Gives back the memory permit of a large body, which the requests that follow may need.
    pub(crate) fn release_room(&mut self) {
        if let Ok(response) = &mut self.result {
            response.room = None;
        }
    }

    /// The time from the request to the response headers, or to the failure.
    pub fn latency(&self) -> Duration {
        let timings =
            self.result.as_ref().map_or_else(|failure| &failure.timings, |response| &response.timings);
        timings.first_byte.unwrap_or(timings.total)
    }
}

/// What follows the last step.
pub(crate) trait Transport: Sync {
    fn send<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Reply>;
    fn announce(&self, text: String);
    /// Whether `url` must get no credentials, because it is not encrypted. The user is then told.
    fn withholds_from(&self, _url: &Url) -> bool {
        false
    }
    fn attempts(&self) -> Option<&Attempts> {
        None
    }
    fn cookies(&self) -> Option<&CookieJar> {
        None
    }
}

/// The rest of the chain.
#[derive(Clone, Copy)]
pub struct Next<'a> {
    steps: &'a [Step],
    transport: &'a dyn Transport,
}

impl<'a> Next<'a> {
    /// Passes the call to the next step that applies to its host, or sends it.
    pub fn run(mut self, call: Call<'a>) -> BoxFuture<'a, Reply> {
        while let Some((step, rest)) = self.steps.split_first() {
            self.steps = rest;
            if step.hosts.is_empty()
                || step.hosts.iter().any(|host| host_pattern::matches(host, &call.request.url))
            {
                return step.middleware.handle(call, self);
            }
        }
        self.transport.send(call)
    }

    /// Reports an event on the terminal and in the job's log.
    pub fn announce(self, text: String) {
        self.transport.announce(text);
    }
}

#[derive(Clone)]
struct Step {
    /// Normalized host patterns; empty for all hosts.
    hosts: Vec<String>,
    middleware: Arc<dyn Middleware>,
}

/// Middleware in order: the first sees a request first and its reply last.
#[derive(Clone, Default)]
pub struct Chain {
    steps: Vec<Step>,
    /// Whether a built-in step sends a login, a token or cookies.
    pub(crate) has_credentials: bool,
    /// The headers of the steps whose values may be secrets.
    pub(crate) private_headers: Vec<http::HeaderName>,
    /// The private headers of the steps without `hosts`.
    pub(crate) unbound_headers: Vec<http::HeaderName>,
    /// The host patterns of those steps, and the origins of their login pages.
    pub(crate) named_hosts: Vec<String>,
    /// Each `encoding` with its hosts, because what a body yields depends on them.
    pub(crate) encodings: Vec<String>,
    /// The same for each step that pins cookies.
    pub(crate) pins: Vec<String>,
    /// Those steps with their hosts, for the cookies that scripts set.
    pin_steps: Vec<(Vec<String>, Pins)>,
    /// Whether a program has added a step, which may read whole bodies.
    pub(crate) has_custom_steps: bool,
}

impl Chain {
    /// Appends a step for all hosts.
    pub fn push(&mut self, middleware: impl Middleware) {
        self.has_custom_steps = true;
        self.push_for(&[], middleware);
    }

    /// Sends the `Referer` that a browser would. Any other step can replace it.
    pub fn send_usual_referer(&mut self) {
        self.steps.insert(0, Step { hosts: Vec::new(), middleware: Arc::new(headers::UsualReferer) });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    pub(crate) fn pins_for(&self, url: &Url) -> impl Iterator<Item = &Pins> {
        let applies =
            |hosts: &[String]| hosts.is_empty() || hosts.iter().any(|it| host_pattern::matches(it, url));
        self.pin_steps.iter().filter(move |(hosts, _)| applies(hosts)).map(|(_, pins)| pins)
    }

    fn push_for(&mut self, hosts: &[String], middleware: impl Middleware) {
        self.steps.push(Step { hosts: hosts.to_vec(), middleware: Arc::new(middleware) });
    }

    pub(crate) fn run<'a>(&'a self, call: Call<'a>, transport: &'a dyn Transport) -> BoxFuture<'a, Reply> {
        Next { steps: &self.steps, transport }.run(call)
    }
}

impl fmt::Debug for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Chain({} steps)", self.steps.len())
    }
}
