//! The accept loop: TLS, one [`PeerConnection`] per connection, HTTP/2 and graceful shutdown. Peers and clients share the port,
//! but can be served by different runtimes.

use std::{
    future::Future,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::Handle,
    sync::Notify,
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::service::Routes;
use tower::ServiceExt;

use super::{
    PeerConnection, Security,
    bounds::{CONNECTION_WINDOW, HTTP2_FRAME, SERVER_PING_INTERVAL, SERVER_PING_TIMEOUT, STREAM_WINDOW},
    reply::Reply,
    socket::Socket,
};
use crate::{
    admission::{Caller, Listener, Pass, Seats},
    wire::CALLING_NODE,
};

/// Requests and streams at once on a client's connection.
const MAX_REQUESTS: u32 = 256;
/// The same for another node, which passes on the watches and lock waits of all its clients.
const MAX_PASSED_ON: u32 = 65_536;

/// The same on the etcd port, whose clients share one connection among all their threads.
const MAX_ON_OTHER_PORT: u32 = 16_384;

/// Timeout for the TLS handshake, and again for the first request, so that unused connections are closed.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(5);

/// Grace period for requests in flight at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(3);

/// How long and how much to read after a failed handshake. Closing with unread bytes would reset the connection before
/// the client sees the alert.
const LINGER: Duration = Duration::from_secs(1);
const LINGER_BYTES: u64 = 64 << 10;

/// The first byte of a TLS connection: a record of the handshake (RFC 8446, 5.1).
const TLS_HANDSHAKE: u8 = 0x16;

/// The error for a plaintext client.
const WITHOUT_TLS: &str =
    "this node speaks TLS only: connect with a token from its cluster, without --insecure";

/// The start of every path of the peer service.
const PEER_PATHS: &str = "/dolomedes.peer.";

/// The starts of the paths that only a client with a seat may call. The others are for operators too.
const CLIENT_PATHS: [&str; 11] = [
    "/dolomedes.v1.Queues/",
    "/dolomedes.v1.Registry/",
    "/dolomedes.v1.Locks/",
    "/dolomedes.v1.Checkpoints/",
    "/dolomedes.v1.Results/",
    "/dolomedes.v1.GoneItems/",
    "/dolomedes.v1.History/",
    "/grpc.health.v1.Health/Watch",
    "/grpc.reflection.",
    "/etcdserverpb.",
    "/v3lockpb.",
];

/// The streams that a client can resume.
const WATCH_PATHS: [&str; 3] = [
    "/dolomedes.v1.Registry/Watch",
    "/dolomedes.v1.Checkpoints/WatchCheckpoints",
    "/etcdserverpb.Watch/Watch",
];

/// Maximum size of a header list, in bytes.
const MAX_HEADERS: u32 = 16 << 10;

/// Serves `routes` on `listener` until `shutdown`, then gives requests three seconds to finish. Dropping the future
/// closes all connections at once.
///
/// The runtime that polls the future accepts connections and serves peers. Any other connection moves to the runtime
/// `clients` with its first request, so a peer never waits for a thread of that runtime.
///
/// # Errors
/// [`io::ErrorKind::InvalidInput`] if `security` is [`Security::Insecure`] and `listener` can be reached from
/// elsewhere.
pub fn serve(
    listener: TcpListener,
    routes: Routes,
    security: Security,
    clients: Handle,
    shutdown: CancellationToken,
) -> BoxFuture<'static, io::Result<()>> {
    // Boxing compiles the future in this crate and not in its caller, which is optimized less.
    Box::pin(accept_all(listener, routes, security, clients, shutdown))
}

/// A connection of any kind. Boxed, its HTTP/2 server is compiled in this crate and not in the caller's, which is optimized less.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

/// Serves prepared `routes` on a connection of a port that no member uses. After `stopping`, it takes no new request.
pub fn serve_client(
    stream: Box<dyn Duplex>,
    pass: Arc<Pass>,
    routes: Routes,
    stopping: CancellationToken,
) -> BoxFuture<'static, ()> {
    let origin = Origin { pass, connection: PeerConnection::new(None), entrance: Entrance::OtherPort };
    Box::pin(serve_http2(stream, Services { routes, clients: Handle::current() }, origin, stopping))
}

