//! The content of an article: the element with the most running text and the least else, without its [boilerplate].

use ego_tree::NodeId;
use rustc_hash::FxHashSet;

use super::boilerplate::{self, Hint};
use super::measure::{Element, MAX_TEASER, MIN_ARTICLE, MIN_PROSE, Text, landmark};
use crate::content::tag;
use crate::content::view::{Ref, View};
use crate::html::attribute;
use crate::shown::Heading;

/// With this many, it is an article however much else the page has.
const LONG_ARTICLE: usize = 1_000;

/// Narrows `view`, of which `page` is the measurement.
pub(super) fn select<'a>(mut view: View<'a>, page: &Element<'a>) -> View<'a> {
    let mut page = page;
    let without_sidebars;
    if let Some(post) = titled_article(page).or_else(|| landmark(page))
        && post.text.prose < MIN_ARTICLE
        && has_body(post)
    {
        // Beside a short post, a sidebar has the most text.
        remove_sidebars(page, post, &mut view.removed);
        let texts_in = |node: Ref<'_>| {
            node.descendants().filter(|it| has_class(*it, &["entry-content", "e-content"])).count()
        };
        if post.has_title && texts_in(post.node) == 1 && texts_in(page.node) == 1 {
            // These microformats name the post's own text, so an unmarked column beside it is no content either.
            view.root = post.node;
        }
        without_sidebars = page.without(&view);
        page = &without_sidebars;
    }
    let primary = prose_outside_secondary(page);
    remove_boilerplate(page, (primary, page.text.prose), &mut view.removed);
    if has_titled_article(page) {
        remove_other_articles(page, &mut view.removed);
    }
    let page = page.without(&view);
    if page.text.all == 0 {
        return view.below(view.root);
    }
    let best = narrow(best(&page));
    let is_article = best.text.prose >= LONG_ARTICLE
        || best.text.prose >= MIN_ARTICLE && 5 * best.text.all >= page.text.all;
    // Where the replies are the content, so is the short question before them.
    let is_article = is_article && primary >= MIN_ARTICLE;
    match landmark(&page).filter(|main| main.has_title) {
        // A reference page has signatures and lists of members around its longest description.
        Some(main) if !is_article || main.text.code > best.text.code || !main.contains(best) => {
            view.root = main.node;
        }
        _ if is_article => {
            view.root = best.node;
            remove_link_lists(best, &mut view.removed);
        }
        _ => {}
    }
    // A subsection belongs to its section.
    while let Some(parent) = view.root.parent()
        && [view.root, parent].iter().all(|node| tag(node.value()) == "section")
    {
        view.root = parent;
    }
    // Rows are nothing without their table.
    while matches!(tag(view.root.value()), "tr" | "tbody")
        && let Some(parent) = view.root.parent()
    {
        view.root = parent;
    }
    view
}

pub(super) fn prose_outside_secondary(element: &Element<'_>) -> usize {
    let inner =
        element.children.iter().map(|child| child.text.prose - prose_outside_secondary(child)).sum::<usize>();
    if element.hint >= Hint::Secondary && !element.has_title {
        0
    } else {
        element.text.prose.saturating_sub(inner)
    }
}

/// `primary` and `all` are the page's running text without and with the secondary parts.
fn remove_boilerplate(
    element: &Element<'_>,
    (primary, all): (usize, usize),
    removed: &mut FxHashSet<NodeId>,
) {
    for child in &element.children {
        // In a forum, the comments are the content.
        let holds_content = match child.hint {
            _ if child.text.all < MIN_PROSE && child.is_label_for_screen_readers() => false,
            Hint::None => true,
            _ if child.has_title && landmark(child).is_some_and(|main| main.has_title) => true,
            // The header of a section, as opposed to that of the page or article.
            Hint::Likely if tag(child.node.value()) == "header" && child.is_only_heading() => true,
            Hint::Caption if child.has_image => true,
            Hint::Likely
                if child.has_quote && child.text.all < MAX_TEASER && tag(child.node.value()) != "aside" =>
            {
                true
            }
            Hint::Caption | Hint::Likely => {
                2 * prose_outside_secondary(child) > primary
                    || primary < MIN_ARTICLE && 2 * child.text.prose > all
            }
            Hint::Footer => {
                child.has_title || child.text.prose >= LONG_ARTICLE && 4 * child.text.prose > 3 * all
            }
            Hint::Secondary => {
                child.has_title && 4 * child.text.prose > all
                    || primary < MIN_ARTICLE && child.text.prose >= MIN_PROSE
            }
            Hint::Certain => false,
        };
        if holds_content {
            remove_boilerplate(child, (primary, all), removed);
        } else {
            removed.insert(child.node.id());
        }
    }
}

fn has_class(node: Ref<'_>, names: &[&str]) -> bool {
    attribute(node.value(), "class")
        .unwrap_or_default()
        .split_ascii_whitespace()
        .any(|name| names.contains(&name))
}

fn titled_article<'e, 'a>(element: &'e Element<'a>) -> Option<&'e Element<'a>> {
    if !element.has_title {
        return None;
    }
    let name = tag(element.node.value());
    if name == "article" || name == "div" && has_class(element.node, &["post", "hentry", "h-entry"]) {
        Some(element)
    } else {
        element.children.iter().find_map(titled_article)
    }
}

