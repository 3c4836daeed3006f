//! Probes a node's peers, to measure the round trip to each and to choose its route. This needs no leader.
//!
//! When a peer's address fails, the monitor tries a reverse tunnel and then relays. It returns to the address when that works again.
//! Two workers rarely call each other, so they probe each other only at first and after a failure.
//!
//! Routes change in the background, because trying relays in each call would delay the refused connection that starts a
//! failover.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use prost::Message as _;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{
    MIN_CLUSTER_VERSION, NodeNumber, PeerClient, PeerStream,
    client::Entry,
    connection::LaneConnection,
    path::{Path, Route},
    tunnel,
    wire::ProbeReply,
};
use crate::backoff::Backoff;

/// The first byte of their payloads.
pub(super) const TAG: u8 = 0xD1;
const PROBE: &[u8] = &[TAG];
/// A probe through a tunnel that the sender does not use yet.
const TRIAL: &[u8] = &[TAG, 1];
const INTERVAL: Duration = Duration::from_secs(10);
/// The interval while a route or a round trip is changing.
const SHORT_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// When an address is tried again while a tunnel works.
const RECHECK: Backoff = Backoff::from_millis(2_000, 30_000);
/// Between two probes of a peer that does not answer on any route.
const RETRY: Backoff = Backoff::from_millis(100, 10_000);
/// Relays that are tried at once.
const MAX_RELAYS: usize = 3;

/// What a node knows about a peer that answers its probes.
#[derive(Clone, Debug)]
pub struct PeerInfo {
    /// Without the time in queues.
    pub round_trip: Duration,
    /// `None` for direct connections. Otherwise the relay, or the peer itself for a reverse tunnel.
    pub via: Option<NodeNumber>,
    /// Whether it never votes.
    pub is_worker: bool,
    /// Whether it cannot connect to this node's address.
    pub is_blocked: bool,
    /// Its own [`PathMonitor::is_unreachable`].
    pub is_unreachable: bool,
    /// Its own [`PathMonitor::round_trips_ms`].
    pub round_trips_ms: BTreeMap<NodeNumber, u32>,
}

/// Probes the peers of one node, and answers their probes.
#[derive(Debug)]
pub struct PathMonitor {
    peers: PeerClient,
    own_port: Arc<Path>,
    is_worker: bool,
    was_reached: AtomicBool,
}

impl PathMonitor {
    /// For the node that is bound to `listen`.
    pub fn new(peers: PeerClient, listen: &str, is_worker: bool) -> Arc<Self> {
        let own_port = Path::direct(&local_address(listen));
        Arc::new(Self { peers, own_port, is_worker, was_reached: AtomicBool::new(false) })
    }

    /// Whether a request is for [`Self::answer_request`], or the opening of a stream for [`Self::accept`].
    pub fn handles(payload: &[u8]) -> bool {
        payload.first() == Some(&TAG)
    }

    /// Answers a probe or the trial of a tunnel. After a trial, the peer's calls still go to this node's address for a while.
    pub fn answer_request(&self, from: NodeNumber, request: &[u8]) -> Bytes {
        if request == TRIAL { self.reply(from) } else { self.answer(from) }
    }

    /// Answers a probe.
    pub fn answer(&self, from: NodeNumber) -> Bytes {
        self.was_reached.store(true, Relaxed);
        self.reply(from)
    }

    fn reply(&self, from: NodeNumber) -> Bytes {
        let mut reply = ProbeReply {
            is_worker: self.is_worker,
            is_unreachable: self.is_unreachable(),
            round_trips_ms: self.round_trips_ms().into_iter().collect(),
            wants_tunnels: true,
            is_blocked: false,
        };
        if let Some(path) = self.peers.path(from) {
            let state = path.state.lock();
            reply.wants_tunnels = state.reply.is_none() || !state.route.is_direct();
            reply.is_blocked = state.is_blocked;
            if state.reply.is_none() {
                path.heard.notify_one();
            }
        }
        reply.encode_to_vec().into()
    }

    /// Accepts a tunnel.
    ///
    /// # Errors
    /// If it does not lead to a member.
    pub fn accept(&self, from: NodeNumber, opening: &[u8], stream: PeerStream) -> Result<(), String> {
        tunnel::accept(&self.peers, from, opening, stream)
    }

