//! Puts back what a class name has cut out of kept text: the words of a sentence, and the heading of a section.

use super::boilerplate::{self, Hint};
use crate::content::view::{Ref, View};
use crate::content::{Gap, tag};
use crate::shown::{heading_level, link_target};

/// Neighbours on each side that are looked at, and nodes in each.
const MAX_NEIGHBOURS: usize = 6;
const MAX_NODES: usize = 64;
/// Bytes of a marked part of a sentence.
const MAX_PHRASE: usize = 80;

pub(super) fn restore(view: &mut View<'_>) {
    let tree = view.root.tree();
    let removed = view.removed.iter().filter_map(|id| tree.get(*id));
    let is_seen = |node: &Ref<'_>| {
        !boilerplate::is_spoken_only(node.value()) && !boilerplate::is_invisible(node.value())
    };
    let restored = Vec::from_iter(
        removed.filter(is_seen).filter(|node| is_in_sentence(view, *node) || heads_section(view, *node)),
    );
    for node in restored {
        view.removed.remove(&node.id());
        // A name may hold a card that opens under the pointer.
        for inner in node.children().flat_map(|it| it.descendants()).take(MAX_NODES) {
            let length: usize = inner
                .descendants()
                .take(MAX_NODES)
                .filter_map(|it| it.value().as_text())
                .map(|it| it.trim().len())
                .sum();
            let is_whole = inner.parent().is_some_and(|it| it.children().nth(1).is_none());
            let is_card = length > MAX_PHRASE && !is_whole && boilerplate::hint(inner) != Hint::None;
            if is_card || !is_seen(&inner) || boilerplate::hint_of_markup(inner) == Hint::Certain {
                view.removed.insert(inner.id());
            }
        }
    }
}

fn is_inline(node: Ref<'_>) -> bool {
    node.descendants().take(MAX_NODES).all(|it| Gap::around(tag(it.value())) < Gap::Cell)
}

fn has_kept_words(view: &View<'_>, node: Ref<'_>) -> bool {
    let mut open = vec![node];
    for _ in 0..MAX_NODES {
        let Some(node) = open.pop() else { return false };
        if !view.shows(node) {
            continue;
        }
        if node.value().as_text().is_some_and(|text| text.contains(char::is_alphanumeric)) {
            return true;
        }
        open.extend(node.children().take(MAX_NODES));
    }
    true
}

/// Whether it shares a line with words that are kept.
fn is_in_sentence(view: &View<'_>, node: Ref<'_>) -> bool {
    if boilerplate::hint_of_markup(node) != Hint::None || !is_inline(node) {
        return false;
    }
    let wrappers = node.ancestors().take(3).take_while(|it| Gap::around(tag(it.value())) == Gap::None);
    std::iter::once(node).chain(wrappers).any(|part| {
        let before = part.prev_siblings().take(MAX_NEIGHBOURS).take_while(|it| is_inline(*it));
        let after = part.next_siblings().take(MAX_NEIGHBOURS).take_while(|it| is_inline(*it));
        before.chain(after).any(|other| has_kept_words(view, other))
    })
}

/// Whether it is a heading, or holds nothing else, and the next text is kept.
fn heads_section(view: &View<'_>, node: Ref<'_>) -> bool {
    let has_text = |it: &Ref<'_>| {
        it.descendants()
            .take(MAX_NODES)
            .any(|it| it.value().as_text().is_some_and(|text| !text.trim().is_empty()))
    };
    let mut heading = node;
    while heading_level(heading).is_none() {
        let mut parts = heading.children().take(MAX_NODES).filter(has_text).filter(|it| view.shows(*it));
        match (parts.next(), parts.next()) {
            (Some(only), None) => heading = only,
            _ => return false,
        }
    }
    // A linked heading advertises another page.
    if heading.descendants().take(MAX_NODES).filter_map(link_target).any(|href| !href.contains('#')) {
        return false;
    }

    let holders = std::iter::once(node).chain(node.ancestors().take(2).take_while(|it| *it != view.root));
    let next = holders.filter_map(|it| it.next_siblings().take(MAX_NEIGHBOURS).find(has_text)).next();
    heading_level(heading) > Some(1) && next.is_some_and(|next| has_kept_words(view, next))
}
