//! The request and response types, and serialization of their heads for archives. Pure.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, StatusCode, Version};
use tokio::sync::OwnedSemaphorePermit;
use url::Url;

use super::body::{Cut, Limits};
use super::config::Deadlines;
use super::decode::Coding;
use super::overflow::Overflow;
use super::timings::Timings;
use super::tls::TlsInfo;

/// An HTTP request.
#[derive(Clone, Debug)]
pub struct Request {
    /// The method. A body is passed to [`Fetcher::send`](super::Fetcher::send).
    pub method: Method,
    /// The URL. Its fragment, user name and password are not sent.
    pub url: Url,
    /// Headers that extend or override the fetcher's defaults.
    pub headers: HeaderMap,
    /// Asks for the page only if it has changed.
    pub conditional: Option<Conditional>,
    /// The timeout of each phase.
    pub deadlines: Deadlines,
    /// Size limits of the response body.
    pub limits: Limits,
    /// Keep the body as received and both heads, for an archive.
    pub keep_wire: bool,
}

impl Request {
    /// A GET request with default settings.
    pub fn get(url: Url) -> Self {
        Self {
            method: Method::GET,
            url,
            headers: HeaderMap::new(),
            conditional: None,
            deadlines: Deadlines::default(),
            limits: Limits::default(),
            keep_wire: false,
        }
    }
}

/// A request with its final headers and its body.
pub(super) struct Outgoing {
    pub(super) request: Request,
    pub(super) body: Bytes,
    pub(super) overflow: Option<Arc<dyn Overflow>>,
}

impl std::ops::Deref for Outgoing {
    type Target = Request;

    fn deref(&self) -> &Request {
        &self.request
    }
}

/// Validators from an earlier response, for a conditional request (RFC 9110 13).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conditional {
    /// `ETag`, sent as `If-None-Match`.
    pub etag: Option<HeaderValue>,
    /// `Last-Modified`, sent as `If-Modified-Since`.
    pub last_modified: Option<HeaderValue>,
}

/// A response.
#[derive(Clone, Debug)]
pub struct Fetched {
    /// The status, which may be a redirect or an error.
    pub status: StatusCode,
    /// The HTTP version of the response.
    pub version: Version,
    /// Its headers, as received: `Content-Encoding` and `Content-Length` are those of the body on the wire.
    pub headers: HeaderMap,
    /// The decoded body.
    pub body: Bytes,
    /// The body as received, without chunked framing, if [`Request::keep_wire`] was set.
    pub wire: Option<Bytes>,
    /// Size of the body as received.
    pub wire_bytes: u64,
    /// Size of [`Fetched::body`].
    pub decoded_bytes: u64,
    /// The content codings of the header, in the order in which they were applied.
    pub encodings: Vec<Coding>,
    /// Why the body is truncated, if it is.
    pub truncated: Option<Cut>,
    /// The duration of each phase.
    pub timings: Timings,
    /// The address of the server or proxy.
    pub remote_addr: Option<SocketAddr>,
    /// The negotiated TLS parameters, if this exchange opened a TLS connection.
    pub tls: Option<TlsInfo>,
    /// The request head, if [`Request::keep_wire`] was set. Serialized in HTTP/1.1 form for every protocol. The values
    /// of
    /// `Authorization`, `Proxy-Authorization`, `Cookie` and headers marked sensitive are `[redacted]`.
    pub request_head: Option<Bytes>,
    /// The response head, likewise. `Transfer-Encoding` is renamed to `X-Crawler-Transfer-Encoding`, because the body
    /// that belongs to it has no such framing any more.
    pub response_head: Option<Bytes>,
    /// For a large body, one of the [`super::LARGE_BODIES`] memory permits. Hold it for as long as the body.
    pub room: Option<Arc<OwnedSemaphorePermit>>,
}

impl Fetched {
    /// `http/1.0`, `http/1.1`, `h2` or `h3`.
    pub fn protocol(&self) -> &'static str {
        match self.version {
            Version::HTTP_3 => "h3",
            Version::HTTP_2 => "h2",
            Version::HTTP_10 => "http/1.0",
            _ => "http/1.1",
        }
    }
}

