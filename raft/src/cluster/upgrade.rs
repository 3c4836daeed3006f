//! How a node learns the cluster version ([`crate::version`]), records it on disk, and gates features on it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dolomedes_netproto::peer::{Lane, PeerClient, Transport as _, VersionMismatch};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::{
    node::{ClusterNode, META, Shared},
    wire::{self, NodeRequest, NodeResponse},
};
use crate::version::{self, MAX_CLUSTER_VERSION};

/// Pause between two requests to the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long [`ClusterNode::require_version`] waits for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The newest cluster version that each member supports.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct MemberVersions {
    #[prost(btree_map = "uint64, uint32", tag = "1")]
    pub(super) by_node: BTreeMap<u64, u32>,
}

/// Why a feature cannot be used yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// Some members run a release without the feature.
    #[error(
        "{feature} needs cluster version {required}, but the cluster is at version {current}; upgrade or remove {} \
         (`dolomedes cluster status` shows every node's version)",
        nodes.join(", ")
    )]
    NotUpgraded {
        /// The feature, as the user knows it.
        feature: String,
        /// The cluster version that introduced it.
        required: u32,
        /// The cluster version now.
        current: u32,
        /// The members to upgrade, as in `node 7 at 10.0.0.7:7001`.
        nodes: Vec<String>,
    },
    /// The cluster version could not be determined. Retrying may succeed.
    #[error("cannot check that every node supports {feature}: {reason}; try again")]
    Unavailable {
        /// The feature, as the user knows it.
        feature: String,
        /// What failed.
        reason: String,
    },
}

impl ClusterNode {
    /// The cluster version as far as this node knows. The true one may be higher, never lower.
    pub fn cluster_version(&self) -> u32 {
        self.shared().peers.cluster_version()
    }

    /// Succeeds if the cluster has reached `version`, so that `feature` is safe on all present and future members. Does no
    /// I/O once this node has seen that version.
    ///
    /// # Errors
    /// See [`VersionError`].
    pub async fn require_version(&self, version: u32, feature: &str) -> Result<(), VersionError> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        while self.cluster_version() < version {
            match sync(self.shared()).await {
                _ if self.cluster_version() >= version => {}
                Ok(members) => {
                    let outdated = members.by_node.into_iter().filter(|(_, supported)| *supported < version);
                    let describe = |(node, _)| match self.address(node) {
                        Some(address) => format!("node {node} at {address}"),
                        None => format!("node {node}"),
                    };
                    return Err(VersionError::NotUpgraded {
                        feature: feature.to_owned(),
                        required: version,
                        current: self.cluster_version(),
                        nodes: outdated.map(describe).collect(),
                    });
                }
                Err(reason) if Instant::now() >= deadline => {
                    return Err(VersionError::Unavailable { feature: feature.to_owned(), reason });
                }
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
        Ok(())
    }
}

impl Shared {
    /// Adopts a committed cluster version: older binaries can no longer open this directory or talk to this node. Blocks.
    pub(super) fn adopt_version(&self, version: u32) -> dolomedes_storage::Result<()> {
        if version > self.peers.cluster_version() {
            self.floor.lock().raise_cluster_version(version)?;
            self.peers.raise_cluster_version(version);
            tracing::info!(version, "cluster version raised");
        }
        Ok(())
    }
}

/// Fails if one of `members` runs a release before 0.1.3, which would stop as soon as this node refused it.
pub(super) async fn refuse_older_members(
    peers: PeerClient,
    own: u64,
    members: &BTreeMap<u64, String>,
) -> Result<(), String> {
    let ask = async |(&node, address): (&u64, &String)| {
        peers.set_address(node, address.clone());
        let request = wire::encode_request(&NodeRequest::Versions);
        let error = peers.call(node, Lane::Control, request, REQUEST_TIMEOUT).await.err()?;
        let is_older = VersionMismatch::of(&error) == Some(VersionMismatch::ReceiverTooOld);
        is_older.then(|| format!("node {node} at {address}"))
    };
    let answers = join_all(members.iter().filter(|(node, _)| **node != own).map(ask)).await;

    let older = Vec::from_iter(answers.into_iter().flatten());
    if older.is_empty() {
        return Ok(());
    }
    Err(format!(
        "a release before 0.1.3 runs on {}, and this one cannot work with it; upgrade every node to 0.1.3 first, or stop \
         all nodes and start them with this release",
        older.join(", ")
    ))
}

/// Polls the leader until the cluster has caught up with this binary. Workers have no replica to read the version from.
pub(super) async fn follow(shared: Arc<Shared>) {
    while shared.peers.cluster_version() < MAX_CLUSTER_VERSION {
        if let Err(reason) = sync(&shared).await {
            tracing::debug!(reason, "cannot read the cluster version");
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Reads the members' versions from the local replica of group 0 and adopts the lowest. A stale replica is safe, because
/// the cluster version never falls.
pub(super) async fn sync_local(shared: &Arc<Shared>) -> Result<MemberVersions, String> {
    let nodes = blocking(shared, Shared::read_nodes).await?;
    let by_node = nodes.iter().map(|node| (node.node, version::supported(&node.version))).collect();
    adopt(shared, MemberVersions { by_node }).await
}

/// Reads the members' versions from the leader of group 0 and adopts the lowest.
async fn sync(shared: &Arc<Shared>) -> Result<MemberVersions, String> {
    let leader = shared.leader(META).ok_or("group 0 has no leader")?;
    if leader == shared.number {
        return sync_local(shared).await;
    }
    let request = wire::encode_request(&NodeRequest::Versions);
    let answer = shared.peers.call(leader, Lane::Control, request, REQUEST_TIMEOUT).await;
    let answer = answer.map_err(|error| error.to_string())?;
    match wire::decode_response(&answer).map_err(|error| error.to_string())? {
        NodeResponse::Versions(members) if !members.by_node.is_empty() => adopt(shared, members).await,
        _ => Err(format!("node {leader} did not list the members")),
    }
}

async fn adopt(shared: &Arc<Shared>, members: MemberVersions) -> Result<MemberVersions, String> {
    if let Some(&lowest) = members.by_node.values().min() {
        blocking(shared, move |shared| shared.adopt_version(lowest)).await?;
    }
    Ok(members)
}

async fn blocking<T: Send + 'static>(
    shared: &Arc<Shared>,
    work: impl FnOnce(&Shared) -> dolomedes_storage::Result<T> + Send + 'static,
) -> Result<T, String> {
    let shared = shared.clone();
    let done = tokio::task::spawn_blocking(move || work(&shared)).await;
    done.map_err(|_| "the node is stopping")?.map_err(|error| error.to_string())
}
