//! The blocks that the main content must have: those that show a value of the page's main entity, its facts, and an article's lead and
//! footnotes.

use ego_tree::NodeId;
use rustc_hash::{FxHashMap, FxHashSet};

use super::boilerplate::{self, Hint};
use super::declared::Declared;
use super::measure::Element;
use crate::content::view::{Ref, View};
use crate::content::{Gap, tag};
use crate::declared::Subject;
use crate::document::Document;
use crate::html::attribute;
use crate::shown::{Heading, heading_level, letters};
use crate::typed::{KINDS, product};

/// Values that are looked for, places of each that are weighed, and bytes of the page that are searched in all.
const MAX_VALUES: usize = 400;
const MAX_PLACES: usize = 4;
const MAX_SEARCHED: usize = 256 << 20;
/// Letters of a value that could not be anywhere by chance.
const MIN_LETTERS: usize = 4;
/// Characters of a lead.
const LEAD: std::ops::RangeInclusive<usize> = 70..=700;
/// Characters between a heading and its lead, such as those of a byline.
const MAX_BEFORE_LEAD: usize = 80;
/// Characters of the block around a price.
const MAX_PRICE_BLOCK: usize = 120;

/// The page's letters, which lead back to their text nodes.
struct Letters<'a> {
    text: String,
    runs: Vec<(usize, Ref<'a>)>,
}

/// Adds the missing blocks to `views`, in the page's order.
pub(super) fn add<'a>(
    views: &mut Vec<View<'a>>,
    whole: &View<'a>,
    page: &Element<'a>,
    document: &Document<'a>,
    declared: Declared,
    is_article: bool,
) {
    let is_kept = |node: Ref<'_>| views.iter().any(|view| view.includes(node));
    let mut values = Vec::new();
    let mut missing = Vec::new();
    let mut has_facts = false;
    for kind in KINDS {
        let subject = Subject::of(document, kind.class);
        if !subject.entities.is_empty() {
            values.extend((kind.texts)(document, &subject));
            has_facts |= subject.is_certain && matches!(kind.name, "job" | "event" | "recipe");
        }
        // The prices in a declared article are its own text.
        if kind.name == product::KIND.name && (!subject.entities.is_empty() || !declared.is_article) {
            let price = product::shown_price(document, &subject).filter(|it| !is_kept(*it));
            missing.extend(price.and_then(|it| block_around(page, it)));
        }
    }

    let showing = showing(document, &values, is_kept);
    if !showing.is_empty() {
        let mut by_element: FxHashMap<NodeId, usize> = FxHashMap::default();
        for parent in showing.iter().filter_map(|(node, size)| Some((node.parent()?, *size))) {
            *by_element.entry(parent.0.id()).or_default() += parent.1;
        }
        let lost = FxHashSet::from_iter(
            showing
                .iter()
                .filter(|(node, _)| !is_kept(*node))
                .filter_map(|(node, _)| Some(node.parent()?.id())),
        );
        collect_blocks(page, &by_element, &lost, &mut missing);
    }
    if let Some(heading) = document.heading().filter(|_| is_article) {
        missing.extend(lead(page, heading, is_kept));
        missing.extend(footnotes(document, is_kept));
    }
    if let Some((heading, view)) = document.heading().zip(views.first()).filter(|_| has_facts) {
        let around = view.root.ancestors().find(|it| heading.path.contains(&it.id()));
        let around = around.and_then(|node| page.find(&|it| it.node == node)).filter(|it| it.tag() != "body");
        around.into_iter().for_each(|element| collect_facts(element, &is_kept, &mut missing));
    }

    for block in missing {
        include(views, whole, block);
    }
}

