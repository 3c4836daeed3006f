//! The names of a job on one node.

use std::path::PathBuf;

/// The job name of an embedded crawl.
pub(crate) const JOB: &str = "crawl";

/// A node's names and directories for one job.
#[derive(Clone, Debug)]
pub struct JobDirs {
    /// The job's name.
    pub job: String,
    /// The node's worker number in this job.
    pub worker: u64,
    /// Directory of the spool.
    pub spool: PathBuf,
    /// Directory of the sinks' committed offsets.
    pub sinks: PathBuf,
    /// The prefix of WARC file names.
    pub warc_name: String,
}
