//! Renders pages in the system's Chromium, which it drives through the DevTools protocol on a pipe. The browser has no network:
//! it gets each response from the caller's [`Network`].
//!
//! Time is real, because Chromium's virtual time would run ahead of workers and animation frames. The client is our own,
//! because no crate speaks the protocol over a pipe.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod activity;
mod cookies;
mod drive;
mod intercept;
mod pipe;
mod pool;
mod process;
mod steps;
mod tab;

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use dolomedes_rules::Step;
use futures_util::future::BoxFuture;
use http::{HeaderMap, Method, StatusCode};
use url::Url;

pub use self::pool::Pool;

/// The keys and values in the local storage of an origin.
pub type Storage = BTreeMap<String, String>;

/// A fetched page and how to render it.
pub struct Page<'a> {
    /// Its URL, with the route if it has one.
    pub url: &'a Url,
    /// The response to that URL.
    pub response: Response,
    /// Only pages with the same context may follow each other in a tab.
    pub context: &'a str,
    /// What scripts see as `navigator.userAgent`.
    pub user_agent: &'a str,
    /// The names and values that scripts see in `document.cookie`.
    pub cookies: Vec<(String, String)>,
    /// What they find in `localStorage`.
    pub storage: &'a Storage,
    /// What to do once the page is ready.
    pub steps: &'a [Step],
    /// Whether a step fails if content disappears from the DOM and cannot be put back.
    pub needs_all_rows: bool,
    /// Counted from when a browser is ready for the page.
    pub timeout: Duration,
    /// The length at which the DOM's HTML is cut.
    pub max_chars: u64,
    /// Whether to take a PNG of it.
    pub screenshot: bool,
}

/// A page after its scripts have run.
#[derive(Debug)]
pub struct Rendered {
    /// The DOM, with shadow roots flattened.
    pub html: String,
    /// Whether `html` was cut.
    pub is_cut: bool,
    /// The page's address, which scripts can change without a navigation.
    pub url: Url,
    /// Where the page tried to go.
    pub navigation: Option<Url>,
    /// How often each step scrolled or clicked, or whether it found its element.
    pub steps: Vec<u32>,
    /// The PNG.
    pub screenshot: Option<Bytes>,
    /// Why content may be missing.
    pub notes: Vec<String>,
    /// Whether that is likely, because the deadline passed or a step did not finish.
    pub is_partial: bool,
    /// The first exception that no script caught.
    pub first_error: Option<String>,
    /// What its scripts have left in `localStorage`.
    pub storage: Storage,
    /// The time in the browser.
    pub took: Duration,
}

/// What a page requests something for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A frame, or the page again.
    Document,
    /// A script, also that of a worker.
    Script,
    /// A style sheet.
    Style,
    /// An image.
    Image,
    /// A font.
    Font,
    /// `fetch`, `XMLHttpRequest` and their preflights.
    Data,
}

/// A request that a page makes.
#[derive(Debug)]
pub struct Request {
    /// An http or https URL without a login or fragment.
    pub url: Url,
    /// Its method.
    pub method: Method,
    /// The end-to-end headers, with the browser's cookies.
    pub headers: HeaderMap,
    /// Its body.
    pub body: Bytes,
    /// What it is for.
    pub purpose: Purpose,
    /// Whether it comes from the page itself, and not from one of its frames.
    pub is_from_page: bool,
}

/// A response for the browser.
#[derive(Clone, Debug)]
pub struct Response {
    /// The browser follows a redirect with a new [`Request`].
    pub status: StatusCode,
    /// Those that describe the encoding on the wire are left out.
    pub headers: HeaderMap,
    /// Decoded, and at most [`MAX_BODY`] long.
    pub body: Bytes,
}

/// Chromium closes its pipe on a message of 100 MB, and bodies travel in Base64.
pub const MAX_BODY: usize = 48 << 20;

/// Answers a page's requests.
pub trait Network: Sync {
    /// `None` makes the request fail.
    fn fetch(&self, request: Request) -> BoxFuture<'_, Option<Response>>;

    /// Takes the URL of a request that is not made, because it adds nothing to the DOM: a prefetch, a manifest or media.
    fn skip(&self, url: Url, is_prefetch: bool);

    /// Takes the cookies that scripts have set for the page's host, as `Set-Cookie` headers.
    fn keep_cookies(&self, lines: HeaderMap);
}

/// Why a page was not rendered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The process could not be started, or did not get ready.
    #[error("cannot start the browser: {0}")]
    Start(String),
    /// The browser or the page's renderer has ended.
    #[error("the browser crashed")]
    Crashed,
    /// It has missed a deadline.
    #[error("the browser stopped responding")]
    Frozen,
    /// A command failed.
    #[error("the browser reports: {0}")]
    Command(String),
}
