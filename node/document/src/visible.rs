//! A rough scan of what an HTML page shows, for comparing pages.

use memchr::{memchr, memmem};

pub(crate) enum Part<'a> {
    Text(&'a str),
    /// A start or end tag, without its angle brackets.
    Tag(&'a str),
    /// The code or data of an inline script.
    Script(&'a str),
}

/// Whether a [`Part::Tag`] has one of these names. That of an end tag begins with a slash.
pub(crate) fn is_named(tag: &str, names: &[&str]) -> bool {
    let name = tag.split(|c: char| c.is_ascii_whitespace()).next().unwrap_or_default();
    names.iter().any(|wanted| name.eq_ignore_ascii_case(wanted))
}

/// Visits the parts of a page, without styles and comments. It may take some markup for text.
pub(crate) fn visible<'a>(mut html: &'a str, mut each: impl FnMut(Part<'a>)) {
    while let Some(open) = memchr(b'<', html.as_bytes()) {
        each(Part::Text(&html[..open]));
        html = &html[open..];

        let hidden = [("<script", "</script"), ("<style", "</style"), ("<!--", "-->")];
        let skip = match hidden.iter().find(|(start, _)| html.starts_with(start)) {
            Some((_, end)) => memmem::find(html.as_bytes(), end.as_bytes()),
            None => Some(0),
        };
        let Some(skip) = skip else { break };
        let Some(close) = memchr(b'>', &html.as_bytes()[skip..]).map(|at| skip + at) else { break };

        if skip == 0 {
            each(Part::Tag(&html[1..close]));
        } else if html.starts_with("<script")
            && let Some((_, code)) = html[..skip].split_once('>')
        {
            each(Part::Script(code));
        }
        html = &html[close + 1..];
    }
    each(Part::Text(html));
}

/// The elements that embed media.
pub(crate) const MEDIA: [&str; 7] = ["img", "video", "audio", "source", "iframe", "embed", "object"];
