//! `node --worker`: remembers the mode in the data directory, leaves the cluster on shutdown, and joins again after an
//! eviction.

#![expect(clippy::disallowed_methods, reason = "files of a claimed data directory")]

use std::{collections::BTreeSet, fs, io::ErrorKind, path::Path, time::Duration};

use anyhow::{Context as _, anyhow, ensure};
use dolomedes_netproto::wire::{
    Access, Client, ClientError, ClientOptions,
    v1::{self, cluster_client::ClusterClient},
};
use dolomedes_options::Usage;
use dolomedes_raft::cluster::{ClusterNode, ClusterStart, NodeConfig, is_removal};
use dolomedes_storage::{directory::DataDir, file};
use dolomedes_telemetry::notice;
use tonic::Status;

use super::{Options, member};
use crate::{keys::Keys, supervisor::Supervisor};

/// Marks the directory of a worker.
const WORKER: &str = "WORKER";
/// Marks the directory of a worker that has delivered everything and asked to be removed. The request may still take effect
/// and requeues no pages, so the worker must not crawl under this identity again.
const LEAVING: &str = "LEAVING";
/// Marks the directory of a worker that has left. It holds nothing that the remote sinks lack.
const LEFT: &str = "LEFT";
/// Marks the directory of a worker that the cluster has removed. Its job files may hold undelivered records.
const REMOVED: &str = "REMOVED";
/// How long a starting worker waits to learn whether it was removed.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(3);
/// With the next timeout, this fits the two minutes that the systemd unit and the Kubernetes manifests allow.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(80);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);

/// Opens the data directory, and sets `options.worker` if it is a worker's.
pub async fn open_directory(options: &mut Options) -> anyhow::Result<DataDir> {
    let (path, place) = (&options.data_dir, options.data_dir.display());
    if path.join(LEAVING).exists() {
        notice!("completing the interrupted departure of the worker in `{place}`");
        remove_self(&DataDir::open(path)?, &options.join).await.context(
            "cannot confirm that the worker has left; start it again when its cluster is reachable",
        )?;
    }
    if !options.join.is_empty() && is_current_worker(path) {
        let dir = DataDir::open(path)?;
        if dir.identity().is_some() && was_removed(&dir, &options.join).await? {
            notice!("the worker in `{place}` was removed from its cluster; joining as a new node");
            file::replace(&path.join(REMOVED), b"the next start joins as a new node\n")?;
        }
    }
    for marker in [LEFT, REMOVED].into_iter().filter(|marker| path.join(marker).exists()) {
        ensure!(
            !options.join.is_empty(),
            Usage(anyhow!("the worker in `{place}` has left its cluster; pass --join to join as a new node"))
        );
        reset(path, marker).with_context(|| format!("cannot clear `{place}`"))?;
    }
    let dir = DataDir::open(path)?;
    if path.join(WORKER).exists() {
        options.worker = true;
    } else if options.worker {
        ensure!(
            !dir.part_file().exists(),
            Usage(anyhow!(
                "`{place}` holds a part of a snapshot, which a worker cannot serve; omit --worker"
            ))
        );
        ensure!(
            dir.identity().is_none() && NodeConfig::load(path)?.is_none(),
            Usage(anyhow!(
                "`{place}` was first used without --worker; start a worker with an empty --data-dir"
            ))
        );
        ensure!(!options.join.is_empty(), needs_join());
        file::replace(&path.join(WORKER), b"this node never votes\n")?;
    }
    Ok(dir)
}

/// Whether `dir` is the data directory of a worker.
pub(crate) fn is_marked(dir: &Path) -> bool {
    dir.join(WORKER).exists()
}

pub(super) fn needs_join() -> Usage {
    Usage(anyhow!("a worker cannot bootstrap a cluster; pass --join with the address of a member"))
}

fn is_current_worker(dir: &Path) -> bool {
    dir.join(WORKER).exists() && !dir.join(LEFT).exists() && !dir.join(REMOVED).exists()
}

/// Whether the worker's cluster says that it is no longer a member. Without an answer the worker starts, and stops if a
/// heartbeat reveals its removal.
async fn was_removed(dir: &DataDir, seeds: &[String]) -> anyhow::Result<bool> {
    let worker = member(dir, ClusterStart::Again)?;
    let config = NodeConfig::load(dir.path())?.context("the NODE file is missing")?;
    let mut options = ClientOptions { deadline: MEMBERSHIP_TIMEOUT, ..ClientOptions::default() };
    let keys = Keys::of(dir.path());
    if keys.are_there() {
        options.access = Access::Node(Box::new(keys.access(worker)?));
    }
    let stored = config.members.into_iter().filter(|(node, _)| *node != worker.node);
    let members: Vec<String> = seeds.iter().cloned().chain(stored.map(|(_, address)| address)).collect();
    // A malformed address is reported with the other flags.
    let Ok(client) = Client::new(&members, options) else { return Ok(false) };
    let ask = |connection| async move {
        match ClusterClient::new(connection).status(v1::StatusRequest::default()).await {
            Ok(status) => {
                let v1::StatusReply { cluster, nodes, .. } = status.into_inner();
                // Without TLS, the address could now belong to another cluster.
                if cluster != format!("{:032x}", worker.cluster) {
                    return Err(Status::unavailable("it belongs to another cluster"));
                }
                Ok(nodes.iter().all(|node| node.id != worker.node))
            }
            Err(status) if is_removal(status.message(), worker.node) => Ok(true),
            Err(status) => Err(status),
        }
    };
    Ok(client.with_members(ask).await.unwrap_or(false))
}

