//! The links of a page whose markup shows that they change something. A core.

use std::collections::BTreeSet;

use super::{
    element::{Element, ElementSet},
    links::{MAX_LINKS, MAX_VALUE},
    tokenizer::{Syntax, Tokenizer},
};

const HYPERLINKS: ElementSet = ElementSet::of(&[Element::A, Element::Area]);

/// The references, as written, of the links that ask for confirmation or name a method other than GET.
///
/// One that names a method is left out if the page also has a plain link to it: `/posts/7` shows a post, and deletes it.
pub fn find(html: &str, syntax: Syntax) -> BTreeSet<String> {
    let mut tokenizer = Tokenizer::new(html, syntax, HYPERLINKS, ElementSet::default());
    let [mut confirmed, mut with_method, mut plain] = <[BTreeSet<String>; 3]>::default();
    while confirmed.len() + with_method.len() + plain.len() < MAX_LINKS && tokenizer.next_tag().is_some() {
        let mut href = None;
        let mut confirms = false;
        let mut names_method = false;
        for attribute in tokenizer.attributes().filter(|attribute| !attribute.exceeds(MAX_VALUE)) {
            let name = attribute.raw_name.to_ascii_lowercase();
            let value = attribute.value();
            match name.trim_start_matches("data-") {
                "href" if name == "href" => href = href.or(Some(value.trim().to_owned())),
                "hx-post" | "hx-put" | "hx-patch" | "hx-delete" => names_method = true,
                "onclick" => confirms |= value.to_ascii_lowercase().contains("confirm"),
                other if other.ends_with("method") => {
                    names_method |=
                        matches!(&*value.trim().to_ascii_lowercase(), "post" | "put" | "patch" | "delete");
                }
                other => confirms |= other.contains("confirm") && value != "false",
            }
        }
        let links = match (names_method, confirms) {
            (true, _) => &mut with_method,
            (false, true) => &mut confirmed,
            (false, false) => &mut plain,
        };
        links.extend(href.filter(|href| !href.is_empty() && !href.starts_with('#')));
    }
    confirmed.extend(with_method.difference(&plain).cloned());
    confirmed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_counts_only_without_a_plain_link() {
        let html = "<a href=a data-method=DELETE></a><a href=b onclick='return confirm(1)'></a><a href=b></a>
            <a href=c data-turbo-method=delete data-turbo-confirm=Sure></a><a href=c></a>
            <a href=d data-method=get></a><a href=e hx-post=e></a><a href=# data-confirm=Sure></a>";
        assert_eq!(Vec::from_iter(find(html, Syntax::Html)), ["a", "b", "e"]);
    }
}
