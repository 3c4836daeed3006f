//! The content of a page that consists of many parts, such as a list of products or the sections of a service: all but what the
//! site puts around it.

use std::{collections::HashSet, ops::RangeInclusive};

use ego_tree::NodeId;
use rustc_hash::FxHashSet;

use super::boilerplate::{self, Hint};
use super::declared::Declared;
use super::measure::{Element, landmark};
use crate::content::view::View;

/// Siblings from one template that make a list of cards.
const MIN_CARDS: usize = 4;
/// Characters of a card. Shorter ones are the entries of a menu.
const MIN_CARD_TEXT: usize = 25;
/// Characters of a block that is kept only once.
const REPEAT: RangeInclusive<usize> = 60..=2_000;

/// Narrows `view`, of which `page` is the measurement.
pub(super) fn select<'a>(mut view: View<'a>, page: &Element<'a>, declared: Declared) -> View<'a> {
    let root =
        landmark(page).filter(|main| 10 * main.text.all > page.text.all || main.has_title).unwrap_or(page);
    view.root = root.node;
    remove_frame(root, root.text.all, false, declared.is_product, &mut view.removed);
    // A category may declare each of its products.
    if declared.is_product && 2 * in_cards(root) < root.text.all {
        remove_other_products(root, &mut view.removed);
    }
    remove_repeats(root, &mut HashSet::new(), &mut view.removed);
    view
}

/// A link that is styled as a button, such as "Get started". That of a card may be its only link, and one with a figure may
/// state a price or a phone number.
fn is_button(element: &Element<'_>, in_card: bool) -> bool {
    const MAX_LABEL: usize = 30;
    element.tag() == "a"
        && element.text.all < MAX_LABEL
        && !(in_card && element.leads_away)
        && boilerplate::words(element.class())
            .any(|word| ["btn", "button", "cta"].iter().any(|it| word.eq_ignore_ascii_case(it)))
        && !element.has_figure()
}

/// Removes the copies of a text that a page has for other screen sizes, or for the ends of a carousel.
fn remove_repeats<'a>(
    element: &Element<'a>,
    seen: &mut HashSet<Vec<&'a str>>,
    removed: &mut FxHashSet<NodeId>,
) {
    let cards = card_kind(element);
    for child in &element.children {
        if child.text.all < *REPEAT.start() || removed.contains(&child.node.id()) {
            continue;
        }
        // A wrapper has the same text as its child.
        let is_wrapper = child.children.iter().any(|it| it.text.all == child.text.all);
        let is_compared = !is_wrapper && REPEAT.contains(&child.text.all);
        if is_compared && !seen.insert(child.texts().filter(|text| !text.is_empty()).collect()) {
            removed.insert(child.node.id());
            continue;
        }
        // Two products or rows may share their description.
        let is_record = !is_wrapper && cards == Some(child.kind()) || matches!(child.tag(), "table" | "pre");
        if !is_record {
            remove_repeats(child, seen, removed);
        }
    }
}

fn remove_frame(
    element: &Element<'_>,
    total: usize,
    in_card: bool,
    is_product: bool,
    removed: &mut FxHashSet<NodeId>,
) {
    let cards = card_kind(element);
    for child in &element.children {
        let in_card = in_card || cards == Some(child.kind());
        let is_most = 2 * child.text.all > total || child.has_title && 5 * child.text.all > total;
        let is_frame = match child.hint {
            Hint::None | Hint::Caption => false,
            Hint::Certain => true,
            _ if is_most => false,
            Hint::Likely if is_product && is_order_form(child) => false,
            Hint::Likely => !in_card && !child.has_title && boilerplate::is_frame(child.node.value()),
            Hint::Footer | Hint::Secondary => !in_card,
        };
        if is_frame || child.is_label_for_screen_readers() || is_button(child, in_card) {
            removed.insert(child.node.id());
        } else {
            remove_frame(child, total, in_card, is_product, removed);
        }
    }
}

/// It may state the stock and the options.
fn is_order_form(element: &Element<'_>) -> bool {
    let value = |name| crate::html::attribute(element.node.value(), name).unwrap_or_default();
    element.tag() == "form"
        && [value("action"), value("class")].iter().any(|it| it.contains("cart") || it.contains("basket"))
}

/// Removes the cards around one product.
fn remove_other_products(element: &Element<'_>, removed: &mut FxHashSet<NodeId>) {
    let cards = card_kind(element);
    for child in &element.children {
        if cards == Some(child.kind()) && !child.has_title {
            removed.insert(child.node.id());
        } else {
            remove_other_products(child, removed);
        }
    }
}

/// The kind of the children that are cards, each of which links to a page.
fn card_kind<'a>(element: &Element<'a>) -> Option<(&'a str, &'a str)> {
    let mut posts = element.children.iter().filter(|it| is_post(it));
    if let (Some(first), Some(second)) = (posts.next(), posts.next())
        && first.kind() == second.kind()
    {
        return Some(first.kind());
    }

    if element.children.len() < MIN_CARDS {
        return None;
    }
    let is_card = |it: &&Element<'a>| {
        let is_teaser = it.text.all >= MIN_CARD_TEXT && (it.has_image || it.has_linked_heading);
        it.leads_away && it.tag() != "p" && (is_teaser || it.has_linked_card)
    };
    let cards: Vec<_> = element.children.iter().filter(is_card).map(Element::kind).collect();
    let kind = *cards.get(cards.len() / 2)?;
    (cards.iter().filter(|it| **it == kind).count() >= MIN_CARDS).then_some(kind)
}

/// Whether it is an `article` whose heading links to its own page. Two of them already make a list.
pub(super) fn is_post(element: &Element<'_>) -> bool {
    let article = match &element.children[..] {
        [only] if element.tag() == "li" => only,
        _ => element,
    };
    let is_linked_title =
        |it: &Element<'_>| it.tag() == "h1" && it.leads_away && it.text.links == it.text.all;
    article.tag() == "article"
        && (article.has_linked_heading || article.has_title && article.find(&is_linked_title).is_some())
}

/// The characters in cards.
pub(super) fn in_cards(element: &Element<'_>) -> usize {
    let cards = card_kind(element);
    element.children.iter().map(|it| if cards == Some(it.kind()) { it.text.all } else { in_cards(it) }).sum()
}

/// Removes what buyers have written about a product.
pub(super) fn remove_reviews(element: &Element<'_>, removed: &mut FxHashSet<NodeId>) {
    for child in &element.children {
        if boilerplate::is_review(child.node.value()) && !child.has_title {
            removed.insert(child.node.id());
        } else {
            remove_reviews(child, removed);
        }
    }
}
