//! The links and the table of contents of a copy in Markdown. A core.

use dolomedes_document::scan::rewrite::Relink;
use pulldown_cmark::{Event, Options, Parser, Tag};

/// Replaces the targets of links, but not what only looks like one in code.
pub(super) fn rewrite(text: &str, relink: Relink<'_>) -> String {
    let mut result = String::new();
    let mut copied = 0;
    // The parser can be slow on some texts, which then keep their absolute links.
    if dolomedes_document::sitemap::check_markdown(text).is_ok() {
        for (event, place) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
            if let Event::Start(Tag::Link { dest_url, .. }) = event
                && place.start >= copied
                && let Some(label) = text[place.clone()].rfind("](")
                && let Some(target) = relink(&dest_url)
            {
                result.extend([
                    &text[copied..place.start + label],
                    "](",
                    &target.replace('(', "%28").replace(')', "%29"),
                    ")",
                ]);
                copied = place.end;
            }
        }
    }
    result + text[copied..].trim_end() + "\n"
}

/// A title as plain text in Markdown.
pub(super) fn escape(title: &str) -> String {
    let mut escaped = String::new();
    for character in title.chars().filter(|it| !it.is_control()) {
        if r"\[]<>*`".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
