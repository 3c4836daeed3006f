//! What a job is, and which jobs exist. A job's spec and state are replicated with its queue.

mod change;
pub mod display;
pub(crate) mod election;
pub(crate) mod frontiers;
mod listing;
pub(crate) mod losses;
mod policy;
pub mod rules;
pub(crate) mod settings;
pub mod spec;

use std::{ops::RangeInclusive, sync::Arc};

use dolomedes_crawl::crawl::{Frontier, Shared};
use dolomedes_netproto::wire::v1;
use dolomedes_raft::{cluster::ClusterNode, command::QueueId};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

pub(crate) use self::{
    change::Change,
    frontiers::{FrontierName, Frontiers},
    listing::{Listed, Listing},
    settings::Settings,
};
pub use self::{
    change::{Changes, NOT_UNSETTABLE},
    frontiers::job_of,
    policy::{Forbidden, Policy, PolicyFlags},
    spec::{PREFIX, Spec},
};

/// A job's group and queue id. The pair is never reused.
pub(crate) type JobId = (u32, QueueId);

/// The form in which clients get it.
pub(crate) fn public_id((group, queue): JobId) -> String {
    format!("{group}-{queue}")
}

/// All that one node has fetched for a job: its output files and its spool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Part {
    pub job: JobId,
    /// The node that fetched it.
    pub origin: u64,
}

impl Part {
    pub(crate) fn of(id: &v1::PartId) -> Self {
        Self { job: (id.group, id.queue), origin: id.origin }
    }

    pub(crate) fn id(self, job: &str) -> v1::PartId {
        v1::PartId { job: job.to_owned(), group: self.job.0, queue: self.job.1, origin: self.origin }
    }

    pub(crate) fn all_of(job: JobId) -> RangeInclusive<Self> {
        Self { job, origin: 0 }..=Self { job, origin: u64::MAX }
    }

    pub(crate) fn all_in(group: u32) -> RangeInclusive<Self> {
        Self { job: (group, 0), origin: 0 }..=Self { job: (group, QueueId::MAX), origin: u64::MAX }
    }
}

/// This node's view of the cluster's jobs: their listings, settings and queues.
pub(crate) struct Catalog {
    pub node: Arc<ClusterNode>,
    listings: listing::Listings,
    pub settings: settings::Cache,
    /// Starts a poll before its time.
    pub wake: Notify,
    /// Stops the crawls and the background work, and prevents more.
    pub stopping: CancellationToken,
    /// Aborts pending frontier calls.
    pub closing: CancellationToken,
}

impl Catalog {
    pub(crate) fn new(node: Arc<ClusterNode>) -> Self {
        let (listings, settings, wake, stopping, closing) = Default::default();
        Self { node, listings, settings, wake, stopping, closing }
    }

    /// A handle to a job's queue.
    pub(crate) fn frontier(&self, group: u32, queue: String) -> Frontier {
        Frontier::Cluster(self.queue(group, queue))
    }

    pub(crate) fn queue(&self, group: u32, name: String) -> Shared {
        Shared {
            node: self.node.clone(),
            group,
            name,
            closing: self.closing.clone(),
            shard: None,
            hosts: None,
            zone: Arc::default(),
            items: None,
        }
    }
}

/// A node's consumer number for a job. Users choose small or random numbers, so a collision is unlikely.
pub(crate) fn worker(node: u64, (group, queue): JobId) -> u64 {
    let mut bytes = [0; 20];
    bytes[..8].copy_from_slice(&node.to_be_bytes());
    bytes[8..12].copy_from_slice(&group.to_be_bytes());
    bytes[12..].copy_from_slice(&queue.to_be_bytes());
    xxhash_rust::xxh3::xxh3_64(&bytes) | 1 << 63
}
