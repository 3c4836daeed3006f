//! The current items in a crawl's output, found with bounded memory: the latest published line of each id, unless that says `gone`.
//! It needs 33 bytes in `TMPDIR` for each line of the output.

use std::{
    collections::HashMap,
    fs::File,
    io::{self, BufReader, BufWriter, Read, Seek as _, Write},
};

use anyhow::Context as _;

use crate::{
    lines::{Line, Lines},
    log::{ItemLog, Standing},
    state::{Event, Observation, Rank},
};

/// The ids that are compared at a time, which takes about 80 MiB. More take further passes over an index on disk.
const MAX_IDS: usize = 900_000;
const TEMPORARY: &str = "cannot use a temporary file; free some space, or set TMPDIR";

/// A selection of lines. They are numbered from 0, without the blank ones.
pub struct CurrentItems {
    /// All lines.
    pub log: ItemLog,
    /// One bit for each.
    selected: Vec<u64>,
    /// The time of the earliest.
    pub began_ms: u64,
    /// Whether some are from a site that no audit has seen yet.
    pub is_provisional: bool,
}

impl CurrentItems {
    /// Reads item lines. `progress` gets the number of lines so far.
    pub fn read(log: ItemLog, progress: &mut dyn FnMut(u64)) -> anyhow::Result<Self> {
        Self::read_within(log, MAX_IDS, progress)
    }

    /// Selects all of `count` lines, which need only `rule` and `data`.
    pub fn all(lines: Lines, count: u64) -> Self {
        let selected = vec![0; count.div_ceil(64) as usize];
        let mut this = Self { log: lines.into(), selected, began_ms: 0, is_provisional: false };
        (0..count).for_each(|number| this.flip(number));
        this
    }

    pub(crate) fn read_within(
        log: ItemLog,
        max_ids: usize,
        progress: &mut dyn FnMut(u64),
    ) -> anyhow::Result<Self> {
        let mut index = BufWriter::new(tempfile::tempfile().context(TEMPORARY)?);
        let mut began_ms = u64::MAX;
        let mut count = 0;
        let mut is_provisional = false;
        let mut reader = log.lines.from(0);
        while let Some(line) = reader.next_line()? {
            progress(count);
            let item = line.item()?;
            let standing = log.standing(line.place, &item);
            let event = log.event(line.place, &item, count);
            if line.place >= log.earlier_bytes {
                began_ms = began_ms.min(event.rank.time_ms);
            }
            is_provisional |= standing == Standing::Provisional;
            write_event(&mut index, event, standing.is_visible()).context(TEMPORARY)?;
            count += 1;
        }
        let index = index.into_inner().context(TEMPORARY)?;

        let selected = vec![0; count.div_ceil(64) as usize];
        let mut this = Self { log, selected, began_ms, is_provisional };
        let mut next = Some(0);
        while let Some(first) = next {
            let last = this.select_from(first, &index, count, max_ids).context(TEMPORARY)?;
            next = last.checked_add(1);
        }
        Ok(this)
    }

    /// Decides the keys from `first` on, and halves their range whenever it has too many. Returns the last key.
    fn select_from(&mut self, first: u128, index: &File, count: u64, max_ids: usize) -> io::Result<u128> {
        let mut last = u128::MAX;
        let mut latest = HashMap::new();
        let mut index = BufReader::new(index);
        index.rewind()?;
        for number in 0..count {
            let Some((key, rank, is_gone)) = read_event(&mut index, number)? else { continue };
            if (first..=last).contains(&key) {
                let known = latest.entry(key).or_insert((rank, is_gone));
                *known = (rank, is_gone).max(*known);
            }
            if latest.len() > max_ids {
                last = first.midpoint(last);
                latest.retain(|key, _| *key <= last);
                latest.shrink_to_fit();
            }
        }

        for (rank, is_gone) in latest.into_values() {
            if !is_gone {
                self.flip(rank.place());
            }
        }
        Ok(last)
    }

    fn flip(&mut self, number: u64) {
        self.selected[(number / 64) as usize] ^= 1 << (number % 64);
    }

    /// Whether the line with this number is selected.
    pub fn has(&self, number: u64) -> bool {
        self.selected.get((number / 64) as usize).is_some_and(|bits| bits >> (number % 64) & 1 == 1)
    }

    /// The number of items.
    pub fn count(&self) -> u64 {
        self.selected.iter().map(|bits| u64::from(bits.count_ones())).sum()
    }

    /// Visits every line, with whether it is selected.
    pub fn scan(&self, mut visit: impl FnMut(Line<'_>, bool) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let mut reader = self.log.lines.from(0);
        let mut number = 0;
        while let Some(line) = reader.next_line()? {
            visit(line, self.has(number))?;
            number += 1;
        }
        Ok(())
    }

    /// Visits the selected lines.
    pub fn for_each(&self, mut visit: impl FnMut(&[u8]) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.scan(|line, is_selected| if is_selected { visit(line.text) } else { Ok(()) })
    }

    /// Keeps the items whose line `is_wanted` accepts. It is shown the other lines too.
    pub fn retain(&mut self, mut is_wanted: impl FnMut(&[u8]) -> bool) -> anyhow::Result<()> {
        let mut kept = vec![0; self.selected.len()];
        let mut number = 0;
        self.scan(|line, is_selected| {
            if is_wanted(line.text) && is_selected {
                kept[number / 64] |= 1 << (number % 64);
            }
            number += 1;
            Ok(())
        })?;
        self.selected = kept;
        Ok(())
    }
}

/// The index has an entry for each line, so it needs no places.
fn write_event(
    index: &mut impl Write,
    Event { key, rank, observation }: Event,
    is_visible: bool,
) -> io::Result<()> {
    index.write_all(&key.to_le_bytes())?;
    index.write_all(&rank.epoch.to_le_bytes())?;
    index.write_all(&rank.time_ms.to_le_bytes())?;
    index.write_all(&[u8::from(is_visible), u8::from(observation == Observation::Gone)])
}

/// Returns the key, the rank, and whether the line says `gone`. `None` if readers do not see the line.
fn read_event(index: &mut impl Read, number: u64) -> io::Result<Option<(u128, Rank, bool)>> {
    let key = u128::from_le_bytes(read_array(index)?);
    let epoch = u64::from_le_bytes(read_array(index)?);
    let time_ms = u64::from_le_bytes(read_array(index)?);
    let [is_visible, is_gone] = read_array(index)?.map(|byte| byte == 1);
    Ok(is_visible.then(|| (key, Rank::new(epoch, time_ms, number), is_gone)))
}

fn read_array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}
