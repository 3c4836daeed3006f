//! The links of a page whose markup shows that they change something. A core.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    element::{Element, ElementSet},
    links::{MAX_LINKS, MAX_VALUE},
    tokenizer::{Syntax, Tokenizer},
};

const HYPERLINKS: ElementSet = ElementSet::of(&[Element::A, Element::Area]);

/// What shows that a link changes something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// It asks first, and then requests its URL like any link.
    Confirmation,
    /// It is requested with another method than GET.
    Method,
}

/// The references, as written, of the links that ask for confirmation or name a method other than GET.
///
/// One that names a method is left out if the page also has a plain link to it: `/posts/7` shows a post, and deletes it.
pub fn find(html: &str, syntax: Syntax) -> BTreeMap<String, Mark> {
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
                "onclick" => confirms |= calls_confirm(&value.to_ascii_lowercase()),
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
    let with_method = with_method.difference(&plain).map(|href| (href.clone(), Mark::Method));
    with_method.chain(confirmed.into_iter().map(|href| (href, Mark::Confirmation))).collect()
}

/// Whether the word is in the script's code, and not only in one of its strings.
fn calls_confirm(script: &str) -> bool {
    script.split(['\'', '"']).step_by(2).any(|code| code.contains("confirm"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_counts_only_without_a_plain_link() {
        let html = "<a href=a data-method=DELETE></a><a href=b onclick='return confirm(1)'></a><a href=b></a>
            <a href=c data-turbo-method=delete data-turbo-confirm=Sure></a><a href=c></a>
            <a href=f onclick=track('confirmation')></a><a href=d data-method=get></a><a href=e hx-post=e></a><a href=# data-confirm=Sure></a>";
        assert_eq!(Vec::from_iter(find(html, Syntax::Html).into_keys()), ["a", "b", "e"]);
    }
}
