//! The peer client: an address book, the connections to each peer, and the rate limit of bulk transfers.

use std::{
    collections::HashMap,
    io::ErrorKind,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{net::TcpStream, runtime::Handle, sync::Notify};
use tonic::Request;

use super::{
    Lane, NodeNumber, PeerError, PeerStream, Pending, Security, Transport,
    bounds::MIN_CLUSTER_VERSION,
    connection::{LaneConnection, seal, stub, unreachable},
    frame,
    hello::{self, ANY_NODE, Hello, Member},
    link::Link,
    path::{Path, Route},
    rate::Bucket,
    status,
};

/// A larger control request takes a connection of its own.
const LARGE_BYTES: usize = 32 << 10;
const API_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for probing whether a port is open.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

/// Default rate limit of the snapshot lane, in bytes per second: a fifth of a 1 Gbit/s link.
pub const SNAPSHOT_RATE: u64 = 25 << 20;

/// Sends requests to peers. Connections are opened on demand and closed when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct PeerClient {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    local: Member,
    security: Security,
    runtime: Handle,
    created: Instant,
    /// One entry per member. The caller removes those of former members.
    book: Mutex<HashMap<NodeNumber, Entry>>,
    book_changed: Notify,
    snapshot_rate: Mutex<Bucket>,
    /// Whether that rate applies to all bulk transfers.
    is_capped: AtomicBool,
    cluster_version: AtomicU32,
}

/// The connections to one peer. Each is opened on its first use.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) path: Arc<Path>,
    pub(super) control: Arc<LaneConnection>,
    /// For the control requests that would hold up heartbeats.
    large: Arc<LaneConnection>,
    append: Arc<LaneConnection>,
    snapshot: Arc<LaneConnection>,
    /// Always direct, so that no tunnel runs inside another.
    pub(super) tunnels: Arc<LaneConnection>,
}

impl Entry {
    /// After a change of the route.
    pub(super) fn reconnect(&self) {
        for line in [&self.control, &self.large, &self.append, &self.snapshot] {
            line.release();
        }
    }

    fn close(&self) {
        for line in [&self.control, &self.large, &self.append, &self.snapshot, &self.tunnels] {
            line.close();
        }
        self.path.state.lock().set_route(Route::Direct);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.book.get_mut().values().for_each(Entry::close);
    }
}

