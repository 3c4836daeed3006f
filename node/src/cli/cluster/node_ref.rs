//! A node as the operator names it: by ID or by address.

use std::str::FromStr;

use anyhow::bail;
use dolomedes_netproto::wire::Client;

#[derive(Clone)]
pub(super) enum NodeRef {
    Id(u64),
    Address(String),
}

impl FromStr for NodeRef {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            Ok(id) => Ok(Self::Id(id)),
            Err(_) if text.contains(':') => Ok(Self::Address(text.to_owned())),
            Err(_) => Err("expected a node ID or HOST:PORT, as `dolomedes cluster members` lists them"),
        }
    }
}

impl NodeRef {
    pub(super) async fn id(self, client: &Client) -> anyhow::Result<u64> {
        let address = match self {
            Self::Id(id) => return Ok(id),
            Self::Address(address) => address,
        };
        let nodes = client.status().await?.nodes;
        let found: Vec<_> = nodes.iter().filter(|node| node.address.eq_ignore_ascii_case(&address)).collect();
        let members: Vec<_> = nodes.iter().map(|node| format!("{} ({})", node.id, node.address)).collect();
        match found.as_slice() {
            [node] => Ok(node.id),
            [] => bail!("no node has the address {address}; the nodes are {}", members.join(", ")),
            // A replacement often reuses the address of a dead node.
            _ => bail!("several nodes have the address {address}; give an ID: {}", members.join(", ")),
        }
    }
}
