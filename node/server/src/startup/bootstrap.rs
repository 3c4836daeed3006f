//! Bootstraps a new cluster with this node as its first member.

use anyhow::{anyhow, ensure};
use dolomedes_options::Usage;
use dolomedes_raft::cluster::{ClusterStart, FIRST_NODE, NodeConfig};

use super::Options;
use crate::keys::{Keys, random};

/// Queue groups of a new cluster.
const DEFAULT_GROUPS: u32 = 4;

/// Chooses the cluster id and, for a secure cluster, creates the CA and the first access token.
pub(super) fn bootstrap(
    options: &Options,
    keys: &Keys,
    config: &mut NodeConfig,
) -> anyhow::Result<ClusterStart> {
    ensure!(!options.worker, super::worker::needs_join());
    ensure!(
        options.token.is_none(),
        Usage(anyhow!("--token needs --join with the address of a cluster member"))
    );
    config.groups = options.groups.unwrap_or(DEFAULT_GROUPS);
    let cluster = random()?;
    if !options.insecure {
        config.uuid = keys.key()?.uuid();
        keys.begin(cluster, FIRST_NODE)?;
    }
    Ok(ClusterStart::Bootstrap { cluster })
}
