//! An in-memory network for tests and simulations. It can partition, delay or drop traffic and disconnect nodes. On a
//! single-threaded runtime, the seed makes it deterministic.

mod uplink;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

pub use self::uplink::Uplink;
use super::{Handler, Lane, NodeNumber, PeerError, PeerStream, Pending, STREAM_DEPTH, Transport};
use crate::deadline::{extend, sending_time};

/// Timeout of an unresponsive connection, like the keepalive of the real transport.
const IDLE_TIMEOUT: Duration = Duration::from_secs(6);

/// How long a node that only dials out takes to open its reverse tunnels.
const TUNNEL_SETUP: Duration = Duration::from_secs(2);

#[derive(Default)]
struct State {
    nodes: BTreeMap<u64, Arc<dyn Handler>>,
    /// The incarnation of each node. Traffic from earlier incarnations is dropped.
    incarnations: BTreeMap<u64, u64>,
    /// Partitioned directions.
    cut: BTreeSet<(u64, u64)>,
    delay: Duration,
    uplinks: BTreeMap<u64, Uplink>,
    joined_at: BTreeMap<u64, Instant>,
    /// Loss rate of requests and of responses, per thousand.
    lost: u32,
    /// Remaining calls allowed on the snapshot lane; `None` is unlimited.
    snapshot_calls: Option<usize>,
    snapshot_bytes: usize,
    /// Attempts to open a stream.
    openings: usize,
    calls: usize,
}

/// The network. Clones are handles to the same one.
#[derive(Clone)]
pub struct Net {
    state: Arc<Mutex<State>>,
    dice: Arc<Mutex<fastrand::Rng>>,
    /// Counts changes to partitions and connected nodes.
    changes: Arc<watch::Sender<u64>>,
}