/// The text nodes that show the values, each with its size. Empty if they are all kept.
fn showing<'a>(
    document: &Document<'a>,
    values: &[String],
    is_kept: impl Fn(Ref<'_>) -> bool,
) -> Vec<(Ref<'a>, usize)> {
    if values.is_empty() {
        return Vec::new();
    }
    let page = Letters::of(document);
    // A site may declare its slogan on every page, and show it in the footer.
    let is_away = |it: Ref<'_>| {
        boilerplate::is_unseen(it.value())
            || boilerplate::hint(it) == Hint::Footer
                && document.heading().is_none_or(|heading| !heading.path.contains(&it.id()))
    };
    let mut nodes = Vec::new();
    let mut lacks_any = false;
    for value in values.iter().take(MAX_VALUES.min(MAX_SEARCHED / page.text.len().max(1))) {
        let value = letters(value);
        if value.len() < MIN_LETTERS {
            continue;
        }
        let places = page
            .text
            .match_indices(&value)
            .take(MAX_PLACES)
            .map(|(start, _)| page.runs_in(start, start + value.len()));
        let is_visible =
            |runs: &&[(usize, Ref<'a>)]| runs.first().is_some_and(|(_, node)| !node.ancestors().any(is_away));
        let is_whole = |runs: &&[(usize, Ref<'a>)]| runs.iter().all(|(_, node)| is_kept(*node));
        let places = Vec::from_iter(places);
        let kept = places.iter().copied().find(is_whole);
        let Some(runs) = kept.or_else(|| places.iter().copied().find(is_visible)) else { continue };
        lacks_any |= kept.is_none();
        nodes.extend(runs.iter().map(|(_, node)| (*node, value.chars().count().div_ceil(runs.len()))));
    }
    if lacks_any { nodes } else { Vec::new() }
}

impl<'a> Letters<'a> {
    fn of(document: &Document<'a>) -> Self {
        let mut page = Self { text: String::new(), runs: Vec::new() };
        for (node, text) in document.shown().runs() {
            let own = letters(text);
            if !own.is_empty() {
                page.runs.push((page.text.len(), node));
                page.text += &own;
            }
        }
        page
    }

    fn runs_in(&self, start: usize, end: usize) -> &[(usize, Ref<'a>)] {
        let first = self.runs.partition_point(|(at, _)| *at <= start).saturating_sub(1);
        &self.runs[first..self.runs.partition_point(|(at, _)| *at < end)]
    }
}

/// Finds the largest blocks that consist mostly of values and have lost some, or else the lines of those values. Returns the size
/// of the values in `element`, and whether a lost one is not yet in a block.
fn collect_blocks<'a>(
    element: &Element<'a>,
    sizes: &FxHashMap<NodeId, usize>,
    lost: &FxHashSet<NodeId>,
    blocks: &mut Vec<Ref<'a>>,
) -> (usize, bool) {
    let before = blocks.len();
    let mut size = sizes.get(&element.node.id()).copied().unwrap_or(0);
    let mut is_loose = lost.contains(&element.node.id());
    for child in &element.children {
        let (inner, has_loose) = collect_blocks(child, sizes, lost, blocks);
        size += inner;
        is_loose |= has_loose;
    }

    let is_block = Gap::around(element.tag()) == Gap::Line;
    let is_mostly_values = blocks.len() > before && 2 * size >= element.text.all && !element.has_title;
    if is_block && (is_loose || is_mostly_values) {
        blocks.truncate(before);
        blocks.push(element.node);
        is_loose = false;
    }
    (size, is_loose)
}

/// The largest small block around a text.
fn block_around<'a>(page: &Element<'a>, text: Ref<'a>) -> Option<Ref<'a>> {
    let path = crate::shown::path_of(text);
    let mut element = page;
    while element.text.all > MAX_PRICE_BLOCK || element.has_title {
        match element.children.iter().find(|child| path.contains(&child.node.id())) {
            Some(child) => element = child,
            None => return Some(text),
        }
    }
    Some(element.node)
}

/// The first paragraph between the heading and the kept text.
fn lead<'a>(page: &Element<'a>, heading: &Heading<'_>, is_kept: impl Fn(Ref<'_>) -> bool) -> Option<Ref<'a>> {
    let mut is_after_heading = false;
    let mut passed = 0;
    let mut open = vec![page];
    while let Some(element) = open.pop() {
        let holds_heading = heading.path.contains(&element.node.id());
        if element.node.id() == heading.node.id() {
            is_after_heading = true;
            continue;
        }
        if !holds_heading
            && (!is_after_heading
                || element.text.prose == 0
                || element.hint != Hint::None
                || element.tag() == "figure")
        {
            passed += if is_after_heading { element.text.all } else { 0 };
            continue;
        }
        let has_blocks = element.children.iter().any(|child| child.text.prose > 0);
        if !holds_heading && !has_blocks {
            let is_lead = passed <= MAX_BEFORE_LEAD
                && LEAD.contains(&element.text.all)
                && 4 * element.text.links < element.text.all;
            return (is_lead && !is_kept(element.node)).then_some(element.node);
        }
        open.extend(element.children.iter().rev());
    }
    None
}

