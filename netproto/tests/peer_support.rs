//! Loopback nodes with scripted handlers, and a proxy that can drop or corrupt traffic.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dolomedes_netproto::peer::{
    Handler, Lane, Member, NodeNumber, PeerClient, PeerError, PeerStream, Pending, Security, Transport,
    serve, service,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

pub(crate) const CLUSTER: u128 = 0xC1;

/// Timeout of each step in these tests.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A deadline that should never expire.
pub(crate) const LONG_DEADLINE: Duration = Duration::from_secs(60);

pub(crate) fn member(node: NodeNumber) -> Member {
    Member { cluster: CLUSTER, node }
}

/// Awaits `future` with a timeout.
pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(TIMEOUT, future).await {
        Ok(value) => value,
        Err(_) => panic!("{what}: not within {TIMEOUT:?}"),
    }
}

/// Acts on the request: `refuse`, `hang` until cancelled, `wait` until released, or echo.
pub(crate) struct ScriptedHandler {
    streams: mpsc::Sender<(NodeNumber, Bytes, PeerStream)>,
    /// Notified when a `hang` or `wait` call starts.
    pub(crate) begun: Arc<Notify>,
    /// A call that hung was dropped.
    pub(crate) dropped: Arc<Notify>,
    /// Releases the waiting calls.
    pub(crate) release: Arc<Notify>,
}

struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl Handler for ScriptedHandler {
    fn call(&self, from: NodeNumber, lane: Lane, request: Bytes) -> Pending<Result<Bytes, String>> {
        let (begun, dropped, release) =
            (Arc::clone(&self.begun), Arc::clone(&self.dropped), Arc::clone(&self.release));
        Box::pin(async move {
            match request.as_ref() {
                b"refuse" => return Err(format!("node {from} asked for it")),
                b"hang" => {
                    let _notify = NotifyOnDrop(dropped);
                    begun.notify_one();
                    std::future::pending::<()>().await;
                }
                b"wait" => {
                    begun.notify_one();
                    release.notified().await;
                }
                b"who" => return Ok(Bytes::from(format!("{from} {lane:?}"))),
                _ => {}
            }
            Ok(request)
        })
    }

    fn accept(&self, from: NodeNumber, opening: Bytes, stream: PeerStream) -> Result<(), String> {
        if opening.as_ref() == b"refuse" {
            return Err("no streams of this kind".to_owned());
        }
        self.streams.try_send((from, opening, stream)).map_err(|error| error.to_string())
    }
}

pub(crate) struct Node {
    pub(crate) address: SocketAddr,
    pub(crate) handler: Arc<ScriptedHandler>,
    streams: mpsc::Receiver<(NodeNumber, Bytes, PeerStream)>,
    shutdown: Option<DropGuard>,
    serving: JoinHandle<()>,
}

impl Node {
    pub(crate) async fn start(local: Member, security: Security) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Self::on(listener, local, security, |_| Ok(()))
    }

    pub(crate) fn on(
        listener: TcpListener,
        local: Member,
        security: Security,
        membership: impl Fn(NodeNumber) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        Self::with_clients_on(None, listener, local, security, membership)
    }

    /// With `clients`, that runtime serves every request that is not a peer's.
    pub(crate) fn with_clients_on(
        clients: Option<Handle>,
        listener: TcpListener,
        local: Member,
        security: Security,
        membership: impl Fn(NodeNumber) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        let address = listener.local_addr().unwrap();
        let (sender, streams) = mpsc::channel(100);
        let handler = Arc::new(ScriptedHandler {
            streams: sender,
            begun: Arc::default(),
            dropped: Arc::default(),
            release: Arc::default(),
        });
        let peers = service(local, &security, Arc::new(membership), Arc::clone(&handler) as Arc<dyn Handler>);
        let stopped = CancellationToken::new();
        let shutdown = stopped.clone().drop_guard();
        let serving = tokio::spawn(async move {
            let routes = tonic::service::Routes::new(peers);
            let clients = clients.unwrap_or_else(Handle::current);
            serve(listener, routes, security, clients, stopped).await.unwrap();
        });
        Self { address, handler, streams, shutdown: Some(shutdown), serving }
    }

    /// The next stream that a peer opens.
    pub(crate) async fn accepted(&mut self) -> (NodeNumber, Bytes, PeerStream) {
        soon("a stream is opened", self.streams.recv()).await.unwrap()
    }

    /// All connections are cut and the listener closed, as if the process had died.
    pub(crate) async fn kill(self) {
        self.serving.abort();
        let _ = self.serving.await;
    }

    pub(crate) fn shut_down(&mut self) {
        drop(self.shutdown.take());
    }

    pub(crate) async fn ended(self) {
        soon("the server ends", self.serving).await.unwrap();
    }
}

pub(crate) fn client(local: Member, security: Security) -> PeerClient {
    PeerClient::new(local, security, Handle::current(), 1 << 30)
}

/// A client of node 1 that knows node 2 at `address`.
pub(crate) fn client_to(address: SocketAddr) -> PeerClient {
    let client = client(member(1), Security::Insecure);
    client.set_address(2, address.to_string());
    client
}

pub(crate) async fn ask(
    client: &PeerClient,
    to: NodeNumber,
    request: &'static str,
) -> Result<Bytes, PeerError> {
    let request = Bytes::from_static(request.as_bytes());
    soon("a call ends", client.call(to, Lane::Control, request, LONG_DEADLINE)).await
}

pub(crate) async fn open(
    client: &PeerClient,
    to: NodeNumber,
    opening: &'static str,
) -> Result<PeerStream, PeerError> {
    soon("a stream is opened", client.open(to, Bytes::from_static(opening.as_bytes()))).await
}

pub(crate) async fn next(stream: &mut PeerStream) -> Option<Result<Bytes, PeerError>> {
    soon("a frame or the end", stream.frames.recv()).await
}

/// The fault that the proxy injects.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(crate) enum Fault {
    Whole,
    /// One bit of every run of [`MARK`] is flipped, from the client to the server.
    GarblesRequests,
    /// The same from the server to the client.
    GarblesAnswers,
    /// Silently drops all traffic.
    Cut,
}

pub(crate) const MARK: u8 = 0xA5;

/// Starts a fault-injecting proxy to `to`.
pub(crate) async fn proxy(to: SocketAddr) -> (SocketAddr, Arc<AtomicU8>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let state = Arc::new(AtomicU8::new(Fault::Whole as u8));
    let states = Arc::clone(&state);
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let Ok(far) = TcpStream::connect(to).await else { continue };
            let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
            tokio::spawn(carry(near_in, far_out, Arc::clone(&states), Fault::GarblesRequests));
            tokio::spawn(carry(far_in, near_out, Arc::clone(&states), Fault::GarblesAnswers));
        }
    });
    (address, state)
}

async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, state: Arc<AtomicU8>, garbles: Fault) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        let state = state.load(Ordering::SeqCst);
        if state == Fault::Cut as u8 {
            std::future::pending::<()>().await;
        }
        if state == garbles as u8
            && let Some(at) = buffer[..read].windows(8).position(|run| run == [MARK; 8])
        {
            buffer[at] ^= 1;
        }
        if to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
}
