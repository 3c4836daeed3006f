//! Finds the addresses in RSS 0.9 to 2.0 and Atom (RFC 4287, RFC 5005).
//!
//! The feed-rs crate does not fit: it holds a whole feed in memory, and ignores `isPermaLink`.

use std::{io::BufRead, rc::Rc};

use quick_xml::{Reader, events::BytesStart, name::QName};
use url::Url;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Found, Output, SitemapEntry, SitemapFormat,
    xml::{Token, attribute, local, prefix, read_while},
};
use crate::url::AsWritten as _;

/// Deeper elements are only markup in an entry's text.
const MAX_OPEN: usize = 64;

/// Where an entry's address comes from, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Link,
    /// A link to another format than HTML, or in another vocabulary.
    OtherLink,
    Permalink,
    /// An id or source that need not be the entry's page.
    Guess,
}

/// One entry, in any of the formats.
#[derive(Default)]
pub(super) struct Entry {
    address: Option<(Rank, String)>,
    pub date: Option<String>,
    pub has_text: bool,
    has_enclosure: bool,
    is_damaged: bool,
}

impl Entry {
    pub(super) fn offer(&mut self, rank: Rank, address: String) {
        if !address.trim().is_empty() && self.address.as_ref().is_none_or(|(best, _)| rank < *best) {
            self.address = Some((rank, address));
        }
    }

    pub(super) fn enclose(&mut self, address: String, output: &mut Output<'_>) {
        if address.len() > output.limits.max_loc_bytes || address.contains(char::REPLACEMENT_CHARACTER) {
            output.error();
        } else if !address.trim().is_empty() {
            self.has_enclosure = true;
            if output.charge(&address) {
                (output.on_found)(Found::Enclosure(address));
            }
        }
    }

    pub(super) fn finish(self, output: &mut Output<'_>) {
        match self.address {
            Some((rank, loc)) if rank != Rank::Guess || !self.has_text => {
                output.entry(SitemapEntry { loc, lastmod: self.date, priority: None });
            }
            _ if self.is_damaged => output.error(),
            _ if self.has_enclosure => {}
            _ if self.has_text => (output.on_found)(Found::Inline),
            _ => output.error(),
        }
    }
}

pub(super) fn is_web_url(text: &str) -> bool {
    Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"))
}

/// What the text of an element is.
#[derive(Clone, Copy)]
enum Field {
    Address(Rank),
    /// An address only if it is an absolute URL. Many feeds leave out `isPermaLink="false"`.
    Id(Rank),
    Updated,
    Published,
}

struct Element {
    /// A hash.
    name: u64,
    /// Present if it or an ancestor has `xml:base`.
    base: Option<Rc<Url>>,
}

struct Scanner<'a> {
    output: Output<'a>,
    is_atom: bool,
    /// The namespace prefix of the format's own elements.
    prefix: Option<String>,
    open: Vec<Element>,
    /// With the length of `open` inside it.
    entry: Option<(Entry, usize)>,
    field: Option<Field>,
    text: String,
    has_next_page: bool,
}

pub(super) fn read<'a>(
    reader: &mut Reader<impl BufRead>,
    root: &BytesStart<'_>,
    format: SitemapFormat,
    output: Output<'a>,
) -> Output<'a> {
    let is_atom = format == SitemapFormat::Atom;
    let mut scanner = Scanner {
        output,
        is_atom,
        prefix: prefix(root.name()).filter(|_| is_atom).map(str::to_owned),
        open: Vec::new(),
        entry: None,
        field: None,
        text: String::new(),
        has_next_page: false,
    };
    scanner.enter(root);
    read_while(reader, |token| {
        match token {
            Token::Start(tag) => scanner.on_start(tag),
            Token::End(name) => scanner.on_end(name),
            Token::Text(text) => scanner.on_text(text),
            Token::BadReference if scanner.field.is_none() => {}
            Token::BadReference | Token::Error => scanner.on_error(),
        }
        !scanner.output.is_full() && !scanner.open.is_empty()
    });
    if !scanner.output.is_full() && !scanner.open.is_empty() {
        // The feed is cut off, so any number of entries may be missing.
        scanner.entry.take_if(|(entry, _)| entry.address.is_none());
        scanner.finish_entry();
        scanner.output.error();
    }
    scanner.output
}

