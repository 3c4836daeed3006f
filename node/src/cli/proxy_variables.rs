//! Applies the proxy variables of the environment to a command that fetches.

use std::sync::Arc;

use anyhow::{anyhow, ensure};
use dolomedes_crawl::config::{NetworkConfig, resolve};
use dolomedes_options::{
    HttpChoice, NetworkOptions,
    proxy::{ProxyVariables, variable},
};

use super::Usage;

/// Resolves the options, and adds the variables.
pub(super) fn network(options: &NetworkOptions) -> Result<NetworkConfig, Usage> {
    let mut network = resolve::network(options).map_err(Usage)?;
    follow(&mut network).map_err(Usage)?;
    Ok(network)
}

/// `--proxy` replaces them all, including `NO_PROXY`.
pub(super) fn follow(network: &mut NetworkConfig) -> anyhow::Result<()> {
    if network.proxy.is_some()
        || variable("no_proxy").or_else(|| variable("NO_PROXY")).is_some_and(|it| it == "*")
    {
        return Ok(());
    }

    let variables = ProxyVariables::read(variable).map_err(|error| anyhow!(error))?;
    ensure!(
        variables.is_none() || network.http != HttpChoice::Http3,
        "--http 3 cannot go through the proxy that the environment names; use --http auto, or set no_proxy='*'"
    );
    network.proxy_variables = variables.map(Arc::new);
    Ok(())
}
