//! The state that a crawl, its sinks' threads and its observers share.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use dolomedes_storage::spool::SpoolReader;
use parking_lot::{Mutex, MutexGuard};

use crate::sink::settings::spec::Spec;

/// How far a sink is behind the crawl on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct SinkStatus {
    /// The sink's address without credentials; `files` for the default files.
    pub name: String,
    /// Committed page records that the sink does not have yet.
    pub lag: u64,
    /// Page records and items that the sink rejected, over all runs.
    pub rejected: u64,
    /// Why the last attempt failed, until one succeeds.
    pub error: Option<String>,
}

#[derive(Debug)]
pub(crate) struct SinkProgress {
    pub name: String,
    pub remote: bool,
    pub committed: u64,
    pub altered_cells: u64,
    pub rejected: u64,
    pub error: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub spool: SpoolReader,
    /// The state machine has accepted or refused every record up to this one.
    pub decided: u64,
    /// The refused ones among them that some sink has yet to pass.
    pub refused: BTreeSet<u64>,
    /// Records up to this one are to be delivered without waiting for a full batch.
    pub flush_upto: u64,
    /// The committed offset of the default files.
    pub files: Arc<AtomicU64>,
    pub files_closed: bool,
    pub sinks: Vec<SinkProgress>,
    /// An error that ends the run.
    pub failure: Option<String>,
    /// Present in a cluster, if a `--sink` writes files.
    pub boundary: Option<Boundary>,
}

/// A commit of the default files at which every local sink ends a batch, so that all files can be cut there.
#[derive(Debug)]
pub(crate) struct Boundary {
    at: u64,
    /// The longest interval of those sinks.
    interval: Duration,
    /// Since when the files have had later records.
    passed: Option<Instant>,
}

impl Boundary {
    pub(crate) fn every(interval: Duration) -> Self {
        Self { at: 0, interval, passed: None }
    }
}

impl Shared {
    /// The last record that a sink may add to its batch from `first`, and the age at which that batch then ends.
    pub(in crate::sink) fn available(&mut self, spec: &Spec, first: u64, is_repeat: bool) -> (u64, Duration) {
        let is_flushed = self.flush_upto >= first;
        let Some(boundary) = self.boundary.as_mut().filter(|_| !spec.is_remote() && !is_repeat) else {
            return (self.decided, if is_flushed { Duration::ZERO } else { spec.interval });
        };
        // No sink reads past the files, so none has passed a new boundary.
        let files = self.files.load(Ordering::Acquire).min(self.decided);
        if files > boundary.at && self.sinks.iter().all(|sink| sink.remote || sink.committed >= boundary.at) {
            let is_due = boundary.passed.get_or_insert_with(Instant::now).elapsed() >= boundary.interval;
            if is_due || is_flushed && files >= self.flush_upto {
                boundary.at = files;
                boundary.passed = None;
            }
        }
        if boundary.at >= first {
            return (boundary.at, Duration::ZERO);
        }
        (files, if spec.interval < boundary.interval { spec.interval } else { Duration::MAX })
    }
}

/// The delivery progress of all sinks. Cheap to clone, and keeps no thread or file alive.
#[derive(Clone, Debug)]
pub struct Progress(Arc<Mutex<Shared>>);

impl Progress {
    pub(crate) fn new(spool: SpoolReader, files: Arc<AtomicU64>, sinks: Vec<SinkProgress>) -> Self {
        let decided = sinks.iter().map(|sink| sink.committed).fold(files.load(Ordering::Acquire), u64::min);
        let refused = BTreeSet::new();
        let shared = Shared {
            spool,
            decided,
            refused,
            flush_upto: 0,
            files,
            files_closed: false,
            sinks,
            failure: None,
            boundary: None,
        };
        Self(Arc::new(Mutex::new(shared)))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock()
    }

    /// The status of each sink, starting with the default files.
    pub fn sinks(&self) -> Vec<SinkStatus> {
        let shared = self.lock();
        let lag = shared.decided.saturating_sub(shared.files.load(Ordering::Acquire));
        let others = shared.sinks.iter().map(|sink| SinkStatus {
            name: sink.name.clone(),
            lag: shared.decided.saturating_sub(sink.committed),
            rejected: sink.rejected,
            error: sink.error.clone(),
        });
        [SinkStatus { name: "files".to_owned(), lag, ..SinkStatus::default() }]
            .into_iter()
            .chain(others)
            .collect()
    }

    /// How many CSV cells this run has changed to protect a spreadsheet.
    pub fn altered_cells(&self) -> u64 {
        self.lock().sinks.iter().map(|sink| sink.altered_cells).sum()
    }

    /// The size of the spool.
    pub fn spool_bytes(&self) -> u64 {
        self.lock().spool.total_bytes()
    }

    /// The lowest committed offset of all sinks.
    pub fn released(&self) -> u64 {
        let shared = self.lock();
        shared.sinks.iter().map(|sink| sink.committed).fold(shared.files.load(Ordering::Acquire), u64::min)
    }

    /// The lowest committed offset of the remote sinks.
    pub fn remote_offset(&self) -> u64 {
        self.lock().sinks.iter().filter(|sink| sink.remote).map(|sink| sink.committed).min().unwrap_or(0)
    }

    /// Whether the run has ended and the output directory is complete. Remote sinks may still be behind.
    pub fn files_complete(&self) -> bool {
        let shared = self.lock();
        shared.files_closed && shared.sinks.iter().all(|sink| sink.remote || sink.committed >= shared.decided)
    }

    /// Makes the sinks deliver all committed records now, without waiting for full batches.
    pub fn flush(&self) {
        let mut shared = self.lock();
        shared.flush_upto = shared.decided;
    }
}
