//! Finds the links that lead to other views of an item, such as its reviews, or a login that returns to it, and those that
//! only filter or sort a listing.

use std::collections::{BTreeMap, BTreeSet};

use dolomedes_document::url::AsWritten as _;
use dolomedes_page::document::Page;
use url::Url;

use super::{
    next,
    outline::{Rule, is_identifier},
    sampling,
    trial::{Trial, items, with_root},
};

/// The links to items that make a page a listing.
const MIN_ENTRIES: usize = 3;

/// A pattern for such links of the item at `own`, if `link` is one.
pub(super) fn pattern(own: &Url, link: &Url) -> Option<String> {
    let path = own.path().trim_end_matches('/');
    if path.is_empty() || link.origin() != own.origin() || own.query().is_some() {
        return None;
    }

    let returns = link.query_pairs().any(|(_, value)| value.trim_end_matches('/').ends_with(path));
    if returns && !sampling::are_siblings(own, link) {
        return Some(format!(r"^https?://[^/]+{}\?", regex::escape(link.path())));
    }

    let view =
        link.path().strip_prefix(path)?.strip_prefix('/')?.split('/').next().filter(|it| !it.is_empty())?;
    let directory = sampling::directory(own);
    let mut pattern = "^https?://[^/]+".to_owned();
    for (at, segment) in path.split('/').skip(1).enumerate() {
        pattern += &if at == 0 && directory.is_some() { format!("/{segment}") } else { "/[^/]+".to_owned() };
    }
    Some(format!("{pattern}/{}([/?]|$)", regex::escape(view)))
}

/// The patterns that the pages of two items share, or whose page repeats an item, unless such a page has an item of its own.
pub(super) fn of(rule: &Rule, pages: &[Page<'_>]) -> Vec<String> {
    let mut counts = BTreeMap::<String, u32>::new();
    let with_item = Vec::from_iter(pages.iter().filter(|page| !items(rule, &[**page]).is_empty()));
    for page in &with_item {
        let links = sampling::all_links(page);
        for pattern in BTreeSet::from_iter(links.iter().filter_map(|link| pattern(page.url, link))) {
            *counts.entry(pattern).or_default() += 1;
        }
    }

    let has_item = |pattern: &str| {
        let Ok(pattern) = regex::Regex::new(pattern) else { return true };
        let (views, own): (Vec<&Page<'_>>, Vec<_>) =
            with_item.iter().partition(|page| pattern.is_match(page.url.as_str()));
        let known = Vec::from_iter(own.into_iter().flat_map(|page| items(rule, &[*page])));
        views.into_iter().flat_map(|page| items(rule, &[*page])).any(|item| !known.contains(&item))
    };
    let was_tried = |pattern: &str| {
        regex::Regex::new(pattern).is_ok_and(|it| with_item.iter().any(|page| it.is_match(page.url.as_str())))
    };
    counts.retain(|pattern, count| *count > 1 || was_tried(pattern));
    let shared = counts.into_keys();
    let filters = BTreeSet::from_iter(pages[1..].iter().flat_map(|listing| filters(listing, pages[0].url)));
    shared.chain(filters).filter(|pattern| !has_item(pattern)).collect()
}

/// Patterns for the parameters that a listing's links add to its own address. It must have further pages, which shows that it lists
/// everything, and not just a selection.
fn filters(listing: &Page<'_>, item: &Url) -> Vec<String> {
    let links = sampling::all_links(listing);
    let lists_items = links.iter().filter(|link| sampling::are_siblings(item, link)).count() >= MIN_ENTRIES;
    let follow =
        with_root(listing, |document, root| document.as_html(&root).and_then(|_| next::link(document)));
    let Some(selector) = follow.flatten().filter(|_| lists_items) else { return Vec::new() };
    let Some(trial) = Trial::new("", None, &[format!("{selector}, type: url")]) else { return Vec::new() };
    let Some(next) = trial.rows(listing).first().and_then(|row| Url::parse_as_written(row[0].as_str()?).ok())
    else {
        return Vec::new();
    };

    let needed = BTreeSet::from_iter(
        [listing.url, &next, item].into_iter().flat_map(Url::query_pairs).map(|(name, _)| name),
    );
    let directory = sampling::directory(listing.url).map_or(String::new(), |name| format!("{name}/"));
    let mut patterns = Vec::new();
    for link in links.iter().filter(|link| link.path() == listing.url.path()) {
        for (name, _) in link.query_pairs().filter(|(name, _)| !needed.contains(name) && is_identifier(name))
        {
            patterns.push(format!("^https?://[^/]+/{directory}.*[?&]{name}="));
        }
    }
    patterns
}
