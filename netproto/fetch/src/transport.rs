//! The process-wide [`Pool`], and its HTTP/1.1 and HTTP/2 connections.
//!
//! reqwest can neither bound its pool over all hosts nor close one connection. So each connection is a `Client` of its
//! own, which serves one origin, keeps one socket, and closes it when dropped. Clients share their resolver and TLS state.

use std::{
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use http::{HeaderMap, StatusCode, Version, header};
use parking_lot::{Mutex, MutexGuard};
use reqwest::{Client, Response};
use url::Url;

use super::{
    budget::BUDGET,
    config::{ConfigError, FetcherConfig, HttpVersions, TransportOptions},
    exchange::{Fetched, origin},
    failover::Failover,
    http3::Link,
    names::Names,
    phase::PhaseLayer,
    pool::{Pool, Slot},
    window::{Window, Windows},
};

/// Maximum number of response header fields. More fail the exchange.
const MAX_HEADERS: usize = 256;
/// Size of an HTTP/2 or 3 response head, decompressed, each field counted with 32 bytes more (RFC 9113 6.5.2).
pub(super) const MAX_HEADER_LIST: u32 = 64 * 1024;
/// Keepalive interval and timeout of a silent HTTP/2 connection with requests in flight.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// The pool is shared, so a fetcher with a short idle timeout leaves its entries alone for at least this long.
const MIN_UNUSED: Duration = Duration::from_secs(15);

/// The transport's id, an origin and, for QUIC, the UDP port. Fetchers differ in trust, guard and proxy, so they
/// never share a connection.
type Key = (u64, Box<str>, Option<u16>);

/// A client that keeps one socket.
#[derive(Clone)]
struct Tcp {
    client: Client,
    window: Window,
    /// The address that it has dialled last, and the host's further ones.
    addresses: Arc<Mutex<Failover>>,
}

#[derive(Clone)]
enum Pooled {
    Tcp(Tcp),
    Quic(Link),
}

impl Pooled {
    fn tcp(self) -> Option<Tcp> {
        match self {
            Self::Tcp(tcp) => Some(tcp),
            Self::Quic(_) => None,
        }
    }

    fn usable_quic(&self) -> Option<Link> {
        match self {
            Self::Quic(link) if link.is_usable() => Some(link.clone()),
            _ => None,
        }
    }
}

impl From<Link> for Pooled {
    fn from(link: Link) -> Self {
        Self::Quic(link)
    }
}

static POOL: LazyLock<Pool<Key, Pooled>> = LazyLock::new(|| Pool::new(BUDGET.pool));
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// How many more requests the limit on open files lets this process start without a wait.
pub fn spare_requests() -> usize {
    POOL.free_slots()
}

/// Makes the connections of one fetcher. Dropping it closes the idle ones.
pub(super) struct Transport {
    id: u64,
    names: Arc<Names>,
    tls: rustls::ClientConfig,
    proxy: Option<reqwest::Proxy>,
    http: HttpVersions,
    windows: Windows,
    idle_per_host: usize,
    idle_timeout: Duration,
}

impl Transport {
    pub(super) fn new(
        config: &FetcherConfig,
        options: &TransportOptions,
        names: Names,
        tls: rustls::ClientConfig,
    ) -> Result<Self, ConfigError> {
        let transport = Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            names: Arc::new(names),
            tls,
            proxy: config.proxy.as_ref().map(proxy).transpose()?,
            http: config.http,
            windows: Windows::new(options.per_host),
            idle_per_host: config.idle_per_host,
            idle_timeout: config.idle_timeout,
        };
        // Reports a configuration that reqwest rejects now, not at the first request.
        transport.client(&transport.windows.narrow())?;
        Ok(transport)
    }

    /// Waits for a slot in the pool. A new connection is dialled by its first request.
    pub(super) async fn connection(&self, url: &Url) -> Result<Connection, ConfigError> {
        let (mut slot, pooled) = POOL.acquire((self.id, origin(url).into(), None)).await;
        let mut tcp = pooled.and_then(Pooled::tcp).map_or_else(|| self.open(url), Ok)?;
        if self.http == HttpVersions::Http2 {
            tcp = slot.share(&Pooled::Tcp(tcp.clone())).and_then(Pooled::tcp).unwrap_or(tcp);
        }
        Ok(Connection { tcp, slot, reusable: false })
    }

    /// Gives a request a new connection, on which no other request can get ahead of it.
    pub(super) fn isolate(&self, connection: &mut Connection, url: &Url) -> Result<(), ConfigError> {
        connection.tcp = self.open(url)?;
        Ok(())
    }

    /// Waits for a slot in the pool, for HTTP/3 on the UDP port `port`.
    pub(super) async fn quic_slot<'a>(&'a self, url: &'a Url, port: u16) -> QuicSlot<'a> {
        let (slot, pooled) = POOL.acquire((self.id, origin(url).into(), Some(port))).await;
        if pooled.is_none() {
            self.reclaim_windows();
        }
        QuicSlot { slot, link: None, windows: &self.windows, origin: origin(url) }
    }

    /// Pools a connection whose response was read to its end.
    pub(super) fn release(&self, connection: Connection, url: &Url, response: &Fetched) {
        let Connection { tcp, slot, reusable } = connection;
        if reusable {
            slot.keep(Pooled::Tcp(tcp), self.idle_per_host);
        } else if response.version == Version::HTTP_2
            && self.windows.is_outgrown(origin(url), &tcp.window, response.wire_bytes)
        {
            slot.unshare();
        }
    }

    /// An entry of the pool holds its window even after its socket has been closed for idleness.
    fn reclaim_windows(&self) {
        POOL.close_unused(self.idle_timeout.max(MIN_UNUSED));
    }

    fn open(&self, url: &Url) -> Result<Tcp, ConfigError> {
        self.reclaim_windows();
        let window = self.windows.open(origin(url));
        Ok(Tcp { client: self.client(&window)?, window, addresses: Arc::default() })
    }

    fn client(&self, window: &Window) -> Result<Client, ConfigError> {
        let mut builder = Client::builder()
            .tls_backend_preconfigured(self.tls.clone())
            .dns_resolver(Arc::clone(&self.names))
            .connector_layer(PhaseLayer)
            .redirect(reqwest::redirect::Policy::none())
            .retry(reqwest::retry::never())
            .referer(false)
            // Ignore the proxy environment variables.
            .no_proxy()
            .tcp_nodelay(true)
            .pool_max_idle_per_host(self.idle_per_host.min(1))
            .pool_idle_timeout(self.idle_timeout)
            .http1_max_headers(MAX_HEADERS)
            .http1_allow_obsolete_multiline_headers_in_responses(true)
            .http1_ignore_invalid_headers_in_responses(true)
            .http1_allow_spaces_after_header_name_in_responses(true)
            .http2_max_header_list_size(MAX_HEADER_LIST)
            .http2_initial_stream_window_size(window.stream)
            .http2_initial_connection_window_size(window.connection)
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_keep_alive_timeout(PING_TIMEOUT);
        builder = match self.http {
            HttpVersions::Auto => builder,
            HttpVersions::Http1 => builder.http1_only(),
            HttpVersions::Http2 => builder.http2_prior_knowledge(),
        };
        if let Some(proxy) = &self.proxy {
            builder = builder.proxy(proxy.clone());
        }
        builder.build().map_err(|error| ConfigError::Client(error.to_string()))
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        POOL.close(|(id, ..)| *id == self.id);
    }
}