impl PeerClient {
    /// A client with an empty address book, whose connections live on `runtime`. `snapshot_rate` is in bytes per second,
    /// over all peers, requests and answers together; see [`SNAPSHOT_RATE`].
    pub fn new(local: Member, security: Security, runtime: Handle, snapshot_rate: u64) -> Self {
        let inner = Inner {
            local,
            security,
            runtime,
            created: Instant::now(),
            book: Mutex::default(),
            book_changed: Notify::new(),
            is_capped: AtomicBool::new(false),
            cluster_version: AtomicU32::new(MIN_CLUSTER_VERSION),
            snapshot_rate: Mutex::new(Bucket::new(snapshot_rate, Duration::ZERO)),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Sets the `host:port` of `node`. If it changes, the old connections are closed.
    pub fn set_address(&self, node: NodeNumber, address: String) {
        let mut book = self.inner.book.lock();
        if book.get(&node).is_some_and(|entry| entry.path.address == address) {
            return;
        }
        let path = self.inner.new_path(node, &address);
        let line = |kind| self.inner.new_line(&path, kind);
        let entry = Entry {
            large: line(hello::LaneKind::Control),
            control: line(hello::LaneKind::Control),
            append: line(hello::LaneKind::Append),
            snapshot: line(hello::LaneKind::Snapshot),
            tunnels: line(hello::LaneKind::Append).with_route(Route::Direct),
            path,
        };
        self.inner.book_changed.notify_one();
        if let Some(old) = book.insert(node, entry) {
            old.close();
        }
    }

    /// The version that peers must support to accept this client's requests.
    pub fn cluster_version(&self) -> u32 {
        self.inner.cluster_version.load(SeqCst)
    }

    /// Requires `version` of all peers from now on. Open streams were admitted under a lower version, so they are closed.
    pub fn raise_cluster_version(&self, version: u32) {
        let mut book = self.inner.book.lock();
        if self.inner.cluster_version.fetch_max(version, SeqCst) >= version {
            return;
        }
        for entry in book.values_mut() {
            let line = self.inner.new_line(&entry.path, hello::LaneKind::Append);
            std::mem::replace(&mut entry.append, line).close();
        }
    }

    /// Sends a control request to whichever node of this cluster listens at `address`, over a connection of its own.
    /// Returns that node's number, which its certificate confirms, and its response. The node may have been removed.
    ///
    /// # Errors
    /// As [`Transport::call`], with 0 as the node.
    pub async fn call_address(
        &self,
        address: &str,
        request: Bytes,
        deadline: Duration,
    ) -> Result<(NodeNumber, Bytes), PeerError> {
        let Inner { local, security, runtime, .. } = &*self.inner;
        let lost = |detail: String| PeerError::Lost { node: ANY_NODE, detail };
        let path = self.inner.new_path(ANY_NODE, address);
        let exchange = async {
            let frame = seal(ANY_NODE, request)?;
            let link =
                Link::connect(&path, &Route::Direct, Member { node: ANY_NODE, ..*local }, security, runtime)
                    .await;
            let link = link.map_err(|error| unreachable(ANY_NODE, &error))?;
            let version = self.cluster_version();
            let hello = Hello { version, ..Hello::new(*local, ANY_NODE, hello::LaneKind::Control) };
            let request = Request::from_parts(hello.metadata(), tonic::Extensions::new(), frame);
            let response = stub(link.clone()).call(request).await;
            let response = response.map_err(|status| status::peer_error(ANY_NODE, &status))?;
            let node = hello::responder(response.metadata());
            let node = node.ok_or_else(|| lost("the response does not name its sender".to_owned()))?;
            if matches!(security, Security::Mutual(_)) {
                let confirmed = link.is_to(Member { node, ..*local });
                confirmed.map_err(|detail| PeerError::Refused { node: ANY_NODE, detail })?;
            }
            let response = frame::open(response.into_inner()).map_err(|error| lost(error.to_string()))?;
            Ok((node, response))
        };
        let result = path.within(deadline, Box::pin(exchange)).await;
        result.unwrap_or_else(|| Err(lost(format!("no answer within {deadline:?}"))))
    }

    /// Removes the address of `node` and closes its connections.
    pub fn forget(&self, node: NodeNumber) {
        if let Some(entry) = self.inner.book.lock().remove(&node) {
            entry.close();
            self.inner.book_changed.notify_one();
        }
    }

    /// Limits snapshots and all callers of [`Self::pace`] to so many bytes per second together.
    pub fn cap_transfers(&self, rate: u64) {
        *self.inner.snapshot_rate.lock() = Bucket::new(rate, self.inner.created.elapsed());
        self.inner.is_capped.store(true, SeqCst);
    }

    /// Waits until a bulk transfer may send `bytes`.
    pub async fn pace(&self, bytes: usize) {
        if self.inner.is_capped.load(SeqCst) {
            let mut charge = self.inner.charge();
            tokio::time::sleep(charge.take(bytes)).await;
            charge.spent();
        }
    }

    /// The round trip to the farthest peer.
    pub fn longest_round_trip(&self) -> Duration {
        self.max_over_paths(Path::round_trip)
    }

    pub(super) fn max_over_paths(&self, time: impl Fn(&Path) -> Duration) -> Duration {
        self.inner.book.lock().values().map(|entry| time(&entry.path)).max().unwrap_or_default()
    }

    /// A channel to the API of a peer, which takes the same route as the lanes. `None` if its address is unknown or malformed.
    pub fn api_channel(&self, node: NodeNumber) -> Option<tonic::transport::Channel> {
        let (peers, first) = (self.clone(), self.path(node)?);
        let path = Arc::new(move || peers.path(node).unwrap_or_else(|| first.clone()));
        crate::wire::dial::to_node(
            path,
            Member { node, ..self.inner.local },
            &self.inner.security,
            API_CONNECT_TIMEOUT,
        )
    }

    pub(super) fn path(&self, node: NodeNumber) -> Option<Arc<Path>> {
        self.inner.book.lock().get(&node).map(|entry| entry.path.clone())
    }

    pub(super) fn entries(&self) -> Vec<Entry> {
        self.inner.book.lock().values().cloned().collect()
    }

    /// Waits for a change of the entries.
    pub(super) async fn changed(&self) {
        self.inner.book_changed.notified().await;
    }
}

impl Transport for PeerClient {
    fn call(
        &self,
        to: NodeNumber,
        lane: Lane,
        request: Bytes,
        deadline: Duration,
    ) -> Pending<Result<Bytes, PeerError>> {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move { inner.call(to, lane, request, deadline).await })
    }

    fn round_trip(&self, node: NodeNumber) -> Duration {
        self.path(node).map_or(Duration::ZERO, |path| path.round_trip())
    }

    fn is_gone(&self, node: NodeNumber) -> Pending<bool> {
        let path = self.path(node).filter(|path| path.route().is_direct());
        let looking = async move {
            let Some(path) = path else { return false };
            let tried = path.within(PROBE_TIMEOUT, TcpStream::connect(&path.address)).await;
            matches!(tried, Some(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
        };
        let looking = self.inner.runtime.spawn(looking);
        Box::pin(async move { looking.await.unwrap_or(false) })
    }

    fn open(&self, to: NodeNumber, opening: Bytes) -> Pending<Result<PeerStream, PeerError>> {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move {
            inner.line(to, |entry| &entry.append)?.open(inner.cluster_version.load(SeqCst), opening).await
        })
    }
}

impl Inner {
    async fn call(
        &self,
        to: NodeNumber,
        lane: Lane,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, PeerError> {
        let line = self.line(to, |entry| match lane {
            Lane::Control if request.len() > LARGE_BYTES => &entry.large,
            Lane::Control => &entry.control,
            Lane::Snapshot => &entry.snapshot,
        })?;
        let version = self.cluster_version.load(SeqCst);
        if lane == Lane::Control {
            return line.call(version, request, deadline).await;
        }

        let mut charge = self.charge();
        let wait = charge.take(request.len());
        if wait > deadline && !self.is_capped.load(SeqCst) {
            let detail = format!("the snapshot lane is rate-limited for another {wait:?}");
            return Err(PeerError::Unreachable { node: to, detail });
        }
        tokio::time::sleep(wait).await;
        let answer = line.call(version, request, deadline).await;
        if !matches!(answer, Err(PeerError::Unreachable { .. })) {
            // The response has already arrived, so its size delays the next request.
            charge.take(answer.as_ref().map_or(0, Bytes::len));
            charge.spent();
        }
        answer
    }

    fn charge(&self) -> Charge<'_> {
        Charge { rate: &self.snapshot_rate, created: self.created, bytes: 0 }
    }

    fn new_path(&self, node: NodeNumber, address: &str) -> Arc<Path> {
        Path::new(node, address, matches!(self.security, Security::Insecure))
    }

    fn new_line(&self, path: &Arc<Path>, kind: hello::LaneKind) -> Arc<LaneConnection> {
        Arc::new(LaneConnection::new(self.local, path, kind, &self.security, &self.runtime))
    }

    fn line(
        &self,
        to: NodeNumber,
        which: impl Fn(&Entry) -> &Arc<LaneConnection>,
    ) -> Result<Arc<LaneConnection>, PeerError> {
        let unknown = || PeerError::Unreachable { node: to, detail: "its address is not known".to_owned() };
        self.book.lock().get(&to).map(|entry| Arc::clone(which(entry))).ok_or_else(unknown)
    }
}

/// Bytes reserved under the snapshot rate limit. They are refunded unless sent.
struct Charge<'a> {
    rate: &'a Mutex<Bucket>,
    created: Instant,
    bytes: usize,
}

impl Charge<'_> {
    fn take(&mut self, bytes: usize) -> Duration {
        self.bytes = bytes;
        self.rate.lock().take(self.created.elapsed(), bytes)
    }

    fn spent(&mut self) {
        self.bytes = 0;
    }
}

impl Drop for Charge<'_> {
    fn drop(&mut self) {
        if self.bytes > 0 {
            let mut rate = self.rate.lock();
            rate.refund(self.created.elapsed(), self.bytes);
        }
    }
}
