//! Prepares a database's directory after a crash, before RocksDB opens it.
//!
//! A power cut can lose any of the sectors that were written after the last sync. None of RocksDB's recovery modes fits that:
//! they either refuse such a torn tail, or also drop the acknowledged writes behind real damage. So this module tells the two
//! apart, and moves a torn tail out of the write-ahead log and the MANIFEST. It changes nothing if it finds damage.

mod manifest;
mod records;
mod wal;

use std::{
    fs::{self, File},
    io::{self, Seek, SeekFrom},
    path::{Path, PathBuf},
};

use self::{
    manifest::Manifest,
    records::{End, Record},
    wal::GapFinder,
};
use crate::{Error, Result, file};

/// The subdirectory that keeps the removed bytes.
const TORN_DIR: &str = "torn";
/// How many tails it keeps.
const MAX_KEPT: usize = 16;

/// The end of a file, which was never synced.
pub(super) struct TornTail {
    name: String,
    offset: u64,
}

/// The numbered files of a database.
#[derive(Default)]
struct Listing {
    /// Ascending.
    logs: Vec<u64>,
    newest_manifest: Option<u64>,
    has_tables: bool,
}

impl TornTail {
    fn kept_at(&self, dir: &Path) -> PathBuf {
        dir.join(TORN_DIR).join(format!("{}.from-{}", self.name, self.offset))
    }
}

/// Removes all torn tails, and then calls `open`. The caller holds the directory's lock.
pub(super) fn open_repaired<T>(dir: &Path, open: impl FnOnce() -> Result<T>) -> Result<T> {
    let tails = torn_tails(dir)?;
    // The newest first: the oldest tail is the evidence for the others, should this be interrupted too.
    for tail in tails.iter().rev() {
        set_aside(dir, tail)
            .map_err(|error| Error::io("remove the torn end of", dir.join(&tail.name), error))?;
    }
    let opened = open();
    if let (Err(Error::Corrupt { detail, .. }), Some(first)) = (&opened, tails.first()) {
        // RocksDB has found evidence of its own that those were no torn writes.
        for tail in &tails {
            put_back(dir, tail)
                .map_err(|error| Error::io("restore the end of", dir.join(&tail.name), error))?;
        }
        let detail = format!("a record is incomplete, and the database does not open without it ({detail})");
        return Err(damaged(&dir.join(&first.name), first.offset, &detail));
    }
    for tail in &tails {
        let kept = tail.kept_at(dir);
        tracing::warn!(file = tail.name, kept = %kept.display(), "removed a torn write that a crash left");
    }
    opened
}

/// Finds the torn tails, those of the logs in ascending order.
///
/// # Errors
/// [`Error::Corrupt`] for what a crash cannot have caused.
pub(super) fn torn_tails(dir: &Path) -> Result<Vec<TornTail>> {
    let listing = list(dir).map_err(|error| Error::io("list", dir, error))?;
    let mut tails = Vec::new();
    let Some(number) = current_manifest(dir, &listing)? else { return Ok(tails) };

    let name = manifest_name(number);
    let path = dir.join(&name);
    let mut manifest = Manifest::new(number);
    let end = scan(&path, |record| {
        if let Record::Intact(edit) = record {
            manifest.apply(edit);
        }
    })?;
    let is_unused = !listing.has_tables && listing.logs.iter().all(|log| is_empty(&dir.join(log_name(*log))));
    match end {
        End::Clean if !is_unused && manifest.has_lost_edits(&listing.logs) => {
            return Err(Error::corrupt(format!("`{}`", path.display()), "its last records are lost"));
        }
        End::Clean => {}
        End::Torn(offset) if is_unused || manifest.is_sufficient(&listing.logs) => {
            tails.push(TornTail { name, offset })
        }
        End::Torn(offset) => return Err(damaged(&path, offset, "a record that had been synced is lost")),
        End::Damaged(offset) => return Err(damaged(&path, offset, "a record fails its checksum")),
    }

    let live = listing.logs.iter().filter(|log| **log >= manifest.oldest_log);
    let names: Vec<String> = live.copied().map(log_name).collect();
    let mut finder = GapFinder::default();
    for name in &names {
        let end = scan(&dir.join(name), |record| finder.on_record(record))?;
        finder.on_end(end);
    }
    let Some(gap) = finder.finish() else { return Ok(tails) };
    if let Some(detail) = gap.damage {
        return Err(damaged(&dir.join(&names[gap.file]), gap.offset, detail));
    }
    // A sync covers all logs, so nothing in the later ones was acknowledged.
    let mut offset = gap.offset;
    for name in names.into_iter().skip(gap.file) {
        if !is_empty(&dir.join(&name)) {
            tails.push(TornTail { name, offset });
        }
        offset = 0;
    }
    Ok(tails)
}