async fn accept_all(
    listener: TcpListener,
    routes: Routes,
    security: Security,
    clients: Handle,
    shutdown: CancellationToken,
) -> io::Result<()> {
    // It may have been bound on another runtime.
    let listener = TcpListener::from_std(listener.into_std()?)?;
    let address = listener.local_addr()?;
    if !security.suffices_for(address.ip()) {
        let text = format!(
            "without TLS a node listens on loopback only, and {address} is not a loopback address; use one, or enable TLS"
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    let services = Services { routes: routes.prepare(), clients };
    let stopping = CancellationToken::new();
    let mut listener = Listener::new(listener, Seats::of_process());
    let mut connections = JoinSet::new();
    while let Some((tcp, _, pass)) = shutdown.run_until_cancelled(listener.accept()).await {
        while connections.try_join_next().is_some() {}
        let serving =
            serve_connection(tcp, pass.clone(), services.clone(), security.clone(), stopping.child_token());
        connections.spawn(async move {
            tokio::select! {
                () = serving => {}
                () = pass.revoked() => {}
            }
        });
    }
    drop(listener);
    stopping.cancel();
    let ended = async { while connections.join_next().await.is_some() {} };
    // Dropping the set aborts the remaining connections.
    let _ = tokio::time::timeout(SHUTDOWN_GRACE, ended).await;
    Ok(())
}

/// What answers the requests of every connection.
#[derive(Clone)]
struct Services {
    routes: Routes,
    clients: Handle,
}

/// Spawns each request's task on the runtime for its kind.
#[derive(Clone)]
struct Executor {
    clients: Handle,
    /// Of the latest request. hyper spawns a request's task right after it has called the service.
    is_from_client: Arc<AtomicBool>,
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, task: F) {
        if self.is_from_client.load(Ordering::Relaxed) {
            self.clients.spawn(task);
        } else {
            tokio::spawn(task);
        }
    }
}

/// `stopping` belongs to this connection.
async fn serve_connection(
    tcp: TcpStream,
    pass: Arc<Pass>,
    services: Services,
    security: Security,
    stopping: CancellationToken,
) {
    let Security::Mutual(tls) = security else {
        let origin = Origin { pass, connection: PeerConnection::new(None), entrance: Entrance::Member };
        return serve_http2(Socket::new(tcp), services, origin, stopping).await;
    };
    match tokio::time::timeout(HANDSHAKE_DEADLINE, speaks_tls(&tcp)).await {
        Ok(Ok(true)) => {}
        Ok(Ok(false)) => {
            let _ = tokio::time::timeout(HANDSHAKE_DEADLINE, reject_plaintext(tcp, stopping)).await;
            return;
        }
        Ok(Err(_)) | Err(_) => return,
    }
    let epoch = tls.epoch();
    let handshake = TlsAcceptor::from(tls.server).accept(Socket::new(tcp)).into_fallible();
    match tokio::time::timeout(HANDSHAKE_DEADLINE, handshake).await {
        Ok(Ok(stream)) => {
            let certificates = stream.get_ref().1.peer_certificates();
            let shown = certificates.and_then(|chain| chain.first()).map(|first| first.clone().into_owned());
            let (has_certificate, draining) = (shown.is_some(), stopping.child_token());
            let entrance = if has_certificate { Entrance::Member } else { Entrance::Client };
            let origin = Origin { pass, connection: PeerConnection::new(shown), entrance };
            tokio::select! {
                biased;
                () = epoch.drain(&draining), if has_certificate => {}
                () = serve_http2(stream, services, origin, draining.clone()) => {}
            }
        }
        Ok(Err((_, tcp))) => {
            // Best effort: the connection closes either way.
            let _ = tokio::time::timeout(LINGER, linger(tcp)).await;
        }
        Err(_) => {}
    }
}

/// Whether a client begins with a TLS handshake.
async fn speaks_tls(tcp: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    match tcp.peek(&mut first).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(first[0] == TLS_HANDSHAKE),
    }
}

/// Rejects a plaintext client with a gRPC status, which any client can display.
async fn reject_plaintext(tcp: TcpStream, stopping: CancellationToken) {
    let answer = service_fn(|_: hyper::Request<Incoming>| async {
        let refusal = tonic::Status::unauthenticated(WITHOUT_TLS);
        Ok::<_, std::convert::Infallible>(refusal.into_http::<tonic::body::Body>())
    });
    let mut serving = std::pin::pin!(http2(TokioExecutor::new()).serve_connection(TokioIo::new(tcp), answer));
    tokio::select! {
        _ = serving.as_mut() => {}
        () = stopping.cancelled() => {}
    }
}

