//! Connections to the API over TCP or TLS. The server is identified by its certificate, not its address.

use std::error::Error;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Status};

use crate::peer::identity::API_NAME;
use crate::peer::link::{is_about_identity, tls_cause};
use crate::peer::{Member, MutualTls, Security, security};

/// Keepalive interval and timeout of an idle connection.
const KEEP_ALIVE: Duration = Duration::from_secs(3);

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

/// A lazy, reconnecting channel to `address` (`HOST:PORT`), or `None` if that is malformed.
pub(super) fn channel(address: &str, tls: Option<Arc<ClientConfig>>, timeout: Duration) -> Option<Channel> {
    let name = ServerName::try_from(API_NAME).ok()?;
    dial(address, tls.map(|config| Tls { config, name, node: None }), timeout)
}

/// A channel to another node's API, authenticated as this node. `None` if the address is malformed.
pub fn node_channel(address: &str, to: Member, security: &Security, timeout: Duration) -> Option<Channel> {
    let tls = match security {
        Security::Insecure => None,
        Security::Mutual(tls) => Some(Tls {
            config: Arc::clone(&tls.client),
            name: security::server_name(to).ok()?,
            node: Some(tls.clone()),
        }),
    };
    dial(address, tls, timeout)
}

fn dial(address: &str, tls: Option<Tls>, timeout: Duration) -> Option<Channel> {
    let address = address.strip_prefix("http://").unwrap_or(address);
    let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
    endpoint.uri().port_u16()?;
    let address = endpoint.uri().authority()?.as_str().to_owned();
    let endpoint = endpoint
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true);
    Some(endpoint.connect_with_connector_lazy(Dialler { address, tls, timeout, late: Arc::default() }))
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
    address: String,
    tls: Option<Tls>,
    timeout: Duration,
    /// The time of the last connect timeout.
    late: Arc<Mutex<Option<Instant>>>,
}

/// TCP or TLS.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

impl tower::Service<Uri> for Dialler {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = DialError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, DialError>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), DialError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        let Self { address, tls, timeout, late } = self.clone();
        Box::pin(async move {
            let noted = || late.lock().unwrap_or_else(PoisonError::into_inner);
            let just_now = noted().is_some_and(|at| at.elapsed() < FAIL_FAST_WINDOW);
            if !just_now {
                if let Ok(connected) = tokio::time::timeout(timeout, connect(&address, tls)).await {
                    return connected.map(TokioIo::new);
                }
                *noted() = Some(Instant::now());
            }
            Err(DialError::TimedOut(format!("connecting to {address}: no connection within {timeout:?}")))
        })
    }
}

async fn connect(address: &str, tls: Option<Tls>) -> Result<Box<dyn Stream>, DialError> {
    let tcp = TcpStream::connect(address)
        .await
        .map_err(|error| DialError::Down(format!("connecting to {address}: {error}")))?;
    // The connection also works without TCP_NODELAY.
    let _ = tcp.set_nodelay(true);
    let Some(Tls { config, name, node }) = tls else { return Ok(Box::new(tcp)) };
    let epoch = node.map(|node| node.epoch()).unwrap_or_default();
    let stream = TlsConnector::from(config).connect(name, tcp).await;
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
        _ => DialError::Down(format!("TLS with {address}: {error}")),
    }
}
