//! A lenient parser for XML, and for the sitemaps in it. End tag names are not checked, a lone `&` is text, and an
//! invalid entry does not affect the others. DTD entities are never expanded.

use std::io::BufRead;

use quick_xml::{
    Reader,
    escape::{resolve_xml_entity, unescape},
    events::{BytesStart, Event},
    name::QName,
};

use super::{Output, SitemapEntry, SitemapFormat};

/// Which part of an entry is being read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Loc,
    LastMod,
    Priority,
}

/// A partly parsed entry.
#[derive(Default)]
struct Draft {
    entry: SitemapEntry,
    is_bad: bool,
}

struct Scanner<'a> {
    output: Output<'a>,
    format: SitemapFormat,
    /// The namespace prefix of the format's own elements. Others (`image:loc`) belong to extensions.
    prefix: Option<String>,
    draft: Option<Draft>,
    field: Option<Field>,
    text: String,
}

/// A piece of a document. An empty element has a start and an end.
pub(super) enum Token<'t> {
    Start(&'t BytesStart<'t>),
    End(QName<'t>),
    Text(&'t str),
    /// A character reference that names no character.
    BadReference,
    Error,
}

pub(super) fn read<'a, R: BufRead>(input: &mut R, mut output: Output<'a>) -> (SitemapFormat, Output<'a>) {
    let mut reader = Reader::from_reader(input);
    let config = reader.config_mut();
    config.check_end_names = false;
    config.allow_unmatched_ends = true;
    config.allow_dangling_amp = true;
    config.expand_empty_elements = true;
    let mut root = None;
    read_while(&mut reader, |token| {
        match token {
            Token::Start(tag) => root = Some(tag.to_owned()),
            Token::Error => output.error(),
            _ => {}
        }
        root.is_none() && !output.is_full()
    });
    let Some(root) = root else { return (SitemapFormat::Unknown, output) };
    let format = match local(root.name()) {
        "urlset" => SitemapFormat::UrlSet,
        "sitemapindex" => SitemapFormat::Index,
        "rss" | "RDF" => SitemapFormat::Rss,
        "feed" => SitemapFormat::Atom,
        _ => return (SitemapFormat::Unknown, output),
    };
    if matches!(format, SitemapFormat::Rss | SitemapFormat::Atom) {
        return (format, super::feed::read(&mut reader, &root, format, output));
    }
    let prefix = prefix(root.name()).map(str::to_owned);
    let mut scanner = Scanner { output, format, prefix, draft: None, field: None, text: String::new() };
    let mut is_closed = false;
    read_while(&mut reader, |token| {
        match token {
            Token::Start(tag) => scanner.on_start(tag),
            Token::End(name) => {
                is_closed |= local(name).eq_ignore_ascii_case(local(root.name()));
                scanner.on_end(name);
            }
            Token::Text(text) => scanner.push(text),
            Token::BadReference if scanner.field.is_none() => {}
            Token::BadReference | Token::Error => scanner.on_error(),
        }
        !scanner.output.is_full()
    });
    if !scanner.output.is_full() {
        scanner.finish_entry();
        // The file is cut off, so any number of entries may be missing.
        if !is_closed && scanner.output.errors == 0 {
            scanner.output.error();
        }
    }
    (format, scanner.output)
}

