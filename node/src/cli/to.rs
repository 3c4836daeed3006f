//! The connection flags of client commands: cluster address and credentials.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use clap::Args;
use dolomedes_netproto::{
    peer::{
        Member,
        identity::{Fingerprint, fingerprint_of},
        monitor::local_address,
    },
    wire::{Access, Client, ClientOptions, NodeAccess, Token, TokenKind},
};
use dolomedes_raft::cluster::NodeConfig;
use dolomedes_server::keys::Keys;
use dolomedes_storage::directory::DataDir;

use super::Usage;

#[derive(Args)]
pub(super) struct To {
    /// Comma-separated addresses of cluster members; the first that responds is used [env: DOLOMEDES_TO]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    to: Vec<String>,
    /// Access token; also verifies the cluster's identity
    #[arg(long, value_name = "TOKEN", env = "DOLOMEDES_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Connect with the address and certificate of the local node in this directory, instead of --to and --token
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Connect to an insecure cluster, without TLS
    #[arg(long)]
    insecure: bool,
}

impl To {
    /// The node in this directory.
    pub(super) fn local(data_dir: PathBuf) -> Self {
        Self { to: Vec::new(), token: None, data_dir: Some(data_dir), insecure: false }
    }

    pub(super) fn client(&self) -> anyhow::Result<Client> {
        let local = self.data_dir.as_deref().map(local).transpose()?;
        let members = match &local {
            Some((address, _)) if self.to.is_empty() => vec![address.clone()],
            _ => self.addresses()?,
        };
        self.client_to(&members, local)
    }

    /// `--to`, or else `DOLOMEDES_TO`. Read here and not by clap, so that `--data-dir` overrides the variable too.
    fn addresses(&self) -> Result<Vec<String>, Usage> {
        let list = match self.to.as_slice() {
            [] => std::env::var("DOLOMEDES_TO").unwrap_or_default(),
            given => given.join(","),
        };
        let addresses: Vec<_> = list.split(',').flat_map(str::split_whitespace).map(str::to_owned).collect();
        if addresses.is_empty() {
            return Err(Usage(anyhow!(
                "a cluster address is required: pass --to HOST:PORT, set DOLOMEDES_TO, or pass a local node's --data-dir"
            )));
        }
        Ok(addresses)
    }

    fn client_to(
        &self,
        members: &[String],
        local: Option<(String, Option<NodeAccess>)>,
    ) -> anyhow::Result<Client> {
        let options = ClientOptions { access: self.access(local)?, ..ClientOptions::default() };
        let client = Client::new(members, options).map_err(|error| Usage(error.into()))?;
        let keys = self.data_dir.as_deref().map(Keys::of);
        Ok(client.with_renewal(move || keys.as_ref()?.identity().ok()))
    }

    /// A client that knows all members, so it reaches each group's leader without forwarding.
    pub(super) async fn client_of_all(&self) -> anyhow::Result<Client> {
        let status = self.client()?.status().await?;
        let members: Vec<String> = status.nodes.into_iter().map(|node| node.address).collect();
        self.client_to(&members, self.data_dir.as_deref().map(local).transpose()?)
    }

    /// Member addresses that other machines can use.
    pub(super) fn members(&self) -> anyhow::Result<String> {
        match &self.data_dir {
            Some(dir) if self.to.is_empty() => {
                let config =
                    NodeConfig::load(dir)?.context("--data-dir no longer contains a node; pass --to")?;
                Ok(config.advertise)
            }
            _ => Ok(self.addresses()?.join(",")),
        }
    }

    /// The credentials that the flags select.
    pub(super) fn credentials(&self) -> anyhow::Result<Access> {
        self.access(self.data_dir.as_deref().map(local).transpose()?)
    }

    /// The fingerprint of the CA that these credentials pin, which may be a former one.
    pub(super) fn ca(&self) -> anyhow::Result<Fingerprint> {
        match self.credentials()? {
            Access::Token(token) => Ok(*token.ca()),
            Access::Node(node) => Ok(fingerprint_of(&node.ca)?),
            Access::Insecure => {
                Err(Usage(anyhow!("an insecure cluster does not use tokens; connect to it with --insecure"))
                    .into())
            }
        }
    }

    fn access(&self, local: Option<(String, Option<NodeAccess>)>) -> anyhow::Result<Access> {
        match (local, &self.token) {
            _ if self.insecure => Ok(Access::Insecure),
            (Some((_, Some(node))), _) => Ok(Access::Node(Box::new(node))),
            (Some((_, None)), _) => Ok(Access::Insecure),
            (None, Some(text)) => {
                let token: Token = text.parse().map_err(|error| Usage(anyhow::Error::new(error)))?;
                match token.kind() {
                    TokenKind::Access => Ok(Access::Token(token)),
                    TokenKind::Join => Err(Usage(anyhow!(
                        "--token: this is a join token, which is for `dolomedes node --join`; an access token is needed"
                    ))
                    .into()),
                }
            }
            (None, None) => Err(Usage(anyhow!(
                "an access token is needed: pass --token or set DOLOMEDES_TOKEN. On a node's machine you \
                 can pass --data-dir instead; for an insecure cluster, pass --insecure"
            ))
            .into()),
        }
    }
}

/// The address and credentials of the local node in `dir`. An insecure node has no credentials.
fn local(dir: &Path) -> anyhow::Result<(String, Option<NodeAccess>)> {
    let config = NodeConfig::load(dir)?;
    let (Some(config), Some(identity)) = (config, DataDir::look(dir)?) else {
        return Err(Usage(anyhow!(
            "--data-dir `{}` is not the data directory of a cluster node",
            dir.display()
        ))
        .into());
    };
    let keys = Keys::of(dir);
    let member = Member { cluster: identity.cluster, node: identity.node_id };
    let access = if keys.are_there() { Some(keys.access(member)?) } else { None };
    Ok((local_address(&config.listen), access))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_listener_is_reached_on_loopback() {
        for (listen, reached) in [
            ("0.0.0.0:7001", "127.0.0.1:7001"),
            ("[::]:7001", "[::1]:7001"),
            ("10.0.0.7:7001", "10.0.0.7:7001"),
            ("crawl-1.example:7001", "crawl-1.example:7001"),
        ] {
            assert_eq!(local_address(listen), reached);
        }
    }
}