impl Scanner<'_> {
    fn base(&self) -> Option<&Rc<Url>> {
        self.open.last()?.base.as_ref()
    }

    fn enter(&mut self, tag: &BytesStart<'_>) {
        let mut base = self.base().cloned();
        if let Some(own) = attribute(tag, "xml:base")
            && let Ok(own) = crate::url::parse_as_written_with(
                Url::options().base_url(base.as_deref().or(self.output.url)),
                &own,
            )
            && own.as_str().len() <= self.output.limits.max_loc_bytes
        {
            base = Some(Rc::new(own));
        }
        self.open.push(Element { name: xxh3_64(tag.name().0.as_bytes()), base });
    }

    /// Applies `xml:base`. The caller resolves against the feed's URL.
    fn resolve(&self, reference: &str) -> String {
        let reference = reference.trim();
        // Resolving would hide undecodable bytes in percent-escapes.
        let is_usable = !reference.is_empty() && !reference.contains(char::REPLACEMENT_CHARACTER);
        match self.base().filter(|_| is_usable).map(|base| base.join_as_written(reference)) {
            Some(Ok(url)) => url.into(),
            _ => reference.to_owned(),
        }
    }

    fn on_start(&mut self, tag: &BytesStart<'_>) {
        let name = local(tag.name());
        // The root of RSS 1.0 belongs to another vocabulary, so its children show the prefix.
        if !self.is_atom && self.open.len() == 1 && matches!(name, "channel" | "item") {
            self.prefix = prefix(tag.name()).map(str::to_owned);
        }
        let is_own = prefix(tag.name()) == self.prefix.as_deref();
        let depth = self.entry.as_ref().map(|(_, depth)| *depth);
        let is_child = depth == Some(self.open.len());
        if is_own && name == if self.is_atom { "entry" } else { "item" } {
            if let Some(depth) = depth {
                // The previous entry lacks its end tag.
                self.finish_entry();
                self.open.truncate(depth - 1);
            }
            self.enter(tag);
            self.entry = Some((Entry::default(), self.open.len()));
            self.offer(Rank::Permalink, attribute(tag, "rdf:about").filter(|it| is_web_url(it)));
            return;
        }
        if self.open.len() >= MAX_OPEN {
            return;
        }
        self.enter(tag);
        if tag.name().0 == "media:content" {
            self.enclose(attribute(tag, "url"));
        } else if is_child {
            self.on_child(tag, name, is_own);
        } else if depth.is_none()
            && name == "link"
            && !self.has_next_page
            && matches!(&*relation(tag), "next" | "prev-archive")
            && let Some(href) = attribute(tag, "href")
        {
            self.has_next_page = true;
            self.output.alternate(self.resolve(&href));
        }
    }

    fn on_child(&mut self, tag: &BytesStart<'_>, name: &str, is_own: bool) {
        self.text.clear();
        match (name, is_own) {
            ("link", _) => match (attribute(tag, "href"), &*relation(tag)) {
                (None, "alternate") if is_own => self.field = Some(Field::Address(Rank::Link)),
                (href, "alternate") => {
                    let is_html = attribute(tag, "type").is_none_or(|it| it.contains("html"));
                    // An empty reference names the entry's base.
                    let base = self.base().filter(|_| href.as_deref() == Some("")).map(ToString::to_string);
                    self.offer(if is_own && is_html { Rank::Link } else { Rank::OtherLink }, base.or(href));
                }
                (href, "enclosure") => self.enclose(href),
                _ => {}
            },
            ("guid", true) => match attribute(tag, "isPermaLink") {
                None => self.field = Some(Field::Id(Rank::Permalink)),
                Some(flag) if flag.eq_ignore_ascii_case("true") => {
                    self.field = Some(Field::Address(Rank::Permalink))
                }
                Some(_) => {}
            },
            ("id", true) => self.field = Some(Field::Id(Rank::Guess)),
            ("enclosure", _) => {
                self.enclose(attribute(tag, "url").or_else(|| attribute(tag, "rdf:resource")))
            }
            ("updated" | "modified", _) => self.field = Some(Field::Updated),
            ("pubDate" | "published" | "date", _) => self.field = Some(Field::Published),
            ("description" | "summary" | "content" | "encoded", _) => {
                self.offer(Rank::Permalink, attribute(tag, "src"));
                if let Some((entry, _)) = &mut self.entry {
                    entry.has_text = true;
                }
            }
            _ => {}
        }
    }

    fn offer(&mut self, rank: Rank, reference: Option<String>) {
        if let Some(address) = reference.map(|it| self.resolve(&it))
            && let Some((entry, _)) = &mut self.entry
        {
            entry.offer(rank, address);
        }
    }

    fn enclose(&mut self, reference: Option<String>) {
        if let Some(address) = reference.map(|it| self.resolve(&it))
            && let Some((entry, _)) = &mut self.entry
        {
            entry.enclose(address, &mut self.output);
        }
    }

    fn on_text(&mut self, text: &str) {
        if self.field.is_none() {
            return;
        }
        // Allow for surrounding whitespace. The exact length is checked when the entry ends.
        if self.text.len() + text.len() > self.output.limits.max_loc_bytes.saturating_mul(2) {
            self.on_error();
        } else {
            self.text.push_str(text);
        }
    }

    fn on_end(&mut self, name: QName<'_>) {
        if let Some(field) = self.field.take()
            && let Some((entry, _)) = &mut self.entry
        {
            let text = self.text.trim().to_owned();
            match field {
                Field::Address(rank) => self.offer(rank, Some(text)),
                Field::Id(rank) => self.offer(rank, Some(text).filter(|it| is_web_url(it))),
                Field::Updated => entry.date = Some(text),
                Field::Published => _ = entry.date.get_or_insert(text),
            }
        }
        // This also closes unescaped HTML, such as `<br>`.
        let name = xxh3_64(name.0.as_bytes());
        let Some(at) = self.open.iter().rposition(|element| element.name == name) else {
            // What follows a misspelt end tag is no longer known to be a child of its entry.
            if let Some((entry, _)) = &mut self.entry {
                entry.is_damaged = true;
            }
            return;
        };
        self.open.truncate(at);
        if self.entry.as_ref().is_some_and(|(_, depth)| at < *depth) {
            self.finish_entry();
        }
    }

    fn on_error(&mut self) {
        self.field = None;
        match &mut self.entry {
            Some((entry, _)) => entry.is_damaged = true,
            None => self.output.error(),
        }
    }

    fn finish_entry(&mut self) {
        self.field = None;
        if let Some((entry, _)) = self.entry.take() {
            entry.finish(&mut self.output);
        }
    }
}

/// The short name of a link's relation.
fn relation(tag: &BytesStart<'_>) -> String {
    let rel = attribute(tag, "rel").unwrap_or_else(|| "alternate".into()).to_ascii_lowercase();
    rel.trim().trim_start_matches("http://www.iana.org/assignments/relation/").to_owned()
}
