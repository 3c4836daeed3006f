//! Serializes a subtree as HTML or XML.

use std::io;

use html5ever::serialize::{HtmlSerializer, SerializeOpts, Serializer, TraversalScope};

use super::tree::{Kind, Node, Tree, qualified};

pub(super) fn serialize(tree: &Tree, node: Node) -> String {
    match tree.entry(node).kind {
        Kind::Text | Kind::Attribute | Kind::Namespace => tree.text(node).to_owned(),
        // Writing to memory does not fail.
        _ if tree.is_html => html(tree, node).unwrap_or_default(),
        _ => xml(tree, node),
    }
}

enum Edge {
    Open,
    /// Only elements are closed.
    Close,
}

fn edges(tree: &Tree, top: Node) -> impl Iterator<Item = (Edge, Node)> {
    let (mut next, mut open) = (top.index, Vec::new());
    std::iter::from_fn(move || {
        if let Some(element) = open.pop_if(|element| tree.entry(*element).end == next) {
            return Some((Edge::Close, element));
        }
        let node = (next < tree.entry(top).end).then_some(Node::at(next))?;
        if tree.entry(node).kind == Kind::Element {
            open.push(node);
        }
        next = tree.entry(node).content;
        Some((Edge::Open, node))
    })
}

fn html(tree: &Tree, top: Node) -> io::Result<String> {
    // scraper's options, so that CSS and XPath give the same markup.
    let options = SerializeOpts {
        scripting_enabled: false,
        traversal_scope: TraversalScope::IncludeNode,
        create_missing_parent: false,
    };
    let mut out = HtmlSerializer::new(Vec::new(), options);
    for (edge, node) in edges(tree, top) {
        let entry = tree.entry(node);
        match (edge, entry.kind) {
            (Edge::Close, _) => out.end_elem(entry.name.clone())?,
            (_, Kind::Element) => {
                let attributes = tree.tag_nodes(node, Kind::Attribute);
                out.start_elem(
                    entry.name.clone(),
                    attributes.map(|node| (&tree.entry(node).name, tree.text(node))),
                )?;
            }
            (_, Kind::Text) => out.write_text(tree.text(node))?,
            (_, Kind::Comment) => out.write_comment(tree.text(node))?,
            _ => {}
        }
    }
    String::from_utf8(out.writer).map_err(io::Error::other)
}

fn xml(tree: &Tree, top: Node) -> String {
    let mut out = String::new();
    for (edge, node) in edges(tree, top) {
        let entry = tree.entry(node);
        let (name, text, is_empty) = (qualified(&entry.name), tree.text(node), entry.content == entry.end);
        match (edge, entry.kind) {
            (Edge::Close, _) if is_empty => {}
            (Edge::Close, _) => out.extend(["</", &name, ">"]),
            (_, Kind::Element) => {
                out.extend(["<", &name]);
                // The outermost element also declares the namespaces that it inherits.
                let declarations = if node == top {
                    tree.namespaces(node)
                } else {
                    tree.tag_nodes(node, Kind::Namespace).collect()
                };
                for attribute in declarations.into_iter().chain(tree.tag_nodes(node, Kind::Attribute)) {
                    write_attribute(&mut out, tree, attribute);
                }
                out.push_str(if is_empty { "/>" } else { ">" });
            }
            (_, Kind::Text) => escape(&mut out, text, false),
            (_, Kind::Comment) => out.extend(["<!--", text, "-->"]),
            (_, Kind::Instruction) => {
                out.extend(["<?", &name, if text.is_empty() { "" } else { " " }, text, "?>"])
            }
            _ => {}
        }
    }
    out
}

fn write_attribute(out: &mut String, tree: &Tree, node: Node) {
    let name = qualified(&tree.entry(node).name);
    let prefix = match (tree.entry(node).kind, &*name) {
        (Kind::Namespace, "xml") => return,
        (Kind::Namespace, "") => "xmlns",
        (Kind::Namespace, _) => "xmlns:",
        _ => "",
    };
    out.extend([" ", prefix, &name, "=\""]);
    escape(out, tree.text(node), true);
    out.push('"');
}

fn escape(out: &mut String, text: &str, in_attribute: bool) {
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '\r' => out.push_str("&#13;"),
            '"' if in_attribute => out.push_str("&quot;"),
            '\n' if in_attribute => out.push_str("&#10;"),
            '\t' if in_attribute => out.push_str("&#9;"),
            _ => out.push(c),
        }
    }
}
