//! Finds the link to the next page.

use super::css::{self, Element};
use super::outline::quote;
use crate::content::tag;
use crate::document::Document;
use crate::html::attribute;
use crate::values::collapse_whitespace;

const SELECTORS: [&str; 6] =
    ["a[rel~=next]", "link[rel~=next]", "a.next", ".next > a", "a[aria-label^=next i]", "a[class*=next i]"];
const LABELS: [&str; 10] = [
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

/// A selector whose matches all lead to one other page.
pub(super) fn link<'a>(document: &'a Document<'a>) -> Option<String> {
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
    by_markup.map(|css| format!("css: {}", quote(css))).or_else(|| {
        let links =
            root.descendants().filter(|it| tag(it.value()) == "a" && it.descendants().nth(8).is_none());
        links.into_iter().find_map(|link| {
            let text: String =
                link.descendants().filter_map(|it| it.value().as_text()).map(|it| &**it).collect();
            let text = collapse_whitespace(&text);
            let label = text.trim_matches([' ', '\u{a0}', '>', '»', '›', '→']).to_lowercase();
            (LABELS.contains(&&*label) && href(&link).is_some_and(is_page))
                .then(|| format!("xpath: {}", quote(&format!("//a[normalize-space()=\"{text}\"]"))))
        })
    })
}