/// Removes the former identity. The marker goes last, so an interrupted reset is repeated.
fn reset(dir: &Path, marker: &str) -> anyhow::Result<()> {
    DataDir::clear(dir, |_| Ok(()))?;
    // Otherwise the new node moves them aside.
    if marker == LEFT {
        crate::results::remove_directories(dir)?;
    }
    for name in dolomedes_storage::layout::TLS_FILES.into_iter().chain(["NODE"]) {
        match fs::remove_file(dir.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            other => other?,
        }
    }
    if dir.join("tls").is_dir() {
        file::sync(&dir.join("tls"))?;
    }
    fs::File::open(dir)?.sync_all()?;
    fs::remove_file(dir.join(marker))?;
    Ok(fs::File::open(dir)?.sync_all()?)
}

/// Stops crawling, and leaves the cluster unless that would lose records.
pub async fn leave(node: &ClusterNode, supervisor: &Supervisor) {
    let id = node.number();
    if let Err(error) = prepare_departure(node, supervisor).await {
        notice!(
            "worker {id} stays a member: {error:#}; start it again, or run `dolomedes cluster remove {id}` to have its \
             pages fetched again"
        );
        return;
    }
    let members: Vec<String> = node.members().into_values().collect();
    // Without TLS it takes two calls, each with its own deadline.
    let removed = tokio::time::timeout(node.extend(REMOVAL_TIMEOUT), remove_self(node.dir(), &members)).await;
    match removed.unwrap_or_else(|_| Err(anyhow!("the cluster did not answer in time"))) {
        Ok(()) => notice!("worker {id} has delivered its records and left the cluster"),
        Err(error) => notice!(
            "worker {id} has delivered its records, but its removal was not confirmed: {error:#}; its next start \
             completes it, as does `dolomedes cluster remove {id} --exported`"
        ),
    }
}

async fn prepare_departure(node: &ClusterNode, supervisor: &Supervisor) -> anyhow::Result<()> {
    let delivered = tokio::time::timeout(DELIVERY_TIMEOUT, supervisor.deliver_all()).await;
    delivered.ok().context("the sinks or the cluster did not answer in time")??;
    Ok(file::replace(&node.dir().path().join(LEAVING), b"the next start joins as a new node\n")?)
}

/// Removes the worker from its cluster, through the stored members or `more_members`, and marks it as left. Idempotent.
async fn remove_self(dir: &DataDir, more_members: &[String]) -> anyhow::Result<()> {
    let (path, worker) = (dir.path(), member(dir, ClusterStart::Again)?);
    let config = NodeConfig::load(path)?.context("the NODE file is missing")?;
    let mut members: BTreeSet<String> =
        config.members.into_values().chain(more_members.iter().cloned()).collect();
    let keys = Keys::of(path);
    let mut options = ClientOptions { deadline: REMOVAL_TIMEOUT, ..ClientOptions::default() };
    if keys.are_there() {
        options.access = Access::Node(Box::new(keys.access(worker)?));
    } else {
        // Without TLS, the addresses could now belong to another cluster that has a node with the same number.
        let status = Client::new(&Vec::from_iter(members), options.clone())?.status().await?;
        ensure!(
            status.cluster == format!("{:032x}", worker.cluster),
            "its members' addresses now belong to another cluster; to join that one, use an empty --data-dir"
        );
        members = status.nodes.into_iter().map(|node| node.address).collect();
    }
    members.remove(&config.advertise);
    // Everything is delivered, so the cluster need not search for pages to requeue.
    match Client::new(&Vec::from_iter(members), options)?.remove_node(worker.node, true).await {
        Ok(_) => {}
        // An earlier attempt succeeded, so the certificate is no longer accepted.
        Err(ClientError::Refused(status)) if status.code() == tonic::Code::PermissionDenied => {}
        Err(error) => return Err(error.into()),
    }
    fs::rename(path.join(LEAVING), path.join(LEFT))?;
    Ok(fs::File::open(path)?.sync_all()?)
}
