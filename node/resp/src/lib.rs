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

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use clap::Args;
use dolomedes_server::api::{
    Api,
    port::{Port, Protocol, Serving},
};
use tokio_util::sync::CancellationToken;

use self::{connection::Shared, memory::Memory};

const HEADING: &str = "Redis Streams";
const REDIS: Protocol = Protocol { name: "redis", number: 6379, scheme: "redis", alpn: None };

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

/// Binds the port if `args` ask for it.
pub async fn bind(args: &RedisArgs, is_insecure: bool) -> anyhow::Result<Option<Port>> {
    let Some(address) = &args.redis_listen else { return Ok(None) };
    let port =
        Port::bind(REDIS, address, args.redis_cert.clone().zip(args.redis_key.clone()), is_insecure).await?;
    dolomedes_telemetry::notice!("streams at {}", port.url(None));
    Ok(Some(port))
}

/// Serves the node that is advertised at `advertise`.
pub fn serve(port: Port, api: &Api, advertise: &str) -> Serving {
    let (stopping, ids) = (CancellationToken::new(), AtomicU64::new(1));
    let shared = Arc::new(Shared { api: api.clone(), memory: Memory::default(), stopping: stopping.clone() });
    port.serve(api, advertise, stopping, move |socket, pass| {
        let (shared, id) = (shared.clone(), ids.fetch_add(1, Relaxed));
        Box::pin(async move { connection::serve(&shared, socket, &pass, id).await })
    })
}