/// The pool slot of an HTTP/3 request. It keeps the request's connection open, even if the pool evicts it.
pub(super) struct QuicSlot<'a> {
    slot: Slot<'static, Key, Pooled>,
    link: Option<Link>,
    windows: &'a Windows,
    origin: &'a str,
}

impl QuicSlot<'_> {
    /// The origin's connection, or a new one from `dial` if none takes requests.
    pub(super) fn link(&mut self, dial: impl FnOnce(Window) -> Link) -> &Link {
        let open = || dial(self.windows.open(self.origin));
        self.link.insert(self.slot.shared_or(Pooled::usable_quic, open))
    }

    /// A new connection, on which no other request can get ahead of this one.
    pub(super) fn isolated_link(&mut self, dial: impl FnOnce(Window) -> Link) -> &Link {
        self.link.insert(dial(self.windows.open(self.origin)))
    }

    /// Ends a request that has its response.
    pub(super) fn release(self, response: &Fetched) {
        if let Some(link) = &self.link
            && self.windows.is_outgrown(self.origin, &link.window, response.wire_bytes)
        {
            self.slot.unshare();
        }
    }
}

/// A connection in use by one request. Unless it is shared or released, dropping it closes it.
pub(super) struct Connection {
    tcp: Tcp,
    slot: Slot<'static, Key, Pooled>,
    reusable: bool,
}

impl Connection {
    pub(super) fn client(&self) -> &Client {
        &self.tcp.client
    }

    /// The address that it has dialled last, and the host's further ones. Empty if it has looked up no name.
    pub(super) fn addresses(&self) -> MutexGuard<'_, Failover> {
        self.tcp.addresses.lock()
    }

    /// Keeps later requests off this connection.
    pub(super) fn retire(&self) {
        self.slot.unshare();
    }

    /// Learns from a response head whether the connection can be shared or reused.
    pub(super) fn observe(&mut self, request: &HeaderMap, response: &Response) {
        if response.version() == Version::HTTP_2 {
            self.slot.share(&Pooled::Tcp(self.tcp.clone()));
        } else {
            self.tcp.window.refund();
            self.slot.unshare();
            let closes = response.headers().get(header::CONNECTION).is_some_and(|value| value == "close");
            self.reusable = !may_have_stray_body(request, response) && !closes;
        }
    }
}

/// Whether the server may send a body although the status forbids one. It would be read as the next response.
fn may_have_stray_body(request: &HeaderMap, response: &Response) -> bool {
    let headers = response.headers();
    let announced = || {
        headers.contains_key(header::TRANSFER_ENCODING)
            || headers.get(header::CONTENT_LENGTH).is_some_and(|length| length != "0")
    };
    let conditional =
        || request.contains_key(header::IF_NONE_MATCH) || request.contains_key(header::IF_MODIFIED_SINCE);
    match response.status() {
        // Only a broken server answers an unconditional request with 304.
        StatusCode::NOT_MODIFIED => announced() || !conditional(),
        StatusCode::NO_CONTENT => announced(),
        _ => false,
    }
}

fn proxy(url: &Url) -> Result<reqwest::Proxy, ConfigError> {
    let host = url.host_str().unwrap_or_default();
    // No password in the message.
    let bad = || ConfigError::Proxy(format!("{}://{host}", url.scheme()));
    if host.is_empty() || !matches!(url.scheme(), "http" | "https" | "socks5h") {
        return Err(bad());
    }
    reqwest::Proxy::all(url.as_str()).map_err(|_| bad())
}
