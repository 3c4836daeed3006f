//! The selector trait and its implementations. A new selector language is one implementation here and one key in
//! `compile`.

mod css;
mod element;
mod header;
mod json_ld;
mod json_path;
mod pseudo;
mod standalone;
mod typed;
pub mod unfiltered;

use std::fmt::Debug;

use serde_json::Value;

pub use self::{
    json_ld::{blocks as json_ld_blocks, of_type as json_ld_of_type},
    standalone::CssSelector,
};
pub use css::Css;
pub use header::Header;
pub use header::Headers;
pub use json_ld::JsonLd;
pub use json_path::JsonPath;
pub use typed::Typed;

use super::convert::json_number;
use super::document::{Document, Format, Node};
use super::json::{Json, Projection};
use super::xpath::{self, XPath};

const MAX_LENGTH: usize = 2048;
const MAX_NESTING: usize = 8;

/// Whether the caller of a selector wants further matches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    Continue,
    Stop,
}

/// Receives the matches of a selector.
pub type Visit<'v, 'a> = &'v mut dyn FnMut(Node<'a>) -> Result<Flow, String>;

pub trait Selector: Debug + Send + Sync {
    /// Whether the selector works on documents of this format.
    fn reads(&self, format: Format) -> bool;

    /// Whether it selects from the response's headers, which every page has.
    fn reads_headers(&self) -> bool {
        false
    }

    /// The format of the matches: HTML for any markup, or JSON.
    fn yields(&self) -> Format {
        Format::Html
    }

    /// Visits the matches in document order. A context of another format has none.
    fn select<'a>(
        &self,
        document: &'a Document<'a>,
        context: &Node<'a>,
        visit: Visit<'_, 'a>,
    ) -> Result<Flow, String>;

    /// The match, if there is one and the selector consists of JSON names and indexes.
    fn lookup<'a>(&self, _context: Json<'a>) -> Option<Json<'a>> {
        None
    }

    /// The JSON value whose children it selects. `None` if it has no such notion, and `Some(None)` if the page lacks it.
    fn container<'a>(&self, _document: &'a Document<'a>, _context: &Node<'a>) -> Option<Option<Json<'a>>> {
        None
    }

    /// The selector of the elements, if this one takes an attribute of them.
    fn elements(&self) -> Option<&dyn Selector> {
        None
    }

    /// Marks what the selector reads of a JSON page, and returns the projection of its matches if they need one.
    fn project<'p>(&self, _context: &'p mut Projection) -> Option<&'p mut Projection> {
        None
    }
}

pub fn visit_all<T>(
    values: impl IntoIterator<Item = T>,
    mut visit: impl FnMut(T) -> Result<Flow, String>,
) -> Result<Flow, String> {
    for value in values {
        if visit(value)? == Flow::Stop {
            return Ok(Flow::Stop);
        }
    }
    Ok(Flow::Continue)
}

/// The characters outside strings and escapes, each with its offset and bracket depth. Rejects selectors that are
/// too large for the recursive parsers.
fn structure(text: &str) -> Result<Vec<(usize, char, usize)>, String> {
    if text.len() > MAX_LENGTH {
        return Err(format!("the selector is longer than {MAX_LENGTH} bytes; split it into fallbacks"));
    }
    let (mut found, mut quote, mut depth) = (Vec::new(), None, 0_usize);
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match (c, quote) {
            ('\\', _) => _ = chars.next(),
            (_, Some(open)) => quote = (c != open).then_some(open),
            ('"' | '\'', None) => quote = Some(c),
            _ => {
                depth = (depth + usize::from(matches!(c, '(' | '[')))
                    .saturating_sub(usize::from(matches!(c, ')' | ']')));
                found.push((at, c, depth));
            }
        }
        if depth > MAX_NESTING {
            return Err(format!("the selector is nested more than {MAX_NESTING} levels deep; simplify it"));
        }
    }
    if depth > 0 || quote.is_some() {
        return Err("the selector has an unclosed bracket or quote; close it".into());
    }
    Ok(found)
}

/// Whether a CSS or XPath selector takes `tr` for a child of `table`, which it never is in HTML.
pub fn skips_tbody(selector: &str) -> bool {
    static CHILD: std::sync::LazyLock<Option<regex::Regex>> = std::sync::LazyLock::new(|| {
        regex::Regex::new(r"(^|[\s>+~,/|:(])table([.#:][^\s>+~,/]*)?\s*[>/]\s*tr([^\w-]|$)").ok()
    });
    let mut square = 0_usize;
    let outside_predicates = |c: &char| {
        square = (square + usize::from(*c == '[')).saturating_sub(usize::from(*c == ']'));
        square == 0 && *c != ']'
    };
    let shape: String = structure(selector)
        .unwrap_or_default()
        .into_iter()
        .map(|(_, c, _)| c)
        .filter(outside_predicates)
        .collect();
    CHILD.as_ref().is_some_and(|pattern| pattern.is_match(&shape))
}

impl Selector for XPath {
    fn reads(&self, format: Format) -> bool {
        matches!(format, Format::Html | Format::Xml)
    }

