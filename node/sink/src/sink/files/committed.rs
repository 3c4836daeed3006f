//! The committed offsets of the default sinks. Each is a small file in the data directory with the last delivered
//! record and the lengths of the sink's files at that point. See `offset_file`.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use dolomedes_storage::{
    Error,
    codec::{DecodeError, Decoder, Encoder},
    file::sync_dir,
};

use super::{
    append::{Output, create_dir, remove},
    offset_file, pages,
};
use crate::{
    sink::{LinesFile, OutDir, Result, SinkError, warc},
    totals::Totals,
};

/// A sink's committed offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Committed {
    /// Every accepted record up to this one is delivered.
    pub(crate) seq: u64,
    /// The output directory, for error messages: the user may have moved it.
    pub(crate) out: String,
    /// Number of the file being written, for sinks that number theirs.
    pub(crate) number: u32,
    /// The files being written.
    pub(crate) files: Vec<CommittedFile>,
    /// The totals of the delivered records.
    pub(crate) totals: Totals,
}

/// The state of a file at the committed offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommittedFile {
    /// Its path below OUT.
    pub(crate) name: String,
    /// Its length.
    pub(crate) bytes: u64,
    /// CRC-32 of the last committed bytes, to detect a replaced file.
    pub(crate) tail_crc: u32,
}

impl Committed {
    fn encode(&self) -> Vec<u8> {
        let mut out = Encoder::default();
        out.uint(self.seq).str(&self.out).uint(self.number.into());
        out.list(&self.files, |out, file| {
            out.str(&file.name).uint(file.bytes).uint(file.tail_crc.into());
        });
        self.totals.encode(&mut out);
        out.finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut from = Decoder::new("committed offset", bytes);
        let committed = Self {
            seq: from.uint()?,
            out: from.str()?.to_owned(),
            number: from.uint32()?,
            files: from.list(|from| {
                Ok(CommittedFile {
                    name: from.str()?.to_owned(),
                    bytes: from.uint()?,
                    tail_crc: from.uint32()?,
                })
            })?,
            totals: Totals::decode(&mut from)?,
        };
        from.finish()?;
        Ok(committed)
    }
}

/// The directory of committed offsets, `sinks` in the data directory. A sink that the last run used has `NAME.mark`. An
/// unused one has `NAME.mark.off`; if it is enabled again, it continues its files without the records that it missed.
#[derive(Clone, Debug)]
pub struct CommittedOffsets {
    dir: PathBuf,
    start: u64,
}

impl CommittedOffsets {
    /// Opens the directory, creating it if needed.
    pub fn open(dir: &Path) -> Result<Self> {
        create_dir(dir)?;
        let mut offsets = Self { dir: dir.to_path_buf(), start: 0 };
        let mut least = None;
        for name in offsets.active()? {
            if let Some(committed) = read(&offsets.path(&name))? {
                least = Some(least.map_or(committed.seq, |least: u64| least.min(committed.seq)));
            }
        }
        offsets.start = least.unwrap_or(0);
        Ok(offsets)
    }

    /// The lowest committed offset of the last run's sinks. A new sink starts here.
    pub fn start(&self) -> u64 {
        self.start
    }

    /// The highest committed offset. It differs from [`Self::start`] after a crash between the sinks' commits.
    pub(crate) fn end(&self) -> Result<u64> {
        let mut end = 0;
        for name in self.active()? {
            end = end.max(read(&self.path(&name))?.unwrap_or_default().seq);
        }
        Ok(end)
    }

    /// The committed lengths of the files that the last run was writing, by path below OUT.
    pub fn lengths(&self) -> Result<BTreeMap<String, u64>> {
        let mut lengths = BTreeMap::new();
        for name in self.active()? {
            if let Some(committed) = read(&self.path(&name))? {
                lengths.extend(committed.files.into_iter().map(|file| (file.name, file.bytes)));
            }
        }
        Ok(lengths)
    }

    /// The committed records in pages.jsonl.
    pub fn records(&self) -> Result<u64> {
        Ok(read(&self.path(super::pages::NAME))?.map_or(0, |committed| committed.totals.all()))
    }

