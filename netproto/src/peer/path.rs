//! The way to one node, which all connections to it share: its route, its round trip, and the timeouts that follow from that.

use std::{
    collections::VecDeque,
    io,
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::Notify,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    NodeNumber, PeerStream, connection::LaneConnection, hello::ANY_NODE, stall::StallGuard, tunnel,
    wire::ProbeReply,
};
use crate::deadline::{self, RoundTrips};

/// A tunnel's buffers hide its progress. The [monitor](super::monitor) notices a dead one sooner.
const MAX_TUNNEL_SILENCE: Duration = Duration::from_secs(60);

/// TCP, a tunnel, or TLS over either.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// How connections reach a node.
#[derive(Clone, Debug, Default)]
pub(crate) enum Route {
    /// TCP to its address.
    #[default]
    Direct,
    /// A tunnel that the node has opened to this one.
    Reverse,
    /// A tunnel through a third node.
    Relay(NodeNumber, Weak<LaneConnection>),
}

impl Route {
    pub(super) fn is_direct(&self) -> bool {
        matches!(self, Self::Direct)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Path {
    pub(super) node: NodeNumber,
    pub(crate) address: String,
    is_loopback_only: bool,
    /// Asks the monitor for a probe.
    pub(super) doubted: Notify,
    /// Asks for a probe of a node that has stopped answering, because it has sent a request.
    pub(super) heard: Notify,
    offered: Notify,
    bytes: AtomicU64,
    pub(super) state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) round_trips: RoundTrips,
    pub(super) route: Route,
    /// The answer to the last probe, unless that has failed.
    pub(super) reply: Option<ProbeReply>,
    /// Whether the node's address has failed again while a tunnel was working.
    pub(super) is_blocked: bool,
    /// Whether a connection could not be opened since the last probe.
    pub(super) has_failed_to_connect: bool,
    /// Unused reverse tunnels, the newest first.
    offers: VecDeque<PeerStream>,
    /// Closes the tunnels in use.
    tunnels: CancellationToken,
    /// Ends the attempts to reach the node's address when a tunnel takes its place. Calls would otherwise wait for their timeouts.
    bypass: CancellationToken,
}

impl State {
    /// Closes the tunnels of the former route.
    pub(super) fn set_route(&mut self, route: Route) {
        std::mem::take(&mut self.tunnels).cancel();
        if self.route.is_direct() && !route.is_direct() {
            std::mem::take(&mut self.bypass).cancel();
        }
        self.is_blocked &= !route.is_direct();
        self.route = route;
    }
}

pub(super) fn bypassed() -> io::Error {
    io::Error::new(
        io::ErrorKind::ConnectionAborted,
        "the address does not answer, and a tunnel is used from now on",
    )
}

impl Path {
    pub(super) fn new(node: NodeNumber, address: &str, is_loopback_only: bool) -> Arc<Self> {
        Arc::new(Self { node, address: address.to_owned(), is_loopback_only, ..Self::default() })
    }

    /// A client's path, which has no other route.
    pub(crate) fn direct(address: &str) -> Arc<Self> {
        Self::new(ANY_NODE, address, false)
    }

    pub(crate) fn route(&self) -> Route {
        self.state.lock().route.clone()
    }

    /// Zero until it is measured.
    pub(crate) fn round_trip(&self) -> Duration {
        self.state.lock().round_trips.typical().unwrap_or_default()
    }

    pub(crate) fn record_round_trip(&self, sample: Duration) {
        self.state.lock().round_trips.record(sample);
    }