    /// The peers that have answered their last probe.
    pub fn peers(&self) -> BTreeMap<NodeNumber, PeerInfo> {
        let mut peers = BTreeMap::new();
        for Entry { path, .. } in self.peers.entries() {
            let state = path.state.lock();
            let Some(reply) = &state.reply else { continue };
            let info = PeerInfo {
                round_trip: state.round_trips.shortest().unwrap_or_default(),
                via: match state.route {
                    Route::Direct => None,
                    Route::Reverse => Some(path.node),
                    Route::Relay(relay, _) => Some(relay),
                },
                is_worker: reply.is_worker,
                is_blocked: reply.is_blocked,
                is_unreachable: reply.is_unreachable,
                round_trips_ms: reply.round_trips_ms.clone().into_iter().collect(),
            };
            peers.insert(path.node, info);
        }
        peers
    }

    fn possible_voters(&self) -> impl Iterator<Item = (NodeNumber, PeerInfo)> {
        self.peers().into_iter().filter(|(_, peer)| !peer.is_worker)
    }

    /// The round trips to the peers that may vote.
    pub fn round_trips_ms(&self) -> BTreeMap<NodeNumber, u32> {
        self.possible_voters().map(|(node, peer)| (node, peer.round_trip.as_millis() as u32)).collect()
    }

    /// The longest of those.
    pub fn distance(&self) -> Duration {
        self.peers.max_over_paths(|path| {
            let state = path.state.lock();
            state
                .reply
                .as_ref()
                .filter(|reply| !reply.is_worker)
                .and(state.round_trips.shortest())
                .unwrap_or_default()
        })
    }

    /// The peers that may vote and cannot connect to this node's address.
    pub fn blocked_peers(&self) -> Vec<NodeNumber> {
        self.possible_voters().filter(|(_, peer)| peer.is_blocked).map(|(node, _)| node).collect()
    }

    /// Whether those are the majority. Otherwise the fault is in single links.
    pub fn is_unreachable(&self) -> bool {
        2 * self.blocked_peers().len() > self.possible_voters().count()
    }

    /// Whether this node never votes.
    pub fn is_worker(&self) -> bool {
        self.is_worker
    }

    /// Whether this is a worker to which no peer has found a route yet.
    pub fn awaits_route(&self) -> bool {
        self.is_worker && !self.was_reached.load(Relaxed)
    }

