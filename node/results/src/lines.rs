//! Reads files of JSON lines as one sequence. A crawl may still be writing them, and an editor may have saved them.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read},
    os::unix::fs::FileExt as _,
    path::Path,
};

use anyhow::Context as _;
use memchr::{memchr, memmem, memrchr};
use serde::{Deserialize, de::IgnoredAny};

use crate::{
    state::States,
    stored::{Item, Record},
};

struct Source {
    name: String,
    file: File,
    /// Its length when it was opened, so that every pass sees the same lines.
    length: u64,
}

/// Some files. The *place* of a line is its offset as if they were one.
#[derive(Default)]
pub struct Lines(Vec<Source>);

/// A line that is not blank.
pub struct Line<'a> {
    /// See [`Lines`].
    pub place: u64,
    /// Without a byte order mark and the line's end.
    pub text: &'a [u8],
    file: &'a str,
    number: u64,
}

impl<'a> Line<'a> {
    /// Reads it as a record.
    pub fn record(&self) -> anyhow::Result<Record> {
        self.parse("a record")
    }

    /// Reads it as an item.
    pub fn item(&self) -> anyhow::Result<Item<'a>> {
        self.parse("an item")
    }

    fn parse<T: Deserialize<'a>>(&self, noun: &str) -> anyhow::Result<T> {
        let Self { file, number, .. } = self;
        serde_json::from_slice(self.text)
            .with_context(|| format!("line {number} of `{file}` is not {noun}; repair or remove it"))
    }
}

impl Lines {
    /// Opens one file.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let name = path.display().to_string();
        let file = File::open(path).with_context(|| format!("cannot read `{name}`"))?;
        Ok(Self::of([(name, file)])?)
    }

    /// Takes each file with the name that errors give it.
    pub fn of(files: impl IntoIterator<Item = (String, File)>) -> io::Result<Self> {
        let mut sources = Vec::new();
        for (name, file) in files {
            sources.push(Source { name, length: file.metadata()?.len(), file });
        }
        Ok(Self(sources))
    }

    /// Reads from a place on.
    pub fn from(&self, place: u64) -> Reader<'_> {
        let input = BufReader::with_capacity(1 << 14, Section { sources: &self.0, offset: place });
        Reader { input, place, number: 0, line: Vec::new() }
    }

    /// Visits each record with its place, and returns the number of other lines.
    pub fn each_record(&self, mut visit: impl FnMut(u64, Record)) -> anyhow::Result<u64> {
        let mut others = 0;
        let mut reader = self.from(0);
        while let Some(line) = reader.next_line()? {
            match line.record() {
                Ok(record) => visit(line.place, record),
                Err(_) => others += 1,
            }
        }
        Ok(others)
    }

    /// Visits each line that contains `needle`, with its place. It is several times faster than a pass by lines.
    pub(crate) fn search(&self, needle: &[u8], mut visit: impl FnMut(u64, &[u8])) -> anyhow::Result<()> {
        const BLOCK_BYTES: usize = 256 << 10;
        let finder = memmem::Finder::new(needle);
        let mut buffer = vec![0; BLOCK_BYTES];
        let mut base = 0;
        for source in &self.0 {
            let mut offset = 0;
            while offset < source.length {
                let left = source.length - offset;
                let length = left.min(buffer.len() as u64) as usize;
                source.file.read_exact_at(&mut buffer[..length], offset).context(CHANGED)?;
                let last = if length as u64 == left { Some(length - 1) } else { memrchr(b'\n', &buffer) };
                let Some(last) = last else {
                    buffer.resize(2 * length, 0);
                    continue;
                };

                let block = &buffer[..=last];
                let mut end = 0;
                while let Some(found) = finder.find(&block[end..]).map(|at| end + at) {
                    let start = memrchr(b'\n', &block[..found]).map_or(0, |at| at + 1);
                    end = memchr(b'\n', &block[found..]).map_or(block.len(), |at| found + at + 1);
                    visit(base + offset + start as u64, trim(&block[start..end]));
                }
                offset += block.len() as u64;
            }
            base += source.length;
        }
        Ok(())
    }

    /// The state of each page in these records.
    pub fn pages(&self) -> anyhow::Result<States> {
        let mut pages = States::default();
        self.each_record(|place, record| pages.add(record.event(place)))?;
        Ok(pages)
    }

    /// The line at a place that an earlier pass has found.
    pub fn text_at(&self, place: u64) -> anyhow::Result<Vec<u8>> {
        let mut reader = self.from(place);
        Ok(reader.next_line()?.context(CHANGED)?.text.to_vec())
    }

    /// The same as a record.
    pub fn record_at(&self, place: u64) -> anyhow::Result<Record> {
        serde_json::from_slice(&self.text_at(place)?).context(CHANGED)
    }
}

const CHANGED: &str = "the output has changed while it was read; run the command again";

/// The bytes of the first source from an offset on. Several of them can read one file at a time.
struct Section<'a> {
    sources: &'a [Source],
    offset: u64,
}

impl Read for Section<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(source) = self.sources.first() else { return Ok(0) };
        let wanted = source.length.saturating_sub(self.offset).min(buffer.len() as u64);
        let read = source.file.read_at(&mut buffer[..wanted as usize], self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

/// A pass over [`Lines`].
pub struct Reader<'a> {
    input: BufReader<Section<'a>>,
    place: u64,
    /// The lines that this pass has read of the current file.
    number: u64,
    line: Vec<u8>,
}

impl Reader<'_> {
    /// The place behind the last line so far.
    pub fn place(&self) -> u64 {
        self.place
    }

    /// `None` at the end. A file's last line is left out if only a part of it has been written.
    pub fn next_line(&mut self) -> anyhow::Result<Option<Line<'_>>> {
        while let [source, rest @ ..] = self.input.get_ref().sources {
            self.line.clear();
            let read = self.input.read_until(b'\n', &mut self.line);
            let length = read.with_context(|| format!("cannot read `{}`", source.name))? as u64;

            let is_whole =
                self.line.ends_with(b"\n") || serde_json::from_slice::<IgnoredAny>(trim(&self.line)).is_ok();
            if !is_whole {
                if rest.is_empty() {
                    break;
                }
                let section = self.input.get_mut();
                *section = Section { sources: rest, offset: section.offset.saturating_sub(source.length) };
                self.place += length;
                self.number = 0;
                continue;
            }

            let place = self.place;
            self.place += length;
            self.number += 1;
            if !trim(&self.line).is_empty() {
                let text = trim(&self.line);
                return Ok(Some(Line { place, text, file: &source.name, number: self.number }));
            }
        }
        Ok(None)
    }
}

fn trim(line: &[u8]) -> &[u8] {
    line.trim_prefix("\u{feff}".as_bytes()).trim_ascii()
}
