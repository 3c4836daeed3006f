//! Classifies failed exchanges. The names are stable, because records, counters and retry rules use them. A
//! truncated body is not a failure; see [`super::Cut`].

use std::error::Error as StdError;
use std::io;

use super::names::{ResolveError, ResolveErrorKind};
use super::phase::Phase;
use super::timings::Timings;
use super::tls_message;

/// The message for a proxy's 407.
pub(super) const PROXY_AUTH_REQUIRED: &str = "the proxy requires a valid user name and password (status 407)";
/// The message for any other answer to CONNECT that is not a success.
pub(super) const TUNNEL_REFUSED: &str = "the proxy did not open a tunnel to the site";

/// Why an exchange produced no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FailureKind {
    /// The URL cannot be fetched at all: wrong scheme, no host, not acceptable to HTTP.
    InvalidUrl,
    /// A request header is invalid.
    InvalidRequest,
    /// The port belongs to another protocol.
    RefusedPort,
    /// The address is private or special and was not allowed.
    RefusedAddress,
    /// The name does not exist or has no address.
    Dns,
    /// The name servers failed to answer the query.
    DnsFailure,
    /// The name was not resolved in time.
    DnsTimeout,
    /// No connection: refused, unreachable.
    Connect,
    /// No connection in time.
    ConnectTimeout,
    /// The proxy would not or could not connect.
    Proxy,
    /// The TLS handshake failed, or the certificate is not valid for the host.
    Tls,
    /// The TLS handshake took too long.
    TlsTimeout,
    /// No response head in time.
    FirstByteTimeout,
    /// The body stopped arriving.
    IdleTimeout,
    /// The whole exchange took too long.
    TotalTimeout,
    /// The body arrived more slowly than the minimum rate.
    TooSlow,
    /// The connection was closed or reset before there was a response.
    Reset,
    /// The response is not valid HTTP.
    Protocol,
    /// The response head exceeds the size limit.
    HeaderTooLarge,
}

impl FailureKind {
    /// A short stable name: snake case, never changed once released.
    pub fn as_str(self) -> &'static str {
        match self {
            FailureKind::InvalidUrl => "invalid_url",
            FailureKind::InvalidRequest => "invalid_request",
            FailureKind::RefusedPort => "refused_port",
            FailureKind::RefusedAddress => "refused_address",
            FailureKind::Dns => "dns",
            FailureKind::DnsFailure => "dns_failure",
            FailureKind::DnsTimeout => "dns_timeout",
            FailureKind::Connect => "connect",
            FailureKind::ConnectTimeout => "connect_timeout",
            FailureKind::Proxy => "proxy",
            FailureKind::Tls => "tls",
            FailureKind::TlsTimeout => "tls_timeout",
            FailureKind::FirstByteTimeout => "first_byte_timeout",
            FailureKind::IdleTimeout => "idle_timeout",
            FailureKind::TotalTimeout => "total_timeout",
            FailureKind::TooSlow => "too_slow",
            FailureKind::Reset => "reset",
            FailureKind::Protocol => "protocol",
            FailureKind::HeaderTooLarge => "header_too_large",
        }
    }

    /// Whether the same request may well succeed later.
    pub fn is_retryable(self) -> bool {
        !matches!(
            self,
            FailureKind::InvalidUrl
                | FailureKind::InvalidRequest
                | FailureKind::RefusedPort
                | FailureKind::RefusedAddress
                | FailureKind::HeaderTooLarge
        )
    }

    /// Whether the failure reflects the host's health and counts toward its circuit breaker. Proxy failures
    /// and local refusals do not.
    pub fn counts_against_host(self) -> bool {
        !matches!(
            self,
            FailureKind::InvalidUrl
                | FailureKind::InvalidRequest
                | FailureKind::RefusedPort
                | FailureKind::RefusedAddress
                | FailureKind::Proxy
                | FailureKind::HeaderTooLarge
                | FailureKind::TooSlow
        )
    }
}

/// An exchange that produced no complete response.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}: {message}", kind.as_str())]
pub struct FetchFailure {
    /// What kind of failure.
    pub kind: FailureKind,
    /// A human-readable description.
    pub message: String,
    /// The timings up to the failure.
    pub timings: Timings,
}

