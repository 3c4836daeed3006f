//! A streaming sitemap parser with bounded memory. It reads sitemaps.org `urlset` and `sitemapindex`, RSS,
//! Atom, JSON Feed and plain URL lists, optionally gzipped. The caller fetches, resolves and filters the URLs. Cycles
//! need no handling, because sitemaps are deduplicated like any URL.

mod decode;
mod feed;
mod json_feed;
mod text;
mod xml;

use std::io::{self, BufRead, BufReader, Read};

use decode::Decoded;
use encoding_rs::{Encoding, UTF_8};
use flate2::bufread::MultiGzDecoder;
use url::Url;

use crate::scan::{self, CharsetHints};

/// Maximum nesting of sitemap indexes, counted from 0. The entries of an index at this depth are not
/// followed.
pub const MAX_DEPTH: u8 = 3;

/// Parsing stops after this many invalid entries, since the file is probably not a sitemap.
const MAX_ERRORS: u32 = 10_000;

const GZIP: &[u8] = &[0x1f, 0x8b];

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
    /// An Atom feed, or its counterpart JSON Feed.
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

/// Something that a file names.
#[derive(Debug, PartialEq)]
pub enum Found {
    /// A page, or in an index a sitemap.
    Entry(SitemapEntry),
    /// A file that belongs to a feed's entry.
    Enclosure(String),
    /// A feed's entry that has its text in the feed, and no page.
    Inline,
}

/// Parses a response from `url` whose `Content-Type` names `charset`. Calls `on_found` for each entry, and for each translation
/// that one names. Never fails: errors are counted in the report.
pub fn read(
    file: &[u8],
    url: Option<&Url>,
    charset: Option<&str>,
    limits: &SitemapLimits,
    on_found: &mut dyn FnMut(Found),
) -> SitemapReport {
    let mut output = Output::new(limits, url, on_found);
    let decode = || scan::decode(file, CharsetHints { header: charset, tld: None, is_xml: true });
    if json_feed::is_one(file) {
        json_feed::read(&decode().text, &mut output);
        return output.report(SitemapFormat::Atom, false);
    }
    let encoding = if file.starts_with(GZIP) {
        None
    } else if !file.is_ascii() && std::str::from_utf8(file).is_ok() {
        // Templates often declare another encoding than their data has.
        Some(UTF_8)
    } else {
        charset.map(|_| decode().encoding)
    };
    read_stream(file, encoding, output)
}

/// Whether a file begins like a sitemap or feed, whatever its name and content type.
pub fn is_sitemap(file: &[u8]) -> bool {
    if json_feed::is_one(file) {
        return true;
    }
    let limits = SitemapLimits { max_bytes: 8 << 10, ..SitemapLimits::default() };
    let report = read_stream(file, None, Output::new(&limits, None, &mut drop));
    match report.format {
        SitemapFormat::Unknown => false,
        // Prose with an occasional URL is no list.
        SitemapFormat::Text => report.entries > report.errors,
        _ => true,
    }
}

/// A Markdown file that would take too much memory to parse.
#[derive(Debug, thiserror::Error)]
#[error(
    "the Markdown has over 2 million line breaks and markup characters, so its links were not read; pass them with --seeds"
)]
pub struct TooMuchMarkup;

/// Call this before [`markdown_links`], whose parser builds up to two nodes of 48 bytes for each sign of markup.
pub fn check_markdown(text: &str) -> Result<(), TooMuchMarkup> {
    const MAX_SIGNS: usize = 2_000_000;
    let signs = text.bytes().filter(|byte| b"\n\r*_&\\[]<>!`-+".contains(byte)).count();
    // Each number of a list can open another list.
    let numbers = text
        .as_bytes()
        .windows(3)
        .filter(|it| matches!(it, [b'0'..=b'9', b'.' | b')', b' ' | b'\t']))
        .count();
    if signs + numbers > MAX_SIGNS { Err(TooMuchMarkup) } else { Ok(()) }
}

