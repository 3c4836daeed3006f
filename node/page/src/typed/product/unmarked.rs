//! What a page without markup says about its product, apart from prices, codes and stock.

use super::place::Places;
use crate::content::tag;
use crate::declared::{Found, Source};
use crate::document::Document;
use crate::html::{attribute, reference};
use crate::metadata;
use crate::typed::{MAX_IMAGES, distinct};

/// The value of the first row such as `Brand: Acme` after the heading, if its label is one of `labels`.
pub(super) fn row(document: &Document<'_>, places: &mut Places, labels: &[&str]) -> Option<String> {
    /// Bytes of a row, and of the text in which it is looked for.
    const MAX_ROW: usize = 60;
    const AFTER: usize = 12_000;
    let shown = document.shown();
    let near = shown.around(document.heading()?.range.clone(), 0, AFTER);
    let mut next = near.start;
    for line in shown.text[near].split_inclusive('\n') {
        let start = next;
        next += line.len();
        let Some((label, value)) = line.split_once([':', '\t']).filter(|_| line.len() <= MAX_ROW) else {
            continue;
        };
        if !labels.iter().any(|known| label.trim().eq_ignore_ascii_case(known)) {
            continue;
        }
        // A row with more cells compares products, and one with more labels has other values too.
        let value = value.trim();
        if !value.is_empty() && !value.contains([':', '\t', '|']) && places.of(shown.node_at(start)?).is_own()
        {
            return Some(shown.plain(start + label.len() + 1..next).trim().to_owned());
        }
    }
    None
}

pub(super) fn gtin(document: &Document<'_>, places: &mut Places) -> Found<String> {
    let code = row(document, places, &["gtin", "ean", "ean13", "upc", "isbn", "isbn-13", "barcode"])?
        .replace(['-', ' '], "");
    let is_gtin = matches!(code.len(), 8 | 12..=14) && code.bytes().all(|byte| byte.is_ascii_digit());
    is_gtin.then_some((code, Source::Page))
}

/// The page's own description, if its text shows it too. Otherwise it may be the site's slogan.
pub(super) fn description(document: &Document<'_>, places: &mut Places) -> Found<String> {
    /// Bytes that must match. Templates cut the rest off.
    const START: usize = 40;
    let (text, source) = metadata::description(document)?;
    let (shown, after) = (document.shown(), document.heading()?.range.end);
    let at = after + shown.text[after..].find(&text[..text.floor_char_boundary(START)])?;
    places.of(shown.node_at(at)?).is_own().then_some((text, source))
}

/// The images that are named like the heading.
pub(super) fn images(document: &Document<'_>, places: &mut Places) -> Found<Vec<String>> {
    let heading = document.heading()?;
    let mut urls = Vec::new();
    for node in heading.node.tree().nodes().filter(|node| tag(node.value()) == "img") {
        let value = |name: &str| attribute(node.value(), name);
        if urls.len() < MAX_IMAGES
            && value("alt").map(str::trim) == Some(&heading.text)
            && !places.of(node).is_beside
        {
            let url =
                reference(|name| value(name).map(Into::into)).and_then(|it| document.address().resolve(&it));
            urls.extend(url.map(String::from));
        }
    }
    (!urls.is_empty()).then(|| (distinct(urls, MAX_IMAGES), Source::Page))
}
