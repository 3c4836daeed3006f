//! Removes the records of failures that were redriven, so that an export has only the last result of such a URL.

#![expect(clippy::disallowed_methods, reason = "a staged file")]

use std::{
    collections::HashSet,
    fs::File,
    io::{BufWriter, Seek as _, Write as _},
    path::Path,
};

use dolomedes_results::{Lines, States};
use xxhash_rust::xxh3::xxh3_64;

/// Records of an earlier export that are looked for in a new one.
const MAX_COMPARED: usize = 7_000_000;

/// Compacts the file in place and returns the number of records before and after. Takes about 200 bytes per failed URL.
pub(super) fn remove(path: &Path) -> anyhow::Result<(u64, u64)> {
    let lines = Lines::open(path)?;
    let mut failed = States::default();
    let mut records = 0;
    let mut is_recrawl = false;
    let others = lines.each_record(|place, record| {
        records += 1;
        is_recrawl |= record.change.is_some();
        if record.error.is_some() {
            failed.add(record.request_event(place));
        }
    })?;
    let total = records + others;
    // In a recrawl, the record of every round counts.
    if is_recrawl || failed.iter().len() == 0 {
        return Ok((total, total));
    }

    lines.each_record(|place, record| {
        let event = record.request_event(place);
        if failed.get(event.key).is_some() {
            failed.add(event);
        }
    })?;

    // The writer never overtakes the reader.
    let mut writer = BufWriter::new(File::options().write(true).open(path)?);
    let mut kept = 0;
    let mut reader = lines.from(0);
    while let Some(line) = reader.next_line()? {
        // A line that was damaged before it had a checksum is exported as it is.
        let failure = line.record().ok().filter(|record| record.error.is_some());
        let state = failure.and_then(|record| failed.get(record.request_event(line.place).key));
        // No failure can follow a page, whatever the nodes' clocks say.
        if state.is_none_or(|state| state.latest() == line.place && state.current().is_none()) {
            kept += 1;
            writer.write_all(line.text)?;
            writer.write_all(b"\n")?;
        }
    }
    let mut file = writer.into_inner()?;
    let length = file.stream_position()?;
    file.set_len(length)?;
    Ok((total, kept))
}

/// Whether the file `old` has a record of `job` that `new` lacks, other than a failure that may be superseded. Beyond
/// [`MAX_COMPARED`] records, it compares a sample.
pub(super) fn lacks(new: &Path, old: &Path, job: &str, cutoff_ms: u64) -> anyhow::Result<bool> {
    let (old, new) = (Lines::open(old)?, Lines::open(new)?);
    let mut wanted = HashSet::new();
    let mut mask = 0;
    let mut reader = old.from(0);
    while let Some(line) = reader.next_line()? {
        let Ok(record) = line.record() else { continue };
        let hash = xxh3_64(line.text);
        let is_retained = record.time_ms() >= cutoff_ms && record.error.is_none();
        if record.job.as_deref() == Some(job) && is_retained && hash & mask == 0 {
            wanted.insert(hash);
        }
        if wanted.len() > MAX_COMPARED {
            mask = mask << 1 | 1;
            wanted.retain(|hash| hash & mask == 0);
        }
    }

    let mut reader = new.from(0);
    while let Some(line) = reader.next_line()? {
        wanted.remove(&xxh3_64(line.text));
    }
    Ok(!wanted.is_empty())
}

/// Whether some page in the file was fetched again after a loss.
pub(super) fn has_refetched(path: &Path) -> anyhow::Result<bool> {
    let mut found = false;
    Lines::open(path)?.each_record(|_, record| found |= record.refetched)?;
    Ok(found)
}
