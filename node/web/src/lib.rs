//! The HTTP endpoint of `node` and `crawl`: health checks, metrics, the dashboard and the API.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod backend;
mod cluster;
mod embedded;
mod findings;
mod guard;
mod listener;
mod merge;
mod owner;
mod relay;
mod rest;
mod routes;
mod standing;

use std::{
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use anyhow::Context as _;
use clap::Args;
use dolomedes_options::Usage;
use dolomedes_server::keys::ports;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use self::{backend::Backend, routes::App};
pub use self::{
    cluster::ClusterBackend,
    embedded::CrawlBackend,
    relay::{RelayTarget, relay},
    rest::{Api, ApiFlags},
};

const HEADING: &str = "Monitoring";

/// The options of the HTTP endpoint.
#[derive(Args)]
pub struct HttpArgs {
    /// Serve the dashboard, /metrics, /healthz, /readyz and, on a node, the HTTP API on this address; port 0 picks a free port
    #[arg(long, value_name = "HOST:PORT", value_parser = address, help_heading = HEADING)]
    http_listen: Option<String>,
    /// Serve HTTPS with this PEM certificate chain; a renewed file is picked up without a restart
    #[arg(long, value_name = "FILE", requires_all = ["http_listen", "http_key"], help_heading = HEADING)]
    http_cert: Option<PathBuf>,
    /// PEM private key for --http-cert
    #[arg(long, value_name = "FILE", requires = "http_cert", help_heading = HEADING)]
    http_key: Option<PathBuf>,
}

impl HttpArgs {
    /// The endpoint at `address`, with the files of a certificate and its key.
    pub fn at(address: String, http_cert: Option<PathBuf>, http_key: Option<PathBuf>) -> Self {
        Self { http_listen: Some(address), http_cert, http_key }
    }

    /// Whether there is an endpoint.
    pub fn listens(&self) -> bool {
        self.http_listen.is_some()
    }
}

/// Checks the form HOST:PORT.
pub fn address(text: &str) -> Result<String, &'static str> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok() => {
            Ok(text.to_owned())
        }
        _ => Err("expected HOST:PORT, such as 127.0.0.1:9100"),
    }
}

/// Serves until dropped.
pub struct Server {
    app: Arc<App>,
    origin: String,
    _listener: AbortOnDropHandle<()>,
}

impl Server {
    /// Listens if `args` ask for it, and prints the address. `/healthz` answers from now on, also during a long recovery.
    pub async fn start(args: &HttpArgs) -> anyhow::Result<Option<Self>> {
        let Some(address) = &args.http_listen else { return Ok(None) };
        let files = args.http_cert.clone().zip(args.http_key.clone());
        let tls =
            files.map(|(cert, key)| ports::watch_files("http", cert, key)).transpose().map_err(Usage)?;
        let socket = TcpListener::bind(address).await.with_context(|| {
            format!(
                "--http-listen {address}: cannot listen; choose a free port on an address of this machine (for `serve`, with --listen)"
            )
        })?;
        let local = socket.local_addr().context("--http-listen: cannot read the address")?;
        let origin = format!("{}://{local}", if tls.is_some() { "https" } else { "http" });
        dolomedes_telemetry::notice!("dashboard and metrics at {origin}/");
        let app = Arc::new(App { backend: OnceLock::new(), api: OnceLock::new() });
        let serving = tokio::spawn(listener::serve(socket, tls, routes::router(app.clone())));
        Ok(Some(Self { app, origin, _listener: AbortOnDropHandle::new(serving) }))
    }

    /// Connects the API. Call it before [`Self::attach`].
    pub fn attach_api(&self, api: Api) {
        self.app.api.get_or_init(|| Arc::new(api));
        dolomedes_telemetry::notice!("the HTTP API is ready; try POST {}/v2/scrape", self.origin);
    }

    /// Connects the dashboard and `/readyz`, which report "starting" until then.
    pub fn attach(&self, backend: impl Backend) {
        self.app.backend.get_or_init(|| Box::new(backend));
    }
}
