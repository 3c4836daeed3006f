//! The current items in a crawl's output: the newest line of each id, unless that says `gone`.

mod sqlite;
mod table;
mod xlsx;

use std::{
    collections::HashMap,
    fs::File,
    io::{BufRead as _, BufReader, BufWriter, Read as _, Seek as _, Write},
};

use anyhow::Context as _;
use dolomedes_items::RuleVersion;
use serde::Deserialize;

use super::TableFormat;

/// The ids that are compared at a time, which takes about 80 MiB. More take further passes over an index on disk.
const MAX_IDS: usize = 900_000;
const TEMPORARY: &str = "cannot use a temporary file; free some space, or set TMPDIR";

/// The hash of a line's id, then what orders the lines of one id: version, time, and twice the line's number, plus 1 for `gone`.
type Entry = [u64; 5];

#[derive(Deserialize)]
struct Head<'a> {
    id: &'a str,
    fetched_at: &'a str,
    change: Option<&'a str>,
    version: Option<u64>,
}

/// A place in the lines.
#[derive(Default)]
pub(super) struct Position {
    file: usize,
    offset: u64,
    line: u64,
}

/// A selection of the lines of some files.
pub struct CurrentItems {
    /// Each with its name, and its length when it was first read.
    files: Vec<(String, File, u64)>,
    /// One bit for each line.
    selected: Vec<u64>,
    /// Whether the output has only the fields, without the id, URL and time of each item.
    pub is_bare: bool,
    /// The time of the earliest line.
    pub(super) began_ms: u64,
    /// The only rule whose table is written.
    pub rule: Option<String>,
}

impl CurrentItems {
    /// Reads files of item lines, each with its name. `progress` gets the number of lines so far.
    pub fn read(files: Vec<(String, File)>, progress: &mut dyn FnMut(u64)) -> anyhow::Result<Self> {
        let mut whole = Vec::new();
        for (name, file) in files {
            let length = file.metadata()?.len();
            whole.push((name, file, length));
        }
        Self::read_prefixes(whole, progress)
    }

    /// Reads each file up to a length.
    pub(super) fn read_prefixes(
        files: Vec<(String, File, u64)>,
        progress: &mut dyn FnMut(u64),
    ) -> anyhow::Result<Self> {
        Self::read_within(files, MAX_IDS, progress)
    }

    fn read_within(
        files: Vec<(String, File, u64)>,
        max_ids: usize,
        progress: &mut dyn FnMut(u64),
    ) -> anyhow::Result<Self> {
        let mut this = Self { files, selected: Vec::new(), is_bare: false, rule: None, began_ms: 0 };
        let mut index = BufWriter::new(tempfile::tempfile().context(TEMPORARY)?);
        let mut began_ms = u64::MAX;
        let lines = this.scan(|number, line, (name, at)| {
            progress(number);
            let entry = entry(number, line)
                .with_context(|| format!("line {at} of `{name}` is not an item; repair or remove it"))?;
            began_ms = began_ms.min(entry[3]);
            index.write_all(entry.map(u64::to_le_bytes).as_flattened()).context(TEMPORARY)
        })?;
        let index = index.into_inner().context(TEMPORARY)?;
        this.began_ms = began_ms;
        this.selected = vec![0; lines.div_ceil(64) as usize];
        // Each pass takes the ids from `first` on, and halves its range whenever that has too many.
        let mut next = Some(0);
        while let Some(first) = next {
            let mut last = u64::MAX;
            let mut newest: HashMap<[u64; 2], [u64; 3]> = HashMap::new();
            let mut entries = BufReader::new(&index);
            entries.rewind()?;
            for _ in 0..lines {
                let mut bytes = [[0; 8]; 5];
                entries.read_exact(bytes.as_flattened_mut()).context(TEMPORARY)?;
                let [high, low, order @ ..] = bytes.map(u64::from_le_bytes);
                if (first..=last).contains(&high) {
                    let known = newest.entry([high, low]).or_default();
                    *known = order.max(*known);
                }
                if newest.len() > max_ids {
                    last = first.midpoint(last);
                    newest.retain(|[high, _], _| *high <= last);
                    newest.shrink_to_fit();
                }
            }
            for [.., line] in newest.into_values().filter(|[.., line]| line % 2 == 0) {
                this.selected[(line / 128) as usize] |= 1 << (line / 2 % 64);
            }
            next = last.checked_add(1);
        }
        Ok(this)
    }

