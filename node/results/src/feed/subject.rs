//! Finds the lines of the item whose history is wanted, mostly without parsing any others.

use std::collections::BTreeSet;

use anyhow::ensure;

use super::{
    Entry,
    compare::{Deltas, Stages},
};
use crate::{log::ItemLog, stored::Item};

/// The items of one page whose history is read.
const MAX_IDS: usize = 10_000;
/// The other ids of one item, and its pages, that are looked for.
const MAX_ALIASES: usize = 16;
/// The lines of those pages that are compared.
const MAX_NEIGHBOURS: usize = 250_000;

/// Visits the items that have this text as one of their values.
fn search(log: &ItemLog, text: &str, mut visit: impl FnMut(u64, Item<'_>)) -> anyhow::Result<()> {
    log.lines.search(serde_json::to_string(text)?.as_bytes(), |place, line| {
        if let Ok(item) = Item::parse(line) {
            visit(place, item);
        }
    })
}

/// The places of the lines of the item with this id, or of all items that the page at this URL has had.
pub(super) fn lines_of(log: &ItemLog, wanted: &str) -> anyhow::Result<Vec<u64>> {
    if wanted.contains("://") { of_page(log, wanted) } else { of_item(log, wanted) }
}

fn of_page(log: &ItemLog, url: &str) -> anyhow::Result<Vec<u64>> {
    let mut ids = BTreeSet::new();
    search(log, url, |_, item| {
        if item.url == url && ids.len() <= MAX_IDS {
            ids.insert(item.id.into_owned());
        }
    })?;
    ensure!(ids.len() <= MAX_IDS, "that page has had over {MAX_IDS} items; name one by its id");

    // These items may have been on other pages too.
    let mut places = Vec::new();
    let mut reader = log.lines.from(0);
    while !ids.is_empty()
        && let Some(line) = reader.next_line()?
    {
        places.extend(ids.contains(&*line.item()?.id).then_some(line.place));
    }
    Ok(places)
}

/// With those under its earlier and later ids, if it has stayed on its page when it got another.
fn of_item(log: &ItemLog, id: &str) -> anyhow::Result<Vec<u64>> {
    let mut places = BTreeSet::new();
    let mut ids = vec![id.to_owned()];
    let mut next = 0;
    while let Some(id) = ids.get(next).filter(|_| next < MAX_ALIASES).cloned() {
        next += 1;
        let pages = add_lines(log, &id, &mut places)?;
        for alias in aliases(log, &id, pages, places.clone())? {
            if !ids.contains(&alias) {
                ids.push(alias);
            }
        }
    }
    Ok(Vec::from_iter(places))
}

/// Returns the pages on which the id has begun or ended after the first step.
fn add_lines(log: &ItemLog, id: &str, places: &mut BTreeSet<u64>) -> anyhow::Result<BTreeSet<String>> {
    let mut pages = BTreeSet::new();
    let mut first = None;
    search(log, id, |place, item| {
        let Some(step) = log.step_of(place, &item, item.event(place).rank.time_ms).filter(|_| item.id == id)
        else {
            return;
        };
        places.insert(place);
        if item.is_gone() && pages.len() < MAX_ALIASES {
            pages.insert(item.url.to_string());
        }
        if first.as_ref().is_none_or(|(earliest, _)| step < *earliest) {
            first = Some((step, item.url.into_owned()));
        }
    })?;
    pages.extend(first.filter(|(step, _)| *step > 0).map(|(_, url)| url));
    Ok(pages)
}

/// The ids that `id` is paired with, among the lines at `places` and those of `pages`.
fn aliases(
    log: &ItemLog,
    id: &str,
    pages: BTreeSet<String>,
    mut places: BTreeSet<u64>,
) -> anyhow::Result<Vec<String>> {
    let known = places.len();
    for url in pages {
        search(log, &url, |place, item| {
            places.extend((item.url == url && places.len() < MAX_NEIGHBOURS).then_some(place))
        })?;
    }
    let mut found = Vec::new();
    if places.len() == known {
        return Ok(found);
    }

    let mut of_line = |place, item: &Item<'_>, time_ms| Some(log.step_of(place, item, time_ms)? as u64);
    let only = Some(Vec::from_iter(places));
    let mut deltas =
        Deltas::of(log, Stages { only, of_line: &mut of_line, drops_earlier: false, is_pruned: false })?;
    while let Some(delta) = deltas.next(&log.lines)? {
        let Some(Entry { difference, .. }) = Entry::read(&log.lines, delta)? else { continue };
        match difference.previous_id.zip(difference.id) {
            Some((old, new)) if old == id => found.push(new),
            Some((old, new)) if new == id => found.push(old),
            _ => {}
        }
    }
    Ok(found)
}
