//! Connections to the API over TCP or TLS. The server is identified by its certificate, not its address.

use std::{
    error::Error,
    future::Future,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint, Uri},
};

use crate::peer::{
    Member, MutualTls, Security,
    identity::API_NAME,
    link::{is_about_identity, tls_cause},
    path::{Path, Stream},
    security,
    stall::PING_TIMEOUT,
};

/// The idle time before a ping, and the silence after which a connection is closed.
const KEEP_ALIVE: Duration = Duration::from_secs(3);
const MAX_SILENCE: Duration = Duration::from_secs(6);

/// Each queued call dials separately. For this long after a connect timeout they fail immediately, so that an unresponsive
/// machine costs one timeout in total.
const FAIL_FAST_WINDOW: Duration = Duration::from_millis(100);

/// Why there is no connection.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum DialError {
    /// The connection failed, but a retry may succeed.
    #[error("{0}")]
    Down(String),
    /// The connection attempt timed out.
    #[error("{0}")]
    TimedOut(String),
    /// Identity verification failed.
    #[error("{0}")]
    Distrusted(String),
}

/// The connection error behind `status`, if any.
pub(super) fn not_connected(status: &Status) -> Option<&DialError> {
    std::iter::successors(status.source(), |&error| error.source()).find_map(|error| error.downcast_ref())
}

/// Whether a failed call may have been executed: it had a connection, and its outcome is unknown.
pub fn may_have_happened(status: &Status) -> bool {
    let unknown = status.source().is_some()
        || matches!(status.code(), Code::Unknown | Code::DeadlineExceeded | Code::Cancelled);
    unknown && not_connected(status).is_none()
}

/// Gives the path for each new connection.
type PathSource = Arc<dyn Fn() -> Arc<Path> + Send + Sync>;

/// The path to `address` (`HOST:PORT`), or `None` if that is malformed.
pub(super) fn path_to(address: &str) -> Option<Arc<Path>> {
    let uri: Uri = format!("http://{}", address.trim_prefix("http://")).parse().ok()?;
    uri.port_u16()?;
    Some(Path::direct(uri.authority()?.as_str()))
}

/// A lazy, reconnecting channel.
pub(super) fn channel(path: Arc<Path>, tls: Option<Arc<ClientConfig>>, timeout: Duration) -> Option<Channel> {
    let name = ServerName::try_from(API_NAME).ok()?;
    dial(Arc::new(move || path.clone()), tls.map(|config| Tls { config, name, node: None }), timeout)
}

/// A channel to another node's API, authenticated as this node.
pub(crate) fn to_node(
    path: PathSource,
    to: Member,
    security: &Security,
    timeout: Duration,
) -> Option<Channel> {
    let tls = match security {
        Security::Insecure => None,
        Security::Mutual(tls) => Some(Tls {
            config: Arc::clone(&tls.client),
            name: security::server_name(to).ok()?,
            node: Some(tls.clone()),
        }),
    };
    dial(path, tls, timeout)
}

fn dial(path: PathSource, tls: Option<Tls>, timeout: Duration) -> Option<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{}", path().address))
        .ok()?
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true);
    Some(endpoint.connect_with_connector_lazy(Dialler { path, tls, timeout, late: Arc::default() }))
}

#[derive(Clone)]
struct Tls {
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    /// The credentials of the calling node, whose connections end when it distrusts a CA.
    node: Option<MutualTls>,
}

#[derive(Clone)]
struct Dialler {
    path: PathSource,
    tls: Option<Tls>,
    timeout: Duration,
    /// The time of the last connect timeout.
    late: Arc<Mutex<Option<Instant>>>,
}

impl tower::Service<Uri> for Dialler {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = DialError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, DialError>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), DialError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        let Self { path, tls, timeout, late } = self.clone();
        let path = path();
        Box::pin(async move {
            let noted = || late.lock();
            let just_now = noted().is_some_and(|at| at.elapsed() < FAIL_FAST_WINDOW);
            if !just_now {
                match connect(&path, tls, timeout).await {
                    Err(DialError::TimedOut(_)) => *noted() = Some(Instant::now()),
                    connected => return connected.map(TokioIo::new),
                }
            }
            let address = &path.address;
            Err(DialError::TimedOut(format!("connecting to {address}: no connection within {timeout:?}")))
        })
    }
}

async fn connect(
    path: &Arc<Path>,
    tls: Option<Tls>,
    timeout: Duration,
) -> Result<Box<dyn Stream>, DialError> {
    let address = &path.address;
    let stream = path
        .connect(&path.route(), timeout, MAX_SILENCE)
        .await
        .map_err(|error| failure("connecting to", address, &error))?;
    let Some(Tls { config, name, node }) = tls else { return Ok(stream) };
    let epoch = node.map_or_default(|node| node.epoch());
    let stream = path.handshake(timeout, TlsConnector::from(config).connect(name, stream)).await;
    Ok(Box::new(epoch.bind(stream.map_err(|error| tls_error(address, &error))?)))
}

fn tls_error(address: &str, error: &io::Error) -> DialError {
    match tls_cause(error) {
        Some(rustls::Error::InvalidCertificate(rustls::CertificateError::Other(cause))) => {
            DialError::Distrusted(format!("{address} is not trusted: {cause}"))
        }
        Some(rustls::Error::InvalidCertificate(cause)) => DialError::Distrusted(format!(
            "{address} is not trusted: its certificate is not valid here: {cause}"
        )),
        Some(rustls::Error::InvalidMessage(_)) => DialError::Distrusted(format!(
            "{address} does not speak TLS, which a secure cluster requires; for an insecure cluster, pass --insecure"
        )),
        Some(rustls::Error::AlertReceived(alert)) if is_about_identity(*alert) => {
            DialError::Distrusted(format!("{address} does not accept this node's certificate ({alert:?})"))
        }
        _ => failure("TLS with", address, error),
    }
}

fn failure(step: &str, address: &str, error: &io::Error) -> DialError {
    let text = format!("{step} {address}: {error}");
    if error.kind() == io::ErrorKind::TimedOut { DialError::TimedOut(text) } else { DialError::Down(text) }
}
