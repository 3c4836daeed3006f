//! Lists the jobs of a group for pollers: from the local replica if that is fresh, and not at all while it is unchanged.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dolomedes_raft::{command::QueueState, group::SubmitError, machine::read::QueueInfo};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Catalog, FrontierName, JobId, PREFIX};

/// The queues of a group's jobs.
#[derive(Clone, Default)]
pub(crate) struct Listing(Arc<[Listed]>);

/// The queue of a job or of a shard.
#[derive(Clone)]
pub(crate) struct Listed {
    pub name: FrontierName,
    pub id: JobId,
    pub info: QueueInfo,
    /// When it has work.
    pub due_at: Option<Instant>,
    /// The number of rounds that `job refresh` and `--schedule` have started.
    pub refreshes: u64,
}

impl Listed {
    pub(crate) fn is_running(&self) -> bool {
        self.info.state == QueueState::Running
    }
}

impl Listing {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Listed> {
        self.0.iter()
    }

    /// Each job's own queue.
    pub(crate) fn jobs(&self) -> impl Iterator<Item = &Listed> {
        self.iter().filter(|it| !it.name.is_shard())
    }

    /// Those of the jobs with shards.
    pub(crate) fn heads(&self) -> impl Iterator<Item = &Listed> {
        self.iter().filter(|it| it.info.is_head())
    }

    pub(crate) fn shards(&self) -> impl Iterator<Item = &Listed> {
        self.iter().filter(|it| it.name.is_shard())
    }

    /// The queues that have URLs.
    pub(crate) fn frontiers(&self) -> impl Iterator<Item = &Listed> {
        self.iter().filter(|it| !it.info.is_head())
    }

    /// Whether both come from the same read.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The last listing of each group.
#[derive(Default)]
pub(super) struct Listings(Mutex<BTreeMap<u32, Last>>);

#[derive(Clone, Default)]
struct Last {
    listing: Listing,
    /// The index at which it was read.
    index: u64,
    /// It holds while the local replica is fresh at this index or, without one, while the cluster is idle with this digest.
    holds_at: Option<u64>,
    /// The local replica may not have a change yet.
    asks_leader: bool,
}

impl Catalog {
    /// Has the jobs of `group` read again without waiting for the next poll.
    pub(crate) fn poll_now(&self, group: u32) {
        self.listings.0.lock().entry(group).or_default().asks_leader = true;
        self.wake.notify_one();
    }

    /// The queues of a group's jobs. The result may lag by a heartbeat, so it must not decide to delete files.
    pub(crate) async fn poll_listing(&self, group: u32) -> Result<Listing, SubmitError> {
        let holds_at =
            self.node.group(group).and_then(|group| group.fresh_index()).or_else(|| self.node.idle_digest());
        let last = self.listings.0.lock().get(&group).cloned().unwrap_or_default();
        if !last.asks_leader && holds_at.is_some() && holds_at == last.holds_at {
            return Ok(last.listing);
        }
        let now = Instant::now();
        let at_least = if last.asks_leader { u64::MAX } else { last.index };
        let (index, outlooks) = self.node.poll_outlooks(group, PREFIX, at_least).await?;
        let mut queues = Vec::new();
        for outlook in outlooks {
            queues.push(Listed {
                name: FrontierName::of_queue(&outlook.info),
                id: (group, outlook.info.id),
                due_at: outlook.due_ms.and_then(|ms| now.checked_add(Duration::from_millis(ms))),
                refreshes: outlook.refreshes,
                info: outlook.info,
            });
        }
        let listing = Listing(queues.into());
        let mut listings = self.listings.0.lock();
        let newest = listings.entry(group).or_default();
        newest.asks_leader &= !last.asks_leader;
        // Another poller may have been faster.
        if index >= newest.index {
            *newest = Last { listing: listing.clone(), index, holds_at, asks_leader: newest.asks_leader };
        }
        Ok(listing)
    }
}
