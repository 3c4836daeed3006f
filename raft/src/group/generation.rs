//! Atomically replaces a group's rows. They are copied under a new generation, and one synced row switches to it. A
//! crash leaves the old or the new state, and leftovers are removed at startup.

use std::{
    collections::VecDeque,
    ops::ControlFlow,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use dolomedes_storage::{
    Error, Result,
    codec::key::successor,
    engine::{Batch, Durability, Engine, Family, Reader},
};

use super::{
    chunks::{self, FAMILIES, prefix},
    format::Position,
    rpc::read_chunk,
    snapshot::read_position,
    state::position_key,
    types::SnapshotMeta,
};

/// Where the new rows come from.
pub(super) enum Source {
    /// A checkpoint of a whole engine.
    Checkpoint(Box<dyn Reader>),
    /// A directory with this many chunks.
    Pieces(PathBuf, u64),
}

/// Replaces the rows and applied position of `group` with those in `from`, which must match `meta`. Returns the new
/// position. Idempotent.
pub(super) fn install(
    engine: &dyn Engine,
    group: u32,
    present: &Position,
    meta: &SnapshotMeta,
    from: &Source,
) -> Result<Position> {
    let source = match from {
        Source::Checkpoint(reader) => read_position(&**reader, group)?,
        Source::Pieces(..) => {
            Position { generation: 0, applied: meta.last_log_id, membership: meta.last_membership.clone() }
        }
    };
    if source.applied != meta.last_log_id {
        let (found, promised) = (source.applied, meta.last_log_id);
        let detail = format!("it ends with entry {found:?}, but was announced with {promised:?}");
        return Err(Error::corrupt(format!("a snapshot of group {group}"), detail));
    }
    let generation = present.generation + 1;
    for family in FAMILIES {
        let target = prefix(group, generation);
        remove(engine, family, &target)?;
        let pages: Pages<'_> = match from {
            Source::Checkpoint(reader) => scanned(&**reader, family, prefix(group, source.generation)),
            Source::Pieces(dir, count) => received(dir, *count, family),
        };
        put(engine, family, target, pages)?;
    }
    let position = Position { generation, ..source };
    let mut batch = Batch::new();
    batch.put(Family::Meta, position_key(group), position.encode());
    engine.write(batch, Durability::Synced)?;
    for family in FAMILIES {
        remove(engine, family, &prefix(group, present.generation))?;
    }
    Ok(position)
}

/// Writes all of a group's chunks, in order, into an empty generation.
pub(super) fn fill(
    engine: &dyn Engine,
    group: u32,
    generation: u64,
    pieces: &mut dyn Iterator<Item = Result<Bytes>>,
) -> Result<()> {
    let mut pieces = pieces.map(|chunk| Ok(chunks::decode(&chunk?)?)).peekable();
    for (number, family) in (0..).zip(FAMILIES) {
        let of_family =
            |chunk: &Result<(u8, chunks::Rows)>| chunk.as_ref().map_or(true, |chunk| chunk.0 == number);
        let pages = std::iter::from_fn(|| Some(pieces.next_if(of_family)?.map(|(_, rows)| rows)));
        put(engine, family, prefix(group, generation), Box::new(pages))?;
    }
    match pieces.next() {
        Some(_) => Err(Error::corrupt(format!("a snapshot of group {group}"), "its chunks are out of order")),
        None => Ok(()),
    }
}

/// Adds rows under the unused prefix `target`.
fn put(engine: &dyn Engine, family: Family, target: Vec<u8>, pages: Pages<'_>) -> Result<()> {
    let mut rows = Rows { pages, target, page: VecDeque::new(), failed: None };
    if rows.fill()? {
        engine.ingest(family, &mut rows)?;
    }
    rows.failed.map_or(Ok(()), Err)
}

/// Removes rows of all generations of `group` but `keep`: what an interrupted [`install`] left.
pub(super) fn remove_leftovers(engine: &dyn Engine, group: u32, keep: u64) -> Result<()> {
    for family in FAMILIES {
        let (first, valid) = (prefix(group, 0), prefix(group, keep));
        let (after, end) = (prefix(group, keep + 1), end_of_group(group));
        remove_range(engine, family, first, valid)?;
        remove_range(engine, family, after, end)?;
    }
    Ok(())
}

/// Adds the deletion of a whole generation to `batch`.
pub(super) fn delete(batch: &mut Batch, group: u32, generation: u64) {
    for family in FAMILIES {
        batch.delete_range(family, prefix(group, generation), prefix(group, generation + 1));
    }
}

fn remove(engine: &dyn Engine, family: Family, prefix: &[u8]) -> Result<()> {
    match successor(prefix) {
        Some(end) => remove_range(engine, family, prefix.to_vec(), end),
        None => Ok(()),
    }
}

/// The end of all generations of the group.
fn end_of_group(group: u32) -> Vec<u8> {
    prefix(group, u64::MAX)
}

/// Checks first, so that an empty range leaves no tombstone.
fn remove_range(engine: &dyn Engine, family: Family, from: Vec<u8>, to: Vec<u8>) -> Result<()> {
    let mut found = false;
    engine.scan(family, &from, &to, &mut |_, _| {
        found = true;
        ControlFlow::Break(())
    })?;
    if found {
        let mut batch = Batch::new();
        batch.delete_range(family, from, to);
        engine.write(batch, Durability::Buffered)?;
    }
    Ok(())
}

/// Pages of rows, with the key prefix stripped.
type Pages<'a> = Box<dyn Iterator<Item = Result<chunks::Rows>> + 'a>;

/// The rows of a family under a prefix.
fn scanned<'a>(reader: &'a dyn Reader, family: Family, prefix: Vec<u8>) -> Pages<'a> {
    let mut after: Option<Vec<u8>> = None;
    Box::new(std::iter::from_fn(move || {
        let page = chunks::page(reader, family, &prefix, after.as_deref());
        if let Ok(rows) = &page {
            after = Some(rows.last()?.0.clone());
        }
        Some(page)
    }))
}

/// The rows of a family among chunks.
fn received(dir: &Path, count: u64, family: Family) -> Pages<'_> {
    Box::new((0..count).filter_map(move |number| {
        let read = read_chunk(dir, number).and_then(|chunk| Ok(chunks::decode(&chunk)?));
        match read {
            Ok((found, rows)) => (FAMILIES[usize::from(found)] == family).then_some(Ok(rows)),
            Err(error) => Some(Err(error)),
        }
    }))
}

/// Iterates over pages of rows and adds the target prefix.
struct Rows<'a> {
    pages: Pages<'a>,
    target: Vec<u8>,
    page: VecDeque<(Vec<u8>, Vec<u8>)>,
    failed: Option<Error>,
}

impl Rows<'_> {
    /// Reads the next page if necessary, and returns whether a row is left.
    fn fill(&mut self) -> Result<bool> {
        while self.page.is_empty() {
            match self.pages.next() {
                Some(page) => self.page = page?.into(),
                None => return Ok(false),
            }
        }
        Ok(true)
    }
}

impl Iterator for Rows<'_> {
    type Item = (Vec<u8>, Vec<u8>);

    fn next(&mut self) -> Option<Self::Item> {
        if let Err(error) = self.fill() {
            self.failed = Some(error);
        }
        let (key, value) = self.page.pop_front()?;
        Some(([&self.target[..], &key].concat(), value))
    }
}
