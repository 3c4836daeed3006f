//! Copies of [parts](dolomedes_sink::part) on other nodes.
//!
//! Group 0 stores a record of each part: the nodes that are to have it and, once its writer is gone, where it ends. The leader of
//! that group takes a `survey` of the nodes' disks, changes the records as [`plan`] says, and has each node's `store` pull what it
//! lacks. Neither results nor the progress of a copy pass through Raft.
//!
//! Receivers pull, so a slow one does not hold up the crawl.

mod controller;
pub mod plan;
mod read;
pub(crate) mod records;
mod scrub;
mod service;
mod slices;
mod store;
mod survey;
mod survivors;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dolomedes_netproto::wire::v1;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore},
    time::Instant,
};

pub(crate) use self::{
    read::{Caller, reader},
    store::{DIR, copy_dir, save_record, saved_record},
};
pub use self::{
    read::{MAX_REPLY_BYTES, list, removed},
    survivors::{export_survivors, surviving_parts},
};
use super::Store;
use crate::jobs::{Catalog, JobId, Part};

/// Parts that a node copies at once.
const MAX_PULLS: usize = 4;
/// What a node reads for its copies and repairs together.
const BYTES_PER_SECOND: f64 = (128 << 20) as f64;

/// A node's handle to the copies of the cluster.
#[derive(Clone)]
pub(crate) struct Copies {
    jobs: Arc<Catalog>,
    store: Arc<Store>,
}

/// What a node remembers about copies. All of it can be rebuilt.
pub(crate) struct State {
    /// Held while records change.
    pub turn: tokio::sync::Mutex<()>,
    wake_controller: Notify,
    wake_verifier: Notify,
    pulls: Semaphore,
    memory: Mutex<Memory>,
}

#[derive(Default)]
struct Memory {
    local: BTreeMap<Part, store::Local>,
    /// When the bytes so far are paid for.
    paced_until: Option<Instant>,
    /// On the leader, like the rest: until when a job is checked in every round.
    active: BTreeMap<JobId, Instant>,
    /// Until when a node is being evacuated.
    leaving: BTreeMap<u64, Instant>,
    problems: Vec<v1::Problem>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            turn: tokio::sync::Mutex::default(),
            wake_controller: Notify::new(),
            wake_verifier: Notify::new(),
            pulls: Semaphore::new(MAX_PULLS),
            memory: Mutex::default(),
        }
    }
}

impl State {
    /// Empty unless this node leads group 0.
    pub(crate) fn problems(&self) -> Vec<v1::Problem> {
        self.memory.lock().problems.clone()
    }

    /// Waits as long as the rate limit asks for `bytes`.
    async fn pace(&self, bytes: u64) {
        let now = Instant::now();
        let until = {
            let next = &mut self.memory.lock().paced_until;
            *next.insert(
                next.unwrap_or(now).max(now) + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND),
            )
        };
        tokio::time::sleep_until(until).await;
    }
}

impl Store {
    pub(crate) fn copies(self: &Arc<Self>) -> Copies {
        Copies { jobs: self.jobs.clone(), store: self.clone() }
    }
}

/// Runs until the node stops.
pub(crate) async fn run(store: Arc<Store>) {
    let copies = store.copies();
    let work = async {
        tokio::join!(
            copies.control(),
            copies.verify_suspects(),
            copies.scrub(),
            copies.store.release_pruned()
        )
    };
    copies.jobs.stopping.run_until_cancelled(Box::pin(work)).await;
}