/// A response up to its body, from either transport.
pub(super) struct Head {
    pub(super) parts: http::response::Parts,
    /// The length of the body as received, if it is announced.
    pub(super) length: Option<u64>,
    pub(super) remote_addr: Option<SocketAddr>,
    pub(super) tls: Option<TlsInfo>,
    pub(super) timings: Timings,
    /// When the total deadline began.
    pub(super) started: tokio::time::Instant,
}

/// The scheme, host and port of a URL without user info.
pub(super) fn origin(url: &Url) -> &str {
    &url[..url::Position::BeforePath]
}

/// Merges the fetcher's default headers, the request's overrides and the conditional headers.
pub(super) fn request_headers(
    defaults: &HeaderMap,
    own: HeaderMap,
    conditional: Option<&Conditional>,
) -> Result<HeaderMap, String> {
    let mut headers = defaults.clone();
    let mut last: Option<HeaderName> = None;
    for (name, value) in own {
        match (name, &last) {
            (Some(name), _) => {
                if matches!(name, header::CONTENT_LENGTH | header::TRANSFER_ENCODING | header::CONNECTION) {
                    return Err(format!("the header {name} is reserved for the HTTP client"));
                }
                headers.insert(name.clone(), value);
                last = Some(name);
            }
            (None, Some(name)) => {
                headers.append(name.clone(), value);
            }
            (None, None) => {}
        }
    }
    if let Some(conditional) = conditional {
        if let Some(etag) = &conditional.etag {
            headers.insert(header::IF_NONE_MATCH, etag.clone());
        }
        if let Some(date) = &conditional.last_modified {
            headers.insert(header::IF_MODIFIED_SINCE, date.clone());
        }
    }
    Ok(headers)
}

/// Removes the user name and password, so that they reach neither the host nor a message.
pub(super) fn strip_userinfo(url: &mut Url) {
    if !url.username().is_empty() || url.password().is_some() {
        // Both fail only for URLs without a host, which the guard refuses.
        let _ = url.set_username("");
        let _ = url.set_password(None);
    }
}

/// The request head as it would be in HTTP/1.1, without credentials.
pub(super) fn request_head(method: &Method, url: &Url, headers: &HeaderMap) -> Bytes {
    let mut head = BytesMut::with_capacity(512);
    let host = &url[url::Position::BeforeHost..url::Position::AfterPort];
    let target = &url[url::Position::BeforePath..url::Position::AfterQuery];
    // Writing to memory cannot fail.
    let _ = write!(head, "{method} {target} HTTP/1.1\r\nhost: {host}\r\n");
    for (name, value) in headers {
        let secret = value.is_sensitive()
            || matches!(*name, header::AUTHORIZATION | header::PROXY_AUTHORIZATION | header::COOKIE);
        put_field(&mut head, name.as_str(), if secret { b"[redacted]" } else { value.as_bytes() });
    }
    head.put_slice(b"\r\n");
    head.freeze()
}

/// The response head in HTTP/1.1 form.
pub(super) fn response_head(response: &http::response::Parts) -> Bytes {
    let mut head = BytesMut::with_capacity(1024);
    let version = match response.version {
        Version::HTTP_10 => "HTTP/1.0",
        _ => "HTTP/1.1",
    };
    let status = response.status;
    let _ = write!(head, "{version} {} ", status.as_u16());
    match response.extensions.get::<hyper::ext::ReasonPhrase>() {
        Some(reason) => head.put_slice(reason.as_bytes()),
        None => head.put_slice(status.canonical_reason().unwrap_or_default().as_bytes()),
    }
    head.put_slice(b"\r\n");
    for (name, value) in &response.headers {
        let name = match name {
            &header::TRANSFER_ENCODING => "x-crawler-transfer-encoding",
            name => name.as_str(),
        };
        put_field(&mut head, name, value.as_bytes());
    }
    head.put_slice(b"\r\n");
    head.freeze()
}

fn put_field(head: &mut BytesMut, name: &str, value: &[u8]) {
    head.reserve(name.len() + value.len() + 4);
    head.put_slice(name.as_bytes());
    head.put_slice(b": ");
    head.put_slice(value);
    head.put_slice(b"\r\n");
}

/// Shortens a URL for messages.
pub(super) fn shown(url: &Url) -> std::borrow::Cow<'_, str> {
    const MAX_CHARS: usize = 200;
    match url.as_str().char_indices().nth(MAX_CHARS) {
        None => url.as_str().into(),
        Some((at, _)) => format!("{}…", &url.as_str()[..at]).into(),
    }
}
