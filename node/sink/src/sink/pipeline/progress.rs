//! The state that a crawl, its sinks' threads and its observers share.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{bail, ensure};
use dolomedes_storage::spool::SpoolReader;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::watch;

use crate::totals::Totals;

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

#[derive(Debug, Default)]
pub(crate) struct SinkProgress {
    pub name: String,
    pub remote: bool,
    pub committed: u64,
    pub altered_cells: u64,
    pub rejected: u64,
    pub totals: Totals,
    pub error: Option<String>,
    /// An error that ends the run.
    pub failure: Option<String>,
    pub has_stopped: bool,
}

/// The position of the default files among the sinks.
pub(in crate::sink) const FILES: usize = 0;

#[derive(Debug)]
pub(crate) struct Shared {
    pub spool: SpoolReader,
    /// The state machine has accepted or refused every record up to this one.
    pub decided: u64,
    /// The refused ones among them that some sink has yet to pass.
    pub refused: BTreeSet<u64>,
    /// Records up to this one are to be delivered without waiting for a full batch.
    pub flush_upto: u64,
    /// Whether the job has come to its end, and the default files have all its records.
    pub is_finished: bool,
    pub files_closed: bool,
    pub sinks: Vec<SinkProgress>,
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
    pub(in crate::sink) fn available(
        &mut self,
        sink: usize,
        interval: Duration,
        first: u64,
        is_repeat: bool,
    ) -> (u64, Duration) {
        let is_flushed = self.flush_upto >= first;
        let follows_files = sink != FILES && !self.sinks[sink].remote && !is_repeat;
        let (true, Some(boundary)) = (follows_files, &mut self.boundary) else {
            return (self.decided, if is_flushed { Duration::ZERO } else { interval });
        };
        // No sink reads past the files, so none has passed a new boundary.
        let files = self.sinks[FILES].committed.min(self.decided);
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
        (files, if interval < boundary.interval { interval } else { Duration::MAX })
    }
}

/// The delivery progress of all sinks. Cheap to clone, and keeps no thread or file alive.
#[derive(Clone, Debug)]
pub struct Progress(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    shared: Mutex<Shared>,
    /// Wakes the pipelines.
    input: watch::Sender<()>,
    /// Wakes the threads that wait for a pipeline.
    output: Condvar,
}

impl Progress {
    pub(crate) fn new(spool: SpoolReader, sinks: Vec<SinkProgress>) -> Self {
        let shared = Shared {
            spool,
            decided: sinks.iter().map(|sink| sink.committed).min().unwrap_or(0),
            refused: BTreeSet::new(),
            flush_upto: 0,
            is_finished: false,
            files_closed: false,
            sinks,
            boundary: None,
        };
        Self(Arc::new(Inner {
            shared: Mutex::new(shared),
            input: watch::Sender::new(()),
            output: Condvar::new(),
        }))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.shared.lock()
    }

    /// Takes whether the state machine accepted each record, in order and without gaps.
    pub(crate) fn decide(&self, verdicts: &[(u64, bool)]) -> anyhow::Result<()> {
        let released = self.released();
        let mut shared = self.lock();
        shared.refused = shared.refused.split_off(&released);
        for &(seq, accepted) in verdicts {
            ensure!(
                seq == shared.decided + 1,
                "internal error: record {seq} was decided right after {}; restart to resume",
                shared.decided
            );
            shared.decided = seq;
            shared.refused.extend((!accepted).then_some(seq));
        }
        drop(shared);
        self.0.input.send_replace(());
        Ok(())
    }

    /// Returns once verdicts or a flush have made `is_ready` true.
    pub(super) async fn until(&self, is_ready: impl Fn(&Shared) -> bool) {
        let mut input = self.0.input.subscribe();
        while !is_ready(&self.lock()) {
            // The sender lives as long as `self`.
            let _ = input.changed().await;
        }
    }

    pub(super) fn update(&self, sink: usize, change: impl FnOnce(&mut SinkProgress)) {
        change(&mut self.lock().sinks[sink]);
        self.0.output.notify_all();
    }

    /// Flushes, and blocks until the default files have every decided record.
    pub(crate) fn sync_files(&self) -> anyhow::Result<()> {
        let upto = self.lock().decided;
        self.flush();
        self.wait_for_files(upto)
    }

    pub(crate) fn wait_for_files(&self, upto: u64) -> anyhow::Result<()> {
        let mut shared = self.lock();
        let is_behind = |shared: &Shared| shared.sinks[FILES].committed < upto;
        self.0.output.wait_while(&mut shared, |shared| is_behind(shared) && !shared.sinks[FILES].has_stopped);

        if let Some(failure) = &shared.sinks[FILES].failure {
            bail!("{failure}");
        }
        ensure!(!is_behind(&shared), "the delivery of records has stopped; restart to resume");
        Ok(())
    }

    /// The error that has ended a pipeline, if any.
    pub(crate) fn failure(&self) -> Option<anyhow::Error> {
        self.lock().sinks.iter().find_map(|sink| sink.failure.clone()).map(anyhow::Error::msg)
    }

    /// The status of each sink, starting with the default files.
    pub fn sinks(&self) -> Vec<SinkStatus> {
        let shared = self.lock();
        let status = |sink: &SinkProgress| SinkStatus {
            name: sink.name.clone(),
            lag: shared.decided.saturating_sub(sink.committed),
            rejected: sink.rejected,
            error: sink.error.clone(),
        };
        shared.sinks.iter().map(status).collect()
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
        self.lock().sinks.iter().map(|sink| sink.committed).min().unwrap_or(0)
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
        drop(shared);
        self.0.input.send_replace(());
    }
}
