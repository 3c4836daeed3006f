//! A document as a table of nodes in document order.
//!
//! An element is followed by its namespace declarations, its attributes and its descendants, so a subtree is a range of
//! indexes. All text nodes share one buffer, so the string-value of an element is a slice of it.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use ego_tree::NodeId;
use html5ever::{LocalName, QualName, local_name, ns};

use super::{Result, XPathError};

pub(super) const MAX_NODES: usize = 2_000_000;
pub(super) const MAX_DEPTH: usize = 1024;
pub(super) const MAX_TEXT_BYTES: usize = 64 << 20;

/// A node of one [`Document`](super::Document). Nodes are ordered in document order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node {
    /// Index of the node; for a namespace node, of its element.
    pub(super) index: u32,
    /// For a namespace node, the index of the declaration that it inherits. Otherwise 0.
    pub(super) declaration: u32,
}

impl Node {
    pub(super) const ROOT: Self = Self::at(0);

    pub(super) const fn at(index: u32) -> Self {
        Self { index, declaration: 0 }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Root,
    Element,
    Namespace,
    Attribute,
    Text,
    Comment,
    Instruction,
}

impl Kind {
    /// Whether the node is part of a start tag, and so has a parent without being its child.
    pub(super) fn in_tag(self) -> bool {
        matches!(self, Self::Namespace | Self::Attribute)
    }

    fn uses_text_buffer(self) -> bool {
        matches!(self, Self::Root | Self::Element | Self::Text)
    }
}

pub(super) struct Entry {
    pub(super) kind: Kind,
    pub(super) name: QualName,
    pub(super) parent: u32,
    /// Index of the previous sibling, or 0.
    pub(super) previous: u32,
    /// Index after the start tag: of the first child, if there is one.
    pub(super) content: u32,
    /// Index after the subtree.
    pub(super) end: u32,
    pub(super) html_id: Option<NodeId>,
    value: Range<u32>,
}

#[derive(Default)]
pub(super) struct Tree {
    pub(super) is_html: bool,
    entries: Vec<Entry>,
    text: String,
    /// The values of attributes, namespaces, comments and processing instructions.
    values: String,
    id_attributes: Vec<u32>,
    by_id: OnceCell<HashMap<String, Node>>,
    by_html_id: OnceCell<Vec<(NodeId, u32)>>,
}

impl Tree {
    pub(super) fn len(&self) -> u32 {
        self.entries.len() as u32
    }

    pub(super) fn at(&self, index: u32) -> &Entry {
        &self.entries[index as usize]
    }

    pub(super) fn entry(&self, node: Node) -> &Entry {
        self.at(if node.declaration == 0 { node.index } else { node.declaration })
    }

    pub(super) fn text(&self, node: Node) -> &str {
        let entry = self.entry(node);
        let buffer = if entry.kind.uses_text_buffer() { &self.text } else { &self.values };
        &buffer[entry.value.start as usize..entry.value.end as usize]
    }

    pub(super) fn namespace_uri(&self, node: Node) -> &str {
        // HTML elements keep their namespace only for the serializer.
        if self.is_html { "" } else { &self.entry(node).name.ns }
    }

    pub(super) fn parent(&self, node: Node) -> Option<Node> {
        let index = if node.declaration == 0 { self.at(node.index).parent } else { node.index };
        (node != Node::ROOT).then_some(Node::at(index))
    }

    /// The node and its ancestors, nearest first.
    pub(super) fn ancestors_or_self(&self, node: Node) -> impl Iterator<Item = Node> {
        std::iter::successors(Some(node), |&node| self.parent(node))
    }

    /// The indexes of an element's namespace declarations and attributes.
    pub(super) fn start_tag(&self, node: Node) -> Range<u32> {
        if node.declaration == 0 { node.index + 1..self.at(node.index).content } else { 0..0 }
    }

    pub(super) fn tag_nodes(&self, node: Node, kind: Kind) -> impl Iterator<Item = Node> {
        self.start_tag(node).map(Node::at).filter(move |&node| self.entry(node).kind == kind)
    }

    pub(super) fn attribute(&self, node: Node, name: &str) -> Option<&str> {
        let found = self.tag_nodes(node, Kind::Attribute).find(|&attribute| {
            let written = qualified(&self.entry(attribute).name);
            if self.is_html { written.eq_ignore_ascii_case(name) } else { written == name }
        });
        found.map(|attribute| self.text(attribute))
    }

    /// The namespace nodes of an element, in document order.
    pub(super) fn namespaces(&self, element: Node) -> Vec<Node> {
        let mut nearest = BTreeMap::new();
        for declaration in
            self.ancestors_or_self(element).flat_map(|node| self.tag_nodes(node, Kind::Namespace))
        {
            let node = Node { index: element.index, declaration: declaration.index };
            nearest.entry(&*self.entry(node).name.local).or_insert(node);
        }
        let mut nodes: Vec<_> = nearest.into_values().filter(|&node| !self.text(node).is_empty()).collect();
        nodes.sort_unstable();
        nodes
    }