    /// Removes the offsets and the files below `out` that match them, for a fresh start. Modified files and files
    /// elsewhere are kept.
    /// `before` may still read them.
    ///
    /// # Errors
    /// If `out` has another owner or writer. Nothing is removed then.
    pub fn discard(dir: &Path, out: &Path, before: impl FnOnce() -> Result<()>) -> Result<()> {
        let offsets = Self { dir: dir.to_path_buf(), start: 0 };
        let locked = OutDir::lock(out)?;
        if !locked.check_crawl(&offsets)? && locked.has_records() {
            return Err(locked.foreign());
        }
        before()?;

        let out = locked.path();
        crate::sink::ownership::adopt::adopt_files(&offsets, out)?;
        crate::sink::pipeline::offset::discard(dir, out)?;
        for name in [
            LinesFile::Items.name(),
            LinesFile::Gone.name(),
            LinesFile::Skipped.name(),
            pages::NAME,
            warc::NAME,
        ] {
            let paths = [offsets.path(name), offsets.off_path(name)];
            for path in &paths {
                let Some(committed) = read(path)? else { continue };
                if committed.files.iter().all(|file| Output::matches(out, file, &committed)) {
                    let owned = if name == warc::NAME { warc::owned_files(&committed) } else { Vec::new() };
                    // The files that prove ownership of the others are removed last, in case this is interrupted.
                    for file in owned.into_iter().chain(committed.files.iter().map(|file| file.name.clone()))
                    {
                        remove(&out.join(file))?;
                    }
                }
                remove(path)?;
            }
        }
        crate::sink::Ledger::compact(out)?;
        locked.release(&offsets)
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The offset of the sink `name`, if the last run used it.
    pub(crate) fn load_active(&self, name: &str) -> Result<Option<Committed>> {
        read(&self.path(name))
    }

    /// The offset of the sink `name`, whether or not the last run used it.
    pub(crate) fn load(&self, name: &str) -> Result<Option<Committed>> {
        if let Some(committed) = self.load_active(name)? {
            return Ok(Some(committed));
        }
        // The records that it missed may be gone from the spool.
        Ok(read(&self.off_path(name))?
            .map(|committed| Committed { seq: self.start.max(committed.seq), ..committed }))
    }

    /// Durably replaces the offset of the sink `name`.
    pub(crate) fn store(&self, name: &str, committed: &Committed) -> Result<()> {
        offset_file::store(&self.path(name), &committed.encode())
    }

    /// Stores the offset that the sink `name` will have once its file is replaced.
    pub(crate) fn store_pending(&self, name: &str, committed: &Committed) -> Result<()> {
        offset_file::store(&self.pending_path(name), &committed.encode())
    }

    pub(crate) fn load_pending(&self, name: &str) -> Result<Option<Committed>> {
        read(&self.pending_path(name))
    }

    pub(crate) fn remove_pending(&self, name: &str) -> Result<()> {
        remove(&self.pending_path(name))
    }

    /// Deactivates the offsets of the sinks that this run does not use.
    #[expect(clippy::disallowed_methods, reason = "an offset in the data directory")]
    pub(crate) fn deactivate_others(&self, in_use: &[&str]) -> Result<()> {
        for name in self.active()? {
            if !in_use.contains(&name.as_str()) {
                let path = self.path(&name);
                fs::rename(&path, self.off_path(&name))
                    .map_err(|source| SinkError::io("rename", &path, source))?;
            }
        }
        Ok(sync_dir(&self.dir)?)
    }

    fn active(&self) -> Result<Vec<String>> {
        let list = || -> io::Result<Vec<String>> {
            let mut names = Vec::new();
            for entry in fs::read_dir(&self.dir)? {
                let name = entry?.file_name();
                if let Some(name) = name.to_str().and_then(|name| name.strip_suffix(".mark")) {
                    names.push(name.to_owned());
                }
            }
            Ok(names)
        };
        list().map_err(|source| SinkError::io("list the directory", &self.dir, source))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.mark"))
    }

    fn pending_path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.mark.pending"))
    }

    fn off_path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.mark.off"))
    }
}

fn read(path: &Path) -> Result<Option<Committed>> {
    let Some(body) = offset_file::load(path)? else { return Ok(None) };
    Ok(Some(Committed::decode(&body).map_err(Error::from)?))
}
