//! Record output. Each destination has a `pipeline` with its own thread, spool reader and committed offset, which gives it every
//! accepted record exactly once, even across crashes. `outputs` runs the pipelines of a job.
//!
//! One destination is the default `files` in the output directory, OUT. Each of them is a [`Sink`], whose offset includes the
//! lengths of its files, and they are truncated to those lengths at startup. Each `--sink` is one of the `kinds`.
//!
//! The state machine decides which records are accepted, and [`crate::record`] defines their content.

pub mod bench;
mod checksums;
mod export;
mod files;
pub mod heal;
mod kinds;
mod outputs;
mod ownership;
mod pipeline;
pub mod retention;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod warc;

use std::path::PathBuf;

pub use checksums::{Checksums, committed_files};
pub use export::{Altered, Export, Format, Rows};
pub use files::added::save_added_rows;
pub use files::append::files_below;
pub use files::committed::CommittedOffsets;
pub use files::downloads::Downloads;
pub use files::lines::{GoneLines, Lines, LinesFile};
pub use files::pages::JsonLines;
pub use files::skip_log::SkipLog;
pub use kinds::postgres::variables::apply_variables;
pub use outputs::{Origin, Outputs};
pub use ownership::ledger::{Ledger, LedgerEntry, Stamp};
pub use ownership::owner::OutDir;
pub use pipeline::batch::Record;
pub use pipeline::offset::{finished_files, used_sinks};
pub use pipeline::progress::{Progress, SinkStatus};
pub use settings::change::{merge_sinks, remove_sink};
pub use settings::check::{Standalone, check_crawl, check_job};
pub use settings::remote::{RemoteSink, SinkPattern};
pub use settings::spec::{SinkConfig, SinkSettings};
pub use table::catalog::Catalog;
pub use table::columns::ColumnTypes;
pub use table::file::table_file;
pub use warc::{Warc, WarcOptions, merge_indexes};

use crate::totals::Totals;

/// Receives records in the order of their sequence numbers.
///
/// Errors are not retried: the process ends, and the next run truncates the files to the committed offset.
pub trait Sink: Send {
    /// A short name for messages and for the offset file.
    fn name(&self) -> &'static str;

    /// The committed offset: every record up to this sequence number is durable in the sink.
    fn delivered_upto(&self) -> u64;

    /// Writes its part of a record, whose sequence number is above [`delivered_upto`](Self::delivered_upto).
    fn write(&mut self, record: &Record) -> Result<()>;

    /// Makes everything written durable, then commits the offset `upto`.
    fn sync(&mut self, upto: u64) -> Result<()>;

    /// The totals of the records written so far, if this sink counts them.
    fn totals(&self) -> Option<Totals> {
        None
    }

    /// Writes output that needs the whole job, such as a sorted index. Called after the last [`sync`](Self::sync) of a
    /// finished job.
    fn finish(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Result with [`SinkError`].
pub type Result<T, E = SinkError> = std::result::Result<T, E>;

/// Why records cannot be delivered. In every case they stay in the spool.
#[derive(Debug, thiserror::Error)]
pub enum SinkError {
    /// An output file, the spool or an offset cannot be read or written.
    #[error(transparent)]
    Storage(#[from] dolomedes_storage::Error),
    /// There is a file that this crawl did not write.
    #[error("`{}` exists and is not from this crawl; move it or choose another --out or --name", path.display())]
    Foreign {
        /// The file.
        path: PathBuf,
    },
    /// A file that records were delivered to is gone.
    #[error("`{}` is missing: records up to {delivered} of this crawl were written under `{}`; pass that directory, or its new location, as --out, or start over with --fresh", path.display(), written_to.display())]
    Missing {
        /// The file.
        path: PathBuf,
        /// The newest record in it.
        delivered: u64,
        /// OUT of the last run.
        written_to: PathBuf,
    },
    /// A file is shorter than its committed length.
    #[error("`{}` has {found} bytes, but {expected} were written to it; restore it, or move it away and start over with --fresh", path.display())]
    Shortened {
        /// The file.
        path: PathBuf,
        /// Its length.
        found: u64,
        /// Its committed length.
        expected: u64,
    },
    /// A file was modified or replaced.
    #[error("`{}` was modified (the bytes before offset {expected} differ); restore it, choose another --out if it is from another crawl, or move it away and start over with --fresh", path.display())]
    Changed {
        /// The file.
        path: PathBuf,
        /// Its committed length.
        expected: u64,
    },
}

impl SinkError {
    fn io(action: &'static str, path: impl Into<PathBuf>, source: std::io::Error) -> Self {
        Self::Storage(dolomedes_storage::Error::io(action, path, source))
    }
}
