//! Whether this node may crawl a job: by its zone and labels, its free disk space, and whether its results can be fetched.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::Supervisor;
use crate::jobs::Settings;

/// The default reserve is a tenth of the disk, within these bounds.
const MIN_RESERVE: u64 = 32 << 20;
const MAX_RESERVE: u64 = 1 << 30;

#[derive(Default)]
pub(super) struct Fitness {
    zone: OnceLock<Arc<str>>,
    pub(super) disk_shortage: Mutex<Option<String>>,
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

    pub(super) fn check_disk(&self) {
        // Some file systems report no size.
        let Some(disk) = rustix::fs::statvfs(self.node.dir().path()).ok().filter(|disk| disk.f_blocks > 0)
        else {
            return;
        };
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let mut shortage = self.fitness.disk_shortage.lock();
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

    /// What to tell a user while the disk is nearly full.
    pub fn disk_shortage(&self) -> Option<String> {
        self.fitness.disk_shortage.lock().clone()
    }

    /// Why this node leaves a job to the others.
    pub(super) fn refusal(&self, settings: &Settings) -> Option<String> {
        if self.node.paths().awaits_route() {
            return Some("no other node has connected to this worker yet".to_owned());
        }
        settings.nodes.refusal(&self.zone(), &self.policy.labels).or_else(|| self.disk_shortage())
    }
}
