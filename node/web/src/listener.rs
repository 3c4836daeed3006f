//! Accepts HTTP/1.1 connections under the node's [rules](dolomedes_netproto::admission), and bounds their memory and idle time.

use std::{
    sync::{
        Arc,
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
    response::{IntoResponse as _, Response},
};
use dolomedes_netproto::admission::{Caller, Listener, Pass, STALL_TIMEOUT, Seats};
use futures_util::{StreamExt as _, stream};
use http::{
    HeaderValue, StatusCode,
    header::{CONNECTION, RETRY_AFTER},
};
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use serde_json::json;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
    sync::watch,
    task::JoinSet,
    time::timeout,
};
use tokio_io_timeout::TimeoutStream;
use tokio_rustls::TlsAcceptor;
use tower::Layer as _;

use super::{guard::Transport, owner};

/// For the TLS handshake, and for the head of each request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_HEAD_BYTES: usize = 32 << 10;
/// The starts of the API's paths. All others are for operators.
const CLIENT_PATHS: [&str; 3] = ["/v1/", "/v2/", "/mcp"];

pub(super) async fn serve(socket: TcpListener, tls: Option<watch::Receiver<TlsAcceptor>>, router: Router) {
    let router = router.layer((from_fn(admit), from_fn(announce_close)));
    let local_listener = socket.local_addr().is_ok_and(|address| address.ip().is_loopback());
    let mut listener = Listener::new(socket, Seats::of_process());
    let mut connections = JoinSet::new();
    loop {
        let (stream, peer, pass) = listener.accept().await;
        while connections.try_join_next().is_some() {}
        let local_peer = peer.ip().to_canonical().is_loopback();
        let is_owner = local_peer && stream.local_addr().is_ok_and(|local| owner::is_trusted(peer, local));
        let transport =
            Transport { tls: tls.is_some(), local_peer, is_owner, local_listener, allows_clear_text: false };

        let mut stream = TimeoutStream::new(stream);
        stream.set_write_timeout(Some(STALL_TIMEOUT));
        let stream = Box::pin(stream);
        let (acceptor, router, origin) =
            (tls.as_ref().map(|tls| tls.borrow().clone()), router.clone(), (transport, pass.clone()));
        let serving = async move {
            let Some(acceptor) = acceptor else { return respond(stream, origin, router).await };
            if let Ok(Ok(stream)) = timeout(IDLE_TIMEOUT, acceptor.accept(stream)).await {
                respond(stream, origin, router).await;
            }
        };
        connections.spawn(async move {
            tokio::select! {
                () = serving => {}
                () = pass.revoked() => {}
            }
        });
    }
}

async fn admit(Extension(pass): Extension<Arc<Pass>>, request: Request, next: Next) -> Response {
    let is_client = CLIENT_PATHS.iter().any(|start| request.uri().path().starts_with(start));
    match pass.admit(if is_client { Caller::Client } else { Caller::Operator }) {
        Ok(_serving) => next.run(request).await,
        Err(full) => {
            let body = axum::Json(json!({"success": false, "error": full.to_string()}));
            (StatusCode::SERVICE_UNAVAILABLE, [(CONNECTION, "close"), (RETRY_AFTER, "1")], body)
                .into_response()
        }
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
    (transport, pass): (Transport, Arc<Pass>),
    router: Router,
) {
    let service = TowerToHyperService::new((Extension(transport), Extension(pass)).layer(router));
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
