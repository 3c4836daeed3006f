//! OUT/warc: the exchanges of a crawl as WARC 1.1 (ISO 28500:2017), one gzip member per record, with an index in CDXJ.
//!
//! Each NAME-00001.warc.gz has a NAME-00001.cdxj in file order. The sorted index.cdxj covers all files and is written
//! when the job finishes. Files rotate by size, and the records of one fetch stay in one file.

mod cdxj;
mod encoder;
mod gzip;
mod post_key;
mod record;
mod seen;
pub(super) mod whole;

use std::path::{Path, PathBuf};

use dolomedes_storage::file::sync_dir;

use super::{
    Ledger, LedgerEntry, Result, Sink, SinkError,
    files::{
        append::{Output, create_dir, open_out, refuse_foreign},
        committed::{Committed, CommittedFile, CommittedOffsets},
    },
};
use crate::sink::Record;
use encoder::Encoder;
use record::Fetch;

pub(super) const NAME: &str = "warc";
pub(super) const DIR: &str = "warc";
pub(super) const INDEX: &str = "index.cdxj";
/// Fetches are collected up to this size, to be compressed in parallel.
const BATCH_BYTES: u64 = 4 << 20;

/// How WARC files are written.
#[derive(Clone, Debug)]
pub struct WarcOptions {
    /// The file name prefix. Characters other than letters, digits, `.`, `-` and `_` become `_`. Default `dolomedes`.
    pub name: String,
    /// The file size at which the next fetch starts a new file. Default 1 GiB.
    pub rotate_bytes: u64,
    /// The gzip level, 0 to 9. Default 1, since most bodies arrive compressed and the crawl needs the CPU. Level 1
    /// leaves records under 1 KiB uncompressed.
    pub level: u32,
    /// Memory for the digests of this run's payloads. The oldest are evicted, and their payloads are stored again if
    /// they recur. Default 32 MiB, about 200,000 payloads.
    pub seen_bytes: usize,
    /// Further fields of each file's warcinfo record, such as `operator` or `http-header-user-agent`.
    pub info: Vec<(String, String)>,
}

impl Default for WarcOptions {
    fn default() -> Self {
        Self {
            name: "dolomedes".into(),
            rotate_bytes: 1 << 30,
            level: 1,
            seen_bytes: 32 << 20,
            info: Vec::new(),
        }
    }
}

/// The sink of WARC files.
pub struct Warc {
    out: PathBuf,
    offsets: CommittedOffsets,
    options: WarcOptions,
    encoder: Encoder,
    /// Fetches that belong in the current file, and the sum of their sizes.
    pending: Vec<Fetch>,
    pending_bytes: u64,
    number: u32,
    current: Option<Current>,
    delivered: u64,
    /// The last record that was taken or skipped.
    handled: u64,
    must_rotate: bool,
}

/// The file being written, and its index.
struct Current {
    warc: Output,
    index: Output,
}

impl Warc {
    /// Creates OUT/warc, or truncates its current files to the committed offset.
    ///
    /// # Errors
    /// [`SinkError::Foreign`] if a file exists without a committed offset. Also fails if the files do not match their
    /// offset.
    pub fn open(out: &Path, offsets: &CommittedOffsets, options: WarcOptions) -> Result<Self> {
        let out = open_out(out)?;
        create_dir(&out.join(DIR))?;
        sync_dir(&out)?;
        let name = options
            .name
            .chars()
            .map(|c| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '_' });
        let mut options = WarcOptions { name: name.collect(), ..options };
        let committed =
            offsets.load(NAME)?.unwrap_or_else(|| Committed { seq: offsets.start(), ..Committed::default() });
        // A resumed crawl keeps its file name prefix.
        if let Some(name) = stem(&committed).and_then(|stem| stem.strip_prefix(DIR)?.strip_prefix('/')) {
            options.name = name.to_owned();
        }
        // More than the committed length, and further files: a later run wrote them, with a newer copy of the data directory.
        let is_longer =
            |file: &CommittedFile| out.join(&file.name).metadata().is_ok_and(|it| it.len() > file.bytes);
        if committed
            .files
            .first()
            .is_some_and(|file| is_longer(file) && Output::matches(&out, file, &committed))
        {
            let ledger = Ledger::load(&out)?;
            for name in later_files(&out, &committed) {
                ledger.remove(&name)?;
            }
        }
        let current = match &committed.files[..] {
            [warc, index] => Some(Current {
                warc: Output::resume(&out, warc, &committed)?,
                index: Output::resume(&out, index, &committed)?,
            }),
            _ => None,
        };
        let mut sink = Self {
            encoder: Encoder::new(&options),
            pending: Vec::new(),
            pending_bytes: 0,
            out,
            offsets: offsets.clone(),
            options,
            number: committed.number,
            current,
            delivered: committed.seq,
            handled: committed.seq,
            must_rotate: false,
        };
        if sink.current.is_none() {
            refuse_foreign(&sink.path(&sink.file_name(1, "warc.gz")), false)?;
            refuse_foreign(&sink.path(INDEX), true)?;
        }
        sink.sync(committed.seq)?;
        Ok(sink)
    }

    /// Has the next record begin a new file. Retention only shortens finished files.
    pub fn end_file(&mut self) {
        self.must_rotate = self.current.as_ref().is_some_and(|it| it.warc.bytes() > 0);
    }

    fn file_name(&self, number: u32, extension: &str) -> String {
        file_name(&self.options.name, number, extension)
    }

    fn path(&self, file: &str) -> PathBuf {
        self.out.join(DIR).join(file)
    }

    fn committed(&self, seq: u64, files: Vec<CommittedFile>) -> Committed {
        Committed {
            seq,
            out: self.out.display().to_string(),
            number: self.number,
            files,
            ..Committed::default()
        }
    }

    fn write_pending(&mut self) -> Result<()> {
        let name = self.file_name(self.number, "warc.gz");
        let path = self.path(&name);
        let Some(Current { warc, index }) = self.current.as_mut().filter(|_| !self.pending.is_empty()) else {
            return Ok(());
        };
        let before = warc.bytes();
        let fail = |source| SinkError::io("compress a record for", &path, source);
        let lines =
            self.encoder.append(&mut self.pending, &name, before, fail, |bytes| warc.append(bytes))?;
        index.append(lines.concat().as_bytes())?;
        self.pending.clear();
        self.pending_bytes = 0;
        Ok(())
    }

    /// Closes the current file and starts the next. The offset lists the new file before it is created, so that a crash
    /// leaves no untracked file.
    fn rotate(&mut self) -> Result<()> {
        if let Some(current) = &mut self.current {
            current.warc.sync()?;
            current.index.sync()?;
        }
        self.number += 1;
        let names = ["warc.gz", "cdxj"].map(|extension| self.file_name(self.number, extension));
        for name in &names {
            refuse_foreign(&self.path(name), false)?;
        }
        let entries = names.each_ref().map(|name| LedgerEntry { name: format!("{DIR}/{name}"), stamp: None });
        Ledger::record(&self.out, &entries)?;
        let files = names.iter().map(|name| CommittedFile {
            name: format!("{DIR}/{name}"),
            bytes: 0,
            tail_crc: crc32fast::hash(b""),
        });
        let committed = self.committed(self.handled, files.collect());
        self.offsets.store(NAME, &committed)?;
        self.delivered = self.handled;
        let [warc, index] = names.map(|name| Output::create(&self.path(&name), false));
        self.current = Some(Current { warc: warc?, index: index? });
        Ok(sync_dir(&self.out.join(DIR))?)
    }
}

