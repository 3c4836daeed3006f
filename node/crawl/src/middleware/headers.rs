//! Middleware that sets request headers: fixed ones, a rotating User-Agent, and Referer.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use dolomedes_document::url::AsWritten as _;
use http::{HeaderMap, HeaderValue, header};
use serde::Deserialize;
use url::{Position, Url};

use super::{BoxFuture, Call, Middleware, Next, Reply};

/// A longer referrer is reduced to its origin (Referrer Policy, section 8.3).
const MAX_REFERER_BYTES: usize = 4_096;

/// Replaces headers of the same names.
pub(super) struct SetHeaders(pub HeaderMap);

impl Middleware for SetHeaders {
    fn handle<'a>(&'a self, mut call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
        call.request.headers.extend(self.0.clone());
        next.run(call)
    }
}

/// Uses each User-Agent in turn. robots.txt is fetched under `--user-agent`, whose rules apply.
pub(super) struct UserAgents {
    pub agents: Vec<HeaderValue>,
    pub turn: AtomicUsize,
}

impl Middleware for UserAgents {
    fn handle<'a>(&'a self, mut call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
        if !call.is_robots
            && let Some(index) = self.turn.fetch_add(1, Relaxed).checked_rem(self.agents.len())
        {
            call.request.headers.insert(header::USER_AGENT, self.agents[index].clone());
        }
        next.run(call)
    }
}

/// The policies of the W3C Referrer Policy specification.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum RefererPolicy {
    NoReferrer,
    NoReferrerWhenDowngrade,
    SameOrigin,
    Origin,
    StrictOrigin,
    OriginWhenCrossOrigin,
    StrictOriginWhenCrossOrigin,
    UnsafeUrl,
}

impl RefererPolicy {
    fn value(self, from: &Url, to: &Url) -> Option<HeaderValue> {
        let same_origin = from.origin() == to.origin();
        let downgrade = from.scheme() == "https" && to.scheme() != "https";
        let (send, with_path) = match self {
            Self::NoReferrer => (false, false),
            Self::NoReferrerWhenDowngrade => (!downgrade, true),
            Self::SameOrigin => (same_origin, true),
            Self::Origin => (true, false),
            Self::StrictOrigin => (!downgrade, false),
            Self::OriginWhenCrossOrigin => (true, same_origin),
            Self::StrictOriginWhenCrossOrigin => (!downgrade, same_origin),
            Self::UnsafeUrl => (true, true),
        };
        let fits = from.as_str().len() <= MAX_REFERER_BYTES;
        let path = if with_path && fits { &from[Position::BeforePath..Position::AfterQuery] } else { "/" };
        send.then(|| from.origin().ascii_serialization() + path)?.try_into().ok()
    }
}

/// Sends what a browser would, unless the request has a `Referer` already.
pub(super) struct UsualReferer;

impl Middleware for UsualReferer {
    fn handle<'a>(&'a self, call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
        if call.request.headers.contains_key(header::REFERER) {
            return next.run(call);
        }
        RefererPolicy::StrictOriginWhenCrossOrigin.handle(call, next)
    }
}

impl Middleware for RefererPolicy {
    fn handle<'a>(&'a self, mut call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
        match call.referrer.and_then(|from| self.value(&Url::parse_as_written(from).ok()?, &call.request.url))
        {
            Some(value) => call.request.headers.insert(header::REFERER, value),
            None => call.request.headers.remove(header::REFERER),
        };
        next.run(call)
    }
}
