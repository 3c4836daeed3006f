//! Whether this node may crawl a job: by its zone and labels, its free disk space, and whether its results can be fetched.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use dolomedes_netproto::peer::monitor;
use dolomedes_raft::cluster::VersionError;

use super::Supervisor;
use crate::jobs::Settings;

/// The default reserve is a tenth of the disk, within these bounds.
const MIN_RESERVE: u64 = 32 << 20;
const MAX_RESERVE: u64 = 1 << 30;

#[derive(Default)]
pub(super) struct Fitness {
    zone: OnceLock<Arc<str>>,
    knows_cluster_version: AtomicBool,
    disk_shortage: Mutex<Option<String>>,
}

/// The free bytes that a node needs for crawling. It needs more to start again, because each start opens new files.
fn needed_bytes(reserve: Option<u64>, disk_bytes: u64, is_short: bool) -> u64 {
    let reserve = reserve.unwrap_or((disk_bytes / 10).clamp(MIN_RESERVE, MAX_RESERVE));
    if is_short { reserve.saturating_add(reserve / 4) } else { reserve }
}

impl Supervisor {
    /// Empty if the node has none, or has not read it yet.
    pub(crate) fn zone(&self) -> Arc<str> {
        self.fitness.zone.get().cloned().unwrap_or_default()
    }

    /// Returns whether the zone is known.
    pub(super) async fn read_zone(&self) -> bool {
        if self.fitness.zone.get().is_some() {
            return true;
        }
        let zone = match &self.policy.zone {
            None => self.node.stored_zone().await,
            given => given.clone(),
        };
        let Some(zone) = zone else { return false };
        self.fitness.zone.get_or_init(|| zone.into());
        true
    }

    /// Returns whether the cluster version is known. A new node assumes the first, in which no worker waits for a route.
    pub(super) async fn read_cluster_version(&self) -> bool {
        if self.fitness.knows_cluster_version.load(Relaxed) {
            return true;
        }
        let answer = self.node.require_version(monitor::SINCE, "tunnels").await;
        let is_known = !matches!(answer, Err(VersionError::Unavailable { .. }));
        self.fitness.knows_cluster_version.fetch_or(is_known, Relaxed);
        is_known
    }

    pub(super) fn disk_shortage(&self) -> MutexGuard<'_, Option<String>> {
        self.fitness.disk_shortage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn check_disk(&self) {
        // Some file systems report no size.
        let Some(disk) = rustix::fs::statvfs(self.node.dir().path()).ok().filter(|disk| disk.f_blocks > 0)
        else {
            return;
        };
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let mut shortage = self.disk_shortage();
        let needed = |is_short| {
            needed_bytes(self.policy.min_free_disk, disk.f_blocks.saturating_mul(disk.f_frsize), is_short)
        };
        if free >= needed(shortage.is_some()) {
            if shortage.take().is_some() {
                tracing::info!("the disk has room again; taking work");
            }
            return;
        }

        let text = format!(
            "node {} has {} MiB of free disk space and takes no work until it has {} MiB; delete jobs or other files, or lower --min-free-disk",
            self.node.number(),
            free >> 20,
            needed(true) >> 20
        );
        if shortage.is_none() {
            tracing::warn!("{text}");
        }
        *shortage = Some(text);
    }

    /// Whether this is a worker that the members on other machines can reach only through tunnels.
    fn is_hidden(&self) -> bool {
        let is_loopback = |address: &String| {
            address.starts_with("localhost:")
                || address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
        };
        let members = self.node.members();
        self.node.paths().is_worker()
            && members.get(&self.node.number()).is_some_and(is_loopback)
            && !members.values().all(is_loopback)
    }

    /// Why this node leaves a job to the others.
    pub(super) fn refusal(&self, settings: &Settings) -> Option<String> {
        if self.node.paths().awaits_route() {
            return Some("no other node has connected to this worker yet".to_owned());
        }
        if self.node.cluster_version() < monitor::SINCE && self.is_hidden() {
            return Some(format!(
                "this worker listens only on loopback, which needs cluster version {}; upgrade all nodes, or pass --listen",
                monitor::SINCE
            ));
        }
        settings.nodes.refusal(&self.zone(), &self.policy.labels).or_else(|| self.disk_shortage().clone())
    }
}
