//! What a page's own style sheets say about an element, where that needs no cascade.

use super::{Ref, tag};
use crate::html::attribute;

/// Whether a rule such as `.waiting { display: none }` hides it. A class that has any other rule may be shown by that one.
pub(crate) fn hide(element: Ref<'_>) -> bool {
    const MAX_CLASSES: usize = 8;
    const MAX_SHEETS: usize = 32;
    let classes = attribute(element.value(), "class").unwrap_or_default().split_ascii_whitespace();
    let head = element
        .tree()
        .root()
        .children()
        .flat_map(|html| html.children())
        .find(|it| tag(it.value()) == "head");
    let sheets = head.into_iter().flat_map(|head| head.children()).filter(|it| tag(it.value()) == "style");
    let sheets = Vec::from_iter(sheets.take(MAX_SHEETS).filter_map(|it| it.first_child()?.value().as_text()));

    classes.take(MAX_CLASSES).any(|class| {
        let selector = format!(".{class}");
        let mut mentions = sheets
            .iter()
            .flat_map(|sheet| sheet.match_indices(&selector).map(move |(at, _)| sheet.split_at(at)));
        let (Some((before, rule)), None) = (mentions.next(), mentions.next()) else { return false };
        let is_top_level = before.matches('{').count() == before.matches('}').count();
        let body = rule[selector.len()..].trim_start().strip_prefix('{').and_then(|it| it.split('}').next());
        is_top_level
            && before.trim_end().chars().last().is_none_or(|it| it == '}')
            && body.is_some_and(|it| it.replace(' ', "").contains("display:none"))
    })
}
