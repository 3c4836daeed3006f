//! An item's own URL, and the id under which a crawl keeps one row for it.
//!
//! Templates give every page one canonical URL or one SKU, and a shared id would drop items. So neither counts without further evidence.

use percent_encoding::percent_decode_str;
use url::Url;

use crate::declared::{Source, Subject, Value};
use crate::document::Document;
use crate::shown::{Words, letters};

/// The likeness from which a part of a path is the item's name.
const NAMED_ALIKE: f32 = 0.7;

/// The URL with its source, and the id.
pub(super) fn of(
    document: &Document<'_>,
    subject: &Subject<'_>,
    name: &str,
    sku: Option<&str>,
) -> ((String, Source), String) {
    let address = document.address();
    let page = &address.fetched;
    let canonical = address.canonical.clone().map(|url| (url, Source::Meta));
    let declared = subject.find(&["url"], |value: Value<'_>| address.resolve(&value.reference()?));
    let offered = subject
        .find(&["offers"], |value| address.resolve(&value.entity()?.values("url").next()?.reference()?));
    let home = declared.iter().chain(&offered).find(|(url, _)| is_in_other_category(url, page)).cloned();
    // A canonical URL that only repeats the request says nothing.
    let home = home.filter(|_| address.canonical.as_ref() == Some(page));
    for (mut url, source) in home.into_iter().chain(canonical).chain(declared) {
        url.set_fragment(None);
        if is_own(&url, page, name, sku) {
            let id = without_scheme(&url);
            return ((url.into(), source), id);
        }
    }

    // The same product is often linked from several categories, and with parameters that change nothing.
    let id = match (sku, own_segment(page, name)) {
        (Some(sku), last) if is_specific(&last) || names_item(&last, name, Some(sku)) => {
            format!("{}/{last} {sku}", site(page))
        }
        (Some(sku), _) => format!("{} {sku} {name}", site(page)),
        (None, _) => without_scheme(page),
    };
    ((page.to_string(), Source::Url), id)
}

/// Whether a URL has the page's numbered name in another directory, which is not that of another language.
fn is_in_other_category(url: &Url, page: &Url) -> bool {
    let language = |url: &Url| {
        url.path_segments()?
            .next()
            .filter(|it| it.split(['-', '_']).all(|part| part.len() <= 3))
            .map(str::to_owned)
    };
    let last = last_segment(url);
    url.query().is_none()
        && page.query().is_none()
        && last == last_segment(page)
        && last.contains(|c: char| c.is_ascii_digit())
        && language(url) == language(page)
        && url.path().trim_end_matches('/') != page.path().trim_end_matches('/')
}

/// Whether a URL that the page states is that of its item, and not one that other items may share.
fn is_own(url: &Url, page: &Url, name: &str, sku: Option<&str>) -> bool {
    if site(url) != site(page) {
        return false;
    }
    let last = last_segment(url);
    if names_item(&last, name, sku) {
        return true;
    }

    // Otherwise it may only leave out directories or parameters, or add some, such as a language, beside the item's number.
    let is_shared = |pair: &_| page.query_pairs().any(|own| own == *pair);
    let is_added = |name: &str| page.query_pairs().all(|(own, _)| own != name);
    let has_digit = |value: &str| value.contains(|c: char| c.is_ascii_digit());
    let shares_number = url.query_pairs().any(|pair| has_digit(&pair.1) && is_shared(&pair));
    let keeps_query = url
        .query_pairs()
        .all(|pair| is_shared(&pair) || shares_number && is_added(&pair.0) && !has_digit(&pair.1));
    let is_telling =
        is_specific(&last) || url.query().is_some_and(|query| query.contains(|c: char| c.is_ascii_digit()));
    let is_same = url.query() == page.query() && url.path() == page.path();
    is_same || last == last_segment(page) && keeps_query && is_telling
}

/// Whether the last part of a path is a number or a slug, and not the name of a script such as `view2.php`.
fn is_specific(segment: &str) -> bool {
    let stem = segment.trim_suffix(".html");
    !stem.contains('.') && (stem.contains(|c: char| c.is_ascii_digit()) || Words::of(stem).len() > 2)
}

fn names_item(segment: &str, name: &str, sku: Option<&str>) -> bool {
    let stem = segment.trim_suffix(".html");
    let has_sku = sku.map(letters).is_some_and(|sku| sku.len() >= 3 && letters(stem).contains(&sku));
    has_sku || Words::of(stem).likeness(&Words::of(name)) >= NAMED_ALIKE
}

/// The last segment, or the one with the whole name if only words follow it. `/pump-7/print` is a view of `/pump-7`.
fn own_segment(page: &Url, name: &str) -> String {
    let name = Words::of(name);
    for segment in page.path().trim_end_matches('/').rsplit('/') {
        let segment = percent_decode_str(segment).decode_utf8_lossy();
        if name.are_in(&Words::of(&segment)) {
            return segment.into_owned();
        }
        if is_specific(&segment) {
            break;
        }
    }
    last_segment(page)
}

fn last_segment(url: &Url) -> String {
    let last = url.path().trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    percent_decode_str(last).decode_utf8_lossy().into_owned()
}

fn site(url: &Url) -> &str {
    url[url::Position::BeforeHost..url::Position::AfterPort].trim_start_matches("www.")
}

fn without_scheme(url: &Url) -> String {
    format!("{}{}", site(url), &url[url::Position::BeforePath..url::Position::AfterQuery])
}