    pub(super) fn count(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// The bytes that are known to have crossed the path.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// See [`deadline::extend`].
    pub(super) fn extend(&self, local: Duration) -> Duration {
        deadline::extend(local, self.state.lock().round_trips.typical().unwrap_or(deadline::UNMEASURED))
    }

    /// Awaits `work` for `local`, extended by the round trip, which the work itself may measure.
    pub(super) async fn within<T>(&self, local: Duration, work: impl Future<Output = T>) -> Option<T> {
        let started = Instant::now();
        let mut work = pin!(work);
        let mut left = local;
        loop {
            if let Ok(result) = timeout(left, &mut work).await {
                return Some(result);
            }
            left = self.extend(local).saturating_sub(started.elapsed());
            if left.is_zero() {
                return None;
            }
        }
    }

    /// Runs a step of connecting that takes one round trip.
    pub(crate) async fn handshake<T>(
        &self,
        limit: Duration,
        step: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let started = Instant::now();
        let late = || Err(io::Error::new(io::ErrorKind::TimedOut, format!("no connection within {limit:?}")));
        let result = self.within(limit, Box::pin(step)).await.unwrap_or_else(late);
        match result {
            Ok(_) => self.state.lock().round_trips.record_handshake(started.elapsed()),
            Err(_) => {
                self.state.lock().has_failed_to_connect = true;
                self.doubted.notify_one();
            }
        }
        result
    }

    /// Opens a connection that fails after `max_silence`.
    pub(crate) async fn connect(
        self: &Arc<Self>,
        route: &Route,
        limit: Duration,
        max_silence: Duration,
    ) -> io::Result<Box<dyn Stream>> {
        let (max_silence, bypass) = if route.is_direct() {
            (max_silence, self.state.lock().bypass.clone())
        } else {
            (MAX_TUNNEL_SILENCE, CancellationToken::new())
        };
        let opening = self.handshake(limit, self.open(route));
        let stream = bypass.run_until_cancelled(opening).await.ok_or_else(bypassed)??;
        Ok(Box::new(StallGuard::new(stream, self.clone(), max_silence, bypass)))
    }

    /// Opens a connection without any timeout.
    pub(super) async fn open(&self, route: &Route) -> io::Result<Box<dyn Stream>> {
        let frames = match route {
            Route::Direct => return Ok(Box::new(self.dial().await?)),
            Route::Reverse => self.take_offer().await?,
            Route::Relay(_, lane) => {
                let lane = lane.upgrade().ok_or(io::ErrorKind::HostUnreachable)?;
                tunnel::open_relayed(lane, self.node).await.map_err(io::Error::other)?
            }
        };
        Ok(Box::new(tunnel::into_stream(frames, self.state.lock().tunnels.clone())))
    }

    async fn dial(&self) -> io::Result<TcpStream> {
        let tcp = TcpStream::connect(&self.address).await?;
        let reached = tcp.peer_addr()?;
        if self.is_loopback_only && !reached.ip().to_canonical().is_loopback() {
            return Err(io::Error::other(format!("{reached} is not on loopback and there is no TLS")));
        }
        crate::admission::tune(&tcp);
        Ok(tcp)
    }

    /// Keeps a reverse tunnel for a later connection. It displaces those of a connection that has died unnoticed.
    pub(super) fn add_offer(&self, offer: PeerStream) {
        let mut state = self.state.lock();
        state.offers.retain(|offer| !offer.frames.is_closed());
        state.offers.push_front(offer);
        state.offers.truncate(tunnel::OFFERS);
        self.offered.notify_waiters();
        if state.reply.is_none() {
            self.heard.notify_one();
        }
    }

    pub(super) fn has_offer(&self) -> bool {
        self.state.lock().offers.iter().any(|offer| !offer.frames.is_closed())
    }

    async fn take_offer(&self) -> io::Result<PeerStream> {
        loop {
            let offered = self.offered.notified();
            {
                let offers = &mut self.state.lock().offers;
                // A closed one stays until the node returns, so that nobody waits for a node that has stopped.
                if offers.front().is_some_and(|newest| newest.frames.is_closed()) {
                    return Err(io::Error::new(
                        io::ErrorKind::NotConnected,
                        "the node has closed its tunnels",
                    ));
                }
                if let Some(offer) = offers.pop_front() {
                    return Ok(offer);
                }
            }
            offered.await;
        }
    }
}