/// Classifies an error that the HTTP library returned before the response head.
pub(super) fn classify(error: &reqwest::Error, phase: Phase, via_proxy: bool) -> (FailureKind, String) {
    let mut kind = None;
    let mut innermost = String::new();
    walk(error, &mut |error| {
        let found = kind_of(error, phase);
        kind = match (kind, found) {
            // The innermost cause wins, unless it is an I/O error that is only the symptom of a known cause.
            (Some(known), Some(FailureKind::Reset | FailureKind::Connect)) => Some(known),
            (_, Some(found)) => Some(found),
            (known, None) => known,
        };
        innermost = error.downcast_ref().map_or_else(|| error.to_string(), tls_message::explain);
    });
    if innermost == "tunnel error: proxy authorization required" {
        return (FailureKind::Proxy, PROXY_AUTH_REQUIRED.to_owned());
    }
    if innermost == "tunnel error: unsuccessful" {
        return (FailureKind::Proxy, TUNNEL_REFUSED.to_owned());
    }
    let kind = kind.unwrap_or(match phase {
        Phase::Queued | Phase::Dns => FailureKind::DnsFailure,
        Phase::Connect => FailureKind::Connect,
        Phase::Tls => FailureKind::Tls,
        Phase::Waiting => FailureKind::Protocol,
    });
    let kind = match kind {
        // The only connection that is made is the one to the proxy.
        FailureKind::Connect | FailureKind::ConnectTimeout if via_proxy => FailureKind::Proxy,
        kind => kind,
    };
    (kind, innermost)
}

/// Whether an HTTP/2 server has declined the request without processing it (RFC 9113 8.7). `h2` gives the error of a GOAWAY
/// only to the streams above the last one that the frame names.
pub(super) fn is_unprocessed(error: &reqwest::Error) -> bool {
    let mut is_unprocessed = false;
    walk(error, &mut |error| {
        if let Some(error) = error.downcast_ref::<h2::Error>().filter(|error| error.is_remote()) {
            is_unprocessed |= error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM);
        }
    });
    is_unprocessed
}

/// Visits an error and its causes, including those wrapped in an I/O error.
pub(super) fn walk(error: &(dyn StdError + 'static), visit: &mut dyn FnMut(&(dyn StdError + 'static))) {
    // Guards against cycles. No library in use builds a chain this deep.
    let mut left = 32;
    let mut next = Some(error);
    while let Some(error) = next {
        visit(error);
        left -= 1;
        if left == 0 {
            return;
        }
        next = match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(inner) => Some(inner),
            None => error.source(),
        };
    }
}

fn kind_of(error: &(dyn StdError + 'static), phase: Phase) -> Option<FailureKind> {
    if let Some(error) = error.downcast_ref::<ResolveError>() {
        return Some(kind_of_lookup(error));
    }
    if error.downcast_ref::<rustls::Error>().is_some() {
        return Some(FailureKind::Tls);
    }
    if let Some(error) = error.downcast_ref::<hyper::Error>() {
        return if error.is_parse_too_large() {
            Some(FailureKind::HeaderTooLarge)
        } else if error.is_parse() || error.is_parse_status() {
            Some(FailureKind::Protocol)
        } else if error.is_incomplete_message() || error.is_closed() || error.is_canceled() {
            Some(FailureKind::Reset)
        } else if error.is_user() {
            Some(FailureKind::InvalidRequest)
        } else {
            None
        };
    }
    if let Some(error) = error.downcast_ref::<h2::Error>() {
        return match error.reason() {
            Some(
                h2::Reason::PROTOCOL_ERROR | h2::Reason::COMPRESSION_ERROR | h2::Reason::FRAME_SIZE_ERROR,
            ) => Some(FailureKind::Protocol),
            Some(_) => Some(FailureKind::Reset),
            None if error.is_io() => Some(FailureKind::Reset),
            None => Some(FailureKind::Protocol),
        };
    }
    if let Some(error) = error.downcast_ref::<io::Error>() {
        return kind_of_io(error, phase);
    }
    // hyper-util's tunnel error types are private, so match on the message.
    let text = error.to_string();
    (text.starts_with("tunnel error") || text.starts_with("proxy")).then_some(FailureKind::Proxy)
}

pub(super) fn kind_of_lookup(error: &ResolveError) -> FailureKind {
    match error.kind {
        ResolveErrorKind::NoAddress => FailureKind::Dns,
        ResolveErrorKind::Failed => FailureKind::DnsFailure,
        ResolveErrorKind::Timeout => FailureKind::DnsTimeout,
        ResolveErrorKind::Refused => FailureKind::RefusedAddress,
    }
}

fn kind_of_io(error: &io::Error, phase: Phase) -> Option<FailureKind> {
    use io::ErrorKind as K;
    match (error.kind(), phase) {
        (K::TimedOut, Phase::Waiting) => Some(FailureKind::Reset),
        (K::TimedOut, Phase::Tls) => Some(FailureKind::TlsTimeout),
        (K::TimedOut, _) => Some(FailureKind::ConnectTimeout),
        (_, Phase::Tls) => Some(FailureKind::Tls),
        (_, Phase::Connect) => Some(FailureKind::Connect),
        (
            K::ConnectionReset | K::ConnectionAborted | K::BrokenPipe | K::UnexpectedEof | K::NotConnected,
            _,
        ) => Some(FailureKind::Reset),
        _ => None,
    }
}
