//! Runs one HTTP exchange: checks the URL, applies each phase's timeout and reads the body within its limits.
//! Crawl policy (what to fetch, how often, which redirects to follow) is left to the caller.

use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{self, HeaderValue};
use http::{HeaderMap, StatusCode};
use tokio::sync::Semaphore;
use tokio::time::{Instant, Sleep, sleep_until};
use url::{Host, Position, Url};

use super::address_limit::{AddressLimit, Destination};
use super::body::{BodyReceiver, Cut, Limits};
use super::config::{ConfigError, Deadlines, FetcherConfig, TransportOptions};
use super::dns::SystemResolver;
use super::exchange::{self, Fetched, Head, Outgoing, Request};
use super::failure::{FailureKind, FetchFailure, PROXY_AUTH_REQUIRED};
use super::guard::AddressGuard;
use super::http3::{Http3, Route};
use super::intermediates::{self, Intermediates};
use super::names::{Names, Resolve};
use super::overflow::{Diversion, Overflow};
use super::phase::{Phase, Progress};
use super::read::{Chunks, LARGE_BODIES, LargeBodyPermit, read_body};
use super::send::Sending;
use super::timings::Timings;
use super::transport::{Connection, Transport};
use super::{redirect, shortage, tls};

/// Redirects followed when downloading an intermediate certificate.
const MAX_ISSUER_REDIRECTS: usize = 2;

/// Fetches over HTTP/1.1, HTTP/2 and HTTP/3. Keeps connections open between fetches. Cheap to clone.
///
/// All fetchers of a process share one budget of file descriptors, sized from the soft limit at first use. A request
/// that finds it exhausted waits, which counts towards none of its deadlines and timings.
#[derive(Clone)]
pub struct Fetcher {
    shared: Arc<Shared>,
}

struct Shared {
    transport: Transport,
    http3: Option<Arc<Http3>>,
    intermediates: Arc<Intermediates>,
    connect_bound: Duration,
    names: Names,
    guard: AddressGuard,
    headers: HeaderMap,
    proxy: Option<Destination>,
    address_limit: Option<AddressLimit>,
    large_bodies: Arc<Semaphore>,
}