impl Net {
    /// An empty network. The seed determines which messages are lost.
    pub fn new(seed: u64) -> Self {
        Self {
            state: Arc::default(),
            dice: Arc::new(Mutex::new(fastrand::Rng::with_seed(seed))),
            changes: Arc::new(watch::channel(0).0),
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let changed = change(&mut self.state.lock());
        self.changes.send_modify(|count| *count += 1);
        changed
    }

    /// Connects `node`, whose requests go to `handler`.
    pub fn join(&self, node: u64, handler: Arc<dyn Handler>) {
        self.state.lock().joined_at.insert(node, Instant::now());
        self.change(|state| state.nodes.insert(node, handler));
    }

    /// Disconnects `node` and invalidates its existing [`transport`](Self::transport) handles.
    pub fn leave(&self, node: u64) {
        self.change(|state| {
            *state.incarnations.entry(node).or_default() += 1;
            state.nodes.remove(&node)
        });
    }

    /// Blocks traffic from `from` to `to`.
    pub fn cut(&self, from: u64, to: u64) {
        self.change(|state| state.cut.insert((from, to)));
    }

    /// Blocks traffic from and to `node`.
    pub fn isolate(&self, node: u64, others: impl IntoIterator<Item = u64>) {
        for other in others.into_iter().filter(|other| *other != node) {
            self.cut(node, other);
            self.cut(other, node);
        }
    }

    /// Unblocks traffic from `from` to `to`.
    pub fn mend(&self, from: u64, to: u64) {
        self.change(|state| state.cut.remove(&(from, to)));
    }

    /// Heals all partitions.
    pub fn heal(&self) {
        self.change(|state| state.cut.clear());
    }

    /// Sets the one-way latency.
    pub fn delay(&self, delay: Duration) {
        self.state.lock().delay = delay;
    }

    /// Gives a node a link of its own, in addition to that latency. Its rate applies to each call and stream.
    pub fn set_uplink(&self, node: u64, uplink: Uplink) {
        self.state.lock().uplinks.insert(node, uplink);
    }

    fn uplink(&self, node: u64) -> Uplink {
        self.state.lock().uplinks.get(&node).copied().unwrap_or_default()
    }

    /// When a message has crossed the uplinks of both ends.
    fn arrival(&self, ends: [u64; 2], free_at: &mut [Instant; 2], bytes: usize) -> Instant {
        let mut at = Instant::now();
        for (node, free_at) in ends.into_iter().zip(free_at) {
            if let Some(uplink) = self.state.lock().uplinks.get(&node) {
                let chance = self.dice.lock().f64();
                at = uplink.arrival(free_at, at, bytes, chance);
            }
        }
        at
    }

    /// Delays the frames of a stream by the uplinks, several at a time.
    fn through_uplinks(&self, ends: [u64; 2], mut sent: mpsc::Receiver<Bytes>) -> mpsc::Receiver<Bytes> {
        if self.state.lock().uplinks.is_empty() {
            return sent;
        }
        let (depart, mut in_flight) = mpsc::channel(STREAM_DEPTH);
        let (arrive, arrived) = mpsc::channel(1);
        let net = self.clone();
        tokio::spawn(async move {
            let mut free_at = [Instant::now(); 2];
            while let Some(frame) = sent.recv().await
                && depart.send((net.arrival(ends, &mut free_at, frame.len()), frame)).await.is_ok()
            {
            }
        });
        tokio::spawn(async move {
            while let Some((at, frame)) = in_flight.recv().await {
                sleep_until(at).await;
                if arrive.send(frame).await.is_err() {
                    return;
                }
            }
        });
        arrived
    }

    /// Sets the loss rate of requests and of responses, per thousand.
    pub fn lose(&self, of_a_thousand: u32) {
        self.state.lock().lost = of_a_thousand;
    }

    /// Limits the number of further calls on the snapshot lane.
    pub fn allow_snapshot_calls(&self, calls: Option<usize>) {
        self.state.lock().snapshot_calls = calls;
    }

    /// Bytes sent on the snapshot lane.
    pub fn snapshot_bytes(&self) -> usize {
        self.state.lock().snapshot_bytes
    }

    /// The number of unary calls so far.
    pub fn calls(&self) -> usize {
        self.state.lock().calls
    }

    /// The number of attempts to open a stream.
    pub fn openings(&self) -> usize {
        self.state.lock().openings
    }

    /// Simulates a message that bypasses the handlers. Waits for the latency and returns whether it arrived.
    pub async fn pass(&self, from: u64, to: u64) -> bool {
        self.send(from, to, 0).await
    }

    async fn send(&self, from: u64, to: u64, bytes: usize) -> bool {
        let delay = self.state.lock().delay;
        sleep_until(self.arrival([from, to], &mut [Instant::now(); 2], bytes) + delay).await;
        self.passes(from, to)
    }

    /// The network as `node` sees it, until it leaves.
    pub fn transport(&self, node: u64) -> Arc<dyn Transport> {
        let incarnation = self.state.lock().incarnations.get(&node).copied().unwrap_or_default();
        Arc::new(NodeTransport { net: self.clone(), node, incarnation })
    }

    fn passes(&self, from: u64, to: u64) -> bool {
        let state = self.state.lock();
        let lost = state.lost > 0 && self.dice.lock().u32(0..1000) < state.lost;
        !lost && !state.cut.contains(&(from, to))
    }

    fn there(&self, from: u64, node: u64) -> Result<Arc<dyn Handler>, PeerError> {
        if self.uplink(node).only_dials_out {
            let state = self.state.lock();
            let is_new = state.joined_at.get(&node).is_none_or(|at| at.elapsed() < TUNNEL_SETUP);
            if is_new || state.cut.contains(&(node, from)) {
                return Err(PeerError::Unreachable { node, detail: "it has opened no tunnel".to_owned() });
            }
        }
        let unreachable = || PeerError::Unreachable { node, detail: "connection refused".to_owned() };
        self.state.lock().nodes.get(&node).cloned().ok_or_else(unreachable)
    }

    /// Relays frames in one direction until a partition, a disconnect or a close.
    async fn carry(self, from: u64, to: u64, sent: mpsc::Receiver<Bytes>, out: Frames) {
        let mut sent = self.through_uplinks([from, to], sent);
        let mut changes = self.changes.subscribe();
        let incarnations =
            |state: &State| [from, to].map(|node| state.incarnations.get(&node).copied().unwrap_or_default());
        let begun = incarnations(&self.state.lock());
        loop {
            let delay = {
                let state = self.state.lock();
                if incarnations(&state) != begun {
                    return;
                }
                state.delay
            };
            let broken = self.state.lock().cut.contains(&(from, to));
            if broken {
                // Like a half-open connection: silent until the partition heals or it times out, then closed.
                let changed = timeout(IDLE_TIMEOUT, changes.changed()).await;
                if !matches!(changed, Ok(Ok(()))) || !self.state.lock().cut.contains(&(from, to)) {
                    let lost = PeerError::Lost { node: to, detail: "the network is partitioned".to_owned() };
                    let _ = out.send(Err(lost)).await;
                    return;
                }
                continue;
            }
            tokio::select! {
                biased;
                frame = sent.recv() => {
                    let Some(frame) = frame else { return };
                    sleep(delay).await;
                    if !self.state.lock().cut.contains(&(from, to)) && out.send(Ok(frame)).await.is_err() {
                        return;
                    }
                }
                _ = changes.changed() => {}
                () = out.closed() => return,
            }
        }
    }
}

/// The destination of relayed frames.
type Frames = mpsc::Sender<Result<Bytes, PeerError>>;

/// The network as one node sees it.
#[derive(Clone)]
struct NodeTransport {
    net: Net,
    node: u64,
    incarnation: u64,
}

impl NodeTransport {
    /// Checks that this incarnation of the node is still connected.
    fn check_connected(&self) -> Result<(), PeerError> {
        let state = self.net.state.lock();
        if state.incarnations.get(&self.node).copied().unwrap_or_default() == self.incarnation
            && state.nodes.contains_key(&self.node)
        {
            return Ok(());
        }
        Err(PeerError::Unreachable { node: self.node, detail: "this node has left the network".to_owned() })
    }
}

impl fmt::Debug for NodeTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the network of node {}", self.node)
    }
}

