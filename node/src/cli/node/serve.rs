//! `dolomedes serve`: a node with the HTTP API and defaults for everything else.

use std::{net::ToSocketAddrs as _, path::PathBuf};

use anyhow::Context as _;
use clap::{Args, FromArgMatches as _};
use dolomedes_options::BrowserOptions;
use dolomedes_raft::cluster::NodeConfig;
use dolomedes_web as web;
use dolomedes_web::{ApiFlags, HttpArgs};

use super::NodeArgs;
use crate::cli::{Exit, Usage, handlers::HandlerArgs};

const DEFAULT_DATA_DIR: &str = "dolomedes-server";

#[derive(Args)]
pub(in crate::cli) struct ServeArgs {
    /// Address of the HTTP API and the dashboard; beyond loopback, callers need access tokens and HTTPS
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:3002", value_parser = web::address)]
    listen: String,
    /// Directory for the jobs and their results; reuse it to resume them
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA_DIR)]
    data_dir: PathBuf,
    /// Ask for access tokens on loopback too
    #[arg(long)]
    require_token: bool,
    /// Serve HTTPS with this PEM certificate chain
    #[arg(long, value_name = "FILE", requires = "http_key")]
    http_cert: Option<PathBuf>,
    /// PEM private key for --http-cert
    #[arg(long, value_name = "FILE", requires = "http_cert")]
    http_key: Option<PathBuf>,
    /// Address for other nodes and for commands; remembered across restarts [default: a free port on loopback]
    #[arg(long, value_name = "HOST:PORT", value_parser = web::address)]
    cluster_listen: Option<String>,
    /// The key for --sign, from `dolomedes key create`
    #[arg(long, value_name = "FILE", requires = "sign")]
    signing_key: Option<PathBuf>,
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    browser: BrowserOptions,
    #[command(flatten)]
    handlers: HandlerArgs,
}

impl ServeArgs {
    /// The data directory, unless it is the default.
    pub(in crate::cli) fn chosen_data_dir(&self) -> Option<&PathBuf> {
        Some(&self.data_dir).filter(|path| path.as_os_str() != DEFAULT_DATA_DIR)
    }

    /// Where it listens, unless that is with TLS.
    pub(in crate::cli) fn plain_address(&self) -> Option<&str> {
        self.http_cert.is_none().then_some(&self.listen)
    }
}

/// Runs the command.
pub(in crate::cli) fn run(args: ServeArgs) -> anyhow::Result<Exit> {
    let ServeArgs { listen, data_dir, api, browser, handlers, .. } = args;
    let addresses = listen.to_socket_addrs().with_context(|| format!("--listen {listen}: cannot resolve it"));
    let is_local = addresses.map_err(Usage)?.all(|address| address.ip().is_loopback());
    let is_new = NodeConfig::load(&data_dir)?.is_none();
    let defaults =
        NodeArgs::augment_args(clap::Command::new("node")).try_get_matches_from(["node", "--data-dir=."])?;
    super::run(NodeArgs {
        data_dir,
        listen: args.cluster_listen.or_else(|| is_new.then(|| "127.0.0.1:0".to_owned())),
        http: HttpArgs::at(listen, args.http_cert, args.http_key),
        without_tokens: is_local && !args.require_token && !api.allows_http(),
        job_policy: api.policy_flags(),
        is_serve: true,
        signing_key: args.signing_key,
        api,
        browser,
        handlers,
        ..NodeArgs::from_arg_matches(&defaults)?
    })
}
