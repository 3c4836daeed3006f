//! The links of a page whose markup shows that they change something. A core.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    element::{Element, ElementSet},
    links::{MAX_LINKS, MAX_VALUE},
    tokenizer::{Syntax, Tokenizer},
};

const STARTS: ElementSet = ElementSet::of(&[Element::A, Element::Area, Element::Button]);
const ENDS: ElementSet = ElementSet::of(&[Element::A]);

/// What shows that a link changes something, from the weakest evidence to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// It looks like a button.
    Button,
    /// It is requested with another method than GET.
    Method,
    /// It asks first, and then requests its URL like any link.
    Confirmation,
}

/// Whether an attribute of a link can give it a mark other than [`Mark::Button`]. Most pages have none, and need no second pass.
pub(super) fn may_mark(name: &[u8]) -> bool {
    let has = |word: &[u8]| name.windows(word.len()).any(|part| part.eq_ignore_ascii_case(word));
    name.len() > "class".len() && (has(b"onclick") || has(b"confirm") || has(b"method") || has(b"hx-"))
}

/// The references, as written, of the links that have a mark.
///
/// Only a confirmation counts if the page also has a plain link to the same place: `/posts/7` shows a post, and deletes it.
pub fn find(html: &str, syntax: Syntax) -> BTreeMap<String, Mark> {
    let mut tokenizer = Tokenizer::new(html, syntax, STARTS, ENDS);
    let mut links: Vec<(String, Option<Mark>)> = Vec::new();
    let mut is_in_link = false;
    while links.len() < MAX_LINKS
        && let Some(tag) = tokenizer.next_tag()
    {
        if tag.element == Element::Button {
            if is_in_link && let Some((_, mark)) = links.last_mut() {
                mark.get_or_insert(Mark::Button);
            }
            continue;
        }
        let link = if tag.is_end { None } else { read_link(&tokenizer) };
        is_in_link = link.is_some() && tag.element == Element::A;
        links.extend(link);
    }

    let plain = BTreeSet::from_iter(links.iter().filter(|(_, mark)| mark.is_none()).map(|(href, _)| href));
    let mut marked = BTreeMap::new();
    for wanted in [Mark::Button, Mark::Method, Mark::Confirmation] {
        for (href, mark) in &links {
            if *mark == Some(wanted) && (wanted == Mark::Confirmation || !plain.contains(href)) {
                marked.insert(href.clone(), wanted);
            }
        }
    }
    marked
}

fn read_link(tokenizer: &Tokenizer<'_>) -> Option<(String, Option<Mark>)> {
    let mut href = None;
    let [mut confirms, mut names_method, mut is_button] = [false; 3];
    for attribute in tokenizer.attributes().filter(|attribute| !attribute.exceeds(MAX_VALUE)) {
        let name = attribute.raw_name.to_ascii_lowercase();
        let value = attribute.value();
        let lower = || value.trim().to_ascii_lowercase();
        match name.trim_start_matches("data-") {
            "href" if name == "href" => href = href.or(Some(value.trim().to_owned())),
            "class" | "role" => is_button |= lower().contains("btn") || lower().contains("button"),
            "hx-post" | "hx-put" | "hx-patch" | "hx-delete" => names_method = true,
            "onclick" => confirms |= calls_confirm(&lower()),
            other if other.ends_with("method") => {
                names_method |= matches!(&*lower(), "post" | "put" | "patch" | "delete");
            }
            other => confirms |= other.contains("confirm") && value != "false",
        }
    }

    let href = href.filter(|href| !href.is_empty() && !href.starts_with('#'))?;
    let marks = [(names_method, Mark::Method), (confirms, Mark::Confirmation), (is_button, Mark::Button)];
    Some((href, marks.into_iter().find_map(|(applies, mark)| applies.then_some(mark))))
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

    #[test]
    fn a_button_is_known_by_its_class_its_role_or_its_content() {
        let html = "<a href=a class='btn btn-sm'></a><a href=b role=button></a><a href=c><button></button></a>
            <a href=d></a><button></button><a href=e class=ui-Button></a><a href=e></a><a href=f class=title></a>";
        assert_eq!(
            Vec::from_iter(find(html, Syntax::Html)),
            ["a", "b", "c"].map(|it| (it.into(), Mark::Button))
        );
    }
}