/// The lists of notes to which the kept text refers by raised links.
fn footnotes<'a>(document: &Document<'a>, is_kept: impl Fn(Ref<'_>) -> bool) -> Vec<Ref<'a>> {
    let is_raised = |link: Ref<'_>| {
        link.parent().into_iter().chain(link.first_child()).any(|it| tag(it.value()) == "sup")
    };
    let marks = document.shown().links.iter().filter(|link| is_raised(link.node)).take(MAX_VALUES);
    let ids = marks
        .filter(|link| is_kept(link.node))
        .filter_map(|link| attribute(link.node.value(), "href")?.strip_prefix('#'));
    let ids = FxHashSet::from_iter(ids);
    if ids.is_empty() {
        return Vec::new();
    }

    let nodes = document.arranged().tree.root().descendants();
    let notes =
        nodes.filter(|it| attribute(it.value(), "id").is_some_and(|id| ids.contains(id))).take(MAX_VALUES);
    let notes = notes.filter(|it| matches!(tag(it.value()), "li" | "p" | "div") && !is_kept(*it));
    let mut lists =
        Vec::from_iter(notes.map(|note| note.parent().filter(|_| tag(note.value()) == "li").unwrap_or(note)));
    lists.dedup();
    lists
}

/// Finds the lists of labels and values that are not kept, such as a job's pay and place.
fn collect_facts<'a>(element: &Element<'a>, is_kept: &impl Fn(Ref<'_>) -> bool, blocks: &mut Vec<Ref<'a>>) {
    const MAX_FACTS: usize = 600;
    for child in element.children.iter().filter(|it| it.hint < Hint::Footer && !it.has_linked_heading) {
        let is_short = child.text.all <= MAX_FACTS && 2 * child.text.links < child.text.all;
        if !matches!(child.tag(), "dl" | "table") {
            collect_facts(child, is_kept, blocks);
        } else if is_short && !is_kept(child.node) {
            blocks.push(child.node);
        }
    }
}

/// Shows a block in the view that it lies in, or else as a view of its own.
fn include<'a>(views: &mut Vec<View<'a>>, whole: &View<'a>, block: Ref<'a>) {
    let previous = block.prev_siblings().take(4).find(|it| it.value().is_element());
    let heading = previous.filter(|it| heading_level(*it) > Some(1));
    for node in heading.into_iter().chain([block]) {
        if let Some(view) = views.iter_mut().find(|view| view.spans(node)) {
            view.show(node);
            continue;
        }
        views.retain(|view| !view.root.ancestors().any(|it| it == node));
        let at = views.partition_point(|view| view.root.id() < node.id());
        views.insert(at, whole.below(node));
    }

    // Controls are no part of a value, but the label of a checkbox may be all of it.
    let controls =
        block.descendants().filter(|it| matches!(tag(it.value()), "button" | "select" | "textarea"));
    if let Some(view) = views.iter_mut().find(|view| view.spans(block)) {
        view.removed.extend(
            controls
                .filter(|it| it.descendants().nth(8).is_none() || tag(it.value()) != "button")
                .map(|it| it.id()),
        );
    }
}
