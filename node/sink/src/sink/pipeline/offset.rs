//! The committed offset of a `--sink`: `NAME.offset`, next to the offsets of the default files. The body of this
//! [`offset_file`] is a protobuf message.

use std::{
    fs,
    path::{Path, PathBuf},
};

use prost::Message as _;

use super::batch::stream_tag;
use crate::sink::{
    Ledger, Result, SinkError,
    files::{
        append::{Output, create_parents, files_below, remove},
        committed::{Committed, CommittedFile},
        offset_file,
    },
    kinds,
    settings::spec::Spec,
};

const EXTENSION: &str = "offset";
/// The offset of a removed sink still says which files are ours.
const REMOVED: &str = "removed";

#[derive(prost::Message)]
pub(crate) struct State {
    /// The sink's display name in the last run.
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(int64, tag = "2")]
    pub stream: i64,
    /// The sink has every record up to this one.
    #[prost(uint64, tag = "3")]
    pub committed: u64,
    /// The end of the last batch that was started. After a crash, the same range is delivered again.
    #[prost(uint64, tag = "4")]
    pub begun: u64,
    /// The number of rejected lines.
    #[prost(uint64, tag = "5")]
    pub rejected: u64,
    #[prost(message, repeated, tag = "6")]
    pub files: Vec<TableFile>,
    /// What `only` has left out in the last run.
    #[prost(bool, tag = "7")]
    pub omits_pages: bool,
    #[prost(bool, tag = "8")]
    pub omits_items: bool,
    /// Whether PostgreSQL has accepted page records, so that it has lost them if it has none.
    #[prost(bool, tag = "9")]
    pub has_pages: bool,
    /// The `_job` of the rows, if the sink has chosen it for a standalone crawl.
    #[prost(string, tag = "10")]
    pub job: String,
}

/// A file that a sink appends a table to, as of the committed offset.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct TableFile {
    /// The path below OUT.
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    #[prost(uint32, tag = "3")]
    pub tail_crc: u32,
    #[prost(uint64, tag = "4")]
    pub rows: u64,
    #[prost(string, tag = "5")]
    pub table: String,
    #[prost(string, repeated, tag = "6")]
    pub header: Vec<String>,
    #[prost(bool, tag = "7")]
    pub is_exact: bool,
}

impl TableFile {
    pub(crate) fn is_intact(&self, out: &Path) -> bool {
        let (file, offset) = self.committed_file(out, 0);
        Output::matches(out, &file, &offset)
    }

    pub(crate) fn resume(&self, out: &Path, committed: u64) -> Result<Output> {
        create_parents(out, &self.name)?;
        let (file, offset) = self.committed_file(out, committed);
        Output::resume(out, &file, &offset)
    }

    pub(crate) fn committed_file(&self, out: &Path, seq: u64) -> (CommittedFile, Committed) {
        let file = CommittedFile { name: self.name.clone(), bytes: self.bytes, tail_crc: self.tail_crc };
        (file, Committed { seq, out: out.display().to_string(), ..Committed::default() })
    }
}

pub(crate) struct Offset {
    /// Empty for the default files, which store their offsets themselves.
    pub path: PathBuf,
    pub state: State,
}

impl Offset {
    pub(crate) fn path(dir: &Path, spec: &Spec) -> PathBuf {
        dir.join(spec.file_stem()).with_extension(EXTENSION)
    }

    /// That of the default files.
    pub(crate) fn in_memory(committed: u64) -> Self {
        Self { path: PathBuf::new(), state: State { committed, ..State::default() } }
    }

    /// Those of the sinks in use.
    pub(crate) fn load_all(dir: &Path) -> Result<Vec<Self>> {
        Self::load_with(dir, EXTENSION)
    }

    /// Takes a sink out of use.
    pub(crate) fn set_aside(self) -> Result<()> {
        offset_file::store(&self.path.with_extension(REMOVED), &self.state.encode_to_vec())?;
        remove(&self.path)
    }

    /// The state that the sink at `path` had when it was taken out of use.
    pub(crate) fn earlier_state(path: &Path) -> Result<Option<State>> {
        let mut removed = Self::load_with(path.parent().unwrap_or(path), REMOVED)?;
        removed.retain(|offset| offset.path == path.with_extension(REMOVED));
        Ok(removed.pop().map(|offset| offset.state))
    }

