//! The peer client: an address book, three connections per peer, deadlines, and the snapshot rate limit.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tonic::Request;

use super::bounds::{FRAME_OVERHEAD, MAX_FRAME, PROTOCOL_VERSION};
use super::connection::LaneConnection;
use super::hello::{self, ANY_NODE, Hello, Member};
use super::link::{Link, SendError};
use super::rate::Bucket;
use super::stream::{self, End, Outgoing, Requests, StreamEnd};
use super::wire::Frame;
use super::wire::peer_client::PeerClient as Stub;
use super::{
    Lane, NodeNumber, PeerError, PeerStream, Pending, STREAM_DEPTH, Security, Transport, frame, status,
};

/// Time for a peer to accept a stream.
const OPEN_DEADLINE: Duration = Duration::from_secs(5);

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
    snapshot_rate: Mutex<Bucket>,
    cluster_version: AtomicU32,
}

#[derive(Debug)]
struct Entry {
    address: String,
    control: Arc<LaneConnection>,
    append: Arc<LaneConnection>,
    snapshot: Arc<LaneConnection>,
}

impl Entry {
    fn close(&self) {
        for line in [&self.control, &self.append, &self.snapshot] {
            line.close();
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.book.get_mut().unwrap_or_else(PoisonError::into_inner).values().for_each(Entry::close);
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
            cluster_version: AtomicU32::new(PROTOCOL_VERSION),
            snapshot_rate: Mutex::new(Bucket::new(snapshot_rate, Duration::ZERO)),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Sets the `host:port` of `node`. If it changes, the old connections are closed.
    pub fn set_address(&self, node: NodeNumber, address: String) {
        let mut book = self.inner.book();
        if book.get(&node).is_some_and(|entry| entry.address == address) {
            return;
        }
        let to = Member { cluster: self.inner.local.cluster, node };
        let line = |line| {
            let Inner { local, security, runtime, .. } = &*self.inner;
            Arc::new(LaneConnection::new(*local, to, line, &address, security, runtime))
        };
        let entry = Entry {
            control: line(hello::LaneKind::Control),
            append: line(hello::LaneKind::Append),
            snapshot: line(hello::LaneKind::Snapshot),
            address,
        };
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
        let Inner { local, security, runtime, cluster_version, .. } = &*self.inner;
        let mut book = self.inner.book();
        if cluster_version.fetch_max(version, SeqCst) >= version {
            return;
        }
        for (&node, entry) in book.iter_mut() {
            let to = Member { cluster: local.cluster, node };
            let line =
                LaneConnection::new(*local, to, hello::LaneKind::Append, &entry.address, security, runtime);
            std::mem::replace(&mut entry.append, Arc::new(line)).close();
        }
    }

    /// Sends a control request that was introduced in cluster version `since`.
    ///
    /// # Errors
    /// As [`Transport::call`]. An older peer refuses it without reading it; see [`super::VersionMismatch`].
    pub fn call_since(
        &self,
        since: u32,
        to: NodeNumber,
        request: Bytes,
        deadline: Duration,
    ) -> Pending<Result<Bytes, PeerError>> {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move { inner.call(since, to, Lane::Control, request, deadline).await })
    }

    /// As [`Self::call_since`], but to whichever node of this cluster listens at `address`, over a connection of its own.
    /// Returns that node's number, which its certificate confirms, and its response. The node may have been removed.
    ///
    /// # Errors
    /// As [`Transport::call`], with 0 as the node. Nodes that do not support cluster version 3 refuse the request.
    pub async fn call_address(
        &self,
        since: u32,
        address: &str,
        request: Bytes,
        deadline: Duration,
    ) -> Result<(NodeNumber, Bytes), PeerError> {
        let Inner { local, security, runtime, .. } = &*self.inner;
        let lost = |detail: String| PeerError::Lost { node: ANY_NODE, detail };
        let exchange = async {
            let frame = seal(ANY_NODE, request)?;
            let link = Link::connect(address, Member { node: ANY_NODE, ..*local }, security, runtime).await;
            let link = link.map_err(|error| unreachable(ANY_NODE, &error))?;
            let version = since.max(self.cluster_version());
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
        let result = tokio::time::timeout(deadline, exchange).await;
        result.unwrap_or_else(|_| Err(lost(format!("no answer within {deadline:?}"))))
    }

    /// Removes the address of `node` and closes its connections.
    pub fn forget(&self, node: NodeNumber) {
        if let Some(entry) = self.inner.book().remove(&node) {
            entry.close();
        }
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
        Box::pin(async move { inner.call(PROTOCOL_VERSION, to, lane, request, deadline).await })
    }

    fn cluster_version(&self) -> u32 {
        Self::cluster_version(self)
    }

    fn is_gone(&self, node: NodeNumber) -> Pending<bool> {
        let address = self.inner.book().get(&node).map(|entry| entry.address.clone());
        let looking = async move {
            let Some(address) = address else { return false };
            let tried = tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await;
            matches!(tried, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
        };
        let looking = self.inner.runtime.spawn(looking);
        Box::pin(async move { looking.await.unwrap_or(false) })
    }

    fn open(&self, to: NodeNumber, opening: Bytes) -> Pending<Result<PeerStream, PeerError>> {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move { inner.open(to, opening).await })
    }
}

impl Inner {
    async fn call(
        &self,
        since: u32,
        to: NodeNumber,
        lane: Lane,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, PeerError> {
        let line = self.line(to, |entry| match lane {
            Lane::Control => &entry.control,
            Lane::Snapshot => &entry.snapshot,
        })?;
        let frame = seal(to, request)?;
        let mut sent = false;
        let exchange = async {
            let mut charge = Charge { rate: &self.snapshot_rate, created: self.created, bytes: 0 };
            if lane == Lane::Snapshot {
                let wait = charge.take(frame.payload.len());
                if wait > deadline {
                    let detail = format!("the snapshot lane is rate-limited for another {wait:?}");
                    return Err(PeerError::Unreachable { node: to, detail });
                }
                tokio::time::sleep(wait).await;
            }
            let permit = line.room.acquire().await;
            let _permit = permit.map_err(|error| unreachable(to, &SendError::Unsent(error.to_string())))?;
            let link = line.link().await.map_err(|error| unreachable(to, &error))?;
            sent = true;
            charge.spent();
            let metadata = line.metadata(since.max(self.cluster_version.load(SeqCst)));
            let request = Request::from_parts(metadata, tonic::Extensions::new(), frame);
            let answer = stub(link).call(request).await.map_err(|status| status::peer_error(to, &status))?;
            line.answered();
            let answer = frame::open(answer.into_inner())
                .map_err(|error| PeerError::Lost { node: to, detail: error.to_string() })?;
            if lane == Lane::Snapshot {
                // The response has already arrived, so its size delays the next request.
                charge.take(answer.len());
                charge.spent();
            }
            Ok(answer)
        };
        match tokio::time::timeout(deadline, exchange).await {
            Ok(result) => result,
            Err(_) if sent => {
                Err(PeerError::Lost { node: to, detail: format!("no answer within {deadline:?}") })
            }
            Err(_) => {
                let detail = format!("the request could not be sent within {deadline:?}");
                Err(PeerError::Unreachable { node: to, detail })
            }
        }
    }

    async fn open(&self, to: NodeNumber, opening: Bytes) -> Result<PeerStream, PeerError> {
        let line = self.line(to, |entry| &entry.append)?;
        let opening = seal(to, opening)?;
        let permit = Arc::clone(&line.room).try_acquire_owned().map_err(|_| PeerError::Unreachable {
            node: to,
            detail: format!("{} streams to the peer are already open", super::bounds::STREAMS_PER_PEER),
        })?;
        let mut sent = false;
        let exchange = async {
            let link = line.link().await.map_err(|error| unreachable(to, &error))?;
            sent = true;
            let closure = StreamEnd::default();
            let (sender, outgoing) = Outgoing::new(to, Some(opening), &closure);
            let (inbox, frames) = mpsc::channel(STREAM_DEPTH);
            let metadata = line.metadata(self.cluster_version.load(SeqCst));
            let request = Request::from_parts(metadata, tonic::Extensions::new(), Requests(outgoing));
            let response =
                stub(link).stream(request).await.map_err(|status| status::peer_error(to, &status))?;
            line.answered();
            let incoming = response.into_inner();
            self.runtime.spawn(stream::pump(incoming, inbox, to, closure, End::Opener, permit));
            Ok(PeerStream { sender, frames })
        };
        match tokio::time::timeout(OPEN_DEADLINE, exchange).await {
            Ok(result) => result,
            Err(_) if sent => Err(PeerError::Lost {
                node: to,
                detail: format!("it did not accept the stream within {OPEN_DEADLINE:?}"),
            }),
            Err(_) => {
                let detail = format!("no connection within {OPEN_DEADLINE:?}");
                Err(PeerError::Unreachable { node: to, detail })
            }
        }
    }

    fn line(
        &self,
        to: NodeNumber,
        which: impl Fn(&Entry) -> &Arc<LaneConnection>,
    ) -> Result<Arc<LaneConnection>, PeerError> {
        let unknown = || PeerError::Unreachable { node: to, detail: "its address is not known".to_owned() };
        self.book().get(&to).map(|entry| Arc::clone(which(entry))).ok_or_else(unknown)
    }

    fn book(&self) -> MutexGuard<'_, HashMap<NodeNumber, Entry>> {
        self.book.lock().unwrap_or_else(PoisonError::into_inner)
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
        self.rate.lock().unwrap_or_else(PoisonError::into_inner).take(self.created.elapsed(), bytes)
    }

    fn spent(&mut self) {
        self.bytes = 0;
    }
}

impl Drop for Charge<'_> {
    fn drop(&mut self) {
        if self.bytes > 0 {
            let mut rate = self.rate.lock().unwrap_or_else(PoisonError::into_inner);
            rate.refund(self.created.elapsed(), self.bytes);
        }
    }
}

fn seal(to: NodeNumber, payload: Bytes) -> Result<Frame, PeerError> {
    frame::seal(payload).map_err(|error| PeerError::Refused { node: to, detail: error.to_string() })
}

fn unreachable(to: NodeNumber, error: &SendError) -> PeerError {
    match error {
        SendError::Refused(detail) => PeerError::Refused { node: to, detail: detail.clone() },
        SendError::Unsent(detail) | SendError::Broken(detail) => {
            PeerError::Unreachable { node: to, detail: detail.clone() }
        }
    }
}

fn stub(link: Link) -> Stub<Link> {
    // HTTP/2 requires a scheme and an authority. The metadata names the real receiver.
    let origin = hyper::Uri::from_static("http://node.dolomedes");
    Stub::with_origin(link, origin).max_decoding_message_size(MAX_FRAME + FRAME_OVERHEAD)
}
