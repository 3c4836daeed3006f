//! Why a request failed and what the user can do about it. A core.

use std::fmt;

use dolomedes_fetch::{FailureKind, FetchFailure};
use url::Url;

use super::error_code::{ErrorCode, NotRequested};

pub(super) const ROBOTS_REMEDY: &str =
    "try again later, or pass --ignore-robots --fresh --no-sitemaps if the site is yours";

/// The cause of a failure. Its text form includes the remedy.
#[derive(Clone, Debug)]
pub struct Cause {
    /// `None`: the server responded.
    pub kind: Option<FailureKind>,
    /// What has happened.
    pub text: String,
}

impl Cause {
    /// A request without a response.
    pub fn of(failure: &FetchFailure) -> Self {
        Self { kind: Some(failure.kind), text: failure.message.clone() }
    }

    /// A response to the request for robots.txt that cannot be used.
    pub fn robots(problem: fmt::Arguments<'_>) -> Self {
        Self { kind: None, text: format!("robots.txt {problem}, which forbids crawling") }
    }

    /// Whether `url` may have failed only because its site has no TLS. A seed without a scheme gets https.
    pub fn may_lack_tls(&self, url: &Url) -> bool {
        let is_closed = matches!(self.kind, Some(FailureKind::Connect | FailureKind::ConnectTimeout));
        is_closed && url.scheme() == "https" && url.port().is_none()
    }

    /// The `error` of its record.
    pub fn code(&self) -> ErrorCode {
        self.kind.map_or(ErrorCode::NotRequested(NotRequested::RobotsUnreachable), ErrorCode::Fetch)
    }

    /// How many of `max_attempts` to use for this failure. `nothing_reached`: a user is waiting for a crawl that has
    /// not reached any server, so a mistake in the command is more likely than an outage.
    pub fn attempts(&self, max_attempts: u32, nothing_reached: bool) -> u32 {
        use FailureKind as Kind;
        match self.kind {
            Some(kind) if !kind.is_retryable() => 1,
            Some(
                Kind::Dns | Kind::DnsFailure | Kind::Connect | Kind::ConnectTimeout | Kind::Tls | Kind::Proxy,
            ) if nothing_reached => max_attempts / 2 + 1,
            _ => max_attempts,
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(kind) = self.kind {
            write!(f, "{}: ", kind.as_str())?;
        }
        match self.kind.map_or(Some(ROBOTS_REMEDY), remedy) {
            Some(remedy) => write!(f, "{}; {remedy}", self.text),
            None => f.write_str(&self.text),
        }
    }
}

pub(super) fn remedy(kind: FailureKind) -> Option<&'static str> {
    use FailureKind as Kind;
    Some(match kind {
        Kind::Dns => "check the host name, or give its address with --resolve",
        Kind::DnsFailure | Kind::DnsTimeout => {
            "check this machine's DNS servers, or give the address with --resolve"
        }
        Kind::Connect => "check that the server is running and that the scheme and port are right",
        Kind::ConnectTimeout => "check the address and firewalls, or raise --connect-timeout",
        Kind::Proxy => "check --proxy, and that the proxy can and may reach the site",
        Kind::Tls => {
            "check the server's TLS setup; for a private CA pass --ca-file, for a server without TLS use http://"
        }
        Kind::TlsTimeout => "check that the port speaks TLS, or raise --tls-timeout",
        Kind::FirstByteTimeout => "raise --first-byte-timeout if the server is slow",
        Kind::IdleTimeout => "raise --idle-timeout if the server is slow",
        Kind::TotalTimeout => "raise --total-timeout if the server is slow",
        Kind::TooSlow => "lower --min-rate if the server is slow",
        Kind::Reset | Kind::Protocol => "check the scheme and port, or try --http 1",
        _ => return None,
    })
}
