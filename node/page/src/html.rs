//! HTML parsing within limits. html5ever is quadratic in nesting and in attributes per tag, and can create many
//! nodes per tag, so a guard between the tokenizer and its tree builder ends the document at the first limit.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::cell::{Cell, RefCell};

use dolomedes_document::scan::Syntax;
use dolomedes_document::scan::tokenizer::{MAX_ATTRIBUTES, tokens};
use ego_tree::NodeId;
use ego_tree::iter::Edge;
use html5ever::local_name;
use html5ever::tokenizer::{Tag, TagKind, Token, TokenSink, TokenSinkResult};
use html5ever::tree_builder::{Tracer, TreeBuilder, TreeBuilderOpts, TreeSink};
use scraper::{Html, HtmlTreeSink, Node};

const MAX_DEPTH: usize = 500;
/// Nodes and attributes.
const MAX_NODES: usize = 1_000_000;
/// A long attribute counts as one more node per this many bytes, since the tree builder can repeat it.
const BYTES_PER_NODE: usize = 32;
/// Open elements, summed over all tokens.
const MAX_STEPS: usize = 200_000_000;
/// Tokens between two measurements of the open elements.
const SAMPLE_INTERVAL: usize = 64;

pub(super) const TOO_DEEP: &str =
    "the HTML is nested more than 500 levels deep; part of the page was ignored";
const TOO_LARGE: &str = "the HTML has more than 1,000,000 nodes; the rest of the page was ignored";
const TOO_SLOW: &str = "the HTML has too many unclosed elements; the rest of the page was ignored";
const TOO_WIDE: &str = "an HTML tag has more than 512 attributes; the rest of the page was ignored";

pub(super) struct Parsed {
    pub html: Html,
    /// The one that truncated it.
    pub limit: Option<&'static str>,
    /// In document order.
    pub forms: Vec<FormRange>,
}

/// The nodes that were created between the tags of a form. They belong to it even if another end tag has closed its element.
#[derive(Clone, Copy)]
pub struct FormRange {
    pub form: NodeId,
    /// `None` without an end tag.
    pub last: Option<NodeId>,
}

/// Returns the tree, and the limit that truncated it, if any.
pub fn parse(text: &str, syntax: Syntax) -> (Html, Option<&'static str>) {
    let Parsed { html, limit, .. } = parse_page(text, syntax);
    (html, limit)
}

pub(super) fn parse_page(text: &str, syntax: Syntax) -> Parsed {
    let guard = Guard::new(syntax);
    let fed = tokens::feed(text, &guard, || guard.limit.get().is_none());
    let limit = guard.limit.get().or(fed.is_err().then_some(TOO_WIDE));
    let forms = guard.forms.take();
    let mut html = guard.builder.sink.finish();
    if text.contains("<template data-dolomedes=") {
        unwrap_guards(&mut html);
    }
    let pruned = prune(&mut html);
    Parsed { html, limit: limit.or(pruned.then_some(TOO_DEEP)), forms }
}

/// A rendered page has a template around each element that the parser would otherwise move, such as a `div` in a `p`.
fn unwrap_guards(html: &mut Html) {
    let is_guard = |node: &Node| {
        node.as_element().is_some_and(|it| it.name() == "template" && it.attr("data-dolomedes").is_some())
    };
    let guards: Vec<NodeId> =
        html.tree.root().descendants().filter(|node| is_guard(node.value())).map(|node| node.id()).collect();
    for id in guards {
        let content = html.tree.get(id).and_then(|guard| guard.first_child());
        let children: Vec<NodeId> =
            content.into_iter().flat_map(|it| it.children()).map(|child| child.id()).collect();
        if let Some(mut guard) = html.tree.get_mut(id) {
            children.into_iter().for_each(|child| _ = guard.insert_id_before(child));
            guard.detach();
        }
    }
}

