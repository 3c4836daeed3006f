//! A streaming sitemap parser with bounded memory. It reads sitemaps.org `urlset` and `sitemapindex`, RSS,
//! Atom and plain URL lists, optionally gzipped. The caller fetches, resolves and filters the URLs. Cycles
//! need no handling, because sitemaps are deduplicated like any URL.

mod decode;
mod text;
mod xml;

use std::io::{self, BufRead, BufReader, Read};

use decode::Decoded;
use flate2::bufread::MultiGzDecoder;

/// Maximum nesting of sitemap indexes, counted from 0. The entries of an index at this depth are not
/// followed.
pub const MAX_DEPTH: u8 = 3;

/// Parsing stops after this many invalid entries, since the file is probably not a sitemap.
const MAX_ERRORS: u32 = 10_000;

/// Caps on one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SitemapLimits {
    /// Maximum decoded bytes.
    pub max_bytes: u64,
    /// Maximum number of entries.
    pub max_entries: u32,
    /// Maximum URL length in bytes. An entry with a longer URL is invalid.
    pub max_loc_bytes: usize,
}

impl Default for SitemapLimits {
    /// The sitemaps.org limits of 50 MiB and 50,000 entries, and twice its URL length.
    fn default() -> Self {
        Self { max_bytes: 50 << 20, max_entries: 50_000, max_loc_bytes: 4096 }
    }
}

/// One entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SitemapEntry {
    /// The unvalidated URL, with entities resolved. It may be relative in feeds.
    pub loc: String,
    /// The modification time, unparsed.
    pub lastmod: Option<String>,
    /// Its priority, 0 to 1.
    pub priority: Option<f32>,
}

/// The detected format of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SitemapFormat {
    /// Pages.
    UrlSet,
    /// Sitemaps.
    Index,
    /// An RSS 0.9 to 2.0 feed.
    Rss,
    /// An Atom feed.
    Atom,
    /// One URL per line.
    Text,
    /// None of these.
    Unknown,
}

/// A cap that was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SitemapCap {
    /// [`SitemapLimits::max_bytes`].
    Bytes,
    /// [`SitemapLimits::max_entries`].
    Entries,
    /// Too many invalid entries.
    Errors,
}

/// The result of parsing a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SitemapReport {
    /// Its format.
    pub format: SitemapFormat,
    /// Number of entries emitted, translations included.
    pub entries: u32,
    /// Number of invalid entries and syntax errors.
    pub errors: u32,
    /// The cap that ended reading.
    pub cap: Option<SitemapCap>,
    /// The gzip stream was truncated or failed its checksum. Earlier entries were emitted.
    pub broken: bool,
}

/// Parses a file and calls `on_entry` for each entry, and for each translation that one names. Never fails: errors are counted in the report.
pub fn read(file: &[u8], limits: &SitemapLimits, mut on_entry: impl FnMut(SitemapEntry)) -> SitemapReport {
    if file.starts_with(&[0x1f, 0x8b]) {
        read_decoded(BufReader::new(MultiGzDecoder::new(file)), limits, &mut on_entry)
    } else {
        read_decoded(file, limits, &mut on_entry)
    }
}

/// Whether a file begins like a sitemap or feed, whatever its name and content type.
pub fn is_sitemap(file: &[u8]) -> bool {
    let report = read(file, &SitemapLimits { max_bytes: 8 << 10, ..SitemapLimits::default() }, drop);
    match report.format {
        SitemapFormat::Unknown => false,
        // Prose with an occasional URL is no list.
        SitemapFormat::Text => report.entries > report.errors,
        _ => true,
    }
}

/// Skips the warnings that a server's script has printed before a sitemap's root element. Any other file is returned whole.
pub fn after_notices(file: &[u8]) -> &[u8] {
    let head = &file[..file.len().min(8 << 10)];
    let root = ["<urlset", "<sitemapindex"]
        .iter()
        .filter_map(|root| memchr::memmem::find(head, root.as_bytes()))
        .min();
    root.filter(|_| !is_sitemap(file)).map_or(file, |at| &file[at..])
}

