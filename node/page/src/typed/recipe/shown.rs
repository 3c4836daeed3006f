//! The ingredients and steps of a recipe that is not declared: the lists under their two labels.

use std::ops::Range;

use crate::content::{Ref, tag};
use crate::shown::{Shown, heading_level, letters};

/// How the labels begin, as [`letters`].
const INGREDIENTS: [&str; 9] = [
    "ingredi",
    "ingrédient",
    "ingrediën",
    "zutaten",
    "składniki",
    "hozzávalók",
    "ингредиенты",
    "材料",
    "whatyou",
];
const METHOD: [&str; 18] = [
    "method",
    "direction",
    "instruc",
    "prepar",
    "prépar",
    "steps",
    "howtomake",
    "zubereitung",
    "bereiding",
    "fremgangsm",
    "procedimento",
    "elaboración",
    "mododepreparo",
    "przygotowanie",
    "elkészítés",
    "приготовление",
    "作り方",
    "做法",
];
/// Bytes of a label and of an ingredient, and lines of a list.
const MAX_LABEL: usize = 40;
const MAX_INGREDIENT: usize = 200;
const MAX_LINES: usize = 400;
/// Labels that are tried. A tab or a table of contents may have the same words.
const MAX_LABELS: usize = 6;

pub(super) fn ingredients(shown: &Shown<'_>) -> Option<Vec<String>> {
    lists(shown, &INGREDIENTS, MAX_INGREDIENT).find(|list| {
        // The contents of a cream have no amounts.
        let with_amounts = list.iter().filter(|entry| entry.contains(char::is_numeric)).count();
        list.len() >= 2 && 3 * with_amounts >= list.len()
    })
}

pub(super) fn instructions(shown: &Shown<'_>) -> Option<Vec<String>> {
    lists(shown, &METHOD, usize::MAX).find(|list| list.iter().any(|step| step.len() > MAX_LABEL))
}

fn is_label(line: &str, labels: &[&str]) -> bool {
    line.len() <= MAX_LABEL && {
        let line = letters(line);
        labels.iter().any(|label| line.starts_with(label))
    }
}

fn lists(shown: &Shown<'_>, labels: &[&str], longest: usize) -> impl Iterator<Item = Vec<String>> {
    let found = shown.lines().filter(|(_, line)| is_label(line, labels)).take(MAX_LABELS);
    found.filter_map(move |(start, line)| list_under(shown, start..start + line.len(), longest))
}

/// The entries up to the end of the label's section. If it has list items, only those count.
fn list_under(shown: &Shown<'_>, label: Range<usize>, longest: usize) -> Option<Vec<String>> {
    let level_of = |node: Ref<'_>| node.ancestors().take(3).find_map(heading_level);
    let label_node = shown.node_at(label.start)?;
    let level = level_of(label_node).unwrap_or(2);

    let mut entries: Vec<(Option<Ref<'_>>, Range<usize>)> = Vec::new();
    let mut section = None;
    let mut start = label.end + 1;
    for line in shown.text.get(start..)?.split('\n').take(MAX_LINES) {
        let range = start..start + line.len();
        start = range.end + 1;
        let node = shown.node_at(range.start)?;
        let is_next_section = level_of(node).is_some_and(|own| own <= level) || is_label(line, &METHOD);
        if is_next_section
            || line.len() > longest
            || section.is_some_and(|it| !node.ancestors().any(|own| own == it))
        {
            break;
        }
        if level_of(node).is_some() {
            continue;
        }

        let item = node.ancestors().take(6).find(|it| matches!(tag(it.value()), "li" | "tr"));
        let item = item.filter(|item| !label_node.ancestors().any(|it| it == *item));
        if item.is_some() && section.is_none() {
            section = node.ancestors().find(|it| label_node.ancestors().any(|own| own == *it));
        }
        match entries.last_mut() {
            Some((last, entry)) if item.is_some() && *last == item => entry.end = range.end,
            _ => entries.push((item, range)),
        }
    }

    if entries.iter().filter(|(item, _)| item.is_some()).count() > 1 {
        entries.retain(|(item, _)| item.is_some());
    }
    Some(entries.into_iter().map(|(_, range)| shown.plain(range)).collect())
}