fn list(dir: &Path) -> io::Result<Listing> {
    let mut listing = Listing::default();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let Some(name) = name.to_str() else { continue };
        listing.logs.extend(name.strip_suffix(".log").and_then(|stem| stem.parse::<u64>().ok()));
        listing.newest_manifest = listing.newest_manifest.max(manifest_number(name));
        listing.has_tables |= name.ends_with(".sst");
    }
    listing.logs.sort_unstable();
    Ok(listing)
}

/// The number of the MANIFEST in use, or `None` for a new database.
///
/// RocksDB takes any directory without `CURRENT` for new, and then deletes the files that its empty MANIFEST does not list.
fn current_manifest(dir: &Path, listing: &Listing) -> Result<Option<u64>> {
    let path = dir.join("CURRENT");
    let fault = match fs::read(&path) {
        Ok(bytes) => match manifest_number(String::from_utf8_lossy(&bytes).trim_end()) {
            Some(manifest::PROVISIONAL) if listing.has_tables => "it names the MANIFEST of an empty database",
            Some(number) => return Ok(Some(number)),
            None => "it names no MANIFEST",
        },
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(Error::io("read", path, error)),
        Err(_) if listing.logs.is_empty() && !listing.has_tables => return Ok(None),
        Err(_) => "it is missing",
    };
    let detail = match listing.newest_manifest.filter(|number| *number != manifest::PROVISIONAL) {
        Some(number) => {
            format!(
                "{fault} (to repair it, back up the directory and write the line `{}` to that file)",
                manifest_name(number)
            )
        }
        None => fault.to_owned(),
    };
    Err(Error::corrupt(format!("`{}`", path.display()), detail))
}

fn is_empty(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.len() == 0)
}

fn log_name(number: u64) -> String {
    format!("{number:06}.log")
}

fn manifest_name(number: u64) -> String {
    format!("MANIFEST-{number:06}")
}

fn manifest_number(name: &str) -> Option<u64> {
    name.strip_prefix("MANIFEST-")?.parse().ok()
}

fn scan(path: &Path, visit: impl FnMut(Record<'_>)) -> Result<End> {
    File::open(path).and_then(|file| records::scan(file, visit)).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => Error::corrupt(format!("`{}`", path.display()), "it is missing"),
        _ => Error::io("read", path, error),
    })
}

fn damaged(path: &Path, offset: u64, detail: &str) -> Error {
    Error::corrupt(format!("`{}` at byte {offset}", path.display()), detail)
}

fn set_aside(dir: &Path, tail: &TornTail) -> io::Result<()> {
    let mut log = File::options().read(true).write(true).open(dir.join(&tail.name))?;
    let torn = dir.join(TORN_DIR);
    file::create_dirs(&torn)?;
    make_room(&torn)?;
    let kept = tail.kept_at(dir);
    log.seek(SeekFrom::Start(tail.offset))?;
    io::copy(&mut log, &mut File::create(&kept)?)?;
    file::sync(&kept)?;
    log.set_len(tail.offset)?;
    log.sync_all()
}

fn put_back(dir: &Path, tail: &TornTail) -> io::Result<()> {
    let mut log = File::options().append(true).open(dir.join(&tail.name))?;
    io::copy(&mut File::open(tail.kept_at(dir))?, &mut log)?;
    log.sync_all()?;
    fs::remove_file(tail.kept_at(dir))
}

/// Deletes the oldest tails until another one fits.
fn make_room(torn: &Path) -> io::Result<()> {
    let mut kept: Vec<(_, PathBuf)> = Vec::new();
    for entry in fs::read_dir(torn)? {
        let entry = entry?;
        let name = entry.file_name();
        let offset = name.to_str().and_then(|name| name.split_once(".from-"));
        if offset.is_some_and(|(_, offset)| offset.parse::<u64>().is_ok()) {
            kept.push((entry.metadata()?.modified()?, entry.path()));
        }
    }
    kept.sort();
    for (_, path) in kept.iter().rev().skip(MAX_KEPT - 1) {
        fs::remove_file(path)?;
    }
    Ok(())
}
