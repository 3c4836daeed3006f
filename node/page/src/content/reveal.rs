//! Text that a reader can reach although the HTML hides it: tabs, folded sections, and what React streams to the end of a page.

use std::{borrow::Cow, collections::HashMap};

use ego_tree::NodeId;
use html5ever::{QualName, local_name, ns};
use scraper::{
    Html, Node,
    node::{Element, Text},
};

use super::{tag, view::Ref};
use crate::budget::Budget;
use crate::document::Document;
use crate::html::{TOO_DEEP, attribute, prune};

/// Tabs in one set, and elements between the list of their labels and the element that also holds their panels.
const MAX_TABS: usize = 64;
const MAX_LEVELS: usize = 3;
/// Visited nodes and copied bytes for all tabs of a page. Further labels stay where they are, so no text is lost.
const MAX_TAB_STEPS: usize = 4 << 20;

/// Whether a click shows this element, so that it counts even if it is hidden.
pub(super) fn is_panel(node: &Node) -> bool {
    const WORDS: [&str; 7] = ["accordion", "tab-pane", "tabpane", "tab-content", "tabbed", "faq", "collapse"];
    let value = |name| attribute(node, name).unwrap_or_default();
    match value("role") {
        "tabpanel" | "region" => true,
        "" => {
            let class = value("class").to_ascii_lowercase();
            WORDS.iter().any(|word| class.contains(word)) && !class.contains("nav") && !class.contains("menu")
        }
        _ => false,
    }
}

/// Whether a button or label has content: the title of a folded section, or the text of a task.
pub(super) fn is_caption(node: Ref<'_>) -> bool {
    let is_heading = |node: Ref<'_>| matches!(tag(node.value()).as_bytes(), [b'h', b'2'..=b'6'] | b"dt");
    let unfolds = attribute(node.value(), "aria-expanded").is_some() && is_panel(node.value());
    let is_task = tag(node.value()) == "label" && node.children().any(|it| super::marks::of(it).is_some());
    unfolds || is_task || node.parent().is_some_and(is_heading) || node.children().any(is_heading)
}

/// The page with its streamed parts in their places, each tab's label at the start of its panel, and a space after
/// the label of a headline.
pub(crate) fn arrange<'a>(document: &Document<'a>) -> Cow<'a, Html> {
    let mut html = Cow::Borrowed(document.html());
    let streamed = streamed_parts(&html);
    if !streamed.is_empty() {
        let html = html.to_mut();
        for (placeholder, part) in streamed {
            move_into_place(html, placeholder, part);
        }
        if prune(html) {
            document.note(TOO_DEEP);
        }
    }
    let steps = Budget::new(MAX_TAB_STEPS, "too many tabs");
    for (label, panel) in labelled_tabs(&html, &steps) {
        label_panel(html.to_mut(), label, panel, &steps);
    }
    for part in glued_to_headline(&html) {
        if let Some(mut part) = html.to_mut().tree.get_mut(part) {
            part.insert_after(Node::Text(Text { text: " ".into() }));
        }
    }
    html
}

/// The elements of an `h1` that a style sheet puts on a line of their own, as in `<span>Council</span>New pumps`. The title of
/// the page tells them from the parts of one word, as in `<b>Git</b>Hub`.
fn glued_to_headline(html: &Html) -> Vec<NodeId> {
    const MAX_HEADINGS: usize = 8;
    const MAX_NODES: usize = 32;
    let text = |node: Ref<'_>| -> String {
        node.descendants()
            .take(MAX_NODES)
            .filter_map(|it| it.value().as_text())
            .map(|it| &it[..it.floor_char_boundary(1_000)])
            .collect()
    };
    let named = |name: &'static str| html.tree.nodes().filter(move |node| tag(node.value()) == name);
    let mut glued = Vec::new();
    for part in
        named("h1").take(MAX_HEADINGS).flat_map(|heading| heading.descendants().skip(1).take(MAX_NODES))
    {
        let Some(next) = part.next_sibling().filter(|_| part.value().is_element()) else { continue };
        let (before, after) = (text(part), text(next));
        let last = before.rsplit(char::is_whitespace).next().unwrap_or_default();
        let Some((first, _)) = after.split_once(' ') else { continue };
        let begins_sentence = first.starts_with(|c: char| c.is_uppercase() || "\"“„«‘".contains(c));
        if begins_sentence
            && last.chars().count() > 2
            && !named("title").next().is_some_and(|it| text(it).contains(&format!("{last}{first}")))
        {
            glued.push(part.id());
        }
    }
    glued
}

