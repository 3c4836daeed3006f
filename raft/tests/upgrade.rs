//! The cluster version on real nodes: a new cluster, and a directory of the first release.

use std::{collections::BTreeMap, path::Path, process::Command as Process, sync::Arc};

use dolomedes_netproto::peer::{Security, serve};
use dolomedes_raft::{
    cluster::{
        ClusterError, ClusterNode, ClusterOptions, ClusterStart, FIRST_NODE, NodeConfig, plan::PlanRules,
    },
    group::GroupOptions,
    version::{MAX_CLUSTER_VERSION, MIN_CLUSTER_VERSION},
};
use dolomedes_storage::{directory::DataDir, rocks::RocksOptions, watermark::Watermark};
use tokio::{net::TcpListener, runtime::Handle};
use tokio_util::sync::CancellationToken;
use tonic::Status;

async fn open(dir: &Path, seat: NodeConfig, start: ClusterStart) -> Result<ClusterNode, ClusterError> {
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
    ClusterNode::open(DataDir::open(dir).unwrap(), seat, start, options, None).await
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
    let node = open(dir.path(), seat, ClusterStart::Bootstrap { cluster: 7 }).await.unwrap();
    assert_eq!(node.cluster_version(), MAX_CLUSTER_VERSION);
    node.require_version(MAX_CLUSTER_VERSION, "--new").await.unwrap();
    node.require_version(MAX_CLUSTER_VERSION + 1, "--future").await.unwrap_err();
    assert_eq!(close(node).await, MAX_CLUSTER_VERSION);
}

#[tokio::test]
async fn an_old_directory_opens_only_after_its_old_peers_have_stopped() {
    let root = tempfile::tempdir().unwrap();
    let archive = "../tests/fixtures/version-1/node.tar.gz";
    assert!(Process::new("tar").args(["-xmf", archive, "-C"]).arg(root.path()).status().unwrap().success());
    let dir = root.path().join("node");

    // The other member answers as 0.1.2 does.
    let refusal = "protocol version 6 is not known here, only 1 to 5; upgrade the receiving node";
    let refuse = async move || Status::failed_precondition(refusal).into_http::<axum::body::Body>();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, stop) = (listener.local_addr().unwrap().to_string(), CancellationToken::new());
    let routes = axum::Router::new().fallback(refuse).into();
    let peer = tokio::spawn(serve(listener, routes, Security::Insecure, Handle::current(), stop.clone()));
    let mut config = NodeConfig::load(&dir).unwrap().unwrap();
    let old = *config.members.keys().last().unwrap();
    config.members.insert(old, address.clone());

    let error = open(&dir, config.clone(), ClusterStart::Again).await.err().unwrap().to_string();
    assert!(error.contains(&format!("before 0.1.3 runs on node {old} at {address}")), "{error}");
    let floor = Watermark::open(DataDir::open(&dir).unwrap().floor(), FIRST_NODE).unwrap();
    assert_eq!(floor.cluster_version(), 1, "the old release must still open the directory");

    stop.cancel();
    peer.await.unwrap().unwrap();
    let node = open(&dir, config, ClusterStart::Again).await.unwrap();
    node.require_version(MIN_CLUSTER_VERSION, "--old").await.unwrap();
    let error = node.require_version(MAX_CLUSTER_VERSION + 1, "--new").await.unwrap_err().to_string();
    assert!(error.contains(&format!("node {old} at ")), "{error}");
    assert_eq!(close(node).await, MIN_CLUSTER_VERSION);
}
