//! Recognises the parts of a page that are not its content, by their tags and by the words in their classes and ids.

use std::sync::LazyLock;

use rustc_hash::FxHashMap;
use scraper::Node;

use crate::content::view::Ref;
use crate::content::{formula, reveal, tag};
use crate::html::{attribute, reference};

/// The classes of an `aside` that belongs to the text.
const CALLOUTS: [&str; 9] =
    ["admonition", "callout", "note", "tip", "warning", "caution", "danger", "important", "footnote"];

/// What an element's markup says about it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Hint {
    None,
    /// Boilerplate, unless it holds the image itself.
    Caption,
    /// Boilerplate, unless it holds much of the page's text, as a wrapper with the class `has-sidebar` does.
    Likely,
    /// A footer, whose legal text may be the longest on a short page.
    Footer,
    /// Readers' comments and lists of other pages, which are often longer than the content.
    Secondary,
    Certain,
}

/// What its tag, role and style say.
pub(super) fn hint_of_markup(element: Ref<'_>) -> Hint {
    let node = element.value();
    let value = |name| attribute(node, name).unwrap_or_default();
    match (tag(node), value("role")) {
        ("button" | "label", _) if reveal::is_caption(element) => Hint::None,
        ("label", _) if is_ticked_off(element) => Hint::None,
        ("button" | "select" | "textarea" | "label" | "video" | "audio" | "object" | "canvas", _) => {
            Hint::Certain
        }
        ("noscript", _) if has_only_picture(element) => Hint::None,
        ("figcaption", _) => Hint::Caption,
        ("footer", _) | (_, "contentinfo") => Hint::Footer,
        ("aside", _) if value("class").split([' ', '-', '_']).any(|word| CALLOUTS.contains(&word)) => {
            Hint::None
        }
        (_, "note" | "doc-footnote" | "doc-endnotes") => Hint::None,
        ("nav" | "aside" | "header" | "dialog" | "form" | "noscript", _) => Hint::Likely,
        (
            _,
            "navigation" | "banner" | "search" | "complementary" | "dialog" | "alertdialog" | "menu"
            | "toolbar",
        ) => Hint::Likely,
        _ if is_floating(node) => Hint::Likely,
        _ if is_invisible(node)
            && !reveal::is_panel(node)
            && !formula::is_wrapper(element)
            && !formula::is_only_form(element) =>
        {
            Hint::Likely
        }
        _ => Hint::None,
    }
}

/// The same with the words in its classes.
pub(super) fn hint(element: Ref<'_>) -> Hint {
    let node = element.value();
    let value = |name| attribute(node, name).unwrap_or_default();
    if matches!(tag(node), "html" | "body" | "main" | "pre" | "code") {
        return Hint::None;
    }
    // A section's id repeats its heading, and the classes of a post list its categories and tags.
    let id_counts = matches!(tag(node), "div" | "ul" | "ol" | "p" | "span" | "table")
        && !value("class").starts_with("sect");
    let id = id_counts.then(|| value("id"));
    let names = value("class").split_ascii_whitespace().chain(id).chain([value("itemprop")]);
    let names = names.filter(|name| {
        !["tag-", "category-", "has-", "with-", "no-"].iter().any(|prefix| name.starts_with(prefix))
            && !is_utility(name)
    });
    let of_names = names.flat_map(words).map(of_word).max().unwrap_or(Hint::None);
    // In a table of data, a class such as `author` or `date` says what the value is.
    if of_names == Hint::Likely && is_table_value(element) {
        return hint_of_markup(element);
    }
    of_names.max(hint_of_markup(element))
}

