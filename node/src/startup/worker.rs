//! `node --worker`: remembers the mode in the data directory, and leaves the cluster on shutdown.

use std::{fs, io::ErrorKind, path::Path, time::Duration};

use anyhow::{Context as _, anyhow, ensure};
use dolomedes_netproto::{
    peer::Member,
    wire::{Access, Client, ClientOptions},
};
use dolomedes_raft::cluster::{ClusterNode, NodeConfig};
use dolomedes_storage::{directory::DataDir, file};

use super::Options;
use crate::{config::Usage, jobs::Jobs, keys::Keys, telemetry::notice};

/// Marks the directory of a worker.
const WORKER: &str = "WORKER";
/// Marks the directory of a worker that has left. It holds nothing that the remote sinks lack.
const LEFT: &str = "LEFT";
/// With the next timeout, this fits the two minutes that the systemd unit and the Kubernetes manifests allow.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(80);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);

/// Opens the data directory, and sets `options.worker` if it is a worker's.
pub(crate) fn open_directory(options: &mut Options) -> anyhow::Result<DataDir> {
    let (path, place) = (&options.data_dir, options.data_dir.display());
    if path.join(LEFT).exists() {
        ensure!(
            !options.join.is_empty(),
            Usage(anyhow!("the worker in `{place}` has left its cluster; pass --join to join as a new node"))
        );
        reset(path).with_context(|| format!("cannot clear `{place}`"))?;
    }
    let dir = DataDir::open(path)?;
    if path.join(WORKER).exists() {
        options.worker = true;
    } else if options.worker {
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

pub(super) fn needs_join() -> Usage {
    Usage(anyhow!("a worker cannot bootstrap a cluster; pass --join with the address of a member"))
}

/// Removes the former identity. The marker goes last, so an interrupted reset is repeated.
fn reset(dir: &Path) -> anyhow::Result<()> {
    DataDir::clear(dir, |_| Ok(()))?;
    crate::jobs::remove_directories(dir)?;
    for removed in [fs::remove_dir_all(dir.join("tls")), fs::remove_file(dir.join("NODE"))] {
        match removed {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            other => other?,
        }
    }
    fs::File::open(dir)?.sync_all()?;
    fs::remove_file(dir.join(LEFT))?;
    Ok(fs::File::open(dir)?.sync_all()?)
}

/// Stops crawling, and leaves the cluster unless that would lose records.
pub(crate) async fn leave(node: &ClusterNode, jobs: &Jobs) {
    let id = node.number();
    match try_leave(node, jobs).await {
        Ok(()) => notice!("worker {id} has delivered its records and left the cluster"),
        Err(error) => notice!(
            "worker {id} stays a member: {error:#}; start it again, or run `dolomedes cluster remove {id}` to have its \
             pages fetched again"
        ),
    }
}

async fn try_leave(node: &ClusterNode, jobs: &Jobs) -> anyhow::Result<()> {
    let delivered = tokio::time::timeout(DELIVERY_TIMEOUT, jobs.deliver_all()).await;
    delivered.ok().context("the sinks or the cluster did not answer in time")??;
    let (dir, id) = (node.dir().path(), node.number());
    let keys = Keys::of(dir);
    let mut options = ClientOptions { deadline: REMOVAL_TIMEOUT, ..ClientOptions::default() };
    if keys.are_there() {
        options.access = Access::Node(Box::new(keys.access(Member { cluster: node.cluster(), node: id })?));
    }
    let mut others = node.members();
    others.remove(&id);
    let client = Client::new(&others.into_values().collect::<Vec<_>>(), options)?;
    // Everything is delivered, so the cluster need not search for pages to requeue.
    client.remove_node(id, true).await.context("its removal was not confirmed")?;
    Ok(file::replace(&dir.join(LEFT), b"the next start joins as a new node\n")?)
}