/// React sends `<template id="B:1">` or `"P:1"`, and later its content in a hidden element with the id `S:1`.
fn streamed_parts(html: &Html) -> Vec<(NodeId, NodeId)> {
    let mut placeholders = HashMap::new();
    let mut parts = Vec::new();
    for node in html.tree.nodes() {
        let is_placeholder = tag(node.value()) == "template";
        if !is_placeholder && placeholders.is_empty() {
            continue;
        }
        let Some((kind, number)) = attribute(node.value(), "id").and_then(|id| id.rsplit_once(':')) else {
            continue;
        };
        if let Some(prefix) = kind.strip_suffix(['B', 'P']).filter(|_| is_placeholder) {
            placeholders.insert((prefix, number), node.id());
        } else if let Some(placeholder) =
            kind.strip_suffix('S').and_then(|it| placeholders.remove(&(it, number)))
        {
            parts.push((placeholder, node.id()));
        }
    }
    parts
}

fn move_into_place(html: &mut Html, placeholder: NodeId, part: NodeId) -> Option<()> {
    let node = html.tree.get(placeholder)?;
    // The second limit keeps the search short on a page that nests its parts without end.
    if node.parent().is_none()
        || node.ancestors().enumerate().any(|(depth, it)| it.id() == part || depth > 1_000)
    {
        return None;
    }
    let fallback = fallback(node);
    let content: Vec<NodeId> = html.tree.get(part)?.children().map(|child| child.id()).collect();
    for id in fallback {
        html.tree.get_mut(id)?.detach();
    }
    for id in content {
        html.tree.get_mut(placeholder)?.insert_id_before(id);
    }
    Some(())
}

/// What stands in for a part until it arrives: the nodes up to the comment that ends its Suspense boundary.
fn fallback(placeholder: Ref<'_>) -> Vec<NodeId> {
    fn comment(node: Ref<'_>) -> &str {
        node.value().as_comment().map_or("", |text| text)
    }
    let mut nodes = Vec::new();
    let mut depth = usize::from(placeholder.prev_sibling().is_some_and(|it| comment(it) == "$?"));
    for node in placeholder.next_siblings() {
        match comment(node) {
            _ if depth == 0 => break,
            "/$" => depth -= 1,
            "$" | "$?" | "$!" => depth += 1,
            _ => {}
        }
        nodes.push(node.id());
    }
    nodes
}

/// Each tab with its panel, for the sets in which both come in the same number.
fn labelled_tabs(html: &Html, steps: &Budget) -> Vec<(NodeId, NodeId)> {
    let mut pairs = Vec::new();
    // Detached nodes have no limit on their depth.
    for list in html.tree.root().descendants().filter(|node| has_role(*node, "tablist", "tabbed-labels")) {
        let is_label =
            |node: Ref<'_>| tag(node.value()) == "label" || attribute(node.value(), "role") == Some("tab");
        let labels = outermost(list, steps, &is_label);
        for set in list.ancestors().take(MAX_LEVELS) {
            let panels = outermost(set, steps, &|node| has_role(node, "tabpanel", "tabbed-block"));
            if panels.len() == labels.len() {
                pairs.extend(labels.iter().copied().zip(panels));
                break;
            }
        }
    }
    pairs
}

/// Whether it has the ARIA role, or the class that stands for it in Python-Markdown's tabs.
fn has_role(node: Ref<'_>, role: &str, class: &str) -> bool {
    let Some(element) = node.value().as_element() else { return false };
    element.attrs.iter().any(|(name, value)| {
        name.local == local_name!("role") && &**value == role
            || name.local == local_name!("class") && value.starts_with(class)
    })
}

/// The matches near `root` that are not inside another.
fn outermost(root: Ref<'_>, steps: &Budget, matches: &impl Fn(Ref<'_>) -> bool) -> Vec<NodeId> {
    let mut found = Vec::new();
    let mut open = vec![(root, 0)];
    for _ in 0..MAX_TABS * 16 {
        let Some((node, level)) = open.pop() else { return found };
        if level > 0 && matches(node) {
            found.push(node.id());
        } else if level < MAX_LEVELS {
            let children = node.children().rev().take_while(|_| steps.spend(1).is_ok());
            let children = children.filter(|child| child.value().is_element());
            open.extend(children.take(MAX_TABS * 4).map(|child| (child, level + 1)));
        }
    }
    Vec::new()
}

fn label_panel(html: &mut Html, label: NodeId, panel: NodeId, steps: &Budget) -> Option<()> {
    steps.check().ok()?;
    let element = |name| Node::Element(Element::new(QualName::new(None, ns!(html), name), Vec::new()));
    let node = html.tree.get(label)?;
    if html.tree.get(panel)?.ancestors().any(|it| it.id() == label) {
        return None;
    }
    // A label can hold other labels, whose text is then copied again.
    steps.spend(node.descendants().count()).ok()?;
    let text = super::text::render_start(&super::View::of(node), steps.left());
    steps.spend(text.len()).ok()?;
    html.tree.get_mut(label)?.detach();
    let mut panel = html.tree.get_mut(panel)?;
    let mut paragraph = panel.prepend(element(local_name!("p")));
    paragraph.append(element(local_name!("strong"))).append(Node::Text(Text { text: text.into() }));
    Some(())
}
