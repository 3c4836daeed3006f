//! Signs that say something without text: a tick or cross in a table's cell, and the state of a task.

use super::{tag, view::Ref};
use crate::html::{attribute, is_checkable};

const TICK: &str = "✓";
const CROSS: &str = "✗";
/// Elements between a sign and its cell or list item.
const MAX_LEVELS: usize = 4;
/// Nodes of a cell that has only a sign, and bytes of a sign's label.
const MAX_NODES: usize = 32;
const MAX_LABEL: usize = 40;

/// The text that stands for `node`, if it is such a sign.
pub(super) fn of(node: Ref<'_>) -> Option<&str> {
    match tag(node.value()) {
        "input" if is_checkable(node.value()) => {
            let is_task = node.ancestors().take(MAX_LEVELS).any(|it| matches!(tag(it.value()), "li" | "td"));
            let is_direct = node.parent().is_some_and(|it| tag(it.value()) == "li");
            let is_fixed = attribute(node.value(), "disabled").is_some();
            let state = if attribute(node.value(), "checked").is_some() { "[x]" } else { "[ ]" };
            (is_direct || is_task && is_fixed).then_some(state)
        }
        "svg" | "img" => in_empty_cell(node).then(|| label(node).or_else(|| by_name(node))).flatten(),
        "i" | "span" if !node.has_children() => {
            in_empty_cell(node).then(|| by_name(node).or_else(|| label(node))).flatten()
        }
        _ => None,
    }
}

fn in_empty_cell(node: Ref<'_>) -> bool {
    let is_cell = |it: &Ref<'_>| tag(it.value()) == "td" || attribute(it.value(), "role") == Some("cell");
    let Some(cell) = node.ancestors().take(MAX_LEVELS).find(is_cell) else { return false };
    for (count, inner) in cell.descendants().enumerate() {
        let has_text = inner.value().as_text().is_some_and(|text| !text.trim().is_empty());
        if count > MAX_NODES || has_text && !inner.ancestors().take(MAX_LEVELS).any(|it| it == node) {
            return false;
        }
    }
    true
}

fn label(node: Ref<'_>) -> Option<&str> {
    let title = || {
        let title = node.children().find(|child| tag(child.value()) == "title")?;
        title.first_child()?.value().as_text().map(|text| &**text)
    };
    let stated = ["aria-label", "alt", "title"].into_iter().find_map(|name| attribute(node.value(), name));
    let label = stated.or_else(title).or_else(|| attribute(node.parent()?.value(), "aria-label"))?.trim();
    (1..=MAX_LABEL).contains(&label.len()).then_some(label)
}

/// By the words in its class, its file name, or the symbol that it uses.
fn by_name(node: Ref<'_>) -> Option<&'static str> {
    for inner in node.descendants().take(3) {
        for name in ["class", "data-icon", "src", "href", "xlink:href"] {
            let value = attribute(inner.value(), name).unwrap_or_default();
            let value = value.rsplit('/').next().unwrap_or_default();
            for word in value.split(|c: char| !c.is_ascii_alphabetic()) {
                match word {
                    "check" | "checkmark" | "tick" | "yes" => return Some(TICK),
                    "times" | "xmark" | "cross" => return Some(CROSS),
                    "x" if value.ends_with("-x") => return Some(CROSS),
                    _ => {}
                }
            }
        }
    }
    None
}
