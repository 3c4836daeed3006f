//! Lists the jobs of a group for pollers, without asking the leader again while the group is idle.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use dolomedes_raft::{group::SubmitError, machine::read::QueueInfo};
use tokio::time::Instant;

use super::{Jobs, PREFIX};

/// The queues of a group's jobs, and when each has work.
#[derive(Clone, Default)]
pub(crate) struct Listing(Arc<[(QueueInfo, Option<Instant>)]>);

impl Listing {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &QueueInfo> {
        self.0.iter().map(|(info, _)| info)
    }

    pub(super) fn with_due_times(&self) -> impl Iterator<Item = (&QueueInfo, Option<Instant>)> {
        self.0.iter().map(|(info, due_at)| (info, *due_at))
    }
}

/// The last listing of each group, with the idle index from before it was read.
#[derive(Default)]
pub(super) struct Listings(Mutex<BTreeMap<u32, (u64, Listing)>>);

impl Jobs {
    /// The queues of a group's jobs. The result may lag by a heartbeat, so it must not decide to delete files.
    pub(crate) async fn poll_listing(&self, group: u32) -> Result<Listing, SubmitError> {
        let listings = || self.listings.0.lock().unwrap_or_else(PoisonError::into_inner);
        let index = self.node.group(group).and_then(|group| group.idle_index());
        if let Some((_, listing)) = listings().get(&group).filter(|(read_at, _)| Some(*read_at) == index) {
            return Ok(listing.clone());
        }
        let now = Instant::now();
        let mut queues = Vec::new();
        for outlook in self.node.outlooks(group, PREFIX).await? {
            queues.push((
                outlook.info,
                outlook.due_ms.and_then(|ms| now.checked_add(Duration::from_millis(ms))),
            ));
        }
        let listing = Listing(queues.into());
        match index {
            Some(index) => listings().insert(group, (index, listing.clone())),
            None => listings().remove(&group),
        };
        Ok(listing)
    }
}