fn http2<E>(executor: E) -> http2::Builder<E> {
    let mut http2 = http2::Builder::new(executor);
    http2
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_REQUESTS)
        .max_header_list_size(MAX_HEADERS)
        .max_frame_size(HTTP2_FRAME)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .keep_alive_interval(SERVER_PING_INTERVAL)
        .keep_alive_timeout(SERVER_PING_TIMEOUT);
    http2
}

async fn linger(mut tcp: Socket) -> io::Result<()> {
    tcp.shutdown().await?;
    tokio::io::copy(&mut tcp.take(LINGER_BYTES), &mut tokio::io::sink()).await?;
    Ok(())
}

/// Where the requests of a connection come from.
struct Origin {
    pass: Arc<Pass>,
    connection: PeerConnection,
    entrance: Entrance,
}

#[derive(Clone, Copy, PartialEq)]
enum Entrance {
    /// It has a certificate of the cluster, or needs none.
    Member,
    Client,
    /// Its clients connect long before their first request.
    OtherPort,
}

impl Origin {
    fn caller(&self, request: &hyper::Request<Incoming>) -> Caller {
        let path = request.uri().path();
        if self.entrance == Entrance::Member
            && (path.starts_with(PEER_PATHS) || request.headers().contains_key(CALLING_NODE))
        {
            Caller::Member
        } else if CLIENT_PATHS.iter().any(|start| path.starts_with(start)) {
            Caller::Client
        } else {
            Caller::Operator
        }
    }
}

async fn serve_http2<S>(stream: S, services: Services, origin: Origin, stopping: CancellationToken)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let Services { routes, clients } = services;
    let executor = Executor { clients, is_from_client: Arc::default() };
    let requested = Arc::new(Notify::new());
    let entrance = origin.entrance;
    let max_requests = match entrance {
        Entrance::Member => MAX_PASSED_ON,
        Entrance::Client => MAX_REQUESTS,
        Entrance::OtherPort => MAX_ON_OTHER_PORT,
    };
    let answer = service_fn({
        let stopping = stopping.clone();
        let is_from_client = Arc::clone(&executor.is_from_client);
        let requested = Arc::clone(&requested);
        move |mut request: hyper::Request<Incoming>| {
            is_from_client.store(!request.uri().path().starts_with(PEER_PATHS), Ordering::Relaxed);
            requested.notify_one();
            let caller = origin.caller(&request);
            let admitted = origin.pass.admit(caller).inspect_err(|_| stopping.cancel());
            let is_resumable = caller == Caller::Client && WATCH_PATHS.contains(&request.uri().path());
            request.extensions_mut().insert(origin.connection.clone());

            let routes = routes.clone();
            async move {
                let (response, serving) = match admitted {
                    Ok(serving) => (routes.oneshot(request).await?, Some(serving)),
                    Err(full) => (tonic::Status::resource_exhausted(full.to_string()).into_http(), None),
                };
                Ok::<_, std::convert::Infallible>(
                    response.map(|body| Reply::new(body, serving, is_resumable)),
                )
            }
        }
    });
    let mut serving = Box::pin(
        http2(executor.clone())
            .max_concurrent_streams(max_requests)
            .serve_connection(TokioIo::new(stream), answer),
    );
    tokio::select! {
        biased;
        _ = serving.as_mut() => return,
        () = requested.notified() => {}
        () = stopping.cancelled() => {}
        () = tokio::time::sleep(HANDSHAKE_DEADLINE), if entrance != Entrance::OtherPort => return,
    }
    let rest = async move {
        tokio::select! {
            _ = serving.as_mut() => return,
            () = stopping.cancelled() => {}
        }
        serving.as_mut().graceful_shutdown();
        // The client sees any error through its requests.
        let _ = serving.await;
    };
    if executor.is_from_client.load(Ordering::Relaxed) {
        // It fails only if that runtime shuts down.
        let _ = AbortOnDropHandle::new(executor.clients.spawn(rest)).await;
    } else {
        rest.await;
    }
}
