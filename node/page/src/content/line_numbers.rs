//! Finds the line numbers of code blocks, in their lines or in a column beside them.

use ego_tree::{NodeId, iter::Edge};
use rustc_hash::FxHashSet;

use super::{Gap, tag, view::Ref};
use crate::html::attribute;

/// The elements below `root` that only number lines.
pub(super) fn find(root: Ref<'_>) -> FxHashSet<NodeId> {
    let mut found = FxHashSet::default();
    let mut block = None;
    for edge in root.traverse() {
        match edge {
            Edge::Open(node) if block.is_none() => match tag(node.value()) {
                "pre" => {
                    block = Some(node.id());
                    found.extend(column_around(node).map_or_else(|| in_lines(node), |column| vec![column]));
                }
                "td" | "div" if is_named(node) && is_count(node) => _ = found.insert(node.id()),
                _ => {}
            },
            Edge::Close(node) if block == Some(node.id()) => block = None,
            _ => {}
        }
    }
    found
}

/// Whether its class or style is that of line numbers.
fn is_named(node: Ref<'_>) -> bool {
    const PARTS: [&str; 7] = ["lineno", "line-num", "linenum", "line_num", "lineNum", "gutter", "blob-num"];
    let class = attribute(node.value(), "class").unwrap_or_default();
    PARTS.iter().any(|part| class.contains(part))
        || matches!(class, "ln" | "lnt")
        || attribute(node.value(), "style").is_some_and(|style| style.contains("user-select"))
}

/// Whether its text is only numbers, each one higher than the last.
fn is_count(node: Ref<'_>) -> bool {
    let mut last: Option<u32> = None;
    // An element with so many nodes before its first number is something else.
    let mut empty = 0;
    for inner in node.descendants() {
        empty += usize::from(last.is_none());
        if empty > 16 {
            return false;
        }
        for word in inner.value().as_text().map_or("", |text| text).split_whitespace() {
            match word.trim_end_matches([':', '.', '|']).parse::<u32>() {
                Ok(number) if last.is_none_or(|last| last.checked_add(1) == Some(number)) => {
                    last = Some(number)
                }
                _ => return false,
            }
        }
    }
    last.is_some()
}

/// The cell around a block that has only the numbers of the block in the next cell.
fn column_around(block: Ref<'_>) -> Option<NodeId> {
    if !is_count(block) {
        return None;
    }
    for column in std::iter::once(block).chain(block.ancestors()).take(3) {
        let Some(next) = column.next_siblings().find(|it| it.value().is_element()) else { continue };
        let has_code = next.descendants().take(8).any(|it| matches!(tag(it.value()), "pre" | "code"));
        let is_column = tag(column.value()) == "td" || is_named(column) || is_named(block);
        return (has_code && is_column && is_count(column)).then(|| column.id());
    }
    None
}

/// The elements with which the lines of a block start, if they count those lines.
fn in_lines(block: Ref<'_>) -> Vec<NodeId> {
    let mut starts: Vec<(Ref<'_>, u32)> = Vec::new();
    let mut at_start = true;
    // A marked number whose code has not come yet. That code may be in a block of its own, such as the next cell.
    let mut awaits_code = false;
    for node in block.descendants() {
        let Some(text) = node.value().as_text() else {
            at_start |= Gap::around(tag(node.value())) == Gap::Line || is_line(node);
            continue;
        };
        let Some(parent) = node.parent() else { continue };
        if starts.is_empty()
            && parent != block
            && is_named(parent)
            && text.trim().contains('\n')
            && is_count(parent)
        {
            return vec![parent.id()];
        }
        let is_blank = text.trim().is_empty();
        if awaits_code && !is_blank && !is_named(parent) {
            (at_start, awaits_code) = (false, false);
        }
        if at_start && !is_blank {
            let number = text.trim().trim_end_matches([':', '.', '|', ' ']).parse().ok();
            let is_alone = parent != block && !node.has_siblings();
            match number.filter(|_| is_alone) {
                Some(number) => starts.push((parent, number)),
                None => return Vec::new(),
            }
            (at_start, awaits_code) = (false, is_named(parent));
        }
        at_start |= text.trim_end_matches([' ', '\t']).ends_with('\n');
    }
    let counts = starts.windows(2).all(|pair| pair[0].1.checked_add(1) == Some(pair[1].1));
    // Many numbers can share one wrapper, which is read only once.
    let mut checked = FxHashSet::default();
    let are_named = starts.iter().all(|(node, _)| {
        is_named(*node) || node.parent().is_some_and(|it| !checked.insert(it.id()) || is_named_within(it))
    });
    let are_literals = starts.iter().any(|(node, _)| is_literal(*node));
    if are_named || counts && starts.len() > 1 && !are_literals {
        return starts.iter().map(|(node, _)| node.id()).collect();
    }
    Vec::new()
}

/// Some highlighters put the same class on the whole block.
fn is_named_within(node: Ref<'_>) -> bool {
    is_named(node) && !matches!(tag(node.value()), "pre" | "code") && is_count(node)
}

/// An element for one line, which a style sheet may show as a block.
fn is_line(node: Ref<'_>) -> bool {
    attribute(node.value(), "class").is_some_and(|class| class.split(' ').any(|name| name == "line"))
}

/// Whether a highlighter has marked it as a number in the code.
fn is_literal(node: Ref<'_>) -> bool {
    let class = attribute(node.value(), "class").unwrap_or_default();
    matches!(class, "m" | "mi" | "mf" | "dv" | "lit" | "pl-c1")
        || class.contains("num")
        || attribute(node.value(), "style").is_some()
}
