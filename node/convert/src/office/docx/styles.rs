//! The properties that paragraphs and runs inherit from their styles.

use std::collections::HashMap;

use super::xml::{Node, attribute, children, find, is_on, number, value};

/// Styles may be based on each other in a circle.
const MAX_INHERITANCE: usize = 20;

pub(super) struct Styles<'a>(HashMap<&'a str, Node<'a>>);

impl<'a> Styles<'a> {
    pub(super) fn new(root: Node<'a>) -> Self {
        Self(
            children(root, "style").filter_map(|style| Some((attribute(style, "styleId")?, style))).collect(),
        )
    }

    pub(super) fn get(&self, id: &str) -> Option<Node<'a>> {
        self.0.get(id).copied()
    }

    /// A paragraph or a run, then its style, and then those that the style is based on.
    pub(super) fn chain<'n>(&self, node: Node<'n>) -> impl Iterator<Item = Node<'n>>
    where
        'a: 'n,
    {
        let id = value(node, "pPr/pStyle").or_else(|| value(node, "rPr/rStyle"));
        let own: Option<Node<'n>> = id.and_then(|id| self.get(id));
        let styles = std::iter::successors(own, |style| self.get(value(*style, "basedOn")?));
        std::iter::once(node).chain(styles.take(MAX_INHERITANCE))
    }

    pub(super) fn has(&self, node: Node<'_>, switch: &str) -> bool {
        self.chain(node).find_map(|it| find(it, switch)).is_some_and(is_on)
    }

    pub(super) fn is_code(&self, node: Node<'_>) -> bool {
        self.chain(node).any(|it| {
            matches!(
                value(it, "name"),
                Some("Verbatim Char" | "HTML Code" | "Source Code" | "HTML Preformatted")
            )
        })
    }

    /// From 1 to 6.
    pub(super) fn heading_level(&self, paragraph: Node<'_>) -> Option<usize> {
        const BODY_TEXT: usize = 9;
        for source in self.chain(paragraph) {
            if let Some(outline) = number(source, "pPr/outlineLvl") {
                return (outline < BODY_TEXT).then(|| (outline + 1).min(6));
            }

            // Built-in styles have English names in every language.
            let name = value(source, "name")
                .or_else(|| value(source, "pPr/pStyle"))
                .unwrap_or_default()
                .to_ascii_lowercase();
            if name == "title" {
                return Some(1);
            }
            if let Some(Ok(level @ 1..=9)) =
                name.strip_prefix("heading").map(|rest| rest.trim().parse::<usize>())
            {
                return Some(level.min(6));
            }
        }
        None
    }
}