/// Whether an element is a cell, or a phrase in one, and that cell's row or column has a header.
fn is_table_value(element: Ref<'_>) -> bool {
    let is_phrase =
        |it: &Ref<'_>| matches!(tag(it.value()), "a" | "span" | "time" | "b" | "i" | "em" | "strong");
    let cell = std::iter::once(element).chain(element.ancestors()).take(4).find(|it| !is_phrase(it));
    let Some(row) = cell.filter(|it| matches!(tag(it.value()), "td" | "th")).and_then(|cell| cell.parent())
    else {
        return false;
    };

    let has_header = |row: Ref<'_>| row.children().take(4).any(|it| tag(it.value()) == "th");
    let table = row.ancestors().nth(1);
    let first_row = table.and_then(|table| table.descendants().take(64).find(|it| tag(it.value()) == "tr"));
    has_header(row) || first_row.is_some_and(has_header)
}

/// Whether a label is an entry of a checklist. In a form, or with a value to send, it is that of a filter.
fn is_ticked_off(label: Ref<'_>) -> bool {
    // A single box with its label opens a menu.
    let is_repeated = |item: &Ref<'_>| {
        let siblings = item.prev_siblings().take(2).chain(item.next_siblings().take(2));
        siblings.into_iter().any(|it| it.children().take(4).any(|it| tag(it.value()) == "label"))
    };
    let in_list = label.ancestors().take(2).find(|it| tag(it.value()) == "li");
    let Some(item) = in_list.or_else(|| label.parent().filter(is_repeated)) else { return false };
    let mut inputs = item.descendants().take(12).filter(|it| tag(it.value()) == "input");
    let is_plain = |input: Ref<'_>| {
        attribute(input.value(), "type") == Some("checkbox") && attribute(input.value(), "name").is_none()
    };
    inputs.next().is_some_and(is_plain) && !item.ancestors().take(8).any(|it| tag(it.value()) == "form")
}

/// Whether a `noscript` element has the picture of a placeholder beside it, which has no address itself.
fn has_only_picture(noscript: Ref<'_>) -> bool {
    let is_picture = |it: &Ref<'_>| tag(it.value()) == "img";
    let siblings = noscript.prev_siblings().take(3).chain(noscript.next_siblings().take(3));
    let placeholder = siblings.flat_map(|it| it.descendants().take(4)).find(is_picture);
    let is_blank = |image: Ref<'_>| {
        reference(|name| attribute(image.value(), name).map(Into::into))
            .is_none_or(|it| it.is_empty() || it.starts_with("data:"))
    };
    noscript.descendants().take(8).any(|it| is_picture(&it)) && placeholder.is_some_and(is_blank)
}

/// Whether a class is a piece of style, such as `print:hidden` or `top-[--nav-height]`.
fn is_utility(class: &str) -> bool {
    class.bytes().any(|byte| matches!(byte, b':' | b'[' | b'('))
}

/// Whether only screen readers get its text.
pub(super) fn is_spoken_only(node: &Node) -> bool {
    const CLASSES: [&str; 5] =
        ["sr-only", "visually-hidden", "visuallyhidden", "screen-reader-text", "screenreader"];
    attribute(node, "class")
        .unwrap_or_default()
        .split_ascii_whitespace()
        .any(|class| CLASSES.contains(&class))
}

/// Whether a utility class fixes it to the window, as a dialog or a bar is.
fn is_floating(node: &Node) -> bool {
    tag(node) == "div"
        && attribute(node, "class").unwrap_or_default().split_ascii_whitespace().any(|class| class == "fixed")
}

/// Whether its style hides it.
pub(crate) fn is_unseen(node: &Node) -> bool {
    attribute(node, "style").is_some_and(|style| {
        let style = style.replace(' ', "").to_ascii_lowercase();
        style.contains("display:none") || style.contains("visibility:hidden")
    })
}

/// The same for the eye or for screen readers.
pub(super) fn is_invisible(node: &Node) -> bool {
    is_unseen(node) || attribute(node, "aria-hidden") == Some("true")
}

