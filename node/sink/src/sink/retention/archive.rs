//! Retention for the finished WARC files of a standalone crawl. A revisit refers to an earlier record, so one pass from the
//! newest record to the oldest finds all that is needed.

use std::{
    collections::{HashMap, HashSet},
    fs::{self, File},
    io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom, Write as _},
    ops::Range,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use dolomedes_storage::file::sync_dir;
use flate2::bufread::GzDecoder;
use xxhash_rust::xxh3::xxh3_128;

use super::unix_ms;
use crate::{
    archive::{RENDERING, REQUEST, head},
    sink::{
        CommittedOffsets, OutDir, Result, SinkError,
        files::append::{remove, replace},
        warc,
    },
};

/// A file is rewritten once this fraction of it is outdated.
const WASTE_DIVISOR: u64 = 4;
/// A response, its request and its metadata.
const RECORDS_PER_EXCHANGE: usize = 3;
const OFFSET_KEY: &str = r#""offset": ""#;

/// An indexed record, with the unindexed ones that follow it.
struct Exchange {
    index_line: String,
    place: Range<u64>,
    request: u128,
    time_ms: u64,
    status: u16,
    /// By URL and date.
    id: u128,
    refers_to: Option<u128>,
    /// The next exchange is a resource of the same rendered page.
    continues: bool,
}

/// What the records so far need of the earlier ones. A core.
#[derive(Default)]
struct Needs {
    originals: HashSet<u128>,
    /// For each request with a record before the cutoff, whether it needs no earlier response.
    is_settled: HashMap<u128, bool>,
}

impl Needs {
    /// `page` is not empty.
    fn keeps(&mut self, page: &[Exchange], is_old: bool) -> bool {
        let Exchange { request, status, refers_to, .. } = page[0];
        let mut keeps = !is_old;
        if is_old {
            let is_dead = matches!(status, 404 | 410);
            // A 304 that names no original cannot stand for the response before it.
            let is_good = matches!(status, 200..300) || status == 304 && refers_to.is_some();
            keeps = match self.is_settled.get(&request) {
                None => !is_dead,
                Some(is_settled) => is_good && !is_settled,
            };
            *self.is_settled.entry(request).or_default() |= is_dead || is_good;
        }

        for exchange in page {
            keeps |= self.originals.contains(&exchange.id);
        }
        if keeps {
            self.originals.extend(page.iter().filter_map(|exchange| exchange.refers_to));
        }
        keeps
    }
}

/// Each WARC file with its index, the newest first.
fn files(offsets: &CommittedOffsets, out: &Path) -> Result<Vec<[PathBuf; 2]>> {
    let committed = offsets.load(warc::NAME)?.unwrap_or_default();
    let mut names = warc::finished_files(&committed, 1);
    names.extend(committed.files.into_iter().map(|file| file.name));
    Ok(names.as_chunks().0.iter().rev().map(|pair| pair.each_ref().map(|name| out.join(name))).collect())
}

/// Returns the bytes removed.
pub(super) fn prune(
    offsets: &CommittedOffsets,
    out: &Path,
    cutoff_ms: u64,
    progress: &mut dyn FnMut(u64),
) -> anyhow::Result<u64> {
    let files = files(offsets, out)?;
    let sorted_index = out.join(warc::DIR).join(warc::INDEX);
    let mut needs = Needs::default();
    let mut removed = 0;
    let mut count = 0;
    for (age, pair) in files.iter().enumerate() {
        let [archive, index] = pair;
        if !archive.exists() {
            continue;
        }
        let exchanges = read(archive, index)
            .with_context(|| format!("`{}` does not match its index; restore both", archive.display()))?;
        count += exchanges.len() as u64;
        progress(count);

        let is_fixed = age == 0 || archive.is_symlink();
        let mut kept = Vec::new();
        let mut waste = 0;
        let mut drops_revisit = false;
        for page in exchanges.chunk_by(|earlier, _| earlier.continues).rev() {
            if needs.keeps(page, !is_fixed && page[0].time_ms < cutoff_ms) {
                kept.extend(page.iter().rev());
                continue;
            }
            for exchange in page {
                waste += exchange.place.end - exchange.place.start;
                drops_revisit |= exchange.refers_to.is_some();
            }
        }

        // An outdated revisit must not outlast its original.
        if drops_revisit || waste > archive.metadata()?.len() / WASTE_DIVISOR {
            kept.reverse();
            remove(&sorted_index)?;
            stage(pair, exchanges[0].place.start, &kept)?;
            settle(pair)?;
            removed += waste;
        }
    }

    if !files.is_empty() && !sorted_index.exists() {
        warc::merge_indexes(&Vec::from_iter(files.into_iter().map(|[_, index]| index)), &sorted_index)?;
    }
    Ok(removed)
}

