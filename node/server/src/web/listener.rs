//! Accepts HTTP/1.1 connections, and bounds their number, memory and idle time.

use std::{collections::VecDeque, time::Duration};

use axum::{Extension, Router};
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

use super::guard::Transport;

/// A further connection closes the oldest, so that idle clients cannot lock out a health check.
const MAX_CONNECTIONS: usize = 128;
/// For the TLS handshake, and for the head of each request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_HEAD_BYTES: usize = 32 << 10;
/// Wait after a failed accept, which usually means that descriptors have run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

pub(super) async fn serve(socket: TcpListener, tls: Option<watch::Receiver<TlsAcceptor>>, router: Router) {
    let local_listener = socket.local_addr().is_ok_and(|address| address.ip().is_loopback());
    let mut connections: VecDeque<AbortOnDropHandle<()>> = VecDeque::new();
    loop {
        let Ok((stream, peer)) = socket.accept().await else {
            sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        connections.truncate(MAX_CONNECTIONS - 1);
        let local_peer = peer.ip().to_canonical().is_loopback();
        let transport = Transport { tls: tls.is_some(), local_peer, local_listener };
        let (acceptor, router) = (tls.as_ref().map(|tls| tls.borrow().clone()), router.clone());
        connections.push_front(AbortOnDropHandle::new(tokio::spawn(async move {
            let Some(acceptor) = acceptor else { return respond(stream, transport, router).await };
            if let Ok(Ok(stream)) = timeout(IDLE_TIMEOUT, acceptor.accept(stream)).await {
                respond(stream, transport, router).await;
            }
        })));
    }
}

async fn respond(stream: impl AsyncRead + AsyncWrite + Unpin, transport: Transport, router: Router) {
    let service = TowerToHyperService::new(Extension(transport).layer(router));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "HTTP connection ended");
    }
}