/// Whether a [`Hint::Likely`] element is boilerplate on any page, and not only beside an article.
pub(super) fn is_frame(node: &Node) -> bool {
    const IN_CONTENT: [&str; 14] = [
        "banner",
        "carousel",
        "slideshow",
        "gallery",
        "cta",
        "promo",
        "meta",
        "date",
        "author",
        "rating",
        "overlay",
        "tags",
        "timestamp",
        "byline",
    ];
    let value = |name| attribute(node, name).unwrap_or_default();
    let mut words =
        words(value("class")).chain(words(value("id"))).filter(|word| of_word(word) == Hint::Likely);
    matches!(tag(node), "nav" | "aside" | "header" | "dialog" | "form" | "noscript")
        || !matches!(value("role"), "" | "region" | "group" | "list" | "listitem")
        || is_invisible(node)
        || is_floating(node)
        || words.any(|word| !IN_CONTENT.iter().any(|it| word.eq_ignore_ascii_case(it)))
}

/// Whether an element is about something other than the page: comments, other pages, or the site.
pub(crate) fn is_beside(element: Ref<'_>) -> bool {
    let node = element.value();
    let is_in_post = || element.ancestors().any(|it| tag(it.value()) == "article");
    match hint(element) {
        Hint::Secondary => true,
        Hint::Footer => {
            !is_in_post()
                && !attribute(node, "class").is_some_and(|it| it.contains("entry") || it.contains("post"))
        }
        Hint::Likely => tag(node) == "nav" || is_sidebar(node) && !is_in_post(),
        _ => false,
    }
}

pub(super) fn is_review(node: &Node) -> bool {
    let value = |name| attribute(node, name).unwrap_or_default();
    let mut words = words(value("class")).chain(words(value("id")));
    words.any(|word| word.eq_ignore_ascii_case("review") || word.eq_ignore_ascii_case("reviews"))
}

pub(super) fn is_comment(node: &Node) -> bool {
    words(attribute(node, "class").unwrap_or_default()).any(|word| word.eq_ignore_ascii_case("comment"))
}

/// Whether the markup names it as a column or area beside the content.
pub(super) fn is_sidebar(node: &Node) -> bool {
    let value = |name| attribute(node, name).unwrap_or_default();
    let mut names = value("class").split_ascii_whitespace().chain([value("id")]);
    tag(node) == "aside"
        || value("role") == "complementary"
        || names.any(|name| matches!(name, "sidebar" | "widget" | "widgets") || name.ends_with("widget-area"))
}

/// Splits at punctuation and at the capitals of camel case.
pub(crate) fn words(mut name: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let start = name.bytes().position(|byte| byte.is_ascii_alphabetic())?;
        let rest = &name[start..];
        let capitals = rest.bytes().take_while(u8::is_ascii_uppercase).count();
        let length = capitals + rest.bytes().skip(capitals).take_while(u8::is_ascii_lowercase).count();
        let word;
        (word, name) = rest.split_at(length);
        Some(word)
    })
}

fn of_word(word: &str) -> Hint {
    const SECONDARY: &str = "comment comments commentlist disqus respond related relatedposts recommended recommendations outbrain taboola \
                             latest recirc popular trending teaser teasers cookie cookies consent gdpr";
    const LIKELY: &str = "nav navbar navigation navheader navfooter menu submenu breadcrumb breadcrumbs pager pagination sidebar \
                          sphinxsidebar masthead toolbar share shares sharing sharedaddy social newsletter subscribe \
                          subscription signup promo ad ads adsense advert advertisement advertising sponsor sponsored banner \
                          popup modal overlay byline author bio meta timestamp date dateline tags tooltip rollover gallery slideshow \
                          carousel disclaimer skip print rating login cta";
    static WORDS: LazyLock<FxHashMap<&str, Hint>> = LazyLock::new(|| {
        let list = |words: &'static str, hint| words.split_ascii_whitespace().map(move |word| (word, hint));
        list(SECONDARY, Hint::Secondary)
            .chain(list(LIKELY, Hint::Likely))
            .chain(list("footer copyright", Hint::Footer))
            .chain(list("caption credit credits", Hint::Caption))
            .collect()
    });
    let has_capitals = word.bytes().any(|byte| byte.is_ascii_uppercase());
    let found = if has_capitals { WORDS.get(&*word.to_ascii_lowercase()) } else { WORDS.get(word) };
    found.copied().unwrap_or(Hint::None)
}
