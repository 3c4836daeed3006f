//! One connection to a peer: TCP, TLS, HTTP/2.

use std::{
    fmt,
    future::Future,
    io,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use hyper::{body::Incoming, client::conn::http2};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    runtime::Handle,
};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

use super::{
    Security,
    bounds::{CONNECTION_WINDOW, HTTP2_FRAME, KEEP_ALIVE_INTERVAL, MAX_SILENCE, STREAM_WINDOW},
    hello::{ANY_NODE, Member},
    identity::API_NAME,
    path::{Path, Route},
    security,
    stall::PING_TIMEOUT,
    status,
};

/// Time for the name look-up and TCP, and again for TLS.
pub(super) const CONNECT_DEADLINE: Duration = Duration::from_secs(2);

/// Why a request got no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SendError {
    /// The request was not handled.
    #[error("{0}")]
    Unsent(String),
    /// Authentication failed at either end.
    #[error("{0}")]
    Refused(String),
    /// The request may have been handled.
    #[error("{0}")]
    Broken(String),
}

/// An extension of a request, which is set when the response begins.
#[derive(Clone, Default)]
pub(super) struct Responding(pub(super) Arc<AtomicBool>);

/// An open connection. Clones share it; it ends when [`Link::close`] is called or all clones and streams are gone.
#[derive(Clone)]
pub(super) struct Link {
    sending: http2::SendRequest<Body>,
    refusal: Refusal,
    answered: Arc<AtomicBool>,
    cut: CancellationToken,
    /// The peer's certificate, verified against the CA.
    certificate: Option<Arc<CertificateDer<'static>>>,
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link").field("closed", &self.is_closed()).finish_non_exhaustive()
    }
}

impl Link {
    /// Connects to the end of `path`, where `to` should be. For [`ANY_NODE`], any certificate from the cluster's CA is accepted.
    pub(super) async fn connect(
        path: &Arc<Path>,
        route: &Route,
        to: Member,
        security: &Security,
        runtime: &Handle,
    ) -> Result<Self, SendError> {
        let address = &path.address;
        let stream = path.connect(route, CONNECT_DEADLINE, MAX_SILENCE).await;
        let stream =
            stream.map_err(|error| SendError::Unsent(format!("connecting to {address}: {error}")))?;
        let refusal = Refusal::default();
        let Security::Mutual(tls) = security else { return Self::handshake(stream, refusal, runtime).await };

        let name = match to.node {
            ANY_NODE => ServerName::try_from(API_NAME).map_err(|error| error.to_string()),
            _ => security::server_name(to),
        };
        let epoch = tls.epoch();
        let securing =
            TlsConnector::from(Arc::clone(&tls.client)).connect(name.map_err(SendError::Unsent)?, stream);
        let stream =
            path.handshake(CONNECT_DEADLINE, securing).await.map_err(|error| tls_error(address, &error))?;
        let shown = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let certificate = shown.map(|shown| Arc::new(shown.clone().into_owned()));
        let stream = AlertWatcher { inner: epoch.bind(stream), refusal: refusal.clone() };
        Ok(Self { certificate, ..Self::handshake(stream, refusal, runtime).await? })
    }

    async fn handshake<S>(stream: S, refusal: Refusal, runtime: &Handle) -> Result<Self, SendError>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let spawner = Spawner { runtime: runtime.clone(), cut: CancellationToken::new() };
        let (sending, connection) = http2::Builder::new(spawner.clone())
            .timer(TokioTimer::new())
            .max_frame_size(HTTP2_FRAME)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| SendError::Unsent(status::chain(&error)))?;
        // Connection errors are reported through the requests that they fail.
        hyper::rt::Executor::execute(&spawner, connection);
        Ok(Self { sending, refusal, answered: Arc::default(), cut: spawner.cut, certificate: None })
    }

    /// Checks that the peer presented the certificate of `member`.
    pub(super) fn is_to(&self, member: Member) -> Result<(), String> {
        security::names(self.certificate.as_deref().ok_or("the peer presented no certificate")?, member)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sending.is_closed() || self.cut.is_cancelled()
    }

    /// Whether any response has come.
    pub(super) fn has_answered(&self) -> bool {
        self.answered.load(Ordering::Relaxed)
    }

    pub(super) fn refusal(&self) -> Option<SendError> {
        self.refusal.0.get().cloned().map(SendError::Refused)
    }

    /// Closes the connection and fails its requests.
    pub(super) fn close(&self) {
        self.cut.cancel();
    }
}