impl Sink for Warc {
    fn name(&self) -> &'static str {
        NAME
    }

    fn delivered_upto(&self) -> u64 {
        self.delivered
    }

    fn write(&mut self, record: &Record) -> Result<()> {
        let seq = record.seq;
        let Some(fetch) = Fetch::of(record) else {
            self.handled = seq;
            return Ok(());
        };
        if std::mem::take(&mut self.must_rotate)
            || self.current.as_ref().is_none_or(|it| it.warc.bytes() >= self.options.rotate_bytes)
        {
            self.rotate()?;
        }
        self.pending_bytes += fetch.bytes();
        self.pending.push(fetch);
        self.handled = seq;
        // Nothing is pending once the file may be full, so it rotates by its true size.
        let written = self.current.as_ref().map_or(0, |current| current.warc.bytes());
        let room = self.options.rotate_bytes.saturating_sub(written);
        if self.pending_bytes >= room.min(BATCH_BYTES) { self.write_pending() } else { Ok(()) }
    }

    fn sync(&mut self, upto: u64) -> Result<()> {
        self.write_pending()?;
        let mut files = Vec::new();
        if let Some(current) = &mut self.current {
            for (output, extension) in [(&mut current.warc, "warc.gz"), (&mut current.index, "cdxj")] {
                output.sync()?;
                let name = file_name(&self.options.name, self.number, extension);
                files.push(output.committed_file(format!("{DIR}/{name}"))?);
            }
        }
        let seq = upto.max(self.delivered);
        self.offsets.store(NAME, &self.committed(seq, files))?;
        self.delivered = seq;
        self.handled = self.handled.max(seq);
        Ok(())
    }

    fn finish(&mut self) -> Result<()> {
        let parts: Vec<PathBuf> =
            (1..=self.number).map(|number| self.path(&self.file_name(number, "cdxj"))).collect();
        cdxj::merge(&parts, &self.path(INDEX))
    }
}

/// Merges the indexes of single WARC files into the sorted index `target`.
///
/// # Errors
/// If a file cannot be read or written.
pub fn merge_indexes(parts: &[PathBuf], target: &Path) -> Result<()> {
    cdxj::merge(parts, target)
}

/// The finished files and the sorted index that belong to an offset, by path below OUT.
pub(super) fn owned_files(committed: &Committed) -> Vec<String> {
    let index = stem(committed).map(|_| format!("{DIR}/{INDEX}"));
    index.into_iter().chain(finished_files(committed, 1)).collect()
}

/// The finished files from the number `first`.
pub(super) fn finished_files(committed: &Committed, first: u32) -> Vec<String> {
    let Some(stem) = stem(committed) else { return Vec::new() };
    let mut files = Vec::new();
    for number in first.max(1)..committed.number {
        files.extend(["warc.gz", "cdxj"].map(|extension| file_name(stem, number, extension)));
    }
    files
}

/// The files that continue the numbers of an offset, by path below `out`, the last first.
pub(super) fn later_files(out: &Path, committed: &Committed) -> Vec<String> {
    let Some(stem) = stem(committed) else { return Vec::new() };
    let mut files = Vec::new();
    for number in committed.number.saturating_add(1)..u32::MAX {
        let names = ["cdxj", "warc.gz"].map(|extension| file_name(stem, number, extension));
        if !out.join(&names[0]).exists() {
            break;
        }
        files.extend(names.into_iter().filter(|name| out.join(name).exists()));
    }
    files.reverse();
    files
}

/// The part of the files' names, below OUT, before their number.
fn stem(committed: &Committed) -> Option<&str> {
    committed.files.first()?.name.strip_suffix(&format!("-{:05}.warc.gz", committed.number))
}

fn file_name(stem: &str, number: u32, extension: &str) -> String {
    format!("{stem}-{number:05}.{extension}")
}
