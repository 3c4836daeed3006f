//! Accepts HTTP/1.1 connections, and bounds their number, memory and idle time.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use axum::{
    Extension, Router,
    body::{Body, HttpBody as _},
    extract::Request,
    middleware::{Next, from_fn},
    response::Response,
};
use futures_util::{StreamExt as _, stream};
use http::{HeaderValue, header::CONNECTION};
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
    sync::watch,
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;
use tower::Layer as _;

use super::{guard::Transport, owner};

/// A further connection closes the oldest that has no API request in progress, so that idle clients cannot lock out a health check.
const MAX_CONNECTIONS: usize = 256;
/// For the TLS handshake, and for the head of each request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_HEAD_BYTES: usize = 32 << 10;
/// Wait after a failed accept, which usually means that descriptors have run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Lets a request mark its connection as in use.
#[derive(Clone)]
pub(super) struct Activity(Weak<()>);

/// Keeps the connection from being closed for another.
pub(super) struct Busy(#[expect(dead_code, reason = "only its reference count is read")] Option<Arc<()>>);

impl Activity {
    pub(super) fn busy(&self) -> Busy {
        Busy(self.0.upgrade())
    }
}

pub(super) async fn serve(socket: TcpListener, tls: Option<watch::Receiver<TlsAcceptor>>, router: Router) {
    let router = router.layer(from_fn(announce_close));
    let local_listener = socket.local_addr().is_ok_and(|address| address.ip().is_loopback());
    let mut connections: VecDeque<(AbortOnDropHandle<()>, Arc<()>)> = VecDeque::new();
    loop {
        let Ok((stream, peer)) = socket.accept().await else {
            sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        connections.retain(|(connection, _)| !connection.is_finished());
        if connections.len() >= MAX_CONNECTIONS {
            let idle = connections.iter().rposition(|(_, users)| Arc::strong_count(users) == 1);
            connections.remove(idle.unwrap_or(MAX_CONNECTIONS - 1));
        }
        // Replies are written whole, and the last part of one must not wait for an acknowledgement.
        let _ = stream.set_nodelay(true);
        let users = Arc::new(());
        let local_peer = peer.ip().to_canonical().is_loopback();
        let is_owner = local_peer && stream.local_addr().is_ok_and(|local| owner::is_trusted(peer, local));
        let transport = (
            Transport { tls: tls.is_some(), local_peer, is_owner, local_listener, allows_clear_text: false },
            Activity(Arc::downgrade(&users)),
        );
        let (acceptor, router) = (tls.as_ref().map(|tls| tls.borrow().clone()), router.clone());
        let connection = tokio::spawn(async move {
            let Some(acceptor) = acceptor else { return respond(stream, transport, router).await };
            if let Ok(Ok(stream)) = timeout(IDLE_TIMEOUT, acceptor.accept(stream)).await {
                respond(stream, transport, router).await;
            }
        });
        connections.push_front((AbortOnDropHandle::new(connection), users));
    }
}

/// hyper closes a connection whose request body was not read. Unless the reply says so, the client's next request is lost.
async fn announce_close(request: Request, next: Next) -> Response {
    if request.body().is_end_stream() {
        return next.run(request).await;
    }
    let was_read = Arc::new(AtomicBool::new(false));
    let at_end = was_read.clone();
    let end = stream::poll_fn(move |_| {
        at_end.store(true, Ordering::Relaxed);
        Poll::Ready(None)
    });
    let mut response =
        next.run(request.map(|body| Body::from_stream(body.into_data_stream().chain(end)))).await;
    if !was_read.load(Ordering::Relaxed) {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

async fn respond(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    (transport, activity): (Transport, Activity),
    router: Router,
) {
    let service = TowerToHyperService::new((Extension(transport), Extension(activity)).layer(router));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    if let Err(error) = connection.await {
        tracing::debug!(%error, "HTTP connection ended");
    }
}
