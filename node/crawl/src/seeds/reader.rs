//! The streaming reader of a seed file.

use std::{collections::VecDeque, fmt, fs::File, path::Path, sync::Arc};

use anyhow::{Context as _, anyhow, bail, ensure};
use url::Url;

use super::{
    field,
    lines::{Input, Line, Lines, MAX_LINE_BYTES},
    table::Layout,
};

/// Lines per file, not counting the header, blank lines and comments.
const MAX_ENTRIES: u64 = 10_000_000;
/// Lines of any kind per file.
const MAX_LINES: u64 = 10 * MAX_ENTRIES;
/// Limits of the seeds that are stored with the job.
const MAX_SCOPE_SEEDS: usize = 5_000;
const MAX_SCOPE_BYTES: usize = 256 << 10;
/// Entries, valid or not, that are searched for those seeds.
const MAX_LOOKAHEAD: u64 = 20_000;
/// Lines from which the layout is detected.
const SAMPLE_LINES: usize = 200;
/// Lines that one quoted CSV value may span.
const MAX_ROW_LINES: usize = 100;

/// One entry of a seed file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SeedLine {
    /// A valid seed. It is not canonicalized yet.
    Url(Url),
    /// A line to report and skip.
    Bad(BadLine),
}

/// An unusable line. Displays as `seeds.txt line 7: reason`, without passwords.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadLine {
    source: Arc<str>,
    number: u64,
    reason: String,
}

impl fmt::Display for BadLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} line {}: {}", self.source, self.number, self.reason)
    }
}

/// A blocking iterator over a seed file. An `Err` item is fatal and is the last item.
pub struct SeedReader {
    source: Arc<str>,
    lines: Lines,
    layout: Layout,
    /// Lines that were read but not parsed yet.
    unparsed: VecDeque<Line>,
    /// Entries that were parsed but not returned yet.
    ahead: VecDeque<SeedLine>,
    entries: u64,
    scope: Vec<String>,
    scope_bytes: usize,
    scope_full: bool,
    ended: bool,
}