impl Fetcher {
    /// Creates a fetcher without sending anything or reading the DNS configuration.
    ///
    /// # Errors
    /// Names the invalid part of the configuration, or what rules out a forced HTTP/3.
    pub fn new(config: FetcherConfig, options: &TransportOptions) -> Result<Self, ConfigError> {
        let guard = AddressGuard::new(config.allow_nets.clone());
        let resolver: Arc<dyn Resolve> = match &config.resolver {
            Some(resolver) => Arc::clone(resolver),
            None => Arc::new(SystemResolver::new(config.dns.clone())),
        };
        let proxy_host = config.proxy.as_ref().and_then(Url::host_str).map(str::to_ascii_lowercase);
        let table = config.static_names.clone();
        let names = Names::new(
            table,
            resolver,
            guard.clone(),
            proxy_host,
            config.dns.concurrency,
            options.address_limit.clone(),
        );
        let intermediates = Arc::new(Intermediates::new());
        let tls =
            tls::client_config(config.ca_pem.as_deref(), config.http, options, Arc::clone(&intermediates))?;
        let shared = Shared {
            http3: Http3::new(&config, options, &tls, &names, &guard)?,
            transport: Transport::new(&config, options, names.clone(), tls)?,
            intermediates,
            connect_bound: config.connect_bound,
            names,
            guard,
            headers: default_headers(&config.user_agent, config.headers)?,
            proxy: config
                .proxy
                .map(|url| Destination::Proxy(url[Position::BeforeHost..Position::AfterPort].into())),
            address_limit: options.address_limit.clone(),
            large_bodies: Arc::new(Semaphore::new(LARGE_BODIES)),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// The lowest permitted address of the URL's host, whatever order the name server answers in. `None` if the lookup
    /// fails or takes longer than `timeout`, and for names that a proxy resolves.
    pub async fn address_of(&self, url: &Url, timeout: Duration) -> Option<IpAddr> {
        let literal = match url.host()? {
            Host::Ipv4(address) => IpAddr::V4(address),
            Host::Ipv6(address) => IpAddr::V6(address),
            Host::Domain(_) if self.shared.proxy.is_some() => return None,
            Host::Domain(name) => {
                let found = tokio::time::timeout(timeout, self.shared.names.addresses(name)).await;
                return found.ok()?.ok()?.iter().map(IpAddr::to_canonical).min();
            }
        };
        self.shared.guard.check(literal).is_ok().then(|| literal.to_canonical())
    }

    /// As [`Self::send`], for a request without a body.
    pub async fn fetch(&self, request: Request) -> Result<Fetched, FetchFailure> {
        self.send(request, Bytes::new(), None, &|| {}).await
    }

    /// Sends one request. Redirects are not followed. The request is retried only if it fails before any
    /// response, in three cases: once if the server had closed a pooled connection (RFC 9112 9.3.1), up to three times if it
    /// declines the request unprocessed, and over TCP if discovered HTTP/3 fails.
    /// If no file descriptor is free to connect, it waits for one, for up to the total deadline.
    ///
    /// Dropping the future cancels the exchange. A user name and password in the URL are not sent. `sent` is called each time the
    /// request is written to a connection, which is after DNS, connect and TLS.
    ///
    /// If `overflow` takes the response's body, [`Fetched::body`] has only its start and [`Fetched::wire`] is empty. The sizes
    /// and limits are those of the whole body.
    ///
    /// # Errors
    /// If there is no response, its body times out, or the overflow cannot write. A truncated or corrupt body is not an error:
    /// see [`Fetched::truncated`].
    pub async fn send(
        &self,
        mut request: Request,
        body: Bytes,
        overflow: Option<Arc<dyn Overflow>>,
        sent: &(dyn Fn() + Send + Sync),
    ) -> Result<Fetched, FetchFailure> {
        exchange::strip_userinfo(&mut request.url);
        let own = std::mem::take(&mut request.headers);
        request.headers = exchange::request_headers(&self.shared.headers, own, request.conditional.as_ref())
            .map_err(|message| fail(FailureKind::InvalidRequest, message, Timings::default()))?;
        // Replay tools for archives cannot decode zstd.
        let codings = if request.keep_wire { "gzip, deflate, br" } else { "gzip, deflate, br, zstd" };
        request.headers.entry(header::ACCEPT_ENCODING).or_insert(HeaderValue::from_static(codings));
        if !body.is_empty() || !request.method.is_safe() {
            request.headers.insert(header::CONTENT_LENGTH, body.len().into());
        }
        let request = Outgoing { request, body, overflow };

        let (mut downloads, mut shortage_deadline) = (0, None);
        loop {
            let mut missing_issuer = None;
            let mut failure = match self.exchange(&request, sent, &mut missing_issuer).await {
                Ok(fetched) => return Ok(fetched),
                Err(failure) => failure,
            };
            if shortage::explains(failure.kind) {
                let deadline =
                    *shortage_deadline.get_or_insert_with(|| Instant::now() + request.deadlines.total);
                if shortage::ends_by(deadline).await {
                    continue;
                }
                failure.message = format!("{}; {}", failure.message, shortage::ADVICE);
            }
            let Some(url) = missing_issuer.filter(|_| downloads < intermediates::MAX_MISSING) else {
                return Err(failure);
            };
            downloads += 1;
            // The failed exchange has given up its pool slot, so waiting for another cannot deadlock.
            let download = Box::pin(self.download_issuer(url.clone(), request.deadlines));
            if let Err(why) = self.shared.intermediates.load(&url, download).await {
                failure.message =
                    format!("{}; cannot download the issuer's certificate: {why}", failure.message);
                return Err(failure);
            }
        }
    }

    /// Downloads an intermediate certificate. The server chose the URL, so the guard applies and only `User-Agent` is sent.
    async fn download_issuer(&self, url: Url, deadlines: Deadlines) -> Result<Bytes, String> {
        let bytes = intermediates::MAX_BYTES;
        let mut request = Request {
            deadlines: Deadlines { total: deadlines.tls.min(deadlines.total), ..deadlines },
            limits: Limits { wire_bytes: bytes, decoded_bytes: bytes, ..Limits::default() },
            ..Request::get(url)
        };
        if let Some(agent) = self.shared.headers.get(header::USER_AGENT) {
            request.headers.insert(header::USER_AGENT, agent.clone());
        }
        let mut request = Outgoing { request, body: Bytes::new(), overflow: None };
        for _ in 0..=MAX_ISSUER_REDIRECTS {
            exchange::strip_userinfo(&mut request.request.url);
            let fetched =
                self.exchange(&request, &|| {}, &mut None).await.map_err(|failure| failure.message)?;
            match redirect::location(&request.url, fetched.status, &fetched.headers) {
                Ok(Some(target)) => request.request.url = target,
                _ if fetched.status == StatusCode::OK => return Ok(fetched.body),
                _ => return Err(format!("status {} ({})", fetched.status, exchange::shown(&request.url))),
            }
        }
        Err("too many redirects".to_owned())
    }

    /// Sends `request` as it is. If TLS fails for lack of an intermediate certificate, sets `missing_issuer` to its URL.
    async fn exchange(
        &self,
        request: &Outgoing,
        sent: &(dyn Fn() + Send + Sync),
        missing_issuer: &mut Option<Url>,
    ) -> Result<Fetched, FetchFailure> {
        let url = &request.url;
        if let Err(refused) = self.shared.guard.check_url(url) {
            return Err(fail(refused.kind(), refused.to_string(), Timings::default()));
        }
        let http3 = self.shared.http3.as_ref().filter(|_| url.scheme() == "https");
        let (mut spent, mut fetched) = (Duration::ZERO, None);
        if let Some(http3) = http3 {
            let since = Instant::now();
            let route = http3.route(request).await;
            spent = since.elapsed();
            if let Some(route) = route {
                fetched =
                    Box::pin(self.over_quic(http3, route, request, sent, &mut spent, missing_issuer)).await?;
            }
        }
        let fetched = match fetched {
            Some(fetched) => fetched,
            None => self.over_tcp(request, sent, spent, missing_issuer).await?,
        };
        if let Some(http3) = http3 {
            http3.learn(url, fetched.status, &fetched.headers);
        }
        Ok(fetched)
    }

    /// `None` if TCP is to take over. `spent` is the part of the total deadline that is used up.
    async fn over_quic(
        &self,
        http3: &Arc<Http3>,
        route: Route,
        request: &Outgoing,
        sent: &(dyn Fn() + Send + Sync),
        spent: &mut Duration,
        missing_issuer: &mut Option<Url>,
    ) -> Result<Option<Fetched>, FetchFailure> {
        let mut slot = self.shared.transport.quic_slot(&request.url, route.port).await;
        let started = Instant::now() - *spent;
        let Some((head, body)) = http3.send(request, sent, route, &mut slot, started, missing_issuer).await?
        else {
            *spent = started.elapsed();
            return Ok(None);
        };
        let sleep = pin!(sleep_until(head.started + request.deadlines.total));
        let fetched = self.receive(request, head, body, sleep).await;
        let intact = |fetched: &Fetched| !matches!(fetched.truncated, Some(Cut::Incomplete | Cut::Framing));
        http3.report(&request.url, fetched.as_ref().is_ok_and(intact));
        let fetched = fetched?;
        slot.release(&fetched);
        Ok(Some(fetched))
    }

    async fn over_tcp(
        &self,
        request: &Outgoing,
        sent: &(dyn Fn() + Send + Sync),
        spent: Duration,
        missing_issuer: &mut Option<Url>,
    ) -> Result<Fetched, FetchFailure> {
        let Request { ref url, deadlines, .. } = **request;
        let Shared { ref transport, ref names, .. } = *self.shared;
        let via_proxy = self.shared.proxy.is_some();
        let connect_bound = self.shared.connect_bound.saturating_add(spent);
        let mut connection = transport
            .connection(url)
            .await
            .map_err(|error| fail(FailureKind::InvalidRequest, error.to_string(), Timings::default()))?;

        let started = Instant::now() - spent;
        let sending = Sending { request, transport, names, via_proxy, connect_bound, started, sent };
        let mut sleep = pin!(sleep_until(started + deadlines.first_byte.min(deadlines.total)));
        let mut progress = Progress::new(started + spent);
        if let Some(limit) = &self.shared.address_limit
            && let Some(destination) = self.destination(url, &connection)
        {
            progress.queue_for(limit, destination).await;
        }
        let head = sending.head(&mut connection, &mut progress, sleep.as_mut()).await;
        let dialled = progress.failover(std::mem::take);
        if dialled.current().is_some() {
            *connection.addresses() = dialled;
        }
        let mut timings = progress.timings(started);
        let response = match head {
            Ok(response) => response,
            Err((kind, message)) => {
                *missing_issuer = progress.missing_issuer();
                if progress.phase().0 == Phase::Waiting && kind.counts_against_host() && !via_proxy {
                    self.avoid_address(&connection);
                }
                return Err(fail(kind, format!("{message} ({})", exchange::shown(url)), timings));
            }
        };
        timings.first_byte = Some(progress.phase().1.elapsed());
        let started = started + progress.queued();

        // Inside a tunnel, a 407 comes from the host.
        if via_proxy
            && url.scheme() == "http"
            && response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED
        {
            return Err(fail(
                FailureKind::Proxy,
                format!("{PROXY_AUTH_REQUIRED} ({})", exchange::shown(url)),
                timings,
            ));
        }
        let remote_addr = response.remote_addr();
        if !via_proxy && let Some(Err(refused)) = remote_addr.map(|addr| self.shared.guard.check(addr.ip())) {
            return Err(fail(FailureKind::RefusedAddress, refused.to_string(), timings));
        }
        connection.observe(&request.headers, &response);
        let length = response.content_length();
        let (parts, body) = http::Response::<reqwest::Body>::from(response).into_parts();
        let head = Head { parts, length, remote_addr, tls: progress.take_tls(), timings, started };
        let fetched = self.receive(request, head, body, sleep).await?;
        if fetched.truncated.is_none() {
            transport.release(connection, url, &fetched);
        }
        Ok(fetched)
    }

    /// Where a request goes, if that is known without a lookup.
    fn destination(&self, url: &Url, connection: &Connection) -> Option<Destination> {
        if let Some(proxy) = &self.shared.proxy {
            return Some(proxy.clone());
        }
        let address = match url.host()? {
            Host::Ipv4(address) => IpAddr::V4(address),
            Host::Ipv6(address) => IpAddr::V6(address),
            Host::Domain(_) => connection.addresses().current()?,
        };
        Some(address.into())
    }

    /// Sends the host's next request to its next address. This one may have been processed, so the caller decides on a retry.
    fn avoid_address(&self, connection: &Connection) {
        let addresses = connection.addresses();
        let Some(address) = addresses.current() else { return };
        self.shared.names.demote(address);
        if addresses.has_others() {
            connection.retire();
        }
    }

    /// Reads the body under its caps and deadlines, which are the same for all transports.
    async fn receive(
        &self,
        request: &Outgoing,
        head: Head,
        body: impl Chunks,
        sleep: Pin<&mut Sleep>,
    ) -> Result<Fetched, FetchFailure> {
        let Request { ref url, deadlines, limits, keep_wire, .. } = **request;
        let Head { parts, length, remote_addr, tls, mut timings, started } = head;
        let request_head = keep_wire.then(|| exchange::request_head(&request.method, url, &request.headers));
        let response_head = keep_wire.then(|| exchange::response_head(&parts));
        let http::response::Parts { status, version, headers, .. } = parts;
        let mut intake = BodyReceiver::new(&headers, limits, keep_wire, length);
        let mut room = LargeBodyPermit { semaphore: &self.shared.large_bodies, taken: None };
        let overflow = request.overflow.as_deref().filter(|_| status.is_success());
        let mut diversion = Diversion::new(overflow, &headers);
        let read = read_body(body, &mut intake, &mut room, &mut diversion, &deadlines, started, sleep).await;
        timings.total = started.elapsed();
        let cut = match read {
            Ok(cut) => cut,
            Err(kind) => {
                let message =
                    format!("after {} bytes of the body ({})", intake.wire_bytes(), exchange::shown(url));
                let failure = fail(kind, message, timings);
                let Some(overflow) = diversion.taker() else { return Err(failure) };
                overflow.timed_out(failure);
                Some(Cut::Incomplete)
            }
        };
        let taken = intake.finish(cut);
        let body = diversion
            .finish(taken.body)
            .map_err(|error| fail(FailureKind::InvalidRequest, error.to_string(), timings))?;
        Ok(Fetched {
            status,
            version,
            headers,
            decoded_bytes: taken.decoded_bytes,
            body,
            wire: taken.wire.or_else(|| keep_wire.then(Bytes::new)),
            wire_bytes: taken.wire_bytes,
            encodings: taken.codings,
            truncated: taken.cut,
            timings,
            remote_addr,
            tls,
            request_head,
            response_head,
            room: room.taken.map(Arc::new),
        })
    }
}

fn fail(kind: FailureKind, message: String, timings: Timings) -> FetchFailure {
    FetchFailure { kind, message, timings }
}

fn default_headers(user_agent: &str, mut headers: HeaderMap) -> Result<HeaderMap, ConfigError> {
    let agent =
        HeaderValue::from_str(user_agent).map_err(|_| ConfigError::UserAgent(user_agent.to_owned()))?;
    headers.insert(header::USER_AGENT, agent);
    headers.entry(header::ACCEPT).or_insert(HeaderValue::from_static(
        "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8",
    ));
    Ok(headers)
}
