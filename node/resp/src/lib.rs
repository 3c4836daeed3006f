//! The Redis port of a node. It translates the commands of Redis Streams into operations on the cluster's streams.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod arguments;
mod commands;
mod connection;
mod input;
mod memory;
mod output;
mod parse;
mod render;
mod session;

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use dolomedes_netproto::admission::{Listener, STALL_TIMEOUT, Seats};
use dolomedes_options::Usage;
use dolomedes_server::{api::Api, keys::ports::watch_files};
use tokio::{net::TcpListener, sync::watch, time::timeout};
use tokio_io_timeout::TimeoutStream;
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{connection::Shared, memory::Memory};

const HEADING: &str = "Redis Streams";
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node that stops waits for the commands in progress.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

type Tls = watch::Receiver<TlsAcceptor>;

/// The options of the port.
#[derive(Args)]
pub struct RedisArgs {
    /// Serve Redis Streams on this address; unless the cluster is insecure, it has TLS, and the password is an access token
    #[arg(long, value_name = "HOST:PORT", help_heading = HEADING)]
    redis_listen: Option<String>,
    /// Use this PEM certificate chain there, instead of one from the cluster's CA; a renewed file is picked up without a restart
    #[arg(long, value_name = "FILE", requires_all = ["redis_listen", "redis_key"], help_heading = HEADING)]
    redis_cert: Option<PathBuf>,
    /// PEM private key for --redis-cert
    #[arg(long, value_name = "FILE", requires = "redis_cert", help_heading = HEADING)]
    redis_key: Option<PathBuf>,
}

/// The bound port.
pub struct Port {
    address: String,
    socket: TcpListener,
    files: Option<Tls>,
}

/// The port while it is served.
pub struct Serving {
    stopping: CancellationToken,
    connections: TaskTracker,
}

impl Port {
    /// Binds the port if `args` ask for it.
    pub async fn bind(args: &RedisArgs, is_insecure: bool) -> anyhow::Result<Option<Self>> {
        let Some(address) = args.redis_listen.clone() else { return Ok(None) };
        ensure!(
            dolomedes_server::startup::is_address(&address),
            Usage(anyhow!("--redis-listen `{address}`: expected HOST:PORT, such as 127.0.0.1:6379"))
        );
        let files = args.redis_cert.clone().zip(args.redis_key.clone());
        let files = files.map(|(cert, key)| watch_files("redis", cert, key)).transpose().map_err(Usage)?;
        let socket = TcpListener::bind(&address).await.with_context(|| {
            format!(
                "--redis-listen {address}: cannot listen; choose a free port on an address of this machine"
            )
        })?;

        let local = socket.local_addr().context("--redis-listen: cannot read the address")?;
        ensure!(
            !is_insecure || local.ip().is_loopback(),
            Usage(anyhow!("--insecure is for loopback addresses, and --redis-listen {address} is not one"))
        );
        let scheme = if is_insecure && files.is_none() { "redis" } else { "rediss" };
        dolomedes_telemetry::notice!("streams at {scheme}://{local}");
        Ok(Some(Self { address, socket, files }))
    }

    /// Serves the node that is advertised at `advertise`.
    pub fn serve(self, api: Api, advertise: &str) -> Serving {
        let issued = api.host_certificate(&[&self.address, advertise]);
        let (stopping, connections) = (CancellationToken::new(), TaskTracker::new());
        let shared = Arc::new(Shared { api, memory: Memory::default(), stopping: stopping.clone() });
        let accepting = self.accept(shared, issued, connections.clone());
        tokio::spawn(stopping.clone().run_until_cancelled_owned(accepting));
        Serving { stopping, connections }
    }

    async fn accept(
        self,
        shared: Arc<Shared>,
        issued: impl Future<Output = Option<Tls>>,
        connections: TaskTracker,
    ) {
        let tls = if self.files.is_some() { self.files } else { issued.await };
        let mut listener = Listener::new(self.socket, Seats::of_process());
        for id in 1..=u64::MAX {
            let (stream, _, pass) = listener.accept().await;
            let acceptor = tls.as_ref().map(|tls| tls.borrow().clone());
            let mut stream = TimeoutStream::new(stream);
            stream.set_write_timeout(Some(STALL_TIMEOUT));
            let (stream, shared) = (Box::pin(stream), shared.clone());
            connections.spawn(async move {
                let serving = async {
                    let Some(acceptor) = acceptor else {
                        return connection::serve(&shared, stream, &pass, id).await;
                    };
                    if let Ok(Ok(stream)) = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
                        connection::serve(&shared, Box::new(stream), &pass, id).await;
                    }
                };
                tokio::select! {
                    () = serving => {}
                    () = pass.revoked() => {}
                }
            });
        }
    }
}

impl Serving {
    /// Closes each connection once its commands are answered.
    pub async fn stop(self) {
        self.stopping.cancel();
        self.connections.close();
        let _ = timeout(STOP_TIMEOUT, self.connections.wait()).await;
    }
}