fn read_decoded<R: BufRead>(
    input: R,
    limits: &SitemapLimits,
    on_entry: &mut dyn FnMut(SitemapEntry),
) -> SitemapReport {
    let capped = Capped { inner: input, left: limits.max_bytes, is_capped: false, is_broken: false };
    let mut input = Decoded::new(capped);
    let output = Output { limits, on_entry, entries: 0, alternates: 0, errors: 0, cap: None };
    let (format, mut output) = if starts_with_markup(&mut input) {
        xml::read(&mut input, output)
    } else {
        text::read(&mut input, output)
    };
    if input.inner.is_capped {
        output.cap = output.cap.or(Some(SitemapCap::Bytes));
    }
    SitemapReport {
        format,
        entries: output.entries.saturating_add(output.alternates),
        errors: output.errors,
        cap: output.cap,
        broken: input.inner.is_broken,
    }
}

/// Peeks at the first character after leading whitespace.
fn starts_with_markup(input: &mut impl BufRead) -> bool {
    let start = input.fill_buf().unwrap_or(&[]);
    start.trim_ascii_start().first() == Some(&b'<')
}

/// Receives entries and errors, and enforces the limits.
struct Output<'a> {
    limits: &'a SitemapLimits,
    on_entry: &'a mut dyn FnMut(SitemapEntry),
    entries: u32,
    alternates: u32,
    errors: u32,
    cap: Option<SitemapCap>,
}

impl Output<'_> {
    fn entry(&mut self, mut entry: SitemapEntry) {
        entry.loc.truncate(entry.loc.trim_end().len());
        entry.loc.drain(..entry.loc.len() - entry.loc.trim_start().len());
        if entry.loc.is_empty()
            || entry.loc.len() > self.limits.max_loc_bytes
            || entry.loc.contains(char::REPLACEMENT_CHARACTER)
        {
            self.error();
        } else if self.entries == self.limits.max_entries {
            self.cap = Some(SitemapCap::Entries);
        } else {
            self.entries += 1;
            (self.on_entry)(entry);
        }
    }

    /// A translation of an entry. Only the limit on bytes bounds their number.
    fn alternate(&mut self, loc: String) {
        if (1..=self.limits.max_loc_bytes).contains(&loc.len()) {
            self.alternates = self.alternates.saturating_add(1);
            (self.on_entry)(SitemapEntry { loc, ..SitemapEntry::default() });
        }
    }

    fn error(&mut self) {
        self.errors += 1;
        if self.errors >= MAX_ERRORS {
            self.cap = Some(SitemapCap::Errors);
        }
    }

    fn is_full(&self) -> bool {
        self.cap.is_some()
    }
}

/// A reader that ends at a byte limit or at its source's first error.
struct Capped<R> {
    inner: R,
    left: u64,
    is_capped: bool,
    is_broken: bool,
}

impl<R: BufRead> BufRead for Capped<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.is_broken || self.is_capped {
            return Ok(&[]);
        }
        match self.inner.fill_buf() {
            Ok(bytes) if self.left == 0 => {
                self.is_capped = !bytes.is_empty();
                Ok(&[])
            }
            Ok(bytes) => {
                let left = usize::try_from(self.left).unwrap_or(usize::MAX);
                Ok(&bytes[..bytes.len().min(left)])
            }
            Err(_) => {
                self.is_broken = true;
                Ok(&[])
            }
        }
    }

    fn consume(&mut self, amount: usize) {
        self.left = self.left.saturating_sub(amount as u64);
        self.inner.consume(amount);
    }
}

impl<R: BufRead> Read for Capped<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.fill_buf()?;
        let amount = bytes.len().min(buffer.len());
        buffer[..amount].copy_from_slice(&bytes[..amount]);
        self.consume(amount);
        Ok(amount)
    }
}

#[cfg(test)]
mod tests;