    /// The first element with this ID.
    pub(super) fn element_by_id(&self, id: &str) -> Option<Node> {
        let pair = |&index: &u32| (self.text(Node::at(index)).to_owned(), Node::at(self.at(index).parent));
        self.by_id.get_or_init(|| self.id_attributes.iter().rev().map(pair).collect()).get(id).copied()
    }

    pub(super) fn node_of(&self, id: NodeId) -> Option<Node> {
        let pairs = self.by_html_id.get_or_init(|| {
            let mut pairs: Vec<_> =
                (0..self.len()).filter_map(|index| Some((self.at(index).html_id?, index))).collect();
            pairs.sort();
            pairs
        });
        pairs.binary_search_by_key(&id, |pair| pair.0).ok().map(|found| Node::at(pairs[found].1))
    }
}

/// A name with its prefix.
pub(super) fn qualified(name: &QualName) -> Cow<'_, str> {
    match name.prefix.as_deref() {
        None | Some("") => Cow::Borrowed(&name.local),
        Some(prefix) => Cow::Owned(format!("{prefix}:{}", &*name.local)),
    }
}

/// A name without a namespace.
pub(super) fn plain(local: impl Into<LocalName>) -> QualName {
    QualName::new(None, ns!(), local.into())
}

pub(super) fn too_large(limit: usize, unit: &str) -> XPathError {
    XPathError::Limit(format!(
        "the document has more than {limit} {unit}; exclude it from rules that use XPath"
    ))
}

/// Builds a tree from nodes given in document order.
pub(super) struct Builder {
    tree: Tree,
    open: u32,
    last_child: u32,
    depth: usize,
    /// The HTML node that the next entry is made from.
    pub(super) html_id: Option<NodeId>,
}

impl Builder {
    /// `html_root` is `None` for XML.
    pub(super) fn new(html_root: Option<NodeId>, capacity: usize) -> Result<Self> {
        let entries = Vec::with_capacity(capacity.min(MAX_NODES));
        let tree = Tree { is_html: html_root.is_some(), entries, ..Tree::default() };
        let mut builder = Self { tree, open: 0, last_child: 0, depth: 0, html_id: html_root };
        builder.push(Kind::Root, plain(local_name!("")), "")?;
        builder.push(Kind::Namespace, plain("xml"), &ns!(xml))?;
        Ok(builder)
    }

    /// Adds a node to the open element. Namespaces come first, then attributes, then children.
    pub(super) fn push(&mut self, kind: Kind, name: QualName, value: &str) -> Result<()> {
        if self.tree.entries.len() >= MAX_NODES {
            return Err(too_large(MAX_NODES, "nodes"));
        }
        let value = self.store(kind, value)?;
        let (index, parent, previous) = (self.tree.len(), self.open, self.last_child);
        let (end, html_id) = (index + 1, self.html_id.take());
        self.tree.entries.push(Entry { kind, name, parent, previous, content: end, end, html_id, value });
        if kind.in_tag() {
            self.tree.entries[parent as usize].content = end;
        } else {
            self.last_child = index;
        }
        Ok(())
    }

    fn store(&mut self, kind: Kind, value: &str) -> Result<Range<u32>> {
        if self.tree.text.len() + self.tree.values.len() + value.len() > MAX_TEXT_BYTES {
            return Err(too_large(MAX_TEXT_BYTES >> 20, "MiB of text"));
        }
        let buffer = if kind.uses_text_buffer() { &mut self.tree.text } else { &mut self.tree.values };
        let start = buffer.len() as u32;
        buffer.push_str(value);
        Ok(start..buffer.len() as u32)
    }

    pub(super) fn attribute(&mut self, name: QualName, value: &str, is_id: bool) -> Result<()> {
        if is_id {
            self.tree.id_attributes.push(self.tree.len());
        }
        self.push(Kind::Attribute, name, value)
    }

    /// Adds text, merging it with any text just before it.
    pub(super) fn text(&mut self, text: &str) -> Result<()> {
        if self.tree.at(self.last_child).kind == Kind::Text {
            self.tree.entries[self.last_child as usize].value.end = self.store(Kind::Text, text)?.end;
        } else if !text.is_empty() {
            self.push(Kind::Text, plain(local_name!("")), text)?;
        }
        Ok(())
    }

    pub(super) fn open(&mut self, name: QualName) -> Result<()> {
        if self.depth >= MAX_DEPTH {
            return Err(too_large(MAX_DEPTH, "levels of nested elements"));
        }
        self.push(Kind::Element, name, "")?;
        self.open = std::mem::take(&mut self.last_child);
        self.depth += 1;
        Ok(())
    }

    pub(super) fn close(&mut self) {
        let end = self.tree.len();
        let entry = &mut self.tree.entries[self.open as usize];
        entry.end = end;
        entry.value.end = self.tree.text.len() as u32;
        self.last_child = std::mem::replace(&mut self.open, entry.parent);
        self.depth = self.depth.saturating_sub(1);
    }

    pub(super) fn finish(mut self) -> Tree {
        self.close();
        self.tree
    }
}