    /// Visits each line with its number among all, and its file and number there. Returns how many there are.
    fn scan(
        &self,
        mut visit: impl FnMut(u64, &[u8], (&str, u64)) -> anyhow::Result<()>,
    ) -> anyhow::Result<u64> {
        let mut number = 0;
        let mut buffer = Vec::new();
        for (name, file, length) in &self.files {
            let mut reader = BufReader::with_capacity(1 << 16, file);
            reader.rewind()?;
            let mut reader = reader.take(*length);
            for at in 1.. {
                buffer.clear();
                reader.read_until(b'\n', &mut buffer).with_context(|| format!("cannot read `{name}`"))?;
                let line = buffer.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&buffer).trim_ascii();
                // A running crawl may have written only a part of its last line.
                if !buffer.ends_with(b"\n") && entry(0, line).is_err() {
                    break;
                }
                if !line.is_empty() {
                    visit(number, line, (name, at))?;
                    number += 1;
                }
            }
        }
        Ok(number)
    }

    fn is_selected(&self, number: u64) -> bool {
        self.selected.get((number / 64) as usize).is_some_and(|bits| bits >> (number % 64) & 1 == 1)
    }

    /// The next lines after `position`, about `bytes` of them, each with whether it is current. Empty at the end.
    pub(super) fn next_lines(
        &self,
        position: &mut Position,
        bytes: usize,
    ) -> anyhow::Result<Vec<(bytes::Bytes, bool)>> {
        let mut lines = Vec::new();
        while lines.is_empty()
            && let Some((_, file, length)) = self.files.get(position.file)
        {
            let mut reader = BufReader::with_capacity(1 << 16, file);
            reader.seek(std::io::SeekFrom::Start(position.offset))?;
            let mut reader = reader.take(length.saturating_sub(position.offset));
            let mut block = crate::record::read_block(&mut reader, bytes)?;
            reader.read_until(b'\n', &mut block)?;
            position.offset += block.len() as u64;
            if block.is_empty() {
                *position = Position { file: position.file + 1, offset: 0, line: position.line };
            }
            let block = bytes::Bytes::from(block);
            let mut start = 0;
            for end in memchr::memchr_iter(b'\n', &block) {
                let line = block[start..end].trim_ascii();
                start = end + 1;
                if !line.is_empty() {
                    lines.push((block.slice_ref(line), self.is_selected(position.line)));
                    position.line += 1;
                }
            }
            // As in `scan`, a whole item counts without its line feed.
            position.line += u64::from(entry(0, &block[start..]).is_ok());
        }
        Ok(lines)
    }

    pub(super) fn for_each(&self, mut visit: impl FnMut(&[u8]) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.scan(|number, line, _| if self.is_selected(number) { visit(line) } else { Ok(()) }).map(drop)
    }

    /// Keeps the items whose line `is_wanted` accepts. It is shown the other lines too.
    pub fn retain(&mut self, mut is_wanted: impl FnMut(&[u8]) -> bool) -> anyhow::Result<()> {
        let mut selected = std::mem::take(&mut self.selected);
        self.scan(|number, line, _| {
            if !is_wanted(line)
                && let Some(bits) = selected.get_mut((number / 64) as usize)
            {
                *bits &= !(1 << (number % 64));
            }
            Ok(())
        })?;
        self.selected = selected;
        Ok(())
    }

    /// The number of items.
    pub fn count(&self) -> u64 {
        self.selected.iter().map(|bits| u64::from(bits.count_ones())).sum()
    }

    fn shown<'l>(&self, line: &'l [u8]) -> anyhow::Result<&'l [u8]> {
        #[derive(Deserialize)]
        struct Line<'a> {
            #[serde(borrow)]
            data: &'a serde_json::value::RawValue,
        }
        Ok(if self.is_bare { serde_json::from_slice::<Line<'_>>(line)?.data.get().as_bytes() } else { line })
    }

    /// Writes them as one JSON array.
    pub fn write_json(&self, out: &mut (dyn Write + Send)) -> anyhow::Result<()> {
        let mut out = BufWriter::new(out);
        let mut separator = "\n";
        out.write_all(b"[")?;
        self.for_each(|line| {
            out.write_all(std::mem::replace(&mut separator, ",\n").as_bytes())?;
            Ok(out.write_all(self.shown(line)?)?)
        })?;
        out.write_all(b"\n]\n")?;
        Ok(out.flush()?)
    }

    /// Writes them as a table, or else as JSON Lines. A field has its type from `rules` if its values fit that.
    pub fn write(
        &self,
        out: &mut (dyn Write + Send),
        format: Option<TableFormat>,
        csv: &mut super::CsvEncoder,
        job: &str,
        rules: Option<&RuleVersion>,
    ) -> anyhow::Result<()> {
        let mut out = BufWriter::new(out);
        match format {
            Some(format) => table::write(self, &mut out, format, csv, job, rules)?,
            None => self.for_each(|line| {
                Ok(out.write_all(self.shown(line)?).and_then(|()| out.write_all(b"\n"))?)
            })?,
        }
        Ok(out.flush()?)
    }
}

fn entry(number: u64, line: &[u8]) -> anyhow::Result<Entry> {
    let head: Head<'_> = serde_json::from_slice(line)?;
    let id = xxhash_rust::xxh3::xxh3_128(head.id.as_bytes());
    let time =
        chrono::DateTime::parse_from_rfc3339(head.fetched_at)?.timestamp_millis().max(0).unsigned_abs();
    Ok([
        (id >> 64) as u64,
        id as u64,
        head.version.unwrap_or(0),
        time,
        2 * number + u64::from(head.change == Some("gone")),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_version_counts_whatever_the_clocks_and_the_bound() {
        let line = |id: u32, version: u32| {
            let change = if version == id % 4 { "gone" } else { "changed" };
            format!(
                "{{\"id\":\"{id}\",\"fetched_at\":\"202{}-01-01T00:00:00Z\",\"change\":\"{change}\",\"version\":{version}}}\n",
                9 - version
            )
        };
        for max_ids in [3, 1_000] {
            let mut file = tempfile::tempfile().unwrap();
            for version in [2, 3, 1] {
                (0..200).for_each(|id| file.write_all(line(id, version).as_bytes()).unwrap());
            }
            file.write_all(b"{\"id\":").unwrap();
            let mut written = Vec::new();
            let items =
                CurrentItems::read_within(vec![(String::new(), file, u64::MAX)], max_ids, &mut |_| {})
                    .unwrap();
            items.write(&mut written, None, &mut Default::default(), "", None).unwrap();
            let expected: String = (0..200).filter(|id| id % 4 != 3).map(|id| line(id, 3)).collect();
            assert_eq!(String::from_utf8(written).unwrap(), expected);
        }
    }
}
