//! Retention for the output of a standalone crawl. The lines before a cutoff are reduced to those that still held at that time, so
//! every reader sees the same state then and later.

mod pages;
mod rewrite;

use std::{
    io::{BufRead as _, Write as _},
    num::NonZeroU64,
    path::Path,
    str::FromStr,
};

use anyhow::{Context as _, ensure};
use serde::Deserialize;

pub(super) use self::rewrite::recover;
use self::rewrite::{Log, Staged};
use super::{CommittedOffsets, CurrentItems, LinesFile, OutDir, SinkSettings, check, jsonl, owner};

/// Gets the number of lines read in the current pass.
type Progress<'a> = &'a mut dyn FnMut(u64);

/// How much history stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// The last rounds.
    Rounds(NonZeroU64),
    /// The rounds that have a record of at most this age in milliseconds, and the last one.
    Age(u64),
}

impl FromStr for Keep {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.ends_with(['m', 'M']) {
            return Err("`m` could be minutes or months; give the age in days, such as 180d");
        }
        let keep = if text.ends_with(char::is_alphabetic) {
            dolomedes_options::units::duration(text).ok().map(Self::Age)
        } else {
            text.parse().ok().map(Self::Rounds)
        };
        keep.ok_or("expected a number of rounds from 1, such as 30, or an age, such as 90d")
    }
}

/// What retention has removed.
#[derive(Debug, Default)]
pub struct Pruned {
    /// From the files.
    pub bytes: u64,
    /// From tables of pages.
    pub rows: u64,
    /// The sinks that keep all their history.
    pub unaffected: Vec<String>,
}

/// Applies `keep` to a crawl that is not running. `offsets` is the directory of its committed offsets. Blocks.
pub fn prune(
    settings: SinkSettings<'_>,
    offsets: &Path,
    keep: Keep,
    now_ms: u64,
    progress: Progress<'_>,
) -> anyhow::Result<Pruned> {
    let offsets = CommittedOffsets::open(offsets)?;
    let out = OutDir::lock(settings.out)?;
    let open = |name| Log::open(&out, &offsets, name);
    let mut pruned = Pruned::default();
    let Some(records) = open(jsonl::NAME)? else { return Ok(pruned) };
    let Some(cutoff_ms) = pages::cutoff(&records, keep, now_ms, progress)? else { return Ok(pruned) };

    // An item's lines go before the line that says `gone`, or a crash would bring it back. The records go last, because they give
    // the cutoff.
    let items = [open(LinesFile::Items.name())?, open(LinesFile::Gone.name())?];
    let mut staged = stage_items(&Vec::from_iter(items.iter().flatten()), cutoff_ms, progress)?;
    staged.push(pages::stage(&records, old_bytes(&records, cutoff_ms)?, progress)?);
    for file in staged {
        pruned.bytes += file.commit(&offsets)?;
    }

    let ca = check::read_ca(settings)?;
    let stream = owner::stream_id(&offsets)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    for spec in &settings.sinks.specs {
        let removed = runtime.block_on(spec.target.prune(stream, cutoff_ms, &ca));
        match removed.with_context(|| format!("sink {}", spec.name))? {
            Some(rows) => pruned.rows += rows,
            None => pruned.unaffected.push(spec.name.clone()),
        }
    }
    Ok(pruned)
}

fn unix_ms(time: &str) -> anyhow::Result<u64> {
    Ok(chrono::DateTime::parse_from_rfc3339(time)?.timestamp_millis().max(0).unsigned_abs())
}

/// The length of the lines before the first that is not older than the cutoff.
fn old_bytes(log: &Log, cutoff_ms: u64) -> anyhow::Result<u64> {
    #[derive(Deserialize)]
    struct Line<'a> {
        fetched_at: &'a str,
    }

    let mut bytes = 0;
    for (number, line) in (1..).zip(log.read(log.len())?.split(b'\n')) {
        let line = line?;
        let Line { fetched_at } = log.parse(number, &line)?;
        if unix_ms(fetched_at)? >= cutoff_ms {
            break;
        }
        bytes += line.len() as u64 + 1;
    }
    Ok(bytes)
}

/// `logs` are items.jsonl and gone.jsonl, as far as they exist. Only the first can have current items.
fn stage_items<'l>(
    logs: &[&'l Log],
    cutoff_ms: u64,
    progress: Progress<'_>,
) -> anyhow::Result<Vec<Staged<'l>>> {
    let mut old = Vec::new();
    let mut whole = Vec::new();
    for log in logs {
        old.push((log.name(), log.file()?, old_bytes(log, cutoff_ms)?));
        whole.push((log.name(), log.file()?));
    }
    let lengths = Vec::from_iter(old.iter().map(|(.., bytes)| *bytes));
    let mut then = Some(CurrentItems::read_prefixes(old, progress)?);

    let mut staged = Vec::new();
    let mut reduced = Vec::new();
    for (log, bytes) in logs.iter().zip(lengths) {
        let file = log.stage(bytes, |out| match then.take() {
            Some(items) => items.for_each(|line| Ok(out.write_all(&[line, b"\n"].concat())?)),
            None => Ok(()),
        })?;
        reduced.push((log.name(), file.file()?));
        staged.push(file);
    }

    // After the clock was set back, a `gone` can be older than its item.
    ensure!(
        CurrentItems::read(reduced, progress)?.count() == CurrentItems::read(whole, progress)?.count(),
        "the times of the items are out of order, so all lines stay for now; check the clock"
    );
    Ok(staged)
}
