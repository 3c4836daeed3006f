//! Workers: nodes that crawl but never vote or hold a replica. The worker flag is part of the release label, as in
//! `0.1.0-worker+cluster.2`, so it is stored by the same command that enrols the node.

use crate::version;

const SUFFIX: &str = "-worker";

/// The release as a worker reports it.
pub fn release(release: &str) -> String {
    format!("{release}{SUFFIX}")
}

/// Whether a node with this release label is a worker.
pub fn is_worker(label: &str) -> bool {
    version::parse(label).0.ends_with(SUFFIX)
}
