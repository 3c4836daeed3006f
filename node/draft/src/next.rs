//! Finds the link to the next page.

use std::collections::HashMap;

use dolomedes_page::{content::tag, document::Document, html::attribute, values::collapse_whitespace};

use super::{
    css::{self, Element},
    outline::quote,
};

/// A page may repeat its pager above and below the list, and for small screens.
const MAX_PAGERS: usize = 4;
const SELECTORS: [&str; 6] =
    ["a[rel~=next]", "link[rel~=next]", "a.next", ".next > a", "a[aria-label^=next i]", "a[class*=next i]"];
const LABELS: [&str; 11] = [
    "older",
    "next",
    "next page",
    "older posts",
    "weiter",
    "nächste seite",
    "suivant",
    "siguiente",
    "далее",
    "次へ",
    "下一页",
];

/// The selector of the links to a listing's further pages.
pub(super) fn link<'a>(document: &'a Document<'a>) -> Option<String> {
    labelled(document).or_else(|| numbered(document))
}

/// The numbers of a pager without a link to the next page. Page 1 is left out, because it often has two addresses.
fn numbered<'a>(document: &'a Document<'a>) -> Option<String> {
    let own = document.page.url;
    let stem = own.path().rsplit_once('.').map_or(own.path(), |(stem, _)| stem).trim_end_matches("index");
    for link in css::select(document, document.html().tree.root(), "a[href]") {
        let text: String =
            link.descendants().take(8).filter_map(|it| it.value().as_text()).map(|it| &**it).collect();
        let href = attribute(link.value(), "href").unwrap_or_default();
        if text.trim() != "2" || !document.resolve(href).is_ok_and(|url| url.path().starts_with(stem)) {
            continue;
        }
        let Some((before, _)) = href.rsplit_once(|c: char| c.is_ascii_digit()) else { continue };
        let marker =
            before.rsplit(|c: char| c.is_ascii_digit()).find(|part| !part.is_empty()).unwrap_or_default();
        if marker.len() > 1 && !marker.contains(['"', '#']) {
            return Some(format!(
                "xpath: {}",
                quote(&format!("//a[number(.) > 1][contains(@href, \"{marker}\")]"))
            ));
        }
    }
    None
}

/// A selector whose matches all lead to one other page.
fn labelled<'a>(document: &'a Document<'a>) -> Option<String> {
    let root = document.html().tree.root();
    let href = |link: &Element<'a>| attribute(link.value(), "href").filter(|href| !href.starts_with('#'));
    let is_page = |href: &str| {
        document
            .resolve(href)
            .is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url != *document.page.url)
    };
    let by_markup = SELECTORS.into_iter().find(|css| {
        let links = css::select(document, root, css);
        links
            .first()
            .and_then(href)
            .is_some_and(|first| is_page(first) && links.iter().all(|it| href(it) == Some(first)))
    });
    if let Some(css) = by_markup {
        return Some(format!("css: {}", quote(css)));
    }

    let mut links = Vec::new();
    let mut counts = HashMap::<String, usize>::new();
    for link in root.descendants().filter(|it| tag(it.value()) == "a" && it.descendants().nth(8).is_none()) {
        let text: String = link.descendants().filter_map(|it| it.value().as_text()).map(|it| &**it).collect();
        let text = collapse_whitespace(&text);
        let label = text.trim_matches([' ', '\u{a0}', '>', '»', '›', '→', '↓']).to_lowercase();
        let Some(href) = href(&link) else { continue };
        // A menu or a teaser says "more" too, but leads to another path.
        let continues_page =
            || document.resolve(href).is_ok_and(|url| url.path() == document.page.url.path());
        if (LABELS.contains(&&*label) || label == "more" && continues_page()) && is_page(href) {
            *counts.entry(text.clone()).or_default() += 1;
            links.push(text);
        }
    }
    // A word that many entries have, such as a tag named "next", is no pager.
    let text = links.iter().find(|text| counts[*text] <= MAX_PAGERS)?;
    Some(format!("xpath: {}", quote(&format!("//a[normalize-space()=\"{text}\"]"))))
}
