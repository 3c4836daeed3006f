//! A [`Destination`] takes the batches of a pipeline. Each kind of `--sink` has one, and a [`Target`] that describes it.

use std::{
    fmt::Debug,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use async_trait::async_trait;

use super::{
    batch::{Batch, Rejection, Stream},
    offset::Offset,
};
use crate::{
    sink::{
        heal::{Repairs, Truth},
        settings::remote::Address,
        table::Schema,
    },
    totals::Totals,
};

/// How long an idle service may take to wake.
pub(in crate::sink) const WAKE_TIMEOUT: Duration = Duration::from_secs(120);

/// A parsed `--sink`. Its `Debug` form must not show credentials.
#[async_trait]
pub(in crate::sink) trait Target: Debug + Send + Sync {
    /// For display. Has no credentials.
    fn name(&self) -> String;

    /// Selects the stored offset. Leave out whatever may change while the data stays, such as a server's address.
    fn identity(&self) -> String {
        self.name()
    }

    fn location(&self) -> Location;

    /// What an operator's job policy decides on. A remote sink must have one.
    fn address(&self) -> Option<Address> {
        None
    }

    fn input(&self) -> Input;

    /// Does not connect yet. `ca` holds further trusted certificates as PEM, or is empty.
    fn open(&self, stream: &Stream, offset: &Offset, ca: &[u8]) -> anyhow::Result<Box<dyn Destination>>;

    /// Finds wrong addresses and missing permissions before a job starts.
    async fn check(&self, _schemas: &[Schema], _ca: &[u8], _waking: &Waking) -> anyhow::Result<()> {
        Ok(())
    }

    /// For [`Columns::Current`]: chooses the `_job` of a standalone crawl's rows, unless it has its `own_job` already.
    async fn claim(
        &self,
        _schemas: &[Schema],
        _ca: &[u8],
        _crawl: &crate::sink::Standalone,
        _own_job: Option<&str>,
    ) -> anyhow::Result<Option<Claim>> {
        Ok(None)
    }

    /// For [`Columns::Current`]: makes the job's rows equal to its items. It may block.
    async fn heal(&self, _truth: &Truth<'_>, _ca: &[u8]) -> anyhow::Result<Vec<Repairs>> {
        Ok(Vec::new())
    }

    /// Removes a stream's outdated page records before a time, and returns how many. `None` if this sink cannot.
    async fn prune(
        &self,
        _stream: i64,
        _job: Option<&str>,
        _cutoff_ms: u64,
        _ca: &[u8],
    ) -> anyhow::Result<Option<u64>> {
        Ok((self.location() == Location::Stdout).then_some(0))
    }

    /// The same database with other table names, for `bench sink`. `None` if this is not a database.
    fn with_table_prefix(&self, _prefix: &str) -> Option<Arc<dyn Target>> {
        None
    }
}

/// The rows of a standalone crawl in tables that other crawls may share.
pub(in crate::sink) struct Claim {
    /// Their `_job`.
    pub job: String,
    /// A table that has such rows already.
    pub leftover: Option<String>,
}

/// Where a sink's data goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sink) enum Location {
    /// Into the output directory. An error ends the run.
    Files,
    /// To standard output, which only `crawl` has.
    Stdout,
    /// To a server, where it outlives the node. Errors are retried.
    Remote,
}

/// What a sink needs of each [`Batch`].
#[derive(Clone, Copy)]
pub(in crate::sink) struct Input {
    /// Whether it reads [`Batch::records`].
    pub records: bool,
    /// The form of [`Batch::tables`], if it reads them.
    pub columns: Option<Columns>,
    /// Whether it stores the records' exchanges as WARC.
    pub warc: bool,
}

/// The cells of a table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::sink) enum Columns {
    /// Numbers, times and lists keep their types.
    Typed,
    /// Everything is text.
    Text,
    /// Typed, for a table that has only the current version of each item.
    Current,
}

/// Runs on its own thread, so it may block on the disk.
#[async_trait]
pub(in crate::sink) trait Destination: Send {
    /// Delivers a batch durably, apart from the lines that it returns. After an error or a crash, the next call has the
    /// same batch. Changes to `offset` are committed together with the batch.
    async fn write(&mut self, batch: &Batch, offset: &mut Offset) -> anyhow::Result<Vec<Rejection>>;

    /// The whole files that it writes for a batch, by path below OUT.
    fn files_of(&self, _batch: &Batch) -> Vec<String> {
        Vec::new()
    }

    /// How many cells it has changed in this run to protect a spreadsheet.
    fn altered_cells(&self) -> u64 {
        0
    }

    /// The totals of the records written so far, if it counts them.
    fn totals(&self) -> Totals {
        Totals::default()
    }

    /// Writes what needs the whole job, after the last batch of one that is finished.
    fn finish(&mut self) -> anyhow::Result<()> {
        Ok(())
    }
}

/// Set during a check if the address is right, but the service is idle and may need [`WAKE_TIMEOUT`] to answer.
#[derive(Default)]
pub(in crate::sink) struct Waking(AtomicBool);

impl Waking {
    pub(in crate::sink) fn set(&self, waking: bool) {
        self.0.store(waking, Relaxed);
    }

    pub(in crate::sink) fn get(&self) -> bool {
        self.0.load(Relaxed)
    }
}

/// Marks an error as a possible outage, as opposed to a refusal by the server.
#[derive(Debug, thiserror::Error)]
#[error("cannot reach the server")]
pub(in crate::sink) struct Unreachable;