    /// Probes each member until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        let mut watched: HashMap<NodeNumber, (Arc<Path>, AbortOnDropHandle<()>)> = HashMap::new();
        loop {
            let mut before = std::mem::take(&mut watched);
            for peer in self.peers.entries() {
                let node = peer.path.node;
                let task = match before.remove(&node) {
                    Some((path, task)) if Arc::ptr_eq(&path, &peer.path) => task,
                    _ => AbortOnDropHandle::new(tokio::spawn(self.clone().watch(peer.clone()))),
                };
                watched.insert(node, (peer.path, task));
            }
            drop(before);
            self.peers.changed().await;
        }
    }

    async fn watch(self: Arc<Self>, peer: Entry) {
        let mut offering = None;
        let mut wanted_tunnels = false;
        let mut recheck = Recheck::default();
        let mut retry = RETRY;
        loop {
            let Some(reply) = self.check(&peer).await else {
                sleep(SHORT_INTERVAL).await;
                if peer.path.route().is_direct() {
                    let _ = timeout(retry.next_delay(), peer.path.heard.notified()).await;
                }
                continue;
            };
            retry = RETRY;
            let is_rarely_called = self.is_worker && reply.is_worker;
            let mut is_changing = !peer.path.state.lock().round_trips.is_steady();

            if !is_rarely_called {
                // A peer also asks once when it has just not yet probed this node.
                if reply.wants_tunnels && wanted_tunnels && offering.is_none() {
                    let offers = tunnel::keep_offering(peer.tunnels.clone(), self.own_port.clone());
                    offering = Some(AbortOnDropHandle::new(tokio::spawn(offers)));
                } else if !reply.wants_tunnels {
                    offering = None;
                    peer.tunnels.release_if_unused();
                }
                wanted_tunnels = reply.wants_tunnels;
                is_changing |= reply.wants_tunnels && !reply.is_blocked;
                recheck.run(&peer).await;
            }

            sleep(SHORT_INTERVAL).await;
            if is_rarely_called {
                peer.control.release_if_unused();
                peer.path.doubted.notified().await;
            } else if !is_changing {
                let _ = timeout(INTERVAL, peer.path.doubted.notified()).await;
            }
        }
    }

    /// Probes a peer, and looks for another route if it does not answer.
    async fn check(&self, peer: &Entry) -> Option<ProbeReply> {
        let path = &peer.path;
        let bytes = path.bytes();
        // A firewall may refuse new connections while it lets the old ones go on.
        let is_in_doubt =
            std::mem::take(&mut path.state.lock().has_failed_to_connect) && path.route().is_direct();
        let is_closed = is_in_doubt && !works(peer, Route::Direct).await;
        if !is_closed && let Some((reply, round_trip)) = probe(&peer.control, PROBE).await {
            path.record_round_trip(round_trip);
            path.state.lock().reply = Some(reply.clone());
            return Some(reply);
        }

        if !is_closed && path.bytes() - bytes > crate::deadline::MIN_RATE && path.state.lock().reply.is_some()
        {
            // The probe is waiting behind a transfer.
            path.record_round_trip(PROBE_TIMEOUT);
            return None;
        }

        path.state.lock().reply = None;
        let route = self.find_tunnel(peer).await.unwrap_or_default();
        path.state.lock().set_route(route.clone());
        if !route.is_direct() {
            tracing::info!(
                node = path.node,
                address = path.address,
                "cannot connect to a node's address; using a tunnel"
            );
            peer.reconnect();
        }
        None
    }

    /// A tunnel that works while the peer's address does not.
    async fn find_tunnel(&self, peer: &Entry) -> Option<Route> {
        let started = Instant::now();
        let route = if peer.path.has_offer() && works(peer, Route::Reverse).await {
            Route::Reverse
        } else {
            self.find_relay(peer).await?
        };

        // The peer may only just have started.
        let direct = timeout(started.elapsed() + 2 * SHORT_INTERVAL, works(peer, Route::Direct)).await;
        (direct != Ok(true)).then_some(route)
    }

    async fn find_relay(&self, peer: &Entry) -> Option<Route> {
        let mut relays = self.peers.entries();
        relays.retain(|relay| {
            let state = relay.path.state.lock();
            state.route.is_direct() && state.reply.as_ref().is_some_and(|reply| !reply.is_worker)
        });

        let mut trials = FuturesUnordered::new();
        for relay in fastrand::choose_multiple(relays, MAX_RELAYS) {
            let route = Route::Relay(relay.path.node, Arc::downgrade(&relay.tunnels));
            trials.push(async move { works(peer, route.clone()).await.then_some(route) });
        }
        loop {
            if let Some(route) = trials.next().await? {
                return Some(route);
            }
        }
    }
}

/// Looks for a shorter route while a tunnel works.
#[derive(Default)]
struct Recheck {
    failures: u32,
    due: Option<Instant>,
}

impl Recheck {
    async fn run(&mut self, peer: &Entry) {
        let path = &peer.path;
        let route = path.route();
        if route.is_direct() {
            *self = Self::default();
            return;
        }
        if self.due > Some(Instant::now()) {
            return;
        }

        if matches!(route, Route::Relay(..)) && path.has_offer() && works(peer, Route::Reverse).await {
            // The connections through the relay may go on.
            path.state.lock().route = Route::Reverse;
            peer.control.release_if_unused();
        }
        if works(peer, Route::Direct).await {
            tracing::info!(node = path.node, address = path.address, "a node's address works again");
            path.state.lock().set_route(Route::Direct);
            return;
        }
        path.state.lock().is_blocked = true;
        self.due = Some(Instant::now() + RECHECK.delay(self.failures));
        self.failures = self.failures.saturating_add(1);
    }
}

/// Whether the peer answers over a new connection.
async fn works(peer: &Entry, route: Route) -> bool {
    let request = if route.is_direct() { PROBE } else { TRIAL };
    probe(&peer.control.with_route(route), request).await.is_some()
}

async fn probe(lane: &Arc<LaneConnection>, request: &'static [u8]) -> Option<(ProbeReply, Duration)> {
    lane.link().await.ok()?;
    let sent = Instant::now();
    let reply = lane.call(MIN_CLUSTER_VERSION, Bytes::from_static(request), PROBE_TIMEOUT).await.ok()?;
    Some((ProbeReply::decode(reply).ok()?, sent.elapsed()))
}

/// The address at which this machine reaches a server that is bound to `listen`.
pub fn local_address(listen: &str) -> String {
    match listen.rsplit_once(':') {
        Some(("0.0.0.0", port)) => format!("127.0.0.1:{port}"),
        Some(("[::]", port)) => format!("[::1]:{port}"),
        _ => listen.to_owned(),
    }
}