/// Whether it has text or an image apart from its title and boilerplate.
fn has_body(element: &Element<'_>) -> bool {
    let in_children: usize = element.children.iter().map(|child| child.text.all).sum();
    match tag(element.node.value()) {
        "h1" => false,
        "img" => true,
        _ => {
            element.text.all > in_children
                || element.children.iter().any(|child| child.hint <= Hint::Caption && has_body(child))
        }
    }
}

fn remove_sidebars(element: &Element<'_>, post: &Element<'_>, removed: &mut FxHashSet<NodeId>) {
    for child in element.children.iter().filter(|child| child.node != post.node) {
        if boilerplate::is_sidebar(child.node.value()) && !child.contains(post) {
            removed.insert(child.node.id());
        } else {
            remove_sidebars(child, post, removed);
        }
    }
}

fn has_titled_article(element: &Element<'_>) -> bool {
    let is_article = tag(element.node.value()) == "article" && element.text.prose >= MIN_ARTICLE;
    element.has_title && (is_article || element.children.iter().any(has_titled_article))
}

fn remove_other_articles(element: &Element<'_>, removed: &mut FxHashSet<NodeId>) {
    for child in &element.children {
        match tag(child.node.value()) {
            "article" => removed.extend((!child.has_title).then(|| child.node.id())),
            _ => remove_other_articles(child, removed),
        }
    }
}

fn best<'e, 'a>(element: &'e Element<'a>) -> &'e Element<'a> {
    let containers =
        element.children.iter().filter(|child| !child.children.is_empty() && tag(child.node.value()) != "p");
    containers
        .map(best)
        .fold(element, |best, other| if other.text.score() >= best.text.score() { other } else { best })
}

/// Descends while one child has nearly all of the running text, and no sibling continues it.
fn narrow<'e, 'a>(element: &'e Element<'a>) -> &'e Element<'a> {
    let Some(largest) = element.children.iter().max_by_key(|child| child.text.prose) else { return element };
    let kind = |element: &Element<'a>| (tag(element.node.value()), attribute(element.node.value(), "class"));
    let paragraph = largest
        .children
        .iter()
        .max_by_key(|child| child.text.prose)
        .map(kind)
        .filter(|(_, class)| class.is_some());
    let continues = |other: &Element<'a>| {
        let is_text = matches!(kind(other).0, "p" | "pre" | "table" | "dl" | "blockquote");
        other.node.id() != largest.node.id()
            && other.text.prose > 0
            && (kind(other) == kind(largest) || Some(kind(other)) == paragraph || is_text)
    };
    let is_container = matches!(
        kind(largest).0,
        "html" | "body" | "main" | "article" | "section" | "div" | "form" | "td" | "span" | "center" | "font"
    ) || kind(largest).0.contains('-');
    if is_container
        && largest.text.prose as f64 >= 0.75 * element.text.prose as f64
        && !element.children.iter().any(continues)
    {
        narrow(largest)
    } else {
        element
    }
}

/// Removes the blocks that consist of links, as long as they are a small part of the content.
fn remove_link_lists(content: &Element<'_>, removed: &mut FxHashSet<NodeId>) {
    fn collect<'e, 'a>(element: &'e Element<'a>, found: &mut Vec<&'e Element<'a>>) {
        for child in &element.children {
            let (name, Text { all, links, prose, .. }) = (tag(child.node.value()), child.text);
            if matches!(name, "div" | "section" | "ul" | "p") && prose == 0 && 10 * links > 7 * all {
                found.push(child);
            } else if !matches!(name, "pre" | "table" | "dl" | "blockquote" | "li") {
                collect(child, found);
            }
        }
    }
    let mut lists = Vec::new();
    collect(content, &mut lists);
    if 3 * lists.iter().map(|list| list.text.all).sum::<usize>() < content.text.all {
        removed.extend(lists.iter().map(|list| list.node.id()));
    }
}

/// Removes the teasers before an article's heading and after its last paragraph.
pub(super) fn remove_teasers(
    article: &Element<'_>,
    heading: Option<&Heading<'_>>,
    removed: &mut FxHashSet<NodeId>,
) {
    if let Some(heading) = heading {
        let mut before = Vec::new();
        let mut element = article;
        while let Some(at) = element.children.iter().position(|child| heading.path.contains(&child.node.id()))
        {
            before.extend(
                element.children[..at]
                    .iter()
                    .filter(|child| child.text.all >= MAX_TEASER && 8 * child.text.links > child.text.all),
            );
            element = &element.children[at];
        }
        if before.iter().map(|it| it.text.prose).sum::<usize>() < 2 * article.text.prose / 3 {
            removed.extend(before.iter().map(|it| it.node.id()));
        }
    }

    let mut element = article;
    while let Some(last) = element.children.iter().rposition(|child| child.text.prose > 0) {
        let after = element.children[last + 1..]
            .iter()
            .filter(|child| child.has_linked_heading || child.has_linked_card);
        removed
            .extend(after.filter(|child| 4 * child.text.all < article.text.all).map(|child| child.node.id()));
        element = &element.children[last];
    }
}
