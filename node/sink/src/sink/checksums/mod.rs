//! Writes the [checksum log](crate::part) of a job on a node. After each commit of a sink, it reads the new bytes back and lists
//! them. Opening the log lists what a crash or an earlier release has left out.

mod cuts;
mod files;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom},
    path::Path,
    sync::Arc,
};

use dolomedes_storage::Error;
use parking_lot::Mutex;

use crate::sink::Record;

pub use self::files::committed_files;
use self::{
    cuts::Cuts,
    files::{Lengths, below_out, finished_archives, length},
};
use super::{CommittedOffsets, Result, Sink, SinkError, pipeline::offset::Offset};
use crate::{
    part::{
        Base, Block, Disk, Entry, LOG, OUT,
        log::{LOG_LENGTH, Point, SKIP_LOG, State},
    },
    record::read_block,
};

const BLOCK_BYTES: usize = 1 << 20;
/// An entry ends at this many blocks, or bytes in them.
const ENTRY_BLOCKS: usize = 128;
const ENTRY_BYTES: u64 = 8 << 20;

/// The writer of a checksum log, which the sinks' threads share. As a [`Sink`], it must come last.
#[derive(Clone)]
pub struct Checksums(Arc<Mutex<Writer>>);

struct Writer {
    disk: Disk,
    offsets: CommittedOffsets,
    last: Entry,
    /// The state, blocks and sequence number of the next entry.
    state: State,
    blocks: Vec<Block>,
    sequence: u64,
    /// Those since the last commit of the default files.
    downloads: Vec<Block>,
    cuts: Option<Cuts>,
    /// After an error, `state` may be ahead of the log.
    has_failed: bool,
}

impl Checksums {
    /// Opens the log of the part in `dir`, and brings it up to the committed offsets. Blocks.
    pub fn open(dir: &Path) -> Result<Self> {
        let disk = Disk(dir.to_owned());
        let last = recover(&disk)?;
        let mut writer = Writer {
            offsets: CommittedOffsets::open(&dir.join("sinks"))?,
            disk,
            state: last.state.clone(),
            last,
            blocks: Vec::new(),
            sequence: 0,
            downloads: Vec::new(),
            cuts: None,
            has_failed: false,
        };
        writer.catch_up()?;
        Ok(Self(Arc::new(Mutex::new(writer))))
    }

    /// Starts to record cuts. `local` names the offsets of the sinks that write files, and `last_seq` is the spool's.
    pub(super) fn follow(&self, offsets: &[Offset], local: BTreeSet<String>, last_seq: u64) -> Result<()> {
        self.commit(|writer| {
            writer.state.sinks = positions(offsets);
            writer.cuts = Some(Cuts::new(local, last_seq));
            Ok(())
        })
    }

    /// For a part whose sinks all have every record.
    pub fn complete(&self) -> Result<()> {
        self.commit(|writer| {
            writer.cuts = Some(Cuts::new(BTreeSet::new(), 0));
            Ok(())
        })
    }

    /// Lists a batch that a `--sink` has committed. `whole` names its files below OUT, other than those in the offset.
    pub(super) fn add_batch(&self, offset: &Offset, whole: &[String]) -> Result<()> {
        self.commit(|writer| {
            writer.sequence = offset.state.committed;
            for (name, bytes) in tables(offset) {
                writer.list_growth(&name, bytes)?;
            }
            for name in whole.iter().map(|name| format!("{OUT}{name}")) {
                writer.list(&name, None, length(&writer.disk.0.join(&name))?, false)?;
            }
            writer.state.sinks.insert(offset.stem(), offset.state.committed);
            Ok(())
        })
    }

    /// Lists the blocks that a base needs, and then commits it.
    pub(super) fn set_base(&self, base: Base, blocks: Vec<Block>) -> Result<()> {
        self.commit(|writer| {
            writer.sequence = writer.state.cut.0;
            for block in blocks {
                writer.push(block)?;
            }
            writer.state.base = base;
            Ok(())
        })
    }

