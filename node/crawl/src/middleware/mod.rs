//! The middleware chain that every request of a crawl passes through, and the built-in middleware.
//!
//! The chain runs after the robots.txt and politeness checks. The address guard, cookies and `--header` credentials apply
//! after it, to the URL that is really requested.

mod cookie_file;
mod delay;
mod headers;
mod login;
mod mirrors;
mod proxies;
pub mod spec;
#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc, time::Duration};

use dolomedes_netproto::fetch::{FailureKind, FetchFailure, Fetched, Request, Timings, cookies::CookieJar};
use dolomedes_options::{host_pattern, redact};
pub use futures_util::future::BoxFuture;
use http::{HeaderName, HeaderValue};
use url::Url;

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
}

impl Call<'_> {
    /// A call for a page without a referrer.
    pub fn new(request: Request) -> Self {
        Self {
            request,
            body: bytes::Bytes::new(),
            pause: Duration::ZERO,
            referrer: None,
            is_robots: false,
            proxy: None,
            cookies: Vec::new(),
            is_mirrored: false,
            is_anonymous: false,
        }
    }

    /// Adds the method, headers and body that a rule has built.
    pub(crate) fn built(mut self, built: &dolomedes_rules::Request) -> Self {
        self.request.method = built.method.as_deref().and_then(|it| it.parse().ok()).unwrap_or_default();
        self.body = built.body.clone().unwrap_or_default().into();
        let own = built.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in built.content_type().map(|it| ("content-type", it)).into_iter().chain(own) {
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
    pub(crate) login_failed: bool,
    /// An earlier response to this call showed that the session had ended.
    pub(crate) was_bounced: bool,
}

impl Reply {
    /// A reply from the requested URL.
    pub fn new(result: Result<Fetched, FetchFailure>) -> Self {
        Self {
            result,
            source: None,
            extra_delay: Duration::ZERO,
            cookies_changed: false,
            login_failed: false,
            was_bounced: false,
        }
    }

    /// A failure without a request. The kind decides whether the URL is retried.
    pub fn unsent(kind: FailureKind, message: String) -> Self {
        Self::new(Err(FetchFailure { kind, message, timings: Timings::default() }))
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
}

impl Chain {
    /// Appends a step for all hosts.
    pub fn push(&mut self, middleware: impl Middleware) {
        self.push_for(&[], middleware);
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
