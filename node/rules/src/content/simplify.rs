//! Prepares HTML for the Readability and Markdown libraries, which recurse and have no limits of their own. The
//! result is shallow, bounded in size, free of scripts, and has absolute links.

use ego_tree::NodeRef;
use ego_tree::iter::Edge;
use quick_xml::escape::{escape, partial_escape};
use scraper::{Html, Node};

use super::text::Gap;
use super::{tag, visible};
use crate::budget::MAX_OUTPUT;
use crate::document::Document;
use crate::html::attribute;

/// Deeper elements are replaced by their text.
const MAX_DEPTH: usize = 48;
/// Bytes of Markdown tables per page. Every cell is padded to the width of its column.
const MAX_TABLE_BYTES: usize = 4 << 20;
const VOID: [&str; 13] =
    ["area", "base", "br", "col", "embed", "hr", "img", "input", "link", "meta", "source", "track", "wbr"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Also removes elements that are marked as navigation.
    Article,
    /// Also turns tables that Markdown cannot express into blocks.
    Markdown,
}

/// An open element.
#[derive(Clone, Copy, Default)]
struct Frame<'a> {
    /// The tag that was written, if any.
    written: Option<&'a str>,
    flat_table: bool,
    /// Inside a `pre` that was given a `code` child, which the converter needs to write a fenced block.
    fenced: bool,
    /// Bytes that Markdown puts before each line.
    indent: usize,
}

pub(super) fn simplify(document: &Document<'_>, html: &Html, purpose: Purpose) -> String {
    let mut out = String::new();
    let mut open: Vec<Frame<'_>> = Vec::new();
    let (mut indentation, mut table_bytes) = (0, MAX_TABLE_BYTES);
    for edge in visible(html, |node| purpose == Purpose::Article && is_navigation(node)) {
        let mut frame = open.last().copied().unwrap_or_default();
        let (Edge::Open(node) | Edge::Close(node)) = edge;
        match (edge, node.value()) {
            (Edge::Open(_), Node::Text(text)) => {
                for line in text.split_inclusive('\n') {
                    indentation += frame.indent;
                    let room = MAX_OUTPUT.saturating_sub(out.len() + indentation);
                    out.push_str(&partial_escape(&line[..line.floor_char_boundary(room)]));
                }
            }
            (Edge::Open(_), Node::Element(element)) => {
                let shallow = open.len() < MAX_DEPTH;
                match element.name() {
                    "table" if shallow && purpose == Purpose::Markdown => {
                        let left = table_size(node, document).and_then(|size| table_bytes.checked_sub(size));
                        frame.flat_table = left.is_none();
                        table_bytes = left.unwrap_or(table_bytes);
                    }
                    "li" | "blockquote" if shallow => frame.indent += 4,
                    _ => {}
                }
                indentation += frame.indent;
                frame.written = match element.name() {
                    _ if !shallow || frame.fenced => None,
                    "noscript" | "math" => None,
                    "xmp" | "plaintext" => Some("pre"),
                    "table" | "caption" | "thead" | "tbody" | "tfoot" | "tr" | "td" | "th"
                        if frame.flat_table =>
                    {
                        Some("div")
                    }
                    name => Some(name),
                };
                match frame.written {
                    Some(name) => start_tag(&mut out, name, element, document),
                    None if frame.fenced && element.name() == "br" => out.push('\n'),
                    None if frame.fenced => {}
                    None if Gap::around(element.name()) != Gap::None => out.push(' '),
                    None => {}
                }
                if purpose == Purpose::Markdown
                    && frame.written == Some("pre")
                    && !node.children().map(|child| tag(child.value())).eq(["code"])
                {
                    out.push_str("<code>");
                    frame.fenced = true;
                }
                open.push(frame);
            }
            (Edge::Close(_), Node::Element(element)) => match open.pop().and_then(|frame| frame.written) {
                Some(_) if frame.fenced => out.push_str("</code></pre>"),
                None if frame.fenced => {}
                Some(name) if !VOID.contains(&name) => out.extend(["</", name, ">"]),
                None if Gap::around(element.name()) != Gap::None => out.push(' '),
                _ => {}
            },
            _ => {}
        }
        if out.len() + indentation >= MAX_OUTPUT {
            document.note(super::TRUNCATED);
            break;
        }
    }
    out
}

fn is_navigation(node: &Node) -> bool {
    tag(node) == "nav"
        || matches!(attribute(node, "role"), Some("navigation" | "banner" | "contentinfo" | "search"))
}

fn start_tag(out: &mut String, name: &str, element: &scraper::node::Element, document: &Document<'_>) {
    out.extend(["<", name]);
    for (key, value) in element.attrs() {
        let url;
        let value = match key {
            "href" | "src" | "data-src" => {
                url = document.resolve(value);
                match &url {
                    Ok(url) if !matches!(url.scheme(), "data" | "javascript") => url.as_str(),
                    _ => continue,
                }
            }
            // The libraries do unchecked arithmetic on these.
            "start" | "colspan" | "rowspan" if value.parse::<u16>().is_ok() => value,
            "alt" | "aria-hidden" | "class" | "datetime" | "dir" | "id" | "itemprop" | "lang" | "rel"
            | "role" | "style" | "title" => value,
            _ => continue,
        };
        out.extend([" ", key, "=\"", &escape(value.replace('\n', " ")), "\""]);
    }
    out.push('>');
}

/// The approximate size of a table in Markdown, or `None` for a layout table.
fn table_size(table: NodeRef<'_, Node>, document: &Document<'_>) -> Option<usize> {
    let (mut rows, mut column, mut width) = (2_usize, 0, 0);
    let mut widths = vec![0];
    for node in table.descendants().skip(1) {
        match tag(node.value()) {
            "table" | "h1" | "h2" => return None,
            "tr" => (rows, column, width) = (rows + 1, 0, 0),
            "td" | "th" => (column, width) = (column + 1, 0),
            "a" | "img" => width += document.base().as_str().len(),
            _ => {}
        }
        width += match node.value() {
            Node::Text(text) => text.len(),
            Node::Element(element) => 4 + element.attrs().map(|(_, value)| value.len()).sum::<usize>(),
            _ => 0,
        };
        widths.resize(widths.len().max(column + 1), 0);
        widths[column] = widths[column].max(width);
    }
    rows.checked_mul(widths.iter().sum())
}