/// Passes tokens to `take` until it returns false.
pub(super) fn read_while(reader: &mut Reader<impl BufRead>, mut take: impl FnMut(Token<'_>) -> bool) {
    let mut buffer = Vec::new();
    let mut goes_on = true;
    while goes_on {
        buffer.clear();
        let before = reader.buffer_position();
        goes_on = match reader.read_event_into(&mut buffer) {
            Ok(Event::Eof) => false,
            Ok(Event::Start(tag)) => take(Token::Start(&tag)),
            Ok(Event::End(tag)) => take(Token::End(tag.name())),
            Ok(Event::Text(text)) => take(Token::Text(&text.xml10_content())),
            Ok(Event::CData(text)) => take(Token::Text(&text.xml10_content())),
            Ok(Event::GeneralRef(reference)) => match reference.resolve_char_ref() {
                Ok(Some(character)) => take(Token::Text(character.encode_utf8(&mut [0; 4]))),
                Ok(None) => match resolve_xml_entity(&reference) {
                    Some(text) => take(Token::Text(text)),
                    // Probably an unescaped ampersand.
                    None => take(Token::Text(&format!("&{};", &*reference))),
                },
                Err(_) => take(Token::BadReference),
            },
            Ok(_) => true,
            Err(_) => take(Token::Error) && reader.buffer_position() != before,
        };
    }
}

impl Scanner<'_> {
    fn on_start(&mut self, tag: &BytesStart<'_>) {
        let name = tag.name();
        let local = local(name);
        let format = self.format;
        if format == SitemapFormat::UrlSet && local == "link" && self.draft.is_some() {
            return alternate(tag).into_iter().for_each(|loc| self.output.alternate(loc));
        }
        if !self.is_own(name) {
            return;
        }
        if local == entry_name(format) {
            // The previous entry may lack its end tag.
            self.finish_entry();
            self.draft = Some(Draft::default());
            return;
        }
        let field = match local {
            _ if self.draft.is_none() => return,
            "loc" => Field::Loc,
            "lastmod" => Field::LastMod,
            "priority" if format == SitemapFormat::UrlSet => Field::Priority,
            _ => return,
        };
        self.field = Some(field);
        self.text.clear();
    }

    fn on_end(&mut self, name: QName<'_>) {
        if let Some(field) = self.field.take()
            && let Some(draft) = &mut self.draft
        {
            let text = self.text.trim();
            match field {
                // The first one counts.
                Field::Loc if draft.entry.loc.is_empty() => draft.entry.loc.push_str(text),
                Field::LastMod if draft.entry.lastmod.is_none() => {
                    draft.entry.lastmod = Some(text.to_owned())
                }
                Field::Priority => {
                    draft.entry.priority =
                        text.parse().ok().filter(|priority| (0.0..=1.0).contains(priority));
                }
                _ => {}
            }
        }
        if self.is_own(name) && local(name) == entry_name(self.format) {
            self.finish_entry();
        }
    }

    fn push(&mut self, text: &str) {
        if self.field.is_none() {
            return;
        }
        // Allow for surrounding whitespace. The exact length is checked when the entry ends.
        if self.text.len() + text.len() > self.output.limits.max_loc_bytes.saturating_mul(2) {
            self.on_error_in_entry();
        } else {
            self.text.push_str(text);
        }
    }

    fn on_error(&mut self) {
        if self.draft.is_some() {
            self.on_error_in_entry();
        } else {
            self.output.error();
        }
    }

    fn on_error_in_entry(&mut self) {
        if let Some(draft) = &mut self.draft {
            draft.is_bad = true;
        }
    }

    fn finish_entry(&mut self) {
        self.field = None;
        match self.draft.take() {
            Some(Draft { is_bad: true, .. }) => self.output.error(),
            Some(Draft { entry, .. }) => self.output.entry(entry),
            None => {}
        }
    }

    fn is_own(&self, name: QName<'_>) -> bool {
        prefix(name) == self.prefix.as_deref()
    }
}

pub(super) fn local(name: QName<'_>) -> &str {
    name.0.rsplit_once(':').map_or(name.0, |(_, local)| local)
}

pub(super) fn prefix(name: QName<'_>) -> Option<&str> {
    name.0.rsplit_once(':').map(|(prefix, _)| prefix)
}

fn entry_name(format: SitemapFormat) -> &'static str {
    if format == SitemapFormat::Index { "sitemap" } else { "url" }
}

pub(super) fn attribute(tag: &BytesStart<'_>, name: &str) -> Option<String> {
    let found =
        tag.attributes().with_checks(false).flatten().find(|it| it.key.0.eq_ignore_ascii_case(name))?;
    Some(unescape(&found.value).map_or_else(|_| found.value.to_string(), |value| value.into_owned()))
}

/// The translation that an `xhtml:link` names.
fn alternate(tag: &BytesStart<'_>) -> Option<String> {
    if attribute(tag, "rel").is_some_and(|rel| rel != "alternate") {
        return None;
    }
    attribute(tag, "href")
}
