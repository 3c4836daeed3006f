//! HTTP/3: when a request uses it, when the request is sent again, and when TCP takes over.
//!
//! | file | job |
//! |---|---|
//! | `discovery`, `origins` | which origins offer it; backoff after failures |
//! | `endpoint`, `dial`, `session` | UDP sockets; the handshake; an open connection |
//! | `attempt`, `message` | one try under its deadlines; the request and response on a stream |
//! | `bounded`, `frames` | bounds on what `h3` reads |
//! | `fault` | names for errors |

mod attempt;
mod bounded;
mod dial;
mod discovery;
mod endpoint;
mod fault;
mod frames;
mod goaway;
mod message;
mod origins;
mod session;

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use tokio::time::Instant;
use url::Url;

use self::attempt::Attempt;
pub(super) use self::dial::Link;
use self::discovery::Discovery;
use self::endpoint::Endpoints;
use self::fault::{Cause, Fault};
use self::message::Message;
pub(super) use self::origins::Route;
use super::address_limit::AddressLimit;
use super::config::{ConfigError, FetcherConfig, Http3Mode, HttpVersions, TransportOptions};
use super::exchange::{Head, Outgoing, Request, origin, shown};
use super::failure::{FailureKind, FetchFailure};
use super::guard::AddressGuard;
use super::names::Names;
use super::send::MAX_TRIES;
use super::tls;
use super::transport::QuicSlot;

/// How long requests wait for a QUIC handshake before they use TCP. The handshake then continues in the background.
const HEAD_START: Duration = Duration::from_millis(200);

/// The HTTP/3 client of one fetcher.
pub(super) struct Http3 {
    endpoints: Endpoints,
    names: Names,
    address_limit: Option<AddressLimit>,
    /// `None` if HTTP/3 is forced.
    discovery: Option<Arc<Discovery>>,
    early_data: bool,
    idle_timeout: Duration,
    connect_bound: Duration,
}

impl Http3 {
    /// `None` if the configuration rules HTTP/3 out. Opens no socket.
    pub(super) fn new(
        config: &FetcherConfig,
        options: &TransportOptions,
        tls: &rustls::ClientConfig,
        names: &Names,
        guard: &AddressGuard,
    ) -> Result<Option<Arc<Self>>, ConfigError> {
        let obstacles = [
            (config.proxy.is_some(), "a proxy"),
            (config.http != HttpVersions::Auto, "another forced HTTP version"),
            (!options.tls_profile.allows_http3(), "a TLS profile that lacks TLS 1.3"),
        ];
        let discovery = match (options.http3, obstacles.iter().find(|(present, _)| *present)) {
            (Http3Mode::Off, _) | (Http3Mode::Discover, Some(_)) => return Ok(None),
            (Http3Mode::Discover, None) => Some(Arc::new(Discovery::new(names.clone(), guard.clone()))),
            (Http3Mode::Force, None) => None,
            (Http3Mode::Force, Some((_, obstacle))) => {
                return Err(ConfigError::Client(format!("HTTP/3 cannot be used with {obstacle}")));
            }
        };
        Ok(Some(Arc::new(Self {
            endpoints: Endpoints::new(tls::for_quic(tls, options.early_data))?,
            names: names.clone(),
            address_limit: options.address_limit.clone(),
            discovery,
            early_data: options.early_data,
            idle_timeout: config.idle_timeout,
            connect_bound: config.connect_bound,
        })))
    }

    fn is_forced(&self) -> bool {
        self.discovery.is_none()
    }

    /// Where to try HTTP/3 for an https URL.
    pub(super) async fn route(&self, request: &Request) -> Option<Route> {
        match &self.discovery {
            Some(discovery) => discovery.route(request).await,
            None => Some(Route { port: request.url.port_or_known_default()?, promising: true }),
        }
    }

    /// Reads the `Alt-Svc` header of an https response.
    pub(super) fn learn(&self, url: &Url, status: StatusCode, headers: &HeaderMap) {
        if let Some(discovery) = &self.discovery
            && status != StatusCode::MISDIRECTED_REQUEST
        {
            discovery.learn(url, headers);
        }
    }

    /// Records whether HTTP/3 worked. After a failure, the origin's requests use TCP for a while.
    pub(super) fn report(&self, url: &Url, worked: bool) {
        match &self.discovery {
            Some(discovery) if worked => discovery.origins.lock().succeeded(origin(url), Instant::now()),
            Some(discovery) => discovery.origins.lock().failed(origin(url), Instant::now()),
            None => {}
        }
    }

    fn doubt_udp(&self, doubt: bool) {
        if let Some(discovery) = &self.discovery {
            discovery.origins.lock().udp_in_doubt = doubt;
        }
    }

    /// Sends the request and waits for the response head. `None` if TCP is to carry the request instead.
    pub(super) async fn send(
        self: &Arc<Self>,
        request: &Outgoing,
        sent: &(dyn Fn() + Send + Sync),
        route: Route,
        slot: &mut QuicSlot<'_>,
        mut started: Instant,
        missing_issuer: &mut Option<Url>,
    ) -> Result<Option<(Head, Message)>, FetchFailure> {
        let head_start =
            if route.promising { HEAD_START.min(request.deadlines.total / 4) } else { Duration::ZERO };
        let (mut tries, mut opened, mut resent) = (0, false, false);
        loop {
            tries += 1;
            let dial = |window| {
                opened = true;
                Link::dial(Arc::clone(self), request, route, window)
            };
            // A server that takes one request per connection would keep declining those that share one.
            let link = if tries > 2 { slot.isolated_link(dial) } else { slot.link(dial) };
            let yield_at = (!self.is_forced()).then(|| link.dialled + head_start);
            let allow_early = tries == 1 && request.method.is_safe();
            let mut attempt =
                Attempt { http3: self, request, sent, link, opened, started, yield_at, allow_early };
            let fault = match attempt.run().await {
                Ok(Some((head, _)))
                    if head.parts.status == StatusCode::MISDIRECTED_REQUEST && !self.is_forced() =>
                {
                    Fault::new(FailureKind::Protocol, "the alternative does not serve this origin")
                }
                Ok(None) if opened && route.promising => {
                    self.doubt_udp(true);
                    return Ok(None);
                }
                Ok(answer) => return Ok(answer),
                Err(fault) => fault,
            };
            started = attempt.started;
            // As over TCP, a request is sent once more if a kept connection fails it before any answer.
            let stale = fault.cause == Cause::Stale || (self.is_forced() && fault.kind == FailureKind::Reset);
            let again =
                fault.cause == Cause::Declined || (stale && !opened && !std::mem::replace(&mut resent, true));
            if again && tries < MAX_TRIES {
                continue;
            }
            self.report(&request.url, false);
            let timed_out = matches!(fault.kind, FailureKind::FirstByteTimeout | FailureKind::TotalTimeout);
            if !self.is_forced() && !timed_out {
                return Ok(None);
            }
            *missing_issuer = link.progress.missing_issuer();
            let message = format!("{} ({}, HTTP/3)", fault.message, shown(&request.url));
            return Err(FetchFailure { kind: fault.kind, message, timings: attempt.timings() });
        }
    }
}
