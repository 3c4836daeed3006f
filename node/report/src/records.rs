//! Reads pages.jsonl in order or by offset, and finds the record of each URL that counts.

use std::{
    collections::HashMap,
    fs::File,
    io::{BufRead as _, BufReader, Seek as _, SeekFrom},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use dolomedes_machine::command::shortfalls::Shortfall;
use dolomedes_sink::record::{LinkCounts, SkipCounts, Timings};
use serde::{Deserialize, de::DeserializeOwned};
use xxhash_rust::xxh3::xxh3_64;

use super::Progress;

/// The keys of a record that the report uses.
#[derive(Deserialize)]
pub(super) struct Record {
    pub url: String,
    pub outcome: String,
    pub status: Option<u16>,
    pub error: Option<String>,
    pub depth: u32,
    pub hops: u32,
    pub title: Option<String>,
    pub content_type: Option<String>,
    pub digest: Option<String>,
    pub redirect_to: Option<String>,
    pub referrer: Option<String>,
    pub bytes_decoded: u64,
    pub truncated: bool,
    pub timings: Timings,
    pub links: LinkCounts,
    pub fetched_at: String,
    pub skips: Option<SkipCounts>,
    #[serde(default)]
    pub shortfalls: Vec<Shortfall>,
    pub content: Option<String>,
    pub canonical: Option<String>,
    #[serde(default)]
    pub robots: Robots,
    pub change: Option<String>,
    pub round: Option<u64>,
    #[serde(default)]
    pub trace_id: String,
    #[serde(default)]
    pub link_ids: dolomedes_sink::record::LinkIds,
    request: Option<dolomedes_rules::RequestRecord>,
}

#[derive(Default, Deserialize)]
pub(super) struct Robots {
    #[serde(default)]
    pub noindex: bool,
}

impl Record {
    /// Its `fetched_at` in Unix milliseconds.
    pub(super) fn time(&self) -> i64 {
        chrono::DateTime::parse_from_rfc3339(&self.fetched_at).map_or(0, |time| time.timestamp_millis())
    }

    /// The hash of its URL, unless it is one of many POSTs to that.
    pub(super) fn key(&self) -> u64 {
        match self.request.as_ref().filter(|request| request.body().is_some()) {
            Some(request) => hash(&format!("{} {}", self.url, request.id)),
            None => hash(&self.url),
        }
    }
}

pub(super) fn hash(text: &str) -> u64 {
    xxh3_64(text.as_bytes())
}

/// A file of JSON lines.
pub(super) struct JsonLines {
    path: PathBuf,
    file: BufReader<File>,
}

impl JsonLines {
    pub(super) fn open(path: &Path) -> std::io::Result<Self> {
        Ok(Self { path: path.to_owned(), file: BufReader::new(File::open(path)?) })
    }

    /// Visits each line with its offset, and returns how many are unreadable. A crawl may still be writing the last one.
    pub(super) fn each<T: DeserializeOwned>(&mut self, mut visit: impl FnMut(u64, T)) -> anyhow::Result<u64> {
        let (mut offset, mut unreadable, mut line) = (0, 0, Vec::new());
        while let length @ 1.. = self.read((offset == 0).then_some(0), &mut line)? {
            match parse(&line) {
                Ok(value) => visit(offset, value),
                Err(_) => unreadable += u64::from(line.ends_with(b"\n") && !line.trim_ascii().is_empty()),
            }
            offset += length as u64;
        }
        Ok(unreadable)
    }

    pub(super) fn at(&mut self, offset: u64) -> anyhow::Result<Record> {
        self.line_at(offset)
    }

    pub(super) fn line_at<T: DeserializeOwned>(&mut self, offset: u64) -> anyhow::Result<T> {
        let mut line = Vec::new();
        self.read(Some(offset), &mut line)?;
        parse(&line).with_context(|| format!("`{}` has changed; run the command again", self.path.display()))
    }

    fn read(&mut self, offset: Option<u64>, line: &mut Vec<u8>) -> anyhow::Result<usize> {
        line.clear();
        let moved = offset.map(|offset| self.file.seek(SeekFrom::Start(offset))).transpose();
        let read = moved.and_then(|_| self.file.read_until(b'\n', line));
        read.with_context(|| format!("cannot read `{}`", self.path.display()))
    }
}

fn parse<T: DeserializeOwned>(line: &[u8]) -> serde_json::Result<T> {
    serde_json::from_slice(line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line))
}

/// The offset of each URL's latest record, by the URL's hash, and the number of unreadable lines. A 304 only confirms the
/// record before it.
pub(super) fn latest(
    file: &mut JsonLines,
    progress: Progress<'_>,
) -> anyhow::Result<(HashMap<u64, u64>, u64)> {
    let mut latest = HashMap::new();
    let mut confirmed = HashMap::new();
    let mut served = HashMap::new();
    let unreadable = file.each(|offset, record: Record| {
        let note = |newest: &mut HashMap<u64, (i64, u64)>, time| {
            let rank = (time, offset);
            newest.entry(record.key()).and_modify(|last| *last = rank.max(*last)).or_insert(rank);
        };
        let is_confirmation = record.status == Some(304) && record.error.is_none();
        note(&mut latest, if is_confirmation { i64::MIN } else { record.time() });
        if record.error.is_none() {
            note(if is_confirmation { &mut confirmed } else { &mut served }, record.time());
        }
        progress("URLs read", latest.len());
    })?;
    // A 304 also ends a failure in between.
    for (url, rank) in confirmed {
        if let Some(last) = latest.get_mut(&url).filter(|last| **last < rank) {
            *last = *served.get(&url).unwrap_or(&rank);
        }
    }
    Ok((latest.into_iter().map(|(url, (_, offset))| (url, offset)).collect(), unreadable))
}
