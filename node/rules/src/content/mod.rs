//! A page's content as HTML, text or Markdown, whole or without its navigation.

mod boilerplate;
mod filter;
mod main;
mod markdown;
mod markup;
mod text;
mod view;

use serde::{Deserialize, Serialize};

pub use self::filter::filter;
pub(crate) use self::text::Gap;
use self::view::View;
use super::document::{Document, Format, Node};
use super::output::escaped_size;

const TRUNCATED: &str = "the page's output exceeded 16 MiB; the content was truncated";

/// Which content to add to a page's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Content {
    /// The output format.
    pub format: ContentFormat,
    /// Whether to remove navigation, sidebars and footers.
    pub main: bool,
}

/// The format of a page's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ContentFormat {
    /// HTML, decoded to UTF-8
    Html,
    /// Visible text, one line per block
    Text,
    /// Markdown with absolute links
    Markdown,
}

pub(super) fn render(document: &Document<'_>, content: Content) -> Option<String> {
    let mut rendered = match (document.format, content.format, content.main) {
        (Format::Binary, ..) => return None,
        (Format::Html, ContentFormat::Html, true) => markup::render(document, &main::find(document.html())),
        (Format::Html, format @ (ContentFormat::Text | ContentFormat::Markdown), main) => {
            let view = if main { main::find(document.html()) } else { View::of(document.html().tree.root()) };
            if format == ContentFormat::Text {
                text::render(&view)
            } else {
                markdown::render(document, &view)
            }
        }
        _ => document.decoded().text.to_string(),
    };
    let (mut size, limit) = (0, document.output.left());
    // No byte takes more than six in JSON.
    let mut bytes = rendered.bytes().take(if rendered.len() > limit / 6 { usize::MAX } else { 0 });
    let excess = bytes.position(|byte| {
        size += escaped_size(byte);
        size > limit
    });
    if let Some(at) = excess {
        rendered.truncate(rendered.floor_char_boundary(at));
        document.note(TRUNCATED);
    }
    Some(rendered)
}

/// A field of type `text` or `markdown`. A string, as in a JSON reply or a feed, is read as HTML.
pub(super) fn of_field<'a>(
    document: &Document<'a>,
    node: &Node<'a>,
    is_markdown: bool,
) -> Result<String, String> {
    /// Steps charged per byte, for parsing and rendering.
    const STEPS: usize = 8;
    let source = document.text(node)?;
    document.work.spend(STEPS * source.len())?;
    let parsed;
    let root = match document.as_html(node).filter(|node| node.value().is_element()) {
        Some(element) => element,
        None => {
            let (html, limit) = super::html::parse(&source, dolomedes_document::scan::Syntax::Html);
            limit.into_iter().for_each(|limit| document.note(limit));
            parsed = html;
            parsed.tree.root()
        }
    };
    Ok(if is_markdown { markdown::render(document, &View::of(root)) } else { text::render(&View::of(root)) })
}

/// The text of a page's main content.
pub(super) fn main_text(document: &Document<'_>) -> String {
    text::render(&main::find(document.html()))
}

/// The tag name of an element; empty for other nodes.
pub(crate) fn tag(node: &scraper::Node) -> &str {
    node.as_element().map_or("", |element| element.name())
}
