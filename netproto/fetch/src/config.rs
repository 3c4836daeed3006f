//! The configuration of a [`super::Fetcher`] and the timeouts of a request.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use ipnet::IpNet;
use url::Url;

use super::address_limit::AddressLimit;
use super::client_identity::ClientIdentity;
use super::dns::DnsConfig;
use super::names::Resolve;
use super::static_names::StaticNames;
use super::tls_profile::TlsProfile;

/// The HTTP versions to use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum HttpVersions {
    /// HTTP/2 where TLS negotiates it (ALPN), HTTP/1.1 otherwise. For HTTP/3, see [`Http3Mode`].
    #[default]
    Auto,
    /// HTTP/1.1 only.
    Http1,
    /// HTTP/2 only, also without TLS ("prior knowledge", RFC 9113 3.3).
    Http2,
}

/// When https URLs are fetched over HTTP/3. It requires [`HttpVersions::Auto`], TLS 1.3 and no proxy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Http3Mode {
    /// Where `Alt-Svc` or an HTTPS record offers it, with TCP as the fallback.
    #[default]
    Discover,
    /// Always, on the port of the URL.
    Force,
    /// Never.
    Off,
}

/// The HTTP/3 and TLS settings for [`super::Fetcher::new`].
#[derive(Clone, Debug, Default)]
pub struct TransportOptions {
    /// When HTTP/3 is used.
    pub http3: Http3Mode,
    /// Send requests as 0-RTT data when a QUIC session is resumed. Anyone on the path can replay them.
    pub early_data: bool,
    /// What the ClientHello offers.
    pub tls_profile: TlsProfile,
    /// The client certificate.
    pub identity: Option<ClientIdentity>,
    /// How many requests an origin gets at once, if that is known. They divide a connection's flow-control window.
    pub per_host: Option<u32>,
    /// Bounds the requests to each address or proxy.
    pub address_limit: Option<AddressLimit>,
}

/// The configuration of a [`super::Fetcher`].
#[derive(Clone)]
pub struct FetcherConfig {
    /// The `User-Agent`.
    pub user_agent: String,
    /// Headers of every request that does not set them itself. `Accept` and `Accept-Encoding` have defaults.
    pub headers: HeaderMap,
    /// Further certificates to trust, PEM: those of authorities, or a server's own.
    pub ca_pem: Option<Vec<u8>>,
    /// A proxy for all requests: `http://`, `https://` or `socks5h://`, with optional user and password. The
    /// address guard still checks scheme, port and literal addresses. The proxy resolves host names, so it
    /// must block those that lead to private networks. The proxy itself may have any address.
    pub proxy: Option<Url>,
    /// Private or special networks that the address guard allows.
    pub allow_nets: Vec<IpNet>,
    /// Static host-to-address mappings. The address guard checks these addresses too.
    pub static_names: StaticNames,
    /// Replaces the system resolver.
    pub resolver: Option<Arc<dyn Resolve>>,
    /// Settings of the system resolver.
    pub dns: DnsConfig,
    /// The HTTP versions to use.
    pub http: HttpVersions,
    /// Idle connections kept per scheme, host and port. The process-wide descriptor budget bounds them over all hosts.
    pub idle_per_host: usize,
    /// How long an idle connection is kept.
    pub idle_timeout: Duration,
    /// Upper bound on DNS, connecting and TLS together, whatever the deadlines of a request allow.
    pub connect_bound: Duration,
}

impl Default for FetcherConfig {
    fn default() -> Self {
        Self {
            user_agent: concat!("dolomedes/", env!("CARGO_PKG_VERSION")).to_owned(),
            headers: HeaderMap::new(),
            ca_pem: None,
            proxy: None,
            allow_nets: Vec::new(),
            static_names: StaticNames::default(),
            resolver: None,
            dns: DnsConfig::default(),
            http: HttpVersions::Auto,
            idle_per_host: 32,
            idle_timeout: Duration::from_secs(15),
            connect_bound: Duration::from_secs(60),
        }
    }
}

/// Why a [`super::Fetcher`] cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The user agent cannot be sent.
    #[error("the user agent {0:?} contains characters that are invalid in a header")]
    UserAgent(String),
    /// The extra CA certificates cannot be read.
    #[error("the file of CA certificates is not usable: {0}")]
    CaPem(String),
    /// The proxy URL is invalid.
    #[error("invalid proxy {0:?}; expected an http://, https:// or socks5h:// URL with a host")]
    Proxy(String),
    /// TLS cannot be set up.
    #[error("cannot set up TLS: {0}")]
    Tls(String),
    /// The HTTP library rejected the configuration.
    #[error("cannot set up the HTTP client: {0}")]
    Client(String),
}

/// How long each phase of an exchange may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadlines {
    /// Resolving the name.
    pub dns: Duration,
    /// Opening the connection, all addresses together.
    pub connect: Duration,
    /// The TLS handshake (and a proxy's tunnel).
    pub tls: Duration,
    /// From the connection to the end of the response head.
    pub first_byte: Duration,
    /// Between two chunks of the body.
    pub idle: Duration,
    /// The whole exchange.
    pub total: Duration,
    /// The minimum transfer rate of the body, if any.
    pub min_rate: Option<MinRate>,
}

/// The minimum transfer rate of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MinRate {
    /// Bytes as received, per window.
    pub bytes: u64,
    /// The measurement window. The first one starts with the body.
    pub window: Duration,
}

impl Default for Deadlines {
    /// DNS, connect and TLS 10 s each, first byte 30 s, idle 20 s, total 120 s, at least 1 KiB per 30 s.
    fn default() -> Self {
        Self {
            dns: Duration::from_secs(10),
            connect: Duration::from_secs(10),
            tls: Duration::from_secs(10),
            first_byte: Duration::from_secs(30),
            idle: Duration::from_secs(20),
            total: Duration::from_secs(120),
            min_rate: Some(MinRate { bytes: 1024, window: Duration::from_secs(30) }),
        }
    }
}