impl SeedReader {
    /// Opens `path`, or standard input for `-`, and reads the first lines to detect the format.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        if path == Path::new("-") {
            return Self::new("standard input", Box::new(std::io::stdin()));
        }
        let source = path.display().to_string();
        let file = File::open(path).map_err(|error| match field::has_scheme(&source) {
            true => anyhow!("--seeds takes a file, not a URL; use `crawl URL` or `job submit --seed URL`"),
            false => anyhow!(error).context(cannot_read(&source)),
        })?;
        Self::new(&source, Box::new(file))
    }

    pub(super) fn new(source: &str, input: Input) -> anyhow::Result<Self> {
        let mut reader = Self {
            source: source.into(),
            lines: Lines::new(input).with_context(|| cannot_read(source))?,
            layout: Layout::default(),
            unparsed: VecDeque::new(),
            ahead: VecDeque::new(),
            entries: 0,
            scope: Vec::new(),
            scope_bytes: 0,
            scope_full: false,
            ended: false,
        };
        reader.detect_layout().with_context(|| cannot_read(source))?;
        Ok(reader)
    }

    /// Returns the first valid URLs, at most 5,000 and 256 KiB, to be stored with the job. The iterator still yields
    /// them.
    ///
    /// # Errors
    /// If the input cannot be read or has no URL.
    pub fn scope_seeds(&mut self) -> anyhow::Result<Vec<String>> {
        while !self.scope_full
            && let Some(entry) = self.advance()?
        {
            self.ahead.push_back(entry);
        }
        if self.scope.is_empty() {
            let searched =
                if self.ended { String::new() } else { format!("the first {MAX_LOOKAHEAD} lines of ") };
            let example = match self.ahead.front() {
                Some(SeedLine::Bad(bad)) => format!(" (line {}: {})", bad.number, bad.reason),
                _ => String::new(),
            };
            bail!(
                "--seeds: no URL in {searched}{}{example}; expected one URL or domain name per line, or CSV with a \
                 `url` column",
                self.source
            );
        }
        Ok(self.scope.clone())
    }

    /// What the user of a job should know if the file has more seeds than [`Self::scope_seeds`] has returned.
    pub fn streaming_notice(&self) -> Option<String> {
        self.scope_full.then(|| {
            format!(
                "seed file: after the first {} seeds the rest are streamed while the job runs; a link into one of their sites \
                 is followed only if that seed has arrived before",
                self.scope.len()
            )
        })
    }

    fn detect_layout(&mut self) -> anyhow::Result<()> {
        let Some(first) = self.content_line()? else { return Ok(()) };
        self.unparsed.push_back(first);
        while self.unparsed.len() < SAMPLE_LINES
            && let Some(line) = self.lines.read()?
        {
            self.unparsed.push_back(line);
        }
        let texts = self.unparsed.iter().filter_map(|line| line.text.as_deref());
        self.layout = Layout::detect(&texts.filter(|text| !field::is_ignored(text)).collect::<Vec<_>>());
        Ok(())
    }

    fn advance(&mut self) -> anyhow::Result<Option<SeedLine>> {
        if self.ended {
            return Ok(None);
        }
        let entry = self.entry().with_context(|| cannot_read(&self.source));
        self.ended = !matches!(entry, Ok(Some(_)));
        entry
    }

    fn entry(&mut self) -> anyhow::Result<Option<SeedLine>> {
        let Some(Line { number, text }) = self.content_line()? else { return Ok(None) };
        self.entries += 1;
        ensure!(
            self.entries <= MAX_ENTRIES,
            "line {number} is past the limit of {MAX_ENTRIES} seeds per file; pass the rest as a second file"
        );
        self.scope_full |= self.entries > MAX_LOOKAHEAD;
        let parsed = match text {
            Some(text) => self.parse(text)?,
            None => Err(anyhow!("the line is longer than {} KiB", MAX_LINE_BYTES >> 10)),
        };
        Ok(Some(match parsed.and_then(|url| self.admit(url)) {
            Ok(url) => SeedLine::Url(url),
            Err(error) => {
                SeedLine::Bad(BadLine { source: self.source.clone(), number, reason: format!("{error:#}") })
            }
        }))
    }

    /// The next line that is not blank, a comment or the header.
    fn content_line(&mut self) -> anyhow::Result<Option<Line>> {
        loop {
            let buffered = self.unparsed.pop_front();
            let line = if buffered.is_some() { buffered } else { self.lines.read()? };
            let Some(line) = line else { return Ok(None) };
            ensure!(line.number <= MAX_LINES, "it has more than {MAX_LINES} lines; split it");
            let header = self.layout.header.as_deref();
            let skip = |text: &str| field::is_ignored(text) || header == Some(field::trim(text));
            if !line.text.as_deref().is_some_and(skip) {
                return Ok(Some(line));
            }
        }
    }

    /// Parses the entry that starts with the line `text`. The outer error is fatal, the inner one is a bad line.
    fn parse(&mut self, mut text: String) -> anyhow::Result<anyhow::Result<Url>> {
        let Some(table) = &mut self.layout.table else { return Ok(field::parse(&text)) };
        for joined in 0..MAX_ROW_LINES {
            if let (fields, true) = table.splitter.split(&text) {
                self.unparsed.drain(..joined);
                return Ok(table.url(&fields));
            }
            if self.unparsed.len() == joined {
                self.unparsed.extend(self.lines.read()?);
            }
            match self.unparsed.get(joined).and_then(|line| line.text.as_deref()) {
                Some(next) if text.len() <= MAX_LINE_BYTES && !table.is_row(next) => {
                    text.extend(["\n", next])
                }
                _ => break,
            }
        }
        Ok(Err(anyhow!("a quoted value has no closing quote")))
    }

    /// Adds `url` to the scope seeds while there is room. Only those can keep their credentials.
    fn admit(&mut self, url: Url) -> anyhow::Result<Url> {
        let bytes = self.scope_bytes + url.as_str().len();
        self.scope_full |= self.scope.len() == MAX_SCOPE_SEEDS || bytes > MAX_SCOPE_BYTES;
        if self.scope_full {
            ensure!(
                !dolomedes_options::redact::has_credentials(&url),
                "a user name or password is only supported in the first {} seeds; move this line to the top",
                self.scope.len()
            );
        } else {
            self.scope_bytes = bytes;
            self.scope.push(url.as_str().to_owned());
        }
        Ok(url)
    }
}

impl Iterator for SeedReader {
    type Item = anyhow::Result<SeedLine>;

    fn next(&mut self) -> Option<Self::Item> {
        self.ahead.pop_front().map(Ok).or_else(|| self.advance().transpose())
    }
}

fn cannot_read(source: &str) -> String {
    format!("--seeds: cannot read {source}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entry_past_the_limit_is_fatal() {
        let mut reader = SeedReader::new("s", Box::new(&b"a.test\nb.test\nc.test\n"[..])).unwrap();
        reader.entries = MAX_ENTRIES - 1;
        std::assert_matches!(reader.next(), Some(Ok(SeedLine::Url(_))));
        let error = reader.next().unwrap().unwrap_err();
        assert!(format!("{error:#}").contains("line 2 is past the limit"), "{error:#}");
        assert!(reader.next().is_none());
    }
}
