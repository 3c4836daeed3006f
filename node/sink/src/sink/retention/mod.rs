//! Retention. The lines before a cutoff are reduced to those that still held at that time, so every reader sees the same state
//! then and later. A standalone crawl rewrites its files, and the part of a job gets a new [base](crate::part::Base).
//! Pruning needs about 500 bytes of memory for each URL or item. The results of a removed node, and those restored from a snapshot,
//! are not pruned any further.

mod archive;
mod cutoff;
mod part_archives;
mod plan;
mod rewrite;

use std::{collections::HashSet, io::Write as _, path::Path};

use anyhow::Context as _;

pub(super) use self::rewrite::recover;
use dolomedes_results::{
    publication::Publication,
    retention::{Access, History},
};

pub use self::{cutoff::Policy, plan::Plan};
use self::{cutoff::Rounds, rewrite::Log};
use super::{
    CommittedOffsets, LinesFile, OutDir, SinkSettings, files::pages, ownership::owner, settings::check,
};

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

/// Applies retention to a crawl that is not running. `offsets` is the directory of its committed offsets, and `progress` gets
/// the number of lines read. The lines of pages.jsonl that start at the `pinned` offsets stay. Blocks.
pub fn prune(
    settings: SinkSettings<'_>,
    offsets: &Path,
    policy: Policy,
    pinned: &HashSet<u64>,
    progress: &mut dyn FnMut(u64),
) -> anyhow::Result<Pruned> {
    let offsets = CommittedOffsets::open(offsets)?;
    let out = OutDir::lock(settings.out)?;
    let open = |name| Log::open(&out, &offsets, name);
    let Some(records) = open(pages::NAME)? else { return Ok(Pruned::default()) };
    let mut rounds = Rounds::default();
    records.each_line(progress, |line| rounds.add(line))?;
    let Some(cutoff_ms) = rounds.cutoff(policy) else { return Ok(Pruned::default()) };

    // An item's lines go before the line that says `gone`, or a crash would bring it back.
    let items =
        Vec::from_iter(open(LinesFile::Items.name())?.into_iter().chain(open(LinesFile::Gone.name())?));
    let publication = Publication::open(out.path())?;
    let mut bytes = 0;
    for (logs, is_page) in [(items, false), (vec![records], true)] {
        let mut history = History::new(cutoff_ms, publication.as_ref());
        for log in &logs {
            log.each_line(progress, |line| history.add(line, is_page, Access::Removable))?;
        }
        let mut outdated = history.outdated().into_iter();
        for log in &logs {
            let staged = log.stage(|copy| {
                let mut offset = 0;
                log.each_line(progress, |line| {
                    if outdated.next() != Some(true) || is_page && pinned.contains(&offset) {
                        copy.write_all(line)?;
                    }
                    offset += line.len() as u64;
                    Ok(())
                })
            })?;
            bytes += staged.commit(&offsets)?;
        }
    }
    bytes += archive::prune(&offsets, out.path(), cutoff_ms, progress)?;
    Ok(Pruned { bytes, ..prune_sinks(settings, offsets.dir(), None, cutoff_ms)? })
}

/// Removes this writer's outdated rows from the tables of pages. With a `job`, the rows of its other nodes can outdate them. Blocks.
pub fn prune_sinks(
    settings: SinkSettings<'_>,
    offsets: &Path,
    job: Option<&str>,
    cutoff_ms: u64,
) -> anyhow::Result<Pruned> {
    let mut pruned = Pruned::default();
    let ca = check::read_ca(settings)?;
    let stream = owner::stream_id(&CommittedOffsets::open(offsets)?)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    for spec in &settings.sinks.specs {
        let removed = runtime.block_on(spec.target.prune(stream, job, cutoff_ms, &ca));
        match removed.with_context(|| format!("sink {}", spec.name))? {
            Some(rows) => pruned.rows += rows,
            None => pruned.unaffected.push(spec.name.clone()),
        }
    }
    for name in ["files", "screenshots", "skipped.jsonl"] {
        if settings.out.join(name).exists() {
            pruned.unaffected.push(name.to_owned());
        }
    }
    Ok(pruned)
}

impl Pruned {
    /// What to tell the user, if anything was removed.
    pub fn message(&self) -> Option<String> {
        let mut text = format!("--keep removed {} kB of outdated records", self.bytes.div_ceil(1_000));
        if self.rows > 0 {
            text += &format!(" and {} rows of the pages table", self.rows);
        }
        if !self.unaffected.is_empty() {
            text += &format!("; it does not apply to {}", self.unaffected.join(", "));
        }
        (self.bytes + self.rows > 0).then_some(text)
    }
}

fn unix_ms(time: &str) -> anyhow::Result<u64> {
    Ok(chrono::DateTime::parse_from_rfc3339(time)?.timestamp_millis().max(0).unsigned_abs())
}