impl tower::Service<hyper::Request<Body>> for Link {
    type Response = hyper::Response<Incoming>;
    type Error = SendError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, SendError>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), SendError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: hyper::Request<Body>) -> Self::Future {
        let responding = request.extensions().get::<Responding>().cloned();
        let sent = self.sending.try_send_request(request);
        let (refusal, answered) = (self.refusal.clone(), Arc::clone(&self.answered));
        Box::pin(async move {
            match sent.await {
                Ok(response) => {
                    answered.store(true, Ordering::Relaxed);
                    if let Some(Responding(flag)) = responding {
                        flag.store(true, Ordering::Relaxed);
                    }
                    Ok(response)
                }
                Err(failed) => {
                    let unsent = failed.message().is_some();
                    let error = failed.into_error();
                    let text = status::chain(&error);
                    Err(match refusal.0.get() {
                        Some(reason) => SendError::Refused(reason.clone()),
                        None if unsent || is_unprocessed(&error) => SendError::Unsent(text),
                        None => SendError::Broken(text),
                    })
                }
            }
        })
    }
}

/// Spawns hyper's tasks for one connection, so that they can be cancelled together.
#[derive(Clone)]
struct Spawner {
    runtime: Handle,
    cut: CancellationToken,
}

impl<F> hyper::rt::Executor<F> for Spawner
where
    F: Future<Output: Send> + Send + 'static,
{
    fn execute(&self, part: F) {
        let cut = self.cut.clone();
        self.runtime.spawn(async move {
            tokio::select! {
                biased;
                () = cut.cancelled() => {}
                _ = part => {}
            }
        });
    }
}

/// Whether the peer reports that it did not process the request.
fn is_unprocessed(error: &hyper::Error) -> bool {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<h2::Error>());
    cause.is_some_and(|cause| cause.is_remote() && cause.reason() == Some(h2::Reason::REFUSED_STREAM))
}

/// The peer's reason for rejecting the TLS session, once known.
#[derive(Clone, Debug, Default)]
struct Refusal(Arc<OnceLock<String>>);

/// A TLS stream that records an alert about this node's certificate. In TLS 1.3 the alert follows the handshake, and
/// the HTTP/2 layer reduces it to a string.
struct AlertWatcher<S> {
    inner: S,
    refusal: Refusal,
}

impl<S: AsyncRead + Unpin> AsyncRead for AlertWatcher<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.inner).poll_read(cx, buf);
        if let Poll::Ready(Err(error)) = &read
            && let Some(rustls::Error::AlertReceived(alert)) = tls_cause(error)
            && is_about_identity(*alert)
        {
            // The first one counts.
            let _ = self.refusal.0.set(format!("it does not accept this node's certificate ({alert:?})"));
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AlertWatcher<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}

fn tls_error(address: &str, error: &io::Error) -> SendError {
    match tls_cause(error) {
        Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)) => {
            SendError::Refused(format!(
                "the certificate of {address} does not match the expected node: it belongs to another cluster (UnknownIssuer)"
            ))
        }
        Some(rustls::Error::InvalidCertificate(cause)) => SendError::Refused(format!(
            "the certificate of {address} does not match the expected node: {cause}"
        )),
        Some(rustls::Error::AlertReceived(alert)) if is_about_identity(*alert) => {
            SendError::Refused(format!("{address} does not accept this node's certificate ({alert:?})"))
        }
        Some(rustls::Error::InvalidMessage(_)) => SendError::Refused(format!(
            "{address} does not speak TLS; use --insecure on all nodes or on none"
        )),
        _ => SendError::Unsent(format!("TLS with {address}: {error}")),
    }
}

pub(crate) fn tls_cause(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>())
}

pub(crate) fn is_about_identity(alert: rustls::AlertDescription) -> bool {
    use rustls::AlertDescription as Alert;
    matches!(
        alert,
        Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateRevoked
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::AccessDenied
            | Alert::CertificateRequired
            | Alert::DecryptError
    )
}
