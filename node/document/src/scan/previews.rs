//! The images that other sites show in a preview of a page. A core.

use super::{
    element::{Element, ElementSet},
    tokenizer::{Syntax, Tokenizer},
};

const PROPERTIES: [&str; 5] =
    ["og:image", "og:image:url", "og:image:secure_url", "twitter:image", "twitter:image:src"];
const MAX_IMAGES: usize = 100;

/// As written.
pub fn images(html: &str, syntax: Syntax) -> Vec<String> {
    let mut found = Vec::new();
    if memchr::memmem::find(html.as_bytes(), b":image").is_none() {
        return found;
    }
    let mut tags = Tokenizer::new(html, syntax, ElementSet::of(&[Element::Meta]), ElementSet::default());
    while tags.next_tag().is_some() && found.len() < MAX_IMAGES {
        let value =
            |name| tags.attributes().find(|it| it.raw_name.eq_ignore_ascii_case(name)).map(|it| it.value());
        let is_image =
            ["property", "name"].into_iter().filter_map(value).any(|name| PROPERTIES.contains(&&*name));
        if is_image && let Some(content) = value("content").filter(|it| !it.trim().is_empty()) {
            found.push(content.trim().to_owned());
        }
    }
    found
}