    fn commit(&self, change: impl FnOnce(&mut Writer) -> Result<()>) -> Result<()> {
        let writer = &mut *self.0.lock();
        if std::mem::replace(&mut writer.has_failed, true) {
            return Err(SinkError::io(
                "write",
                writer.disk.0.join(LOG),
                io::Error::other("an earlier write has failed"),
            ));
        }
        change(writer)?;
        if let Some(cuts) = &mut writer.cuts {
            let state = &mut writer.state;
            state.written = cuts.written(state.files, &state.sinks);
            state.cut = cuts.observe(state.files, &state.sinks).unwrap_or(state.cut);
        }
        writer.append()?;
        writer.has_failed = false;
        Ok(())
    }
}

impl Sink for Checksums {
    fn name(&self) -> &'static str {
        LOG
    }

    fn delivered_upto(&self) -> u64 {
        self.0.lock().state.files.0
    }

    /// A download that exists is not written again, so its checksums come from the response.
    fn write(&mut self, record: &Record) -> Result<()> {
        let Some((path, content)) = record.download() else { return Ok(()) };
        let name = format!("{OUT}{path}");
        let failed = |source| SinkError::io("compute the checksums of", &name, source);
        let mut input = content.reader().map_err(failed)?;
        for at in (0..content.len().max(1)).step_by(BLOCK_BYTES) {
            let block = Block::of(&name, at, &read_block(&mut input, BLOCK_BYTES).map_err(failed)?);
            self.0.lock().downloads.push(block);
        }
        Ok(())
    }

    fn sync(&mut self, upto: u64) -> Result<()> {
        self.commit(|writer| {
            writer.sequence = upto;
            for block in std::mem::take(&mut writer.downloads) {
                writer.push(block)?;
            }
            let (warc, finished) = finished_archives(&writer.disk.0, &writer.offsets, writer.state.warc)?;
            for (name, bytes) in finished {
                writer.list_growth(&name, bytes)?;
                writer.state.lengths.remove(&name);
            }
            for (name, bytes) in writer.default_files()? {
                writer.list_growth(&name, bytes)?;
            }
            writer.state.warc = warc;
            writer.state.files = Point(upto, writer.offsets.records()?);
            Ok(())
        })
    }
}

impl Writer {
    /// The default files that can grow, and the skip log.
    fn default_files(&self) -> Result<Lengths> {
        let mut files = below_out(self.offsets.lengths()?);
        files.extend(length(&self.disk.0.join(SKIP_LOG)).ok().map(|bytes| (SKIP_LOG.to_owned(), bytes)));
        Ok(files)
    }

    fn catch_up(&mut self) -> Result<()> {
        let offsets = Offset::load_all(self.offsets.dir())?;
        let sinks = positions(&offsets);
        let start = self.offsets.start();
        if start < self.state.files.0 {
            return Err(Error::corrupt(
                format!("`{}`", self.offsets.dir().display()),
                "it is older than the checksums",
            )
            .into());
        }
        if start == self.state.files.0 && sinks == self.state.sinks {
            return Ok(());
        }
        self.sequence = sinks.values().copied().fold(self.offsets.end()?, u64::max);
        let mut growing = self.default_files()?;
        growing.extend(offsets.iter().flat_map(tables));
        let mut files = committed_files(&self.disk.0)?;
        files.retain(|name, _| offsets.iter().all(|offset| !offset.is_uncommitted(name)));
        files.extend(growing.clone());
        let listed = self.listed()?;
        self.state.lengths.retain(|name, _| growing.contains_key(name));
        for (name, bytes) in files {
            self.list(&name, listed.get(&name).copied(), bytes, growing.contains_key(&name))?;
        }
        self.state.warc = finished_archives(&self.disk.0, &self.offsets, u32::MAX)?.0;
        self.state.files = Point(start, self.offsets.records()?);
        self.state.written = sinks.values().copied().fold(start, u64::min);
        self.state.sinks = sinks;
        self.append()
    }

    /// The listed bytes of every file.
    fn listed(&self) -> Result<Lengths> {
        let mut listed = self.last.state.lengths.clone();
        if self.last.head.bytes == 0 {
            return Ok(listed);
        }
        let path = self.disk.0.join(LOG);
        let failed = |source| SinkError::io("read", &path, source);
        let mut input = BufReader::new(File::open(&path).map_err(failed)?);
        input.seek(SeekFrom::Start(self.state.base.start().bytes)).map_err(failed)?;
        let mut line = Vec::new();
        while input.read_until(b'\n', &mut line).map_err(failed)? > 0 {
            let entry = Entry::parse(&std::mem::take(&mut line).into(), 0).ok_or_else(|| damaged(&path))?;
            for block in entry.blocks {
                let bytes = listed.entry(block.file).or_default();
                *bytes = (block.at + block.bytes).max(*bytes);
            }
        }
        Ok(listed)
    }

