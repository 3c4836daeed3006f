//! Finds where the lines of each item differ from step to step. It sorts on disk, so its memory does not grow with the table.

use std::{
    io::{self, Read, Write},
    iter::Peekable,
};

use anyhow::Context as _;
use extsort::{ExternalSorter, Sortable};
use xxhash_rust::xxh3::xxh3_64;

use super::pairing;
use crate::{lines::Lines, log::ItemLog, stored::Item, timeline::Position};

/// The rows that are sorted in memory, which take 16 MB.
const SEGMENT_ROWS: usize = 250_000;
/// A step with more changes is not searched for rows that have only got another id.
const MAX_PAIRED: usize = 250_000;
/// Enough to count the items of one page.
const ORDER_BITS: u32 = 20;
const TEMPORARY: &str = "cannot use a temporary file; free some space, or set TMPDIR";
/// Stands for the digest of a `gone` line, and for the place of a line that is not there.
const NOTHING: u64 = u64::MAX;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Row<const N: usize>([u64; N]);

impl<const N: usize> Sortable for Row<N> {
    fn encode<W: Write>(&self, out: &mut W) -> io::Result<()> {
        out.write_all(self.0.map(u64::to_le_bytes).as_flattened())
    }

    fn decode<R: Read>(input: &mut R) -> io::Result<Self> {
        let mut words = [[0; 8]; N];
        input.read_exact(words.as_flattened_mut())?;
        Ok(Self(words.map(u64::from_le_bytes)))
    }
}

/// One line of an item.
#[derive(Clone, Copy)]
struct Sighting {
    key: [u64; 2],
    stage: u64,
    /// Its version, time and place.
    rank: [u64; 3],
    digest: u64,
    /// Orders the lines that have one time.
    order: u64,
}

impl Sighting {
    fn to_row(self) -> Row<8> {
        let Self { key: [high, low], stage, rank: [version, time_ms, place], digest, order } = self;
        Row([high, low, stage, version, time_ms, place, digest, order])
    }

    fn from_row(Row([high, low, stage, version, time_ms, place, digest, order]): Row<8>) -> Self {
        Self { key: [high, low], stage, rank: [version, time_ms, place], digest, order }
    }

    fn place(self) -> u64 {
        if self.digest == NOTHING { NOTHING } else { self.rank[2] }
    }
}

/// An item whose lines before and after a stage are not the same.
#[derive(Clone, Copy)]
pub(super) struct Delta {
    pub stage: u64,
    pub position: Position,
    /// The places of those lines.
    pub old: Option<u64>,
    pub new: Option<u64>,
}

impl Delta {
    fn from_row(Row([stage, time_ms, order, old, new]): Row<5>) -> Self {
        let [old, new] = [old, new].map(|place| (place != NOTHING).then_some(place));
        Self { stage, position: (time_ms, order), old, new }
    }
}

/// The lines to compare, each with its stage. Stage 0 is the state at the start, and has no deltas.
pub(super) struct Stages<'a> {
    /// The places of the only lines to read.
    pub only: Option<Vec<u64>>,
    /// Takes the place of a line, its item and its time.
    pub of_line: &'a mut dyn FnMut(u64, &Item<'_>, u64) -> Option<u64>,
    /// Whether the rows from before `--fresh` end with stage 0.
    pub drops_earlier: bool,
    /// Whether retention may remove lines of stage 1.
    pub is_pruned: bool,
}

type Sorted<const N: usize> = Peekable<Box<dyn Iterator<Item = io::Result<Row<N>>> + Send>>;

