//! A rough scan of what an HTML page shows, for comparing pages.

use memchr::{memchr, memmem};

pub(crate) enum Part<'a> {
    Text(&'a str),
    Image(&'a str),
    /// The start or end tag of a link.
    Link {
        is_start: bool,
    },
}

/// Visits the text, the image tags and the tags of links. It may take some markup for text.
pub(crate) fn visible<'a>(mut html: &'a str, mut each: impl FnMut(Part<'a>)) {
    while let Some(open) = memchr(b'<', html.as_bytes()) {
        each(Part::Text(&html[..open]));
        html = &html[open..];
        let hidden = [("<script", "</script"), ("<style", "</style"), ("<!--", "-->")];
        let skip = match hidden.iter().find(|(start, _)| html.starts_with(start)) {
            Some((_, end)) => memmem::find(html.as_bytes(), end.as_bytes()),
            None => Some(0),
        };
        let Some(close) = skip.and_then(|skip| Some(skip + memchr(b'>', &html.as_bytes()[skip..])?)) else {
            break;
        };
        if html.get(..4).is_some_and(|name| name.eq_ignore_ascii_case("<img")) {
            each(Part::Image(&html[..close]));
        }
        match html.as_bytes() {
            [b'<', b'a' | b'A', space, ..] if space.is_ascii_whitespace() => {
                each(Part::Link { is_start: true })
            }
            [b'<', b'/', b'a' | b'A', b'>', ..] => each(Part::Link { is_start: false }),
            _ => {}
        }
        html = &html[close + 1..];
    }
    each(Part::Text(html));
}
