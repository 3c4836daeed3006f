//! A page's content as HTML, text or Markdown, whole or without its navigation.

mod filter;
mod formula;
pub mod grid;
mod line_numbers;
pub(crate) mod main;
mod markdown;
mod marks;
mod markup;
mod reveal;
pub(crate) mod styles;
pub mod tables;
mod text;
mod view;

use serde::{Deserialize, Serialize};

use super::document::{Page, Storage};
use crate::problem::Problem;

pub(super) use self::reveal::arrange;
use self::view::View;
pub use self::{
    filter::{cleaned, filter},
    text::script_digits,
};
pub(crate) use self::{
    text::Gap,
    view::{Ref, is_hidden},
};
use super::{
    budget::MAX_OUTPUT,
    document::{Document, Format, Node},
};
use crate::size::escaped_size;

/// Bytes of text from which the language is detected.
pub(super) const SAMPLE: usize = 2 << 10;
const TRUNCATED: &str = "the page's output exceeded 16 MiB; the content was truncated";
const UNCERTAIN: &str = "no main content stands out, so most of the page is kept";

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

/// The content of a page if it is textual, and notes on what it lacks.
pub fn of(page: &Page<'_>, content: Content) -> (Option<String>, Vec<String>) {
    let storage = Storage::default();
    let document = Document::new(*page, &storage);
    let text = render(&document, content);
    (text, Problem::notes(&document.take_notes()))
}

/// As [`of`], for a document that is in use already.
pub fn render(document: &Document<'_>, content: Content) -> Option<String> {
    let mut rendered = match (document.format, content.format, content.main) {
        (Format::Binary, ..) => return None,
        (Format::Html, ContentFormat::Html, true)
        | (Format::Html, ContentFormat::Text | ContentFormat::Markdown, _) => of_page(document, content),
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

fn of_page(document: &Document<'_>, content: Content) -> String {
    let html = document.arranged();
    let mut views = Vec::new();
    if content.main {
        let main = main::find(document);
        if document.wants_sample {
            document.sample.get_or_init(|| sample_of(&main.views));
        }
        // Plain text cannot mark a heading, so it does not repeat one that is in the record's `title`.
        let is_text = content.format == ContentFormat::Text;
        views.extend(main.title.filter(|title| !(is_text && is_in_title(html, &text::render(title)))));
        views.extend(main.views);
        if main.is_uncertain {
            document.note_as(crate::problem::Problem::Remark, UNCERTAIN);
        }
    } else {
        views.push(View::of(html.tree.root()));
    }
    let mut whole = String::new();
    for view in &views {
        let (part, separator) = match content.format {
            ContentFormat::Html => (markup::render(document, view), "\n"),
            ContentFormat::Text => (text::render(view), "\n"),
            ContentFormat::Markdown => (markdown::render(document, view), "\n\n"),
        };
        if whole.is_empty() {
            whole = part;
        } else if !part.is_empty() {
            whole.extend([separator, &part]);
        }
        if whole.len() > MAX_OUTPUT {
            break;
        }
    }
    whole
}

/// The main content as text, without the page's heading.
pub(crate) struct Body {
    pub text: String,
    /// Whether it is one running text, and not a list, a thread or a page of sections.
    pub is_article: bool,
}

pub(crate) fn body(document: &Document<'_>) -> Body {
    let main = main::find(document);
    let heading = document.heading().map(|heading| heading.node.id());
    let mut parts = Vec::new();
    for mut view in main.views {
        view.removed.extend(heading);
        parts.extend(Some(text::render(&view)).filter(|text| !text.is_empty()));
    }
    Body { text: parts.join("\n"), is_article: main.is_article }
}

fn is_in_title(html: &scraper::Html, heading: &str) -> bool {
    let letters = |text: &str| text.chars().filter(|c| c.is_alphanumeric()).collect::<String>();
    let title =
        html.tree.nodes().find(|node| tag(node.value()) == "title").and_then(|node| node.first_child());
    title
        .and_then(|node| node.value().as_text())
        .is_some_and(|title| letters(title).contains(&letters(heading)))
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
    let view = View::of(root);
    let rendered = if is_markdown { markdown::render(document, &view) } else { text::render(&view) };
    // A regex may keep little of it, so the output budget need not notice.
    document.work.spend(rendered.len().saturating_sub(source.len()))?;
    if rendered.len() > MAX_OUTPUT {
        document.note(TRUNCATED);
    }
    Ok(rendered)
}

/// The start of the text of a page's main content. That is not searched again if it has been rendered.
pub(super) fn sample<'d>(document: &'d Document<'_>) -> &'d str {
    document.sample.get_or_init(|| sample_of(&main::find(document).views))
}

fn sample_of(views: &[View<'_>]) -> String {
    let mut sample = String::new();
    for view in views {
        let Some(left) = SAMPLE.checked_sub(sample.len()) else { break };
        sample += &text::render_start(view, left);
        sample.push('\n');
    }
    sample
}

/// Whether an icon in a table's cell is rendered as text.
pub fn is_sign(icon: Ref<'_>) -> bool {
    marks::of(icon).is_some()
}

/// The tag name of an element; empty for other nodes.
pub fn tag(node: &scraper::Node) -> &str {
    node.as_element().map_or("", |element| element.name())
}
