//! Lists the jobs of a group for pollers, without asking the leader again while the group is idle.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use dolomedes_raft::{group::SubmitError, machine::read::QueueInfo};

use super::{Jobs, PREFIX};

type Listing = Arc<[QueueInfo]>;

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
        let listing = Listing::from(self.node.queues(group, PREFIX).await?);
        match index {
            Some(index) => listings().insert(group, (index, listing.clone())),
            None => listings().remove(&group),
        };
        Ok(listing)
    }
}
