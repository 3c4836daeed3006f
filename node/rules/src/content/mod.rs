//! A page's content as HTML, text or Markdown, whole or without its navigation.

mod simplify;
mod text;

use dolomedes_document::scan::Syntax;
use dom_smoothie::{Config, Readability};
use ego_tree::iter::Edge;
use htmd::HtmlToMarkdown;
use htmd::options::{BulletListMarker, Options};
use scraper::{Html, Node};
use serde::{Deserialize, Serialize};

use super::document::{Document, Format};
use super::html;
use super::output::escaped_size;
use simplify::{Purpose, simplify};

/// Nodes of the largest page that Readability is run on.
const MAX_ARTICLE_NODES: usize = 100_000;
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
        (Format::Html, ContentFormat::Html, true) => main_content(document),
        (Format::Html, format @ (ContentFormat::Text | ContentFormat::Markdown), main) => {
            let article = main.then(|| html::parse(&main_content(document), Syntax::Html).0);
            let html = article.as_ref().unwrap_or_else(|| document.html());
            if format == ContentFormat::Text { text::render(html) } else { markdown(document, html) }
        }
        _ => document.decoded().text.to_string(),
    };
    let (mut size, limit) = (0, document.output.left());
    let excess = rendered.bytes().position(|byte| {
        size += escaped_size(byte);
        size > limit
    });
    if let Some(at) = excess {
        rendered.truncate(rendered.floor_char_boundary(at));
        document.note(TRUNCATED);
    }
    Some(rendered)
}

fn main_content(document: &Document<'_>) -> String {
    let html = document.html();
    let page = simplify(document, html, Purpose::Article);
    if html.tree.values().len() > MAX_ARTICLE_NODES {
        document.note("the page is too large to detect its main content; only marked navigation was removed");
        return page;
    }
    // Classes name the language of code blocks.
    let config = Config { keep_classes: true, disable_json_ld: true, ..Config::default() };
    let article = Readability::new(page.as_str(), None, Some(config)).and_then(|mut reader| reader.parse());
    article.map_or(page, |article| article.content.to_string())
}

fn markdown(document: &Document<'_>, html: &Html) -> String {
    let options = Options {
        bullet_list_marker: BulletListMarker::Dash,
        ul_bullet_spacing: 1,
        ol_number_spacing: 1,
        ..Options::default()
    };
    let page = simplify(document, html, Purpose::Markdown);
    HtmlToMarkdown::builder().options(options).build().convert(page.as_str()).unwrap_or_else(|error| {
        document.note(&format!("cannot convert the page to Markdown: {error}; the content is plain text"));
        text::render(html)
    })
}

/// Traverses the tree without the elements that a browser does not show and those that `skip` names.
fn visible(html: &Html, skip: impl Fn(&Node) -> bool) -> impl Iterator<Item = Edge<'_, Node>> {
    let mut skipping = None;
    html.tree.root().traverse().filter(move |edge| match edge {
        Edge::Open(node) => {
            if skipping.is_none() && (is_hidden(node.value()) || skip(node.value())) {
                skipping = Some(node.id());
            }
            skipping.is_none()
        }
        Edge::Close(node) => skipping.take_if(|id| *id == node.id()).is_none() && skipping.is_none(),
    })
}

fn is_hidden(node: &Node) -> bool {
    const HIDDEN: [&str; 9] =
        ["head", "title", "script", "style", "template", "svg", "iframe", "noembed", "noframes"];
    HIDDEN.contains(&tag(node)) || html::attribute(node, "hidden").is_some_and(|value| value != "until-found")
}

/// The tag name of an element; empty for other nodes.
fn tag(node: &Node) -> &str {
    node.as_element().map_or("", |element| element.name())
}
