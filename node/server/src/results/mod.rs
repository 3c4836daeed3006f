//! The store of results: the parts on this node, their copies and hand-overs, and the one way to read them.
//!
//! A node's own spool and records are in `jobs/NAME.GROUP.QUEUE` of its data directory. Those received from another node are beside
//! it, in `NAME.GROUP.QUEUE@ORIGIN`.

pub(crate) mod audit;
pub mod copies;
pub(crate) mod cursor;
pub(crate) mod directories;
pub mod export;
pub(crate) mod files;
pub mod handover;
pub(crate) mod holders;
mod item_lines;
mod reader;
pub(crate) mod requeue;
mod retention;
pub(crate) mod rollback;
pub mod shortfalls;

use std::{path::PathBuf, sync::Arc};

use dolomedes_raft::cluster::ClusterNode;

pub(crate) use self::directories::PartDir;
pub use self::directories::{has_restored_results, keep_leftovers, remove_directories};
use crate::{
    jobs::{Catalog, Part},
    rpc::Forwarder,
};

/// What the store needs to know about the runs that write its parts.
pub(crate) trait Writers: Send + Sync {
    /// `None` until the node has listed the part's job.
    fn state(&self, part: Part) -> Option<Writer>;
}

pub(crate) struct Writer {
    /// False once a run has found that another node holds the part.
    pub holds_part: bool,
    pub has_written_all: bool,
    pub is_rolled_back: bool,
    /// Why its last run has failed, or empty.
    pub trouble: String,
}

/// The results of jobs on this node.
pub struct Store {
    node: Arc<ClusterNode>,
    pub(crate) jobs: Arc<Catalog>,
    rpc: Arc<Forwarder>,
    writers: Arc<dyn Writers>,
    pub(crate) dir: PathBuf,
    pub(crate) copying: copies::State,
}

dolomedes_raft::thread_safe!(Store { node, jobs, rpc, writers, dir, copying });

impl Store {
    pub(crate) fn open(jobs: Arc<Catalog>, rpc: Arc<Forwarder>, writers: Arc<dyn Writers>) -> Self {
        let dir = jobs.node.dir().path().join("jobs");
        let store = Self { node: jobs.node.clone(), jobs, rpc, writers, dir, copying: Default::default() };
        if let Err(error) = store.clear_scratch() {
            tracing::warn!(%error, "cannot remove the files of an interrupted hand-over");
        }
        store
    }

    /// Where a part's files are on this node.
    pub(crate) fn place(&self, name: &str, part: Part) -> PathBuf {
        let (group, queue) = part.job;
        let origin = if self.is_own(part) { String::new() } else { format!("@{}", part.origin) };
        self.dir.join(format!("{name}.{group}.{queue}{origin}"))
    }

    pub(crate) fn is_own(&self, part: Part) -> bool {
        part.origin == self.node.number()
    }
}