/// Removes the nodes below [`MAX_DEPTH`] and returns whether there were any.
pub(super) fn prune(html: &mut Html) -> bool {
    let (mut depth, mut deep) = (0, Vec::new());
    for edge in html.tree.root().traverse() {
        match edge {
            Edge::Open(node) => {
                if depth == MAX_DEPTH + 1 {
                    deep.push(node.id());
                }
                depth += 1;
            }
            Edge::Close(_) => depth -= 1,
        }
    }
    for id in &deep {
        if let Some(mut node) = html.tree.get_mut(*id) {
            node.detach();
        }
    }
    !deep.is_empty()
}

/// The value of an attribute. Unlike scraper's method, this does not intern `name` under a global lock.
#[inline]
pub fn attribute<'a>(node: &'a Node, name: &str) -> Option<&'a str> {
    for (key, value) in &node.as_element()?.attrs {
        let local = key.prefix.as_ref().and_then(|prefix| name.strip_prefix(&**prefix)?.strip_prefix(':'));
        if local.unwrap_or(name).eq_ignore_ascii_case(&key.local) {
            return Some(value);
        }
    }
    None
}

/// The URL that an element links to or shows, given its attributes. A lazy-loading script replaces the placeholder in `src`.
pub fn reference<'a>(attribute: impl Fn(&str) -> Option<Cow<'a, str>>) -> Option<Cow<'a, str>> {
    const LAZY: [&str; 5] = ["data-src", "data-lazy-src", "data-original", "data-lazy", "data-orig-src"];
    if let Some(href) = attribute("href") {
        return Some(href);
    }
    let is_real = |url: &Cow<'_, str>| {
        url.contains(['/', '.'])
            && !url.trim_start().starts_with("data:")
            && !url.contains('{')
            && !url.starts_with("about:")
    };
    let from_set = |name: &str| {
        Some(Cow::Owned(dolomedes_document::scan::srcset::urls(&attribute(name)?).next()?.to_owned()))
    };
    let lazy = LAZY.into_iter().find_map(|name| attribute(name).filter(is_real));
    let lazy_set =
        || ["data-srcset", "data-lazy-srcset"].into_iter().find_map(|name| from_set(name).filter(is_real));
    let source = || attribute("src").filter(|src| !src.is_empty() && !src.starts_with("data:"));
    lazy.or_else(lazy_set)
        .or_else(source)
        .or_else(|| from_set("srcset").filter(is_real))
        .or_else(|| attribute("src"))
}

/// Whether the node is a checkbox or a radio button.
pub(super) fn is_checkable(node: &Node) -> bool {
    let kind = attribute(node, "type").unwrap_or_default();
    node.as_element().is_some_and(|element| element.name() == "input")
        && ["checkbox", "radio"].iter().any(|it| kind.eq_ignore_ascii_case(it))
}

struct Guard {
    builder: TreeBuilder<NodeId, HtmlTreeSink>,
    syntax: Syntax,
    usage: RefCell<Usage>,
    limit: Cell<Option<&'static str>>,
    forms: RefCell<Vec<FormRange>>,
}

#[derive(Default)]
struct Usage {
    tokens: usize,
    steps: usize,
    counted_nodes: usize,
    size: usize,
    /// Attributes of all `html` and `body` tags, which the tree builder merges.
    merged_attributes: usize,
}

impl Guard {
    fn new(syntax: Syntax) -> Self {
        // Without scripting, the content of `noscript` is markup.
        let options = TreeBuilderOpts { scripting_enabled: false, ..Default::default() };
        let builder = TreeBuilder::new(HtmlTreeSink::new(Html::new_document()), options);
        Self { builder, syntax, usage: RefCell::default(), limit: Cell::new(None), forms: RefCell::default() }
    }