fn sightings(
    log: &ItemLog,
    Stages { only, of_line, drops_earlier, is_pruned }: Stages<'_>,
) -> anyhow::Result<Sorted<8>> {
    let mut sorter = ExternalSorter::new().with_segment_size(SEGMENT_ROWS).pushed();
    let (mut visit, mut nth) = ((0, 0), 0);
    let mut add = |place, item: Item<'_>| {
        let event = log.event(place, &item, place);
        // Places differ from reader to reader, but the lines of one visit always follow each other.
        let page = xxh3_64(item.url.as_bytes()) << ORDER_BITS;
        nth = if visit == (page, event.rank.time_ms) { nth + 1 } else { 0 };
        visit = (page, event.rank.time_ms);

        let Some(stage) = of_line(place, &item, event.rank.time_ms) else { return Ok(()) };
        let data = item.data.map_or("", |data| data.get());
        let sighting = Sighting {
            key: [(event.key >> 64) as u64, event.key as u64],
            stage,
            rank: [event.rank.epoch, event.rank.time_ms, place],
            digest: if item.is_gone() { NOTHING } else { xxh3_64(data.as_bytes()) >> 1 },
            order: if is_pruned && stage == 1 { event.key as u64 } else { page.wrapping_add(nth) },
        };
        if drops_earlier && place < log.earlier_bytes {
            sorter.push(Sighting { stage: 1, rank: [0, 1, place], digest: NOTHING, ..sighting }.to_row())?;
        }
        sorter.push(sighting.to_row())
    };

    if let Some(places) = only {
        for place in places {
            add(place, Item::parse(&log.lines.text_at(place)?)?).context(TEMPORARY)?;
        }
    } else {
        let mut reader = log.lines.from(0);
        while let Some(line) = reader.next_line()? {
            add(line.place, line.item()?).context(TEMPORARY)?;
        }
    }
    let sorted: Box<dyn Iterator<Item = _> + Send> = Box::new(sorter.done().context(TEMPORARY)?);
    Ok(sorted.peekable())
}

fn deltas(mut sightings: Sorted<8>) -> io::Result<Sorted<5>> {
    let mut sorter = ExternalSorter::new().with_segment_size(SEGMENT_ROWS).pushed();
    let mut last: Option<Sighting> = None;
    while let Some(row) = sightings.next() {
        let now = Sighting::from_row(row?);
        // Only the last line of a stage counts, and only if no earlier stage has a later one.
        let has_later = matches!(sightings.peek(), Some(Ok(next)) if next.0[..3] == now.to_row().0[..3]);
        let before = last.filter(|last| last.key == now.key);
        if has_later || before.is_some_and(|before| before.rank > now.rank) {
            continue;
        }

        if now.stage > 0 && now.digest != before.map_or(NOTHING, |before| before.digest) {
            let old = before.map_or(NOTHING, Sighting::place);
            sorter.push(Row([now.stage, now.rank[1], now.order, old, now.place()]))?;
        }
        last = Some(now);
    }
    let sorted: Box<dyn Iterator<Item = _> + Send> = Box::new(sorter.done()?);
    Ok(sorted.peekable())
}

/// The deltas by stage and position.
pub(super) struct Deltas {
    sorted: Sorted<5>,
    /// The next ones, all of one stage.
    ready: std::vec::IntoIter<Delta>,
    /// The stage of the last ones that were read.
    stage: u64,
}

impl Deltas {
    pub(super) fn of(log: &ItemLog, stages: Stages<'_>) -> anyhow::Result<Self> {
        let sorted = deltas(sightings(log, stages)?).context(TEMPORARY)?;
        Ok(Self { sorted, ready: Vec::new().into_iter(), stage: 0 })
    }

    pub(super) fn next(&mut self, lines: &Lines) -> anyhow::Result<Option<Delta>> {
        if self.ready.len() > 0 {
            return Ok(self.ready.next());
        }

        let mut batch = Vec::new();
        while batch.len() <= MAX_PAIRED {
            let is_of_batch = |row: &io::Result<Row<5>>| match (row, batch.first()) {
                (Ok(row), Some(Delta { stage, .. })) => row.0[0] == *stage,
                _ => true,
            };
            let Some(row) = self.sorted.next_if(is_of_batch) else { break };
            batch.push(Delta::from_row(row.context(TEMPORARY)?));
        }

        let Some(&Delta { stage, .. }) = batch.first() else { return Ok(None) };
        if std::mem::replace(&mut self.stage, stage) != stage && batch.len() <= MAX_PAIRED {
            pairing::pair(lines, &mut batch)?;
        }
        self.ready = batch.into_iter();
        Ok(self.ready.next())
    }
}
