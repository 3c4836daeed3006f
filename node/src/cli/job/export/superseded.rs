//! Removes the records of failures that were redriven, so that an export has only the last result of such a URL.

#![expect(clippy::disallowed_methods, reason = "a staged file")]

use std::{
    borrow::Cow,
    collections::{HashMap, HashSet},
    fs::File,
    io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write as _},
    path::Path,
};

use dolomedes_sink::record::UrlOutcome;
use serde::Deserialize;

/// Records of an earlier export that are looked for in a new one.
const MAX_COMPARED: usize = 7_000_000;

#[derive(Default, Deserialize)]
struct Record<'a> {
    #[serde(borrow)]
    url: Cow<'a, str>,
    job: Option<&'a str>,
    outcome: &'a str,
    error: Option<&'a str>,
    fetched_at: &'a str,
    /// Set by recrawls, where the record of every round counts.
    change: Option<&'a str>,
    #[serde(default)]
    refetched: bool,
    #[serde(borrow)]
    request: Option<Request<'a>>,
}

#[derive(Deserialize)]
struct Request<'a> {
    id: Option<&'a str>,
}

/// Orders the records of one URL: a final response, then the time, then the line number.
type Rank = (bool, i64, u64);

impl Record<'_> {
    fn key(&self) -> u128 {
        let request = self.request.as_ref().and_then(|request| request.id).unwrap_or_default();
        xxhash_rust::xxh3::xxh3_128([&self.url, request].concat().as_bytes())
    }

    /// A response with an error, such as a 403, may be one too.
    fn is_dead_letter(&self) -> bool {
        matches!(UrlOutcome::parse(self.outcome), Some(UrlOutcome::Failed | UrlOutcome::Refused))
            || self.error.is_some()
    }

    fn rank(&self, line: u64) -> Rank {
        // Nothing can follow a page, whatever the nodes' clocks say.
        let is_final = UrlOutcome::parse(self.outcome) == Some(UrlOutcome::Fetched) && self.error.is_none();
        let time =
            chrono::DateTime::parse_from_rfc3339(self.fetched_at).map_or(0, |time| time.timestamp_millis());
        (is_final, time, line)
    }
}

/// Compacts the file in place and returns the number of records before and after. Takes about 100 bytes per failed URL.
pub(super) fn remove(path: &Path) -> io::Result<(u64, u64)> {
    let mut last: HashMap<u128, Rank> = HashMap::new();
    let mut recrawled = false;
    let total = scan(path, |number, record, _| {
        recrawled |= record.change.is_some();
        if record.is_dead_letter() {
            last.insert(record.key(), record.rank(number));
        }
        Ok(())
    })?;
    if recrawled || last.is_empty() {
        return Ok((total, total));
    }
    scan(path, |number, record, _| {
        last.entry(record.key()).and_modify(|rank| *rank = record.rank(number).max(*rank));
        Ok(())
    })?;
    // The writer never overtakes the reader.
    let (mut writer, mut kept) = (BufWriter::new(File::options().write(true).open(path)?), 0);
    scan(path, |number, record, line| {
        if record.is_dead_letter() && last.get(&record.key()) != Some(&record.rank(number)) {
            return Ok(());
        }
        kept += 1;
        writer.write_all(line)
    })?;
    let mut file = writer.into_inner()?;
    let length = file.stream_position()?;
    file.set_len(length)?;
    Ok((total, kept))
}

/// Whether the file `old` has a record of `job` that `new` lacks, other than a failure that may be superseded. Beyond
/// [`MAX_COMPARED`] records, it compares a sample.
pub(super) fn lacks(new: &Path, old: &Path, job: &str, cutoff_ms: u64) -> io::Result<bool> {
    let (mut wanted, mut mask) = (HashSet::new(), 0);
    scan(old, |_, record, line| {
        let hash = xxhash_rust::xxh3::xxh3_64(line);
        let is_retained = record.rank(0).1 >= cutoff_ms.cast_signed();
        if record.job == Some(job) && is_retained && !record.is_dead_letter() && hash & mask == 0 {
            wanted.insert(hash);
        }
        if wanted.len() > MAX_COMPARED {
            mask = mask << 1 | 1;
            wanted.retain(|hash| hash & mask == 0);
        }
        Ok(())
    })?;
    scan(new, |_, _, line| {
        wanted.remove(&xxhash_rust::xxh3::xxh3_64(line));
        Ok(())
    })?;
    Ok(!wanted.is_empty())
}

/// Whether some page in the file was fetched again after a loss.
pub(super) fn has_refetched(path: &Path) -> io::Result<bool> {
    let mut found = false;
    scan(path, |_, record, _| {
        found |= record.refetched;
        Ok(())
    })?;
    Ok(found)
}

/// Visits each record with its line number and line. Returns the number of lines.
fn scan(path: &Path, mut visit: impl FnMut(u64, &Record<'_>, &[u8]) -> io::Result<()>) -> io::Result<u64> {
    let (mut reader, mut line, mut number) = (BufReader::new(File::open(path)?), Vec::new(), 0);
    while reader.read_until(b'\n', &mut line)? > 0 {
        number += 1;
        // A line that was damaged before it had a checksum is exported as it is.
        visit(number, &serde_json::from_slice(&line).unwrap_or_default(), &line)?;
        line.clear();
    }
    Ok(number)
}
