//! The references in a page's head that a crawl has no use for, but that can be broken: preview images, and links such as that to a
//! licence. A core.

use super::{
    element::{Element, ElementSet},
    tokenizer::{Syntax, Tokenizer},
};

const PREVIEWS: &str = "og:image og:image:url og:image:secure_url twitter:image twitter:image:src";
/// Other relations, such as `preconnect` and `pingback`, name nothing that answers a GET.
const RELATIONS: &str =
    "author contents copyright first glossary help index last license prefetch prerender search top up";
const MAX_REFERENCES: usize = 1_000;

fn has_any(list: &str, words: &str) -> bool {
    words.split_ascii_whitespace().any(|word| list.split(' ').any(|it| it.eq_ignore_ascii_case(word)))
}

/// As written.
pub fn references(html: &str, syntax: Syntax) -> Vec<String> {
    let mut found = Vec::new();
    let mut tags =
        Tokenizer::new(html, syntax, ElementSet::of(&[Element::Meta, Element::Link]), ElementSet::default());
    while let Some(tag) = tags.next_tag().filter(|_| found.len() < MAX_REFERENCES) {
        let value = |name| {
            let attribute = tags.attributes().find(|it| it.raw_name.eq_ignore_ascii_case(name));
            attribute.map_or_default(|it| it.value())
        };
        let reference = match tag.element {
            Element::Link if has_any(RELATIONS, &value("rel")) => value("href"),
            Element::Meta if has_any(PREVIEWS, &value("property")) || has_any(PREVIEWS, &value("name")) => {
                value("content")
            }
            _ => continue,
        };
        if !reference.trim().is_empty() {
            found.push(reference.trim().to_owned());
        }
    }
    found
}
