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
    sync::{Notify, Semaphore},
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::service::Routes;
use tower::ServiceExt;

use super::{
    PeerConnection, Security,
    bounds::{CONNECTION_WINDOW, HTTP2_FRAME, SERVER_PING_INTERVAL, SERVER_PING_TIMEOUT, STREAM_WINDOW},
    socket::Socket,
};

/// Concurrent connections from peers and clients. Further ones wait in the listen backlog.
const MAX_CONNECTIONS: usize = 1024;

/// Requests and streams at once on one connection.
const MAX_REQUESTS: u32 = 256;

/// Timeout for the TLS handshake, and again for the first request, so that unused connections are closed.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(5);

/// Grace period for requests in flight at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(3);

/// Delay after a failed accept, for example when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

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
    let room = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            // Reaps finished connections.
            Some(_) = connections.join_next() => continue,
            accepted = accept(&listener, &room) => accepted,
        };
        let Some((tcp, permit)) = accepted else { continue };
        let serving = serve_connection(tcp, services.clone(), security.clone(), stopping.clone());
        connections.spawn(async move {
            let _permit = permit;
            serving.await;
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

async fn accept(
    listener: &TcpListener,
    room: &Arc<Semaphore>,
) -> Option<(TcpStream, tokio::sync::OwnedSemaphorePermit)> {
    let permit = Arc::clone(room).acquire_owned().await.ok()?;
    match listener.accept().await {
        Ok((tcp, _)) => Some((tcp, permit)),
        Err(_) => {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            None
        }
    }
}

async fn serve_connection(
    tcp: TcpStream,
    services: Services,
    security: Security,
    stopping: CancellationToken,
) {
    super::socket::tune(&tcp);
    let Security::Mutual(tls) = security else {
        return serve_http2(Socket::new(tcp), services, PeerConnection::new(None), stopping).await;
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
            tokio::select! {
                biased;
                () = epoch.drain(&draining), if has_certificate => {}
                () = serve_http2(stream, services, PeerConnection::new(shown), draining.clone()) => {}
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

async fn serve_http2<S>(
    stream: S,
    services: Services,
    connection: PeerConnection,
    stopping: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let Services { routes, clients } = services;
    let executor = Executor { clients, is_from_client: Arc::default() };
    let requested = Arc::new(Notify::new());
    let answer = service_fn({
        let is_from_client = Arc::clone(&executor.is_from_client);
        let requested = Arc::clone(&requested);
        move |mut request: hyper::Request<Incoming>| {
            is_from_client.store(!request.uri().path().starts_with(PEER_PATHS), Ordering::Relaxed);
            requested.notify_one();
            request.extensions_mut().insert(connection.clone());
            routes.clone().oneshot(request)
        }
    });
    let mut serving = Box::pin(http2(executor.clone()).serve_connection(TokioIo::new(stream), answer));
    tokio::select! {
        biased;
        _ = serving.as_mut() => return,
        () = requested.notified() => {}
        () = stopping.cancelled() => {}
        () = tokio::time::sleep(HANDSHAKE_DEADLINE) => return,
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
