//! The part of a tree that is rendered.

use std::rc::Rc;

use ego_tree::iter::Edge;
use ego_tree::{NodeId, NodeRef};
use rustc_hash::FxHashSet;
use scraper::Node;

use super::{formula, line_numbers, reveal};
use crate::html::attribute;

pub(crate) type Ref<'a> = NodeRef<'a, Node>;

/// What is below `root`, without `removed` and the elements that a browser does not show.
#[derive(Clone)]
pub(super) struct View<'a> {
    pub root: Ref<'a>,
    pub removed: FxHashSet<NodeId>,
    line_numbers: Rc<FxHashSet<NodeId>>,
}

impl<'a> View<'a> {
    pub(super) fn of(root: Ref<'a>) -> Self {
        Self { root, removed: FxHashSet::default(), line_numbers: line_numbers::find(root).into() }
    }

    /// All that is below one of its nodes.
    pub(super) fn below(&self, root: Ref<'a>) -> Self {
        Self { root, removed: FxHashSet::default(), line_numbers: self.line_numbers.clone() }
    }

    pub(super) fn shows(&self, node: Ref<'_>) -> bool {
        let id = node.id();
        id == self.root.id()
            || !(is_hidden(node) || self.removed.contains(&id) || self.line_numbers.contains(&id))
    }

    /// Whether a node that a browser shows is a part of it.
    pub(super) fn includes(&self, node: Ref<'_>) -> bool {
        for id in std::iter::once(node).chain(node.ancestors()).map(|it| it.id()) {
            if id == self.root.id() {
                return true;
            }
            if self.removed.contains(&id) {
                break;
            }
        }
        false
    }

    /// Whether a node is its root or below it, even if removed.
    pub(super) fn spans(&self, node: Ref<'_>) -> bool {
        std::iter::once(node).chain(node.ancestors()).any(|it| it.id() == self.root.id())
    }

    /// Shows all of a node that it [spans](Self::spans). The rest of a removed block around that node stays removed.
    pub(super) fn show(&mut self, node: Ref<'a>) {
        let path =
            Vec::from_iter(std::iter::once(node).chain(node.ancestors()).take_while(|it| *it != self.root));
        let mut is_cut = false;
        for step in path.into_iter().rev() {
            if is_cut {
                self.removed.extend(step.prev_siblings().chain(step.next_siblings()).map(|it| it.id()));
            }
            is_cut |= self.removed.remove(&step.id());
        }
        for inner in node.descendants() {
            self.removed.remove(&inner.id());
        }
    }

    pub(super) fn children(&self, node: Ref<'a>) -> impl Iterator<Item = Ref<'a>> {
        node.children().filter(|child| self.shows(*child))
    }

    pub(super) fn traverse(&self, from: Ref<'a>) -> impl Iterator<Item = Edge<'a, Node>> {
        let mut skipping = None;
        from.traverse().filter(move |edge| match edge {
            Edge::Open(node) => {
                if skipping.is_none() && !self.shows(*node) {
                    skipping = Some(node.id());
                }
                skipping.is_none()
            }
            Edge::Close(node) => skipping.take_if(|id| *id == node.id()).is_none() && skipping.is_none(),
        })
    }
}

pub(crate) fn is_hidden(node: Ref<'_>) -> bool {
    let Some(element) = node.value().as_element() else { return false };
    match element.name() {
        "script" => formula::of(node).is_none(),
        "svg" => super::marks::of(node).is_none(),
        "head" | "title" | "style" | "template" | "iframe" | "noembed" | "noframes" => true,
        // The source of a formula, which stands next to the formula.
        "annotation" | "annotation-xml" => true,
        "a" if is_permalink(node) => true,
        _ if element.attrs.is_empty() => false,
        _ if formula::is_picture(node) => true,
        "span" if is_sort_key(node) => true,
        _ => {
            attribute(node.value(), "hidden").is_some_and(|value| value != "until-found")
                && !reveal::is_panel(node.value())
        }
    }
}

/// Whether its style leaves it no place on the page.
pub(super) fn is_undisplayed(node: &Node) -> bool {
    attribute(node, "style")
        .is_some_and(|style| style.replace(' ', "").to_ascii_lowercase().contains("display:none"))
}

/// Hidden text in a cell. Elsewhere, a script may show such text, so it stays.
fn is_sort_key(node: Ref<'_>) -> bool {
    is_undisplayed(node.value())
        && node.ancestors().take(2).any(|it| matches!(super::tag(it.value()), "td" | "th"))
}

/// The sign that links to its own heading. Sites show it only under the pointer.
fn is_permalink(link: Ref<'_>) -> bool {
    let only_child = |node: &Ref<'_>| node.next_sibling().is_none();
    let content = std::iter::successors(link.first_child(), Ref::first_child).take(3).take_while(only_child);
    let sign = content.filter_map(|node| node.value().as_text()).next().map(|text| text.trim());
    let href = || attribute(link.value(), "href").unwrap_or_default();
    let is_named = || {
        attribute(link.value(), "class")
            .is_some_and(|class| class.contains("link") || class.contains("anchor"))
    };
    let in_heading = || {
        link.ancestors()
            .take(2)
            .any(|node| matches!(super::tag(node.value()).as_bytes(), [b'h', b'1'..=b'6']))
    };
    match sign {
        Some("¶" | "🔗") => href().contains('#'),
        // Docusaurus draws its sign with CSS, in a link that has only a space of no width.
        Some("#" | "§" | "\u{200b}") => href().starts_with('#') && (is_named() || in_heading()),
        _ => false,
    }
}
