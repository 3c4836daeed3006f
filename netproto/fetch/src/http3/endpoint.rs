//! The UDP sockets of a fetcher, one per address family and opened at first use, and its QUIC parameters.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use quinn::{
    AsyncTimer, AsyncUdpSocket, ConnectError, Connecting, Endpoint, EndpointConfig, Runtime, TokioRuntime,
    VarInt, crypto::rustls::QuicClientConfig, udp::UdpSocketState,
};

use crate::{
    config::ConfigError,
    phase::{self, Progress},
    window::Window,
};

/// A quiet connection is pinged this often, which tells a slow server from a dead path.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// A connection that receives nothing for this long is lost, as with HTTP/2.
const MAX_IDLE_MILLIS: u32 = 30_000;
/// A lost first packet is sent again after three times this.
const INITIAL_RTT: Duration = Duration::from_millis(100);
/// The control stream, two for QPACK, and room for extensions.
const MAX_SERVER_STREAMS: u32 = 8;
/// Holds the longest certificate chain that rustls accepts.
const CRYPTO_BUFFER: usize = 64 * 1024;
/// All connections share the socket's buffer. The kernel caps it at `net.core.rmem_max`.
const SOCKET_BUFFER: usize = 8 << 20;

pub(super) struct Endpoints {
    config: quinn::ClientConfig,
    by_family: Mutex<[Option<Endpoint>; 2]>,
}

impl Endpoints {
    pub(super) fn new(tls: rustls::ClientConfig) -> Result<Self, ConfigError> {
        let tls = QuicClientConfig::try_from(tls).map_err(|error| ConfigError::Tls(error.to_string()))?;
        Ok(Self { config: quinn::ClientConfig::new(Arc::new(tls)), by_family: Mutex::default() })
    }

    fn config(&self, window: &Window) -> quinn::ClientConfig {
        let mut transport = quinn::TransportConfig::default();
        transport
            .keep_alive_interval(Some(PING_INTERVAL))
            .max_idle_timeout(Some(VarInt::from_u32(MAX_IDLE_MILLIS).into()))
            .stream_receive_window(window.stream.into())
            .receive_window(window.connection.into())
            .initial_rtt(INITIAL_RTT)
            .max_concurrent_uni_streams(MAX_SERVER_STREAMS.into())
            .max_concurrent_bidi_streams(VarInt::from_u32(0))
            .crypto_buffer_size(CRYPTO_BUFFER)
            .datagram_receive_buffer_size(None)
            // Requests are small, so larger outgoing packets would gain nothing.
            .mtu_discovery_config(None);
        let mut config = self.config.clone();
        config.transport_config(Arc::new(transport));
        config
    }

    /// Starts a handshake, whose TLS details are noted in `progress`.
    pub(super) fn connect(
        &self,
        address: SocketAddr,
        name: &str,
        window: &Window,
        progress: &Arc<Progress>,
    ) -> io::Result<Connecting> {
        let connect =
            |endpoint: &Endpoint| progress.poll(|| endpoint.connect_with(self.config(window), address, name));
        let mut by_family = self.by_family.lock();
        let endpoint = &mut by_family[usize::from(address.is_ipv6())];
        let connecting = match endpoint.as_ref().map(connect) {
            // An endpoint stops with its runtime, or after an I/O error.
            None | Some(Err(ConnectError::EndpointStopping)) => connect(endpoint.insert(open(address)?)),
            Some(connecting) => connecting,
        };
        connecting.map_err(io::Error::other)
    }
}

fn open(peer: SocketAddr) -> io::Result<Endpoint> {
    let any: IpAddr =
        if peer.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    // A smaller buffer only costs speed.
    let _ = UdpSocketState::new((&socket).into())?.set_recv_buffer_size((&socket).into(), SOCKET_BUFFER);
    Endpoint::new(EndpointConfig::default(), None, socket, Arc::new(ProgressRuntime))
}

/// Tokio, with tasks that inherit the current [`Progress`]: quinn runs the TLS handshake in a task of its own.
#[derive(Debug)]
struct ProgressRuntime;

impl Runtime for ProgressRuntime {
    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        match phase::current() {
            Some(progress) => tokio::spawn(progress.scope(task)),
            None => tokio::spawn(task),
        };
    }

    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}
