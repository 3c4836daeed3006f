//! Binds the node's port and determines the address that it advertises.

use std::net::SocketAddr;

use anyhow::{Context as _, anyhow, ensure};
use dolomedes_options::Usage;
use dolomedes_raft::cluster::{NodeConfig, plan::PlanRules};
use tokio::net::TcpListener;

use super::{Options, usage};
use crate::keys::random;

/// Binds the given or stored address, and returns the updated node config.
pub(super) async fn bind(
    options: &Options,
    stored: Option<NodeConfig>,
) -> anyhow::Result<(TcpListener, NodeConfig)> {
    let listen = options.listen.clone().or_else(|| {
        // A restored node has no stored address.
        stored.as_ref().map(|config| config.listen.clone()).filter(|listen| !listen.is_empty())
    });
    // Nodes on other machines then reach it through tunnels.
    let listen = listen.or_else(|| options.worker.then(|| "127.0.0.1:0".to_owned()));
    let listen = listen.ok_or_else(|| usage(anyhow!("--listen is needed for a new --data-dir")))?;
    let listener = TcpListener::bind(&listen).await.with_context(|| format!("cannot listen on {listen}"))?;
    let bound: SocketAddr = listener.local_addr().context("cannot read the listen address")?;
    ensure!(
        !options.insecure || bound.ip().is_loopback(),
        Usage(anyhow!("--insecure is for loopback addresses, and {bound} is not one"))
    );
    let advertise = options.advertise.clone().or_else(|| {
        let stored = stored
            .as_ref()
            .filter(|config| options.listen.as_ref().is_none_or(|listen| *listen == config.listen));
        stored.map(|config| config.advertise.clone())
    });
    ensure!(
        advertise.is_some() || !bound.ip().is_unspecified(),
        Usage(anyhow!(
            "{bound} is a wildcard address: pass --advertise with the address that other nodes connect to"
        ))
    );
    let advertise = advertise.unwrap_or_else(|| bound.to_string());
    // Keeps an ephemeral port across restarts.
    let listen = if listen.ends_with(":0") { bound.to_string() } else { listen };
    let config = match stored {
        Some(config) => {
            NodeConfig { listen, advertise, voters: options.voters.unwrap_or(config.voters), ..config }
        }
        None => NodeConfig {
            uuid: random()?,
            listen,
            advertise,
            starts: 0,
            groups: 0,
            voters: options.voters.unwrap_or(PlanRules::default().voters),
            joining: Vec::new(),
            members: Default::default(),
        },
    };
    Ok((listener, config))
}