    /// Follows the tree builder's form element pointer, which it does not pass on.
    fn process_form(&self, tag: Tag, line: u64) -> TokenSinkResult<NodeId> {
        let newest = || self.builder.sink.0.borrow().tree.nodes().next_back().map(|node| node.id());
        let before = newest();
        let is_start = tag.kind == TagKind::StartTag;
        let result = self.builder.process_token(Token::TagToken(tag), line);
        let mut forms = self.forms.borrow_mut();
        if let Some(open) = forms.last_mut().filter(|range| range.last.is_none())
            && (!is_start || newest() != before)
        {
            open.last = before;
        }
        if let Some(form) = newest().filter(|node| is_start && Some(*node) != before) {
            forms.push(FormRange { form, last: None });
        }
        result
    }

    fn admit(&self, token: &Token) -> Result<(), &'static str> {
        let usage = &mut *self.usage.borrow_mut();
        usage.tokens += 1;
        if let Token::TagToken(tag) = token {
            if matches!(tag.name, local_name!("html") | local_name!("body")) {
                usage.merged_attributes += tag.attrs.len();
            }
            if usage.merged_attributes > 16 * MAX_ATTRIBUTES {
                return Err(TOO_WIDE);
            }
        }
        let html = self.builder.sink.0.borrow();
        let nodes = html.tree.values();
        let created = nodes.len() - usage.counted_nodes;
        usage.counted_nodes += created;
        let attributes =
            nodes.rev().take(created).filter_map(Node::as_element).flat_map(|element| &element.attrs);
        usage.size += created
            + attributes
                .map(|(key, value)| 1 + (key.local.len() + value.len()) / BYTES_PER_NODE)
                .sum::<usize>();
        if usage.size > MAX_NODES {
            return Err(TOO_LARGE);
        }
        if usage.tokens.is_multiple_of(SAMPLE_INTERVAL) {
            let open = OpenElements { html: &html, count: Cell::new(0), attributes: Cell::new(0) };
            self.builder.trace_handles(&open);
            // Formatting elements are traced twice.
            if open.count.get() > 2 * MAX_DEPTH {
                return Err(TOO_DEEP);
            }
            usage.steps += SAMPLE_INTERVAL * (open.count.get() + open.attributes.get());
        }
        if usage.steps > MAX_STEPS { Err(TOO_SLOW) } else { Ok(()) }
    }
}

impl TokenSink for Guard {
    type Handle = NodeId;

    fn process_token(&self, token: Token, line: u64) -> TokenSinkResult<NodeId> {
        if self.limit.get().is_some() || matches!(token, Token::ParseError(_)) {
            return TokenSinkResult::Continue;
        }
        if let Err(limit) = self.admit(&token) {
            self.limit.set(Some(limit));
            return TokenSinkResult::Continue;
        }
        match token {
            // In XHTML, `<script/>` is an empty element. `</br>` would add a second line break.
            Token::TagToken(tag) if self.syntax == Syntax::Xml && tag.self_closing && &*tag.name != "br" => {
                let start = Tag { self_closing: false, ..tag };
                let end = Tag { kind: TagKind::EndTag, attrs: Vec::new(), ..start.clone() };
                let _ = self.builder.process_token(Token::TagToken(start), line);
                self.builder.process_token(Token::TagToken(end), line)
            }
            Token::TagToken(tag) if tag.name == local_name!("form") => self.process_form(tag, line),
            token => self.builder.process_token(token, line),
        }
    }

    fn end(&self) {
        self.builder.end();
    }

    fn adjusted_current_node_present_but_not_in_html_namespace(&self) -> bool {
        self.builder.adjusted_current_node_present_but_not_in_html_namespace()
    }
}

struct OpenElements<'a> {
    html: &'a Html,
    count: Cell<usize>,
    attributes: Cell<usize>,
}

impl Tracer for OpenElements<'_> {
    type Handle = NodeId;

    fn trace_handle(&self, id: &NodeId) {
        let element = self.html.tree.get(*id).and_then(|node| node.value().as_element());
        self.count.update(|count| count + 1);
        self.attributes.update(|count| count + element.map_or(0, |element| element.attrs.len()));
    }
}