    fn load_with(dir: &Path, extension: &str) -> Result<Vec<Self>> {
        let mut offsets = Vec::new();
        for path in files_below(dir)? {
            if path.extension().is_some_and(|found| found == extension)
                && let Some(body) = offset_file::load(&path)?
            {
                let state = State::decode(&body[..])
                    .map_err(|error| offset_file::damaged(&path, error.to_string()))?;
                offsets.push(Self { path, state });
            }
        }
        Ok(offsets)
    }

    /// Removes our files below `folder` that end in `suffix` and hold batches past the committed offset. An older copy of the data
    /// directory leaves such files, and their records are delivered again.
    pub(crate) fn truncate_batches(&self, out: &Path, folder: &str, suffix: &str) -> Result<()> {
        let ledger = Ledger::load(out)?;
        for name in ledger.names().filter(|name| name.starts_with(folder)) {
            if name.ends_with(suffix) && self.is_later_batch(name) && ledger.remove(name)? {
                tracing::info!(file = name, "removed a file past the committed offset");
            }
        }
        Ok(())
    }

    fn is_later_batch(&self, file: &str) -> bool {
        let rest = file.rsplit_once(&stream_tag(self.state.stream)).map(|(_, rest)| rest);
        rest.and_then(|rest| rest.split(['-', '.']).next()?.parse().ok()) > Some(self.state.committed)
    }

    /// Names the sink's own files.
    pub(crate) fn stem(&self) -> String {
        self.path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Whether a file of a part is from a batch that this sink will write again.
    pub(crate) fn is_uncommitted(&self, file: &str) -> bool {
        let stem = self.stem();
        let is_own = file.starts_with(&format!("{}{stem}/", crate::part::OUT))
            || file.ends_with(&format!("-{stem}.jsonl"));
        is_own && self.is_later_batch(file)
    }

    pub(crate) fn store(&self) -> Result<()> {
        if self.path.is_empty() {
            return Ok(());
        }
        offset_file::store(&self.path, &self.state.encode_to_vec())
    }
}

/// The files below `out` that are named after batches.
fn batch_files(out: &Path) -> Result<Vec<PathBuf>> {
    let directories = kinds::directories().chain(["rejected"]);
    Ok(directories.map(|name| files_below(&out.join(name))).collect::<Result<Vec<_>>>()?.concat())
}

/// Removes the files below `out` that the sinks with offsets in `dir` wrote. For a fresh start.
pub(crate) fn discard(dir: &Path, out: &Path) -> Result<()> {
    for Offset { state, .. } in Offset::load_all(dir)?.into_iter().chain(Offset::load_with(dir, REMOVED)?) {
        let tag = stream_tag(state.stream);
        let ledger = Ledger::load(out)?;
        for name in ledger.names().filter(|name| name.contains(&tag)) {
            ledger.remove(name)?;
        }
        for file in state.files.iter().filter(|file| file.is_intact(out)) {
            remove(&out.join(&file.name))?;
        }
    }
    Ok(())
}

/// The names of the sinks with offsets in `dir`, without standard output.
pub fn used_sinks(dir: &Path) -> Result<Vec<String>> {
    Ok(Offset::load_all(dir)?
        .into_iter()
        .map(|offset| offset.state.name)
        .filter(|name| name != "stdout")
        .collect())
}

/// The finished files of the sinks with offsets in `dir`, by path below `out`, with their committed lengths.
pub fn finished_files(dir: &Path, out: &Path) -> Result<Vec<(String, u64)>> {
    let appended = Offset::load_all(dir)?.into_iter().flat_map(|offset| offset.state.files);
    let mut found: Vec<_> =
        appended.filter(|file| file.bytes > 0).map(|file| (file.name, file.bytes)).collect();
    for path in batch_files(out)? {
        let length = fs::metadata(&path).map_err(|source| SinkError::io("read", &path, source))?.len();
        found.extend(path.strip_prefix(out).ok().map(|name| (name.display().to_string(), length)));
    }
    Ok(found)
}
