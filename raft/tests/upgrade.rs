//! Feature gating on real nodes: a new cluster, and one that still has a member of the first release.

use std::{collections::BTreeMap, path::Path, process::Command as Process, sync::Arc};

use dolomedes_netproto::peer::Security;
use dolomedes_raft::{
    cluster::{ClusterNode, ClusterOptions, ClusterStart, FIRST_NODE, META, NodeConfig, plan::PlanRules},
    command::{Command, Reply},
    group::GroupOptions,
    version::MAX_CLUSTER_VERSION,
};
use dolomedes_storage::{directory::DataDir, rocks::RocksOptions, watermark::Watermark};

async fn open(dir: &Path, seat: NodeConfig, start: ClusterStart) -> ClusterNode {
    let options = ClusterOptions {
        clock: Arc::new(|| 1),
        group: GroupOptions::default(),
        engine: RocksOptions::default(),
        security: Security::Insecure,
        plan: PlanRules { voters: 1, ..PlanRules::default() },
        version: "test".to_owned(),
        secret: None,
        first_access: None,
    };
    ClusterNode::open(DataDir::open(dir).unwrap(), seat, start, options).await.unwrap()
}

/// Closes the node and returns the cluster version that its directory requires.
async fn close(node: ClusterNode) -> u32 {
    node.close().await.unwrap();
    Watermark::open(node.dir().floor(), FIRST_NODE).unwrap().cluster_version()
}

#[tokio::test]
async fn a_new_cluster_starts_at_the_newest_version() {
    let dir = tempfile::tempdir().unwrap();
    let seat = NodeConfig {
        uuid: 1,
        listen: "127.0.0.1:0".to_owned(),
        advertise: "127.0.0.1:0".to_owned(),
        starts: 0,
        groups: 1,
        voters: 1,
        joining: Vec::new(),
        members: BTreeMap::new(),
    };
    let node = open(dir.path(), seat, ClusterStart::Bootstrap { cluster: 7 }).await;
    assert_eq!(node.cluster_version(), MAX_CLUSTER_VERSION);
    node.require_version(MAX_CLUSTER_VERSION, "--new").await.unwrap();
    node.require_version(MAX_CLUSTER_VERSION + 1, "--future").await.unwrap_err();
    assert_eq!(close(node).await, MAX_CLUSTER_VERSION);
}

#[tokio::test]
async fn a_feature_is_refused_until_the_last_old_member_is_gone() {
    let root = tempfile::tempdir().unwrap();
    let archive = "../tests/fixtures/version-1/node.tar.gz";
    assert!(Process::new("tar").args(["-xmf", archive, "-C"]).arg(root.path()).status().unwrap().success());
    let dir = root.path().join("node");
    let reopen = || open(&dir, NodeConfig::load(&dir).unwrap().unwrap(), ClusterStart::Again);

    let node = reopen().await;
    let (old, address) = node.members().pop_last().unwrap();
    node.require_version(1, "--old").await.unwrap();
    let error = node.require_version(2, "--new").await.unwrap_err().to_string();
    assert!(error.starts_with("--new needs cluster version 2"), "{error}");
    assert!(error.contains(&format!("upgrade or remove node {old} at {address} (")), "{error}");
    assert_eq!(close(node).await, 1, "a rollback must still be possible");

    let node = reopen().await;
    assert_eq!(node.submit(META, Command::RemoveNode { node: old }).await, Ok(Reply::Done));
    node.require_version(2, "--new").await.unwrap();
    assert_eq!(close(node).await, MAX_CLUSTER_VERSION);
}
