//! The pieces of selectors that are likely to hold on other pages.

use std::collections::HashMap;

use dolomedes_page::{
    content::{grid, tag},
    document::{Document, Node},
    html::attribute,
    select::{Css, Flow, Selector},
};
use ego_tree::NodeRef;

use super::outline::{mentions, name};

pub(super) type Element<'a> = NodeRef<'a, scraper::Node>;
/// How many elements have each class.
pub(super) type Counts<'a> = HashMap<&'a str, usize>;

/// Classes of an element that are read, and bytes of each.
const MAX_CLASSES: usize = 16;
const MAX_CLASS: usize = 48;
/// The nodes between two entries that have no wrapper.
const MAX_GAP: usize = 16;
/// The first words of the classes that tell a state, a look or a generated style.
const UNSTABLE: &str = "active selected current odd even first last is has js hidden visible open disabled featured instock \
                        outofstock lazy lazyload loaded css sc jsx svelte ng col flex grid clearfix pull float font bg \
                        border rounded shadow relative absolute block inline justify align d w h m p mx my px py";

/// Whether a class or id names what its element is.
pub(super) fn is_stable(class: &str) -> bool {
    let capitals = |part: &str| part.chars().filter(char::is_ascii_uppercase).count();
    let mut parts = class.split(['-', '_']);
    class.len() <= MAX_CLASS
        && class.chars().all(|c| c.is_alphabetic() || c == '-' || c == '_')
        && !class.contains("--")
        && !class.starts_with("text-")
        && parts.clone().all(|part| capitals(part) < 2 || 3 * capitals(part) < part.len())
        && parts.next().is_some_and(|first| !first.is_empty() && !mentions(&name(first), UNSTABLE))
}

pub(super) fn classes(element: Element<'_>) -> impl Iterator<Item = &str> {
    let all = attribute(element.value(), "class").unwrap_or_default().split_ascii_whitespace();
    all.take(MAX_CLASSES).filter(|class| is_stable(class))
}

/// The language that the page declares, if numbers can be read in it.
pub(super) fn language<'a>(root: Element<'a>) -> Option<&'a str> {
    let declared = root.children().find_map(|it| attribute(it.value(), "lang"));
    declared.filter(|language| dolomedes_page::convert::Locale::parse(language).is_ok())
}

/// The element behind a block that belongs to the same entry, such as the second row of a story or the `dd` of a `dt`.
pub(super) fn tail(block: Element<'_>) -> Option<Element<'_>> {
    if !matches!(tag(block.value()), "tr" | "dt" | "h2" | "h3" | "h4" | "h5") {
        return None;
    }

    // An entry with a wrapper has its heading to itself.
    let mut siblings = block.prev_siblings().take(MAX_GAP).chain(block.next_siblings().take(MAX_GAP));
    let is_repeated = siblings.any(|it| kind(it) == kind(block));
    block
        .next_siblings()
        .find(|it| it.value().is_element())
        .filter(|next| is_repeated && kind(*next) != kind(block) && !have_same_columns(block, *next))
}

fn kind(element: Element<'_>) -> (&str, Option<&str>) {
    (tag(element.value()), classes(element).next())
}

/// The tag and class of a row's table.
pub(super) fn table_kind(row: Element<'_>) -> Option<(&str, Option<&str>)> {
    row.ancestors().nth(1).filter(|_| tag(row.value()) == "tr").map(kind)
}

/// Whether both are rows with the same two or more columns, and so entries of one table.
fn have_same_columns<'a>(row: Element<'a>, other: Element<'a>) -> bool {
    let widths = |row| children(row).map(|cell| grid::span(cell.value(), "colspan"));
    tag(row.value()) == "tr" && widths(row).nth(1).is_some() && widths(row).eq(widths(other))
}

/// Whether the row's class only colours every other row.
pub(super) fn is_stripe<'a>(row: Element<'a>) -> bool {
    let alternates = |siblings: &mut dyn Iterator<Item = Element<'a>>| {
        let mut rows = siblings.filter(|it| it.value().is_element());
        rows.next().is_some_and(|next| kind(next) != kind(row) && have_same_columns(row, next))
            && rows.next().is_some_and(|next| kind(next) == kind(row))
    };
    alternates(&mut row.next_siblings()) || alternates(&mut row.prev_siblings())
}

pub(super) fn count_classes<'a>(elements: impl Iterator<Item = Element<'a>>) -> Counts<'a> {
    let mut counts = Counts::new();
    elements.flat_map(classes).for_each(|class| *counts.entry(class).or_default() += 1);
    counts
}

pub(super) fn children(element: Element<'_>) -> impl Iterator<Item = Element<'_>> {
    element.children().filter(|child| child.value().is_element())
}

pub(super) fn identifier(text: &str) -> String {
    let mut escaped = String::new();
    _ = cssparser::serialize_identifier(text, &mut escaped);
    escaped
}

/// `tag` or `tag.class`.
pub(super) fn step(element: Element<'_>, class: Option<&str>) -> String {
    let tag = Some(tag(element.value())).filter(|tag| tag.len() <= MAX_CLASS).map_or("*".into(), identifier);
    tag + &class.map_or_default(|class| format!(".{}", identifier(class)))
}

/// The element's position among the siblings with its tag, from 1.
pub(super) fn position(element: Element<'_>) -> usize {
    1 + element.prev_siblings().filter(|it| tag(it.value()) == tag(element.value())).count()
}

/// The matches of a selector, or none if it fails.
pub(super) fn select<'a>(document: &'a Document<'a>, scope: Element<'a>, css: &str) -> Vec<Element<'a>> {
    let mut found = Vec::new();
    let result = Css::compile(css).and_then(|css| {
        css.select(document, &Node::Html(scope), &mut |node| {
            found.extend(document.as_html(&node));
            Ok(Flow::Continue)
        })
    });
    result.map_or_default(|_| found)
}
