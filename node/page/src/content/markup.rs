//! Writes a view as HTML without scripts and event handlers, and with absolute links.

use ego_tree::iter::Edge;
use quick_xml::escape::{escape, partial_escape};
use scraper::Node;
use url::Url;

use super::View;
use crate::budget::MAX_OUTPUT;
use crate::document::Document;
use crate::html::{attribute, reference};

const VOID: [&str; 13] =
    ["area", "base", "br", "col", "embed", "hr", "img", "input", "link", "meta", "source", "track", "wbr"];

pub(super) fn render(document: &Document<'_>, view: &View<'_>) -> String {
    let mut out = String::new();
    for edge in view.traverse(view.root) {
        let (Edge::Open(node) | Edge::Close(node)) = edge;
        let name = match super::tag(node.value()) {
            "html" | "noscript" | "object" | "embed" | "base" | "link" | "meta" => "",
            "xmp" | "plaintext" => "pre",
            // The source of a formula.
            "script" => "code",
            "td" | "th" | "tr" | "tbody" if node.id() == view.root.id() => "div",
            "body" => "div",
            name => name,
        };
        match (edge, node.value()) {
            (Edge::Open(_), Node::Text(text)) => out.push_str(&partial_escape(&**text)),
            _ if name.is_empty() => {}
            (Edge::Open(_), element) => start_tag(&mut out, name, element, document),
            (Edge::Close(_), _) if !VOID.contains(&name) => out.extend(["</", name, ">"]),
            _ => {}
        }
        if out.len() > MAX_OUTPUT {
            break;
        }
    }
    out
}

/// The absolute URL that an element links to or shows, unless it is code or data.
pub(super) fn target(node: &Node, document: &Document<'_>) -> Option<Url> {
    // Each URL repeats the base, and an empty link adds nothing to the bounded output.
    document.work.spend(document.base().as_str().len()).inspect_err(|limit| document.note(limit)).ok()?;
    let url = document.resolve(&reference(|name| attribute(node, name).map(Into::into))?).ok()?;
    (!matches!(url.scheme(), "data" | "javascript" | "vbscript")).then_some(url)
}

fn start_tag(out: &mut String, name: &str, node: &Node, document: &Document<'_>) {
    const KEPT: [&str; 14] = [
        "alt",
        "aria-hidden",
        "class",
        "colspan",
        "datetime",
        "dir",
        "id",
        "itemprop",
        "lang",
        "rel",
        "role",
        "rowspan",
        "start",
        "title",
    ];
    out.extend(["<", name]);
    if let Some(url) = target(node, document) {
        out.extend([
            if attribute(node, "href").is_some() { " href=\"" } else { " src=\"" },
            &escape(url.as_str()),
            "\"",
        ]);
    }
    for (key, value) in
        node.as_element().iter().flat_map(|element| element.attrs()).filter(|(key, _)| KEPT.contains(key))
    {
        out.extend([" ", key, "=\"", &escape(value), "\""]);
    }
    out.push('>');
}