    fn select<'a>(
        &self,
        document: &'a Document<'a>,
        context: &Node<'a>,
        visit: Visit<'_, 'a>,
    ) -> Result<Flow, String> {
        let Some((tree, context)) = document.as_xpath(context)? else { return Ok(Flow::Continue) };
        match self.evaluate(tree, context).map_err(|error| error.to_string())? {
            xpath::Value::Nodes(nodes) => {
                document.work.spend(1 + nodes.len())?;
                visit_all(nodes, |node| visit(Node::XPath(tree, node)))
            }
            // String functions return "" when their argument selects nothing.
            xpath::Value::String(text) if text.is_empty() => Ok(Flow::Continue),
            xpath::Value::String(text) => visit(Node::Text(text.into())),
            xpath::Value::Number(number) => visit_all(json_number(number).map(Node::Computed), visit),
            xpath::Value::Boolean(flag) => visit(Node::Computed(Value::Bool(flag))),
        }
    }
}

/// An attribute of the selected elements.
#[derive(Debug)]
pub struct Attribute {
    pub elements: Box<dyn Selector>,
    pub name: String,
}

impl Selector for Attribute {
    fn elements(&self) -> Option<&dyn Selector> {
        Some(&*self.elements)
    }

    fn reads(&self, format: Format) -> bool {
        self.elements.reads(format)
    }

    fn select<'a>(
        &self,
        document: &'a Document<'a>,
        context: &Node<'a>,
        visit: Visit<'_, 'a>,
    ) -> Result<Flow, String> {
        self.elements.select(document, context, &mut |node| {
            visit_all(node.attribute(&self.name).map(Node::Text), &mut *visit)
        })
    }
}

/// JSON in the text of the selected nodes, such as JSON-LD.
#[derive(Debug)]
pub struct EmbeddedJson {
    pub containers: Box<dyn Selector>,
    /// Fallbacks in order.
    pub paths: Vec<JsonPath>,
}

impl Selector for EmbeddedJson {
    fn reads(&self, format: Format) -> bool {
        self.containers.reads(format)
    }

    fn yields(&self) -> Format {
        Format::Json
    }

    fn container<'a>(&self, document: &'a Document<'a>, context: &Node<'a>) -> Option<Option<Json<'a>>> {
        self.paths.first()?.container(document, &Node::of_json(&Value::Null))?;
        let mut found = None;
        let mut search = |node| {
            for json in &document.embedded_json(&node)?.values {
                for path in &self.paths {
                    found = found.or_else(|| path.container(document, &Node::of_json(json))?);
                }
            }
            Ok(Flow::Continue)
        };
        self.containers.select(document, context, &mut search).ok()?;
        Some(found)
    }

    fn select<'a>(
        &self,
        document: &'a Document<'a>,
        context: &Node<'a>,
        visit: Visit<'_, 'a>,
    ) -> Result<Flow, String> {
        // One broken block must not hide the others, so it is reported only if nothing is found.
        let (mut found, mut failure) = (false, None);
        for path in &self.paths {
            let flow = self.containers.select(document, context, &mut |node| {
                let embedded = document.embedded_json(&node)?;
                failure = failure.take().or_else(|| embedded.error.clone());
                // The first of a script's values that has the path counts.
                for json in &embedded.values {
                    let mut has_path = false;
                    let flow = path.select(document, &Node::of_json(json), &mut |node| {
                        has_path |= !node.is_null();
                        visit(node)
                    })?;
                    found |= has_path;
                    if has_path {
                        return Ok(flow);
                    }
                }
                Ok(Flow::Continue)
            })?;
            if found {
                return Ok(flow);
            }
        }
        failure.map_or(Ok(Flow::Continue), Err)
    }
}

/// Selects from HTML or JSON that is the text of a value.
#[derive(Debug)]
pub struct Inside {
    pub outer: Box<dyn Selector>,
    /// Fallbacks in order.
    pub inner: std::sync::Arc<[Box<dyn Selector>]>,
}

impl Selector for Inside {
    fn reads(&self, format: Format) -> bool {
        self.outer.reads(format)
    }

    fn yields(&self) -> Format {
        self.inner.first().map_or(Format::Html, |inner| inner.yields())
    }

    fn project<'p>(&self, context: &'p mut Projection) -> Option<&'p mut Projection> {
        self.outer.project(context)?.keep_all();
        None
    }

    fn select<'a>(
        &self,
        document: &'a Document<'a>,
        context: &Node<'a>,
        visit: Visit<'_, 'a>,
    ) -> Result<Flow, String> {
        for inner in self.inner.iter() {
            let mut found = false;
            let flow = self.outer.select(document, context, &mut |node| {
                let root = if node.is_null() || document.text(&node)?.trim().is_empty() {
                    return Ok(Flow::Continue);
                } else if inner.reads(Format::Json) {
                    let embedded = document.embedded_json(&node)?;
                    Node::of_json(
                        embedded.values.first().ok_or_else(|| embedded.error.clone().unwrap_or_default())?,
                    )
                } else {
                    document.embedded_html(&node)?
                };
                inner.select(document, &root, &mut |node| {
                    found = true;
                    visit(node)
                })
            })?;
            if found {
                return Ok(flow);
            }
        }
        Ok(Flow::Continue)
    }
}