impl Transport for NodeTransport {
    fn call(
        &self,
        to: NodeNumber,
        lane: Lane,
        request: Bytes,
        deadline: Duration,
    ) -> Pending<Result<Bytes, PeerError>> {
        let deadline = extend(deadline, self.round_trip(to)).saturating_add(sending_time(request.len()));
        let (side, net, node) = (self.clone(), self.net.clone(), self.node);
        Box::pin(async move {
            let lost = || PeerError::Lost { node: to, detail: "no answer in time".to_owned() };
            let exchange = async {
                net.state.lock().calls += 1;
                let handler = net.there(node, to)?;
                side.check_connected()?;
                if lane == Lane::Snapshot {
                    let mut state = net.state.lock();
                    match &mut state.snapshot_calls {
                        Some(0) => return Err(lost()),
                        Some(left) => *left -= 1,
                        None => {}
                    }
                    state.snapshot_bytes += request.len();
                }
                if !net.send(node, to, request.len()).await {
                    sleep(IDLE_TIMEOUT).await;
                    return Err(lost());
                }
                let answer = handler.call(node, lane, request).await;
                if !net.send(to, node, answer.as_ref().map_or(0, Bytes::len)).await {
                    sleep(IDLE_TIMEOUT).await;
                    return Err(lost());
                }
                answer.map_err(|detail| PeerError::Refused { node: to, detail })
            };
            timeout(deadline, exchange).await.unwrap_or_else(|_| Err(lost()))
        })
    }

    fn round_trip(&self, node: NodeNumber) -> Duration {
        let delay = self.net.state.lock().delay;
        2 * (delay + self.net.uplink(self.node).delay + self.net.uplink(node).delay)
    }

    fn is_gone(&self, node: NodeNumber) -> Pending<bool> {
        let gone = !self.net.uplink(node).only_dials_out
            && !self.net.state.lock().nodes.contains_key(&node)
            && self.net.passes(self.node, node);
        Box::pin(async move { gone })
    }

    fn open(&self, to: NodeNumber, opening: Bytes) -> Pending<Result<PeerStream, PeerError>> {
        let (side, net, node) = (self.clone(), self.net.clone(), self.node);
        Box::pin(async move {
            net.state.lock().openings += 1;
            let handler = net.there(node, to)?;
            side.check_connected()?;
            if net.state.lock().cut.contains(&(node, to)) || net.state.lock().cut.contains(&(to, node)) {
                std::future::pending::<()>().await;
            }
            let pipe = || mpsc::channel::<Bytes>(STREAM_DEPTH);
            let out = || mpsc::channel::<Result<Bytes, PeerError>>(1);
            let ((near, sent), (far, back)) = (pipe(), pipe());
            let ((there, at_there), (here, at_here)) = (out(), out());
            handler
                .accept(node, opening, PeerStream { sender: far, frames: at_there })
                .map_err(|detail| PeerError::Refused { node: to, detail })?;
            tokio::spawn(net.clone().carry(node, to, sent, there));
            tokio::spawn(net.carry(to, node, back, here));
            Ok(PeerStream { sender: near, frames: at_here })
        })
    }
}
