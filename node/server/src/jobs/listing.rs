//! Lists the jobs of a group for pollers, without asking the leader again while the group is idle.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use dolomedes_raft::{group::SubmitError, machine::read::QueueInfo};
use tokio::time::Instant;

use super::{Jobs, PREFIX};

/// The queues of a group's jobs.
#[derive(Clone, Default)]
pub(crate) struct Listing(Arc<[Listed]>);

struct Listed {
    info: QueueInfo,
    /// When it has work.
    due_at: Option<Instant>,
    refreshes: u64,
}

impl Listing {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &QueueInfo> {
        self.0.iter().map(|it| &it.info)
    }

    pub(super) fn with_due_times(&self) -> impl Iterator<Item = (&QueueInfo, Option<Instant>)> {
        self.0.iter().map(|it| (&it.info, it.due_at))
    }

    /// With the number of rounds that `job refresh` and `--schedule` have started.
    pub(crate) fn with_refreshes(&self) -> impl Iterator<Item = (&QueueInfo, u64)> {
        self.0.iter().map(|it| (&it.info, it.refreshes))
    }

    /// Whether both come from the same read.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The last listing of each group, with the idle index from before it was read.
#[derive(Default)]
pub(super) struct Listings(Mutex<BTreeMap<u32, (u64, Listing)>>);

impl Listings {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u32, (u64, Listing)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Jobs {
    /// Has the jobs of `group` read again without waiting for the next poll.
    pub(crate) fn poll_now(&self, group: u32) {
        self.listings.lock().remove(&group);
        self.wake.notify_one();
    }

    /// The queues of a group's jobs. The result may lag by a heartbeat, so it must not decide to delete files.
    pub(crate) async fn poll_listing(&self, group: u32) -> Result<Listing, SubmitError> {
        let listings = || self.listings.lock();
        let index = self.node.group(group).and_then(|group| group.idle_index());
        if let Some((_, listing)) = listings().get(&group).filter(|(read_at, _)| Some(*read_at) == index) {
            return Ok(listing.clone());
        }
        let now = Instant::now();
        let mut queues = Vec::new();
        for outlook in self.node.outlooks(group, PREFIX).await? {
            let due_at = outlook.due_ms.and_then(|ms| now.checked_add(Duration::from_millis(ms)));
            queues.push(Listed { info: outlook.info, due_at, refreshes: outlook.refreshes });
        }
        let listing = Listing(queues.into());
        match index {
            Some(index) => listings().insert(group, (index, listing.clone())),
            None => listings().remove(&group),
        };
        Ok(listing)
    }
}