    fn list_growth(&mut self, name: &str, bytes: u64) -> Result<()> {
        self.list(name, self.state.lengths.get(name).copied(), bytes, true)
    }

    /// Lists a file from the `listed` bytes to `bytes`. An empty file gets an empty block.
    fn list(&mut self, name: &str, listed: Option<u64>, bytes: u64, can_grow: bool) -> Result<()> {
        let path = self.disk.0.join(name);
        if listed >= Some(bytes) || bytes == 0 && !path.exists() {
            return Ok(());
        }
        let failed = |source| SinkError::io("read back", &path, source);
        let mut at = listed.unwrap_or(0);
        let mut file = File::open(&path).map_err(failed)?;
        if name == SKIP_LOG {
            // It has no committed length.
            file.sync_data().map_err(failed)?;
        }
        file.seek(SeekFrom::Start(at)).map_err(failed)?;
        let mut input = BufReader::new(file.take(bytes - at));
        loop {
            let mut data = vec![0; (bytes - at).min(BLOCK_BYTES as u64) as usize];
            input.read_exact(&mut data).map_err(failed)?;
            if name.ends_with(".jsonl") && !data.ends_with(b"\n") {
                input.read_until(b'\n', &mut data).map_err(failed)?;
            }
            let block = Block::of(name, at, &data);
            at += block.bytes;
            if can_grow {
                self.state.lengths.insert(name.to_owned(), at);
            }
            self.push(block)?;
            if at == bytes {
                return Ok(());
            }
        }
    }

    fn push(&mut self, block: Block) -> Result<()> {
        self.blocks.push(block);
        let bytes: u64 = self.blocks.iter().map(|block| block.bytes).sum();
        if self.blocks.len() >= ENTRY_BLOCKS || bytes >= ENTRY_BYTES { self.append() } else { Ok(()) }
    }

    fn append(&mut self) -> Result<()> {
        if self.blocks.is_empty() && self.state == self.last.state {
            return Ok(());
        }
        let path = self.disk.0.join(LOG);
        let failed = |source| SinkError::io("write", &path, source);
        let entry =
            Entry::new(self.last.head, self.sequence, std::mem::take(&mut self.blocks), self.state.clone());
        self.last = entry.map_err(|error| failed(error.into()))?;
        self.disk.store(&[], &[], std::slice::from_ref(&self.last)).map_err(failed)?;
        self.disk.note_log_bytes(self.last.head.bytes).map_err(failed)
    }
}

fn positions(offsets: &[Offset]) -> BTreeMap<String, u64> {
    offsets.iter().map(|offset| (offset.stem(), offset.state.committed)).collect()
}

fn tables(offset: &Offset) -> Lengths {
    below_out(
        offset.state.files.iter().filter(|file| file.bytes > 0).map(|file| (file.name.clone(), file.bytes)),
    )
}

/// Cuts off a torn line, and returns the last whole one.
#[expect(clippy::disallowed_methods, reason = "a file in the data directory")]
fn recover(disk: &Disk) -> Result<Entry> {
    let path = disk.0.join(LOG);
    let failed = |source| SinkError::io("recover", &path, source);
    let last = disk.last_entry(u64::MAX).map_err(failed)?;
    let rest = disk.read_range(LOG, last.head.bytes, ENTRY_BYTES).map_err(failed)?;
    if rest.ends_with(b"\n") && !rest.contains(&0) || last.head.bytes < disk.noted_log_bytes() {
        return Err(damaged(&path));
    }
    if disk.has_log() {
        File::options()
            .write(true)
            .open(&path)
            .and_then(|log| log.set_len(last.head.bytes))
            .map_err(failed)?;
        // Its sync may have failed, which leaves it only in the page cache.
        disk.store(&[], &[], std::slice::from_ref(&last)).map_err(failed)?;
    }
    Ok(last)
}

fn damaged(path: &Path) -> SinkError {
    let remedy = format!(
        "lines are wrong or missing; if no copy repairs it, replace the node, or delete that file and `{}` to accept the results unverified",
        path.with_file_name(LOG_LENGTH).display()
    );
    Error::corrupt(format!("`{}`", path.display()), remedy).into()
}
