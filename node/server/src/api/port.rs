//! A port on which a node speaks another system's protocol: its socket, its TLS and its connections.

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow, ensure};
use dolomedes_netproto::{
    admission::{Listener, Pass, STALL_TIMEOUT, Seats},
    peer::Duplex,
};
use dolomedes_options::Usage;
use futures_util::future::BoxFuture;
use tokio::{net::TcpListener, sync::watch, time::timeout};
use tokio_io_timeout::TimeoutStream;
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::Api;
use crate::{keys::ports::watch_files, startup::is_address};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node that stops waits for the requests in progress.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// What differs between ports.
pub struct Protocol {
    /// As in the flags `--NAME-listen`, `--NAME-cert` and `--NAME-key`.
    pub name: &'static str,
    /// Its usual port number.
    pub number: u16,
    /// The scheme of its URLs without TLS. With TLS, it ends in `s`.
    pub scheme: &'static str,
    /// Its name in a TLS handshake, if it has one.
    pub alpn: Option<&'static [u8]>,
}

/// A bound port.
pub struct Port {
    protocol: Protocol,
    address: String,
    socket: TcpListener,
    files: Option<watch::Receiver<TlsAcceptor>>,
    /// With the port number that was bound.
    local: std::net::SocketAddr,
    has_tls: bool,
}

/// A port while it is served.
pub struct Serving {
    stopping: CancellationToken,
    connections: TaskTracker,
}

impl Port {
    /// `files` are the operator's certificate and key.
    pub async fn bind(
        protocol: Protocol,
        address: &str,
        files: Option<(PathBuf, PathBuf)>,
        is_insecure: bool,
    ) -> anyhow::Result<Self> {
        let (name, number) = (protocol.name, protocol.number);
        ensure!(
            is_address(address) && !address.contains('/'),
            Usage(anyhow!("--{name}-listen `{address}`: expected HOST:PORT, such as 127.0.0.1:{number}"))
        );
        let files = files.map(|(cert, key)| watch_files(name, cert, key)).transpose().map_err(Usage)?;
        let socket = TcpListener::bind(address).await.with_context(|| {
            format!(
                "--{name}-listen {address}: cannot listen; choose a free port on an address of this machine"
            )
        })?;

        let local =
            socket.local_addr().with_context(|| format!("--{name}-listen: cannot read the address"))?;
        ensure!(
            !is_insecure || local.ip().is_loopback(),
            Usage(anyhow!("--insecure is for loopback addresses, and --{name}-listen {address} is not one"))
        );
        let has_tls = !is_insecure || files.is_some();
        Ok(Self { protocol, address: address.to_owned(), socket, files, local, has_tls })
    }

    /// Its URL. If it listens on every address, that has the host of `advertise`.
    pub fn url(&self, advertise: Option<&str>) -> String {
        let address = advertise.filter(|_| self.local.ip().is_unspecified()).unwrap_or(&self.address);
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        format!(
            "{}{}://{host}:{}",
            self.protocol.scheme,
            if self.has_tls { "s" } else { "" },
            self.local.port()
        )
    }

    /// Passes each connection to `serve`, which should end it once `stopping` is cancelled and its requests are answered.
    pub fn serve(
        self,
        api: &Api,
        advertise: &str,
        stopping: CancellationToken,
        serve: impl Fn(Box<dyn Duplex>, Arc<Pass>) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) -> Serving {
        let issued = api.host_certificate(&[&self.address, advertise]);
        let serving = Serving { stopping: stopping.clone(), connections: TaskTracker::new() };
        let (connections, serve) = (serving.connections.clone(), Arc::new(serve));

        tokio::spawn(stopping.run_until_cancelled_owned(async move {
            let tls = if self.files.is_some() { self.files } else { issued.await };
            let mut listener = Listener::new(self.socket, Seats::of_process());
            loop {
                let (stream, _, pass) = listener.accept().await;
                let acceptor = tls.as_ref().map(|tls| with_alpn(&tls.borrow(), self.protocol.alpn));
                let serve = serve.clone();
                connections.spawn(async move {
                    let serving = async {
                        if let Some(socket) = open(stream, acceptor).await {
                            serve(socket, pass.clone()).await;
                        }
                    };
                    tokio::select! {
                        () = serving => {}
                        () = pass.revoked() => {}
                    }
                });
            }
        }));
        serving
    }
}

fn with_alpn(acceptor: &TlsAcceptor, alpn: Option<&[u8]>) -> TlsAcceptor {
    let mut config = rustls::ServerConfig::clone(acceptor.config());
    config.alpn_protocols = Vec::from_iter(alpn.map(<[u8]>::to_vec));
    Arc::new(config).into()
}

async fn open(stream: tokio::net::TcpStream, acceptor: Option<TlsAcceptor>) -> Option<Box<dyn Duplex>> {
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(STALL_TIMEOUT));
    let stream = Box::pin(stream);

    let Some(acceptor) = acceptor else { return Some(Box::new(stream)) };
    let stream = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await.ok()?.ok()?;
    Some(Box::new(stream))
}

impl Serving {
    /// Closes each connection once its requests are answered.
    pub async fn stop(self) {
        self.stopping.cancel();
        self.connections.close();
        let _ = timeout(STOP_TIMEOUT, self.connections.wait()).await;
    }
}