/// The targets of the links in a Markdown file, such as `llms.txt`. They may be relative.
pub fn markdown_links(text: &str) -> impl Iterator<Item = String> {
    pulldown_cmark::Parser::new(text).filter_map(|event| match event {
        pulldown_cmark::Event::Start(pulldown_cmark::Tag::Link { dest_url, .. }) => {
            Some(dest_url.into_string())
        }
        _ => None,
    })
}

/// Skips the warnings that a server's script has printed before the root of a sitemap or feed. Any other file is returned whole.
pub fn after_notices(file: &[u8]) -> &[u8] {
    let head = &file[..file.len().min(8 << 10)];
    let root = ["<urlset", "<sitemapindex", "<rss", "<feed ", "<feed>"]
        .iter()
        .filter_map(|root| memchr::memmem::find(head, root.as_bytes()))
        .min();
    root.filter(|_| !is_sitemap(file)).map_or(file, |at| &file[at..])
}

fn read_stream(file: &[u8], encoding: Option<&'static Encoding>, output: Output<'_>) -> SitemapReport {
    if file.starts_with(GZIP) {
        read_decoded(BufReader::new(MultiGzDecoder::new(file)), encoding, output)
    } else {
        read_decoded(file, encoding, output)
    }
}

fn read_decoded(
    input: impl BufRead,
    encoding: Option<&'static Encoding>,
    output: Output<'_>,
) -> SitemapReport {
    let capped = Capped { inner: input, left: output.limits.max_bytes, is_capped: false, is_broken: false };
    let mut input = Decoded::new(capped, encoding);
    let (format, mut output) = if starts_with_markup(&mut input) {
        xml::read(&mut input, output)
    } else {
        text::read(&mut input, output)
    };
    if input.inner.is_capped {
        output.cap = output.cap.or(Some(SitemapCap::Bytes));
    }
    output.report(format, input.inner.is_broken)
}

/// Peeks at the first character after leading whitespace.
fn starts_with_markup(input: &mut impl BufRead) -> bool {
    let start = input.fill_buf().unwrap_or(&[]);
    start.trim_ascii_start().first() == Some(&b'<')
}

/// Receives entries and errors, and enforces the limits.
struct Output<'a> {
    limits: &'a SitemapLimits,
    /// That of the file.
    url: Option<&'a Url>,
    on_found: &'a mut dyn FnMut(Found),
    entries: u32,
    alternates: u32,
    address_bytes: u64,
    errors: u32,
    cap: Option<SitemapCap>,
}

impl<'a> Output<'a> {
    fn new(limits: &'a SitemapLimits, url: Option<&'a Url>, on_found: &'a mut dyn FnMut(Found)) -> Self {
        Self { limits, url, on_found, entries: 0, alternates: 0, address_bytes: 0, errors: 0, cap: None }
    }

    fn report(&self, format: SitemapFormat, broken: bool) -> SitemapReport {
        let entries = self.entries.saturating_add(self.alternates);
        SitemapReport { format, entries, errors: self.errors, cap: self.cap, broken }
    }

    /// Returns whether the address is within the limit on bytes. With `xml:base`, addresses can be far longer than their file.
    fn charge(&mut self, address: &str) -> bool {
        self.address_bytes += address.len() as u64;
        if self.address_bytes > self.limits.max_bytes {
            self.cap = Some(SitemapCap::Bytes);
            return false;
        }
        true
    }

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
        } else if self.charge(&entry.loc) {
            self.entries += 1;
            (self.on_found)(Found::Entry(entry));
        }
    }

    /// A translation of an entry, or a feed's next page. Only the limit on bytes bounds their number.
    fn alternate(&mut self, loc: String) {
        if (1..=self.limits.max_loc_bytes).contains(&loc.len()) {
            self.alternates = self.alternates.saturating_add(1);
            (self.on_found)(Found::Entry(SitemapEntry { loc, ..SitemapEntry::default() }));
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