fn read(archive: &Path, index: &Path) -> anyhow::Result<Vec<Exchange>> {
    let mut file = File::open(archive)?;
    let mut end = file.metadata()?.len();
    let mut exchanges = Vec::new();
    for line in fs::read_to_string(index)?.lines().rev() {
        let start: u64 = line
            .rsplit_once(OFFSET_KEY)
            .and_then(|(_, rest)| rest.split('"').next())
            .context("a line has no offset")?
            .parse()?;
        ensure!(start < end, "the offsets are out of order");
        file.seek(SeekFrom::Start(start))?;
        let mut input = BufReader::new((&file).take(end - start));
        let mut record = BufReader::with_capacity(1 << 10, GzDecoder::new(&mut input));
        let (_, fields) = head(&mut record)?.context("a record is empty")?;
        let field = |name: &str| fields.get(name).map_or(&[][..], |value| value.as_bytes());
        let hash = |names: [&str; 2]| xxh3_128(&names.map(field).concat());
        // The record of a 304 has no block.
        let status =
            head(&mut record)?.and_then(|(line, _)| line.split(' ').nth(1)?.parse().ok()).unwrap_or(304);

        // The DOM follows the last resource of a rendered page.
        let mut records = 1;
        if fields.contains_key(RENDERING) {
            io::copy(&mut record, &mut io::sink())?;
            while !input.fill_buf()?.is_empty() {
                io::copy(&mut GzDecoder::new(&mut input), &mut io::sink())?;
                records += 1;
            }
        }
        exchanges.push(Exchange {
            index_line: line.to_owned(),
            place: start..end,
            request: hash(["warc-target-uri", REQUEST]),
            time_ms: unix_ms(str::from_utf8(field("warc-date"))?)?,
            status,
            id: hash(["warc-target-uri", "warc-date"]),
            refers_to: (field("warc-type") == b"revisit")
                .then(|| hash(["warc-refers-to-target-uri", "warc-refers-to-date"])),
            continues: records == RECORDS_PER_EXCHANGE,
        });
        end = start;
    }
    exchanges.reverse();
    Ok(exchanges)
}

fn staged(path: &Path) -> PathBuf {
    path.with_added_extension("dolomedes-pruned")
}

/// Writes the replacements of both files. That of the index comes last, and commits them.
fn stage([archive, index]: &[PathBuf; 2], info_bytes: u64, kept: &[&Exchange]) -> Result<()> {
    let mut lines = String::new();
    replace(&staged(archive), |copy| {
        let mut source = File::open(archive)?;
        copy.set_permissions(source.metadata()?.permissions())?;
        let mut offset = io::copy(&mut (&source).take(info_bytes), copy)?;
        for Exchange { index_line, place, .. } in kept {
            lines += &index_line
                .replace(&format!("{OFFSET_KEY}{}", place.start), &format!("{OFFSET_KEY}{offset}"));
            lines.push('\n');
            source.seek(SeekFrom::Start(place.start))?;
            offset += io::copy(&mut (&source).take(place.end - place.start), copy)?;
        }
        Ok(())
    })?;
    replace(&staged(index), |copy| copy.write_all(lines.as_bytes()))
}

/// Puts committed replacements in place, or removes an uncommitted one.
#[expect(clippy::disallowed_methods, reason = "files that the offset records, and that match their index")]
fn settle(pair: &[PathBuf; 2]) -> Result<()> {
    let Ok(index) = staged(&pair[1]).metadata() else { return remove(&staged(&pair[0])) };
    for path in pair {
        if index.len() == 0 {
            remove(path)?;
            remove(&staged(path))?;
        } else if staged(path).exists() {
            fs::rename(staged(path), path).map_err(|source| SinkError::io("replace", path, source))?;
        }
        path.parent().map_or(Ok(()), sync_dir)?;
    }
    Ok(())
}

/// Completes or undoes the replacement that a crash has interrupted.
pub(super) fn recover(offsets: &CommittedOffsets, out: &Path) -> Result<()> {
    for pair in files(offsets, out)? {
        if pair.iter().any(|path| staged(path).exists()) {
            let _locked = OutDir::lock(out)?;
            settle(&pair)?;
        }
    }
    Ok(())
}
