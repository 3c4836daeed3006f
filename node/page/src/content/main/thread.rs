//! The content of a discussion: the text of each post, with its author and time.
//!
//! Posts come from one template, so their bodies have the same tag and class. Unlike the comments below an article, they have
//! most of the page's running text, including the first.

use std::collections::HashMap;

use ego_tree::NodeId;
use rustc_hash::FxHashSet;

use super::boilerplate::{self, Hint};
use super::declared::Declared;
use super::measure::{Element, MIN_ARTICLE, MIN_PROSE};
use crate::content::view::View;
use crate::html::attribute;

/// The kinds of element with the most running text that are tried as the bodies of posts.
const MAX_CANDIDATES: usize = 3;
/// With so many posts, authors are evidence enough. Times are often plain text.
const MANY_POSTS: usize = 5;
/// Characters of a name or a time.
const MAX_LABEL: usize = 40;

type Kind<'a> = (&'a str, &'a str);

struct Post<'e, 'a> {
    /// The largest element that has no other post's body.
    frame: &'e Element<'a>,
    body: &'e Element<'a>,
}

/// The parts of the posts; none if the page is not a thread.
pub(super) fn select<'a>(whole: &View<'a>, page: &Element<'a>, declared: Declared) -> Vec<View<'a>> {
    let mut flows = HashMap::new();
    add_flows(page, ("", ""), &mut flows);
    let mut candidates: Vec<_> = flows.into_iter().collect();
    candidates.sort_unstable_by_key(|(kind, flow)| (std::cmp::Reverse(*flow), *kind));
    for (kind, _) in candidates.into_iter().take(MAX_CANDIDATES) {
        let mut posts = Vec::new();
        collect_posts(page, kind, &mut posts);
        if is_thread(page, &posts, declared) {
            let question = question(whole, page, &posts);
            return question.into_iter().chain(posts.iter().flat_map(|post| parts(whole, post))).collect();
        }
    }
    Vec::new()
}

/// The text before the posts, where the one that they answer has a template of its own.
fn question<'a>(whole: &View<'a>, page: &Element<'a>, posts: &[Post<'_, 'a>]) -> Option<View<'a>> {
    let first = posts.first()?.frame;
    let mut best: Option<&Element<'a>> = None;
    let mut is_after_title = false;
    let mut open = vec![page];
    while let Some(element) = open.pop().filter(|it| it.node.id() != first.node.id()) {
        is_after_title |= element.tag() == "h1";
        let is_around = element.has_title || element.contains(first);
        if element.hint > Hint::Caption && !is_around {
            continue;
        }
        if is_after_title && !is_around && element.flow() > best.map_or(MIN_PROSE, Element::flow) {
            best = Some(element);
        }
        open.extend(element.children.iter().rev());
    }
    best.map(|question| whole.below(question.node))
}

fn can_be_body(element: &Element<'_>) -> bool {
    matches!(element.tag(), "div" | "td" | "section" | "article" | "blockquote" | "span")
        && !element.class().is_empty()
}

/// Adds the running text to the kind of the nearest element that can be a body.
fn add_flows<'a>(element: &Element<'a>, around: Kind<'a>, flows: &mut HashMap<Kind<'a>, usize>) {
    let is_body = can_be_body(element) && element.tag() != "blockquote";
    let kind = if is_body { (element.tag(), element.class()) } else { around };
    let flow = element.flow();
    if flow > 0 && !kind.0.is_empty() {
        *flows.entry(kind).or_default() += flow;
    }
    for child in &element.children {
        if child.text.prose > 0 && !matches!(child.tag(), "p" | "blockquote" | "pre") {
            add_flows(child, kind, flows);
        }
    }
}

fn collect_posts<'e, 'a>(element: &'e Element<'a>, kind: Kind<'a>, posts: &mut Vec<Post<'e, 'a>>) {
    if element.text.all == 0 || matches!(element.tag(), "aside" | "nav" | "footer") {
        return;
    }
    if element.tag() == kind.0 && element.class() == kind.1 {
        return posts.push(Post { frame: element, body: element });
    }
    let before = posts.len();
    for child in &element.children {
        collect_posts(child, kind, posts);
    }
    // A reply may be nested in the post that it answers.
    let is_nested =
        |first: &Post<'_, '_>| first.frame.find(&is_time).is_none() && element.find(&is_time).is_some();
    match &mut posts[before..] {
        [only] => only.frame = element,
        [first, ..] if element.hint == Hint::Secondary && is_nested(first) => first.frame = element,
        _ => {}
    }
}

fn is_thread(page: &Element<'_>, posts: &[Post<'_, '_>], declared: Declared) -> bool {
    if posts.len() < 2 {
        return false;
    }
    let is_signed = |post: &&Post<'_, '_>| {
        post.frame.hint == Hint::Secondary && boilerplate::is_comment(post.frame.node.value())
            || label(post, &is_author).is_some()
                && (posts.len() >= MANY_POSTS || label(post, &is_time).is_some())
    };
    let signed = posts.iter().filter(is_signed).count();
    let teasers = posts
        .iter()
        .filter(|post| post.frame.has_linked_heading && label(post, &is_headline).is_some())
        .count();
    if 3 * signed < 2 * posts.len() || 2 * teasers > posts.len() {
        return false;
    }
    let frames: FxHashSet<NodeId> = posts.iter().map(|post| post.frame.node.id()).collect();
    let in_posts: usize = posts.iter().map(|post| post.body.text.prose).sum();
    let outside = prose_outside(page, &frames).max(longest_flow_outside(page, &frames) / 2);
    let has_own_question = declared.is_discussion && !declared.is_article;
    let has_article = declared.is_article && !declared.is_discussion && outside >= MIN_ARTICLE;
    in_posts > outside && outside < 2 * MIN_ARTICLE && !has_article
        || has_own_question && 2 * in_posts > outside
}

/// The running text that is neither in a post nor boilerplate.
fn prose_outside(element: &Element<'_>, frames: &FxHashSet<NodeId>) -> usize {
    if frames.contains(&element.node.id()) {
        return 0;
    }
    let mut prose = element.text.prose;
    for child in element.children.iter().filter(|child| child.text.prose > 0) {
        let is_wrapper =
            2 * child.text.prose > element.text.prose && child.hint < Hint::Footer || child.has_title;
        let kept = if child.hint == Hint::None || is_wrapper { prose_outside(child, frames) } else { 0 };
        prose = prose.saturating_sub(child.text.prose) + kept;
    }
    prose
}

/// Whatever its class says, a long text outside the posts is an article that they comment on.
fn longest_flow_outside(element: &Element<'_>, frames: &FxHashSet<NodeId>) -> usize {
    if element.text.prose == 0 || frames.contains(&element.node.id()) {
        return 0;
    }
    element.children.iter().map(|child| longest_flow_outside(child, frames)).fold(element.flow(), usize::max)
}

fn has_word(element: &Element<'_>, words: &[&str]) -> bool {
    let names = [element.class(), attribute(element.node.value(), "itemprop").unwrap_or_default()];
    names
        .into_iter()
        .flat_map(boilerplate::words)
        .any(|word| words.iter().any(|it| word.eq_ignore_ascii_case(it)))
}

fn is_author(element: &Element<'_>) -> bool {
    const WORDS: [&str; 8] = ["author", "username", "user", "creator", "poster", "member", "hnuser", "by"];
    const PATHS: [&str; 6] = ["/user", "/member", "/profile", "/u/", "/~", "user?"];
    let is_profile = || {
        let href = attribute(element.node.value(), "href").unwrap_or_default();
        PATHS.iter().any(|path| href.contains(path))
    };
    (1..=MAX_LABEL).contains(&element.text.all) && (has_word(element, &WORDS) || is_profile())
}

/// A heading that links to another page, other than its author's.
fn is_headline(element: &Element<'_>) -> bool {
    element.has_linked_heading
        && matches!(element.tag(), "h2" | "h3" | "h4" | "h5" | "h6")
        && element.find(&is_author).is_none()
}

fn is_time(element: &Element<'_>) -> bool {
    const WORDS: [&str; 7] = ["date", "time", "timestamp", "datetime", "age", "postdate", "relativetime"];
    element.tag() == "time" || (1..=MAX_LABEL).contains(&element.text.all) && has_word(element, &WORDS)
}

/// The first element of a post, outside its body, that matches.
fn label<'e, 'a>(post: &Post<'e, 'a>, matches: &impl Fn(&Element<'a>) -> bool) -> Option<&'e Element<'a>> {
    let mut open = vec![post.frame];
    while let Some(element) = open.pop() {
        if element.node.id() == post.body.node.id() {
            continue;
        }
        if matches(element) {
            return Some(element);
        }
        open.extend(element.children.iter().rev());
    }
    None
}

fn parts<'a>(whole: &View<'a>, post: &Post<'_, 'a>) -> Vec<View<'a>> {
    let mut author = label(post, &is_author);
    // The innermost one is the name alone.
    while let Some(inner) = author.and_then(|it| it.children.iter().find_map(|child| child.find(&is_author)))
    {
        author = Some(inner);
    }
    let time = label(post, &is_time).filter(|time| author.is_none_or(|author| !author.contains(time)));
    let mut parts: Vec<_> = author.into_iter().chain(time).map(|label| whole.below(label.node)).collect();
    let mut body = whole.below(post.body.node);
    remove_controls(post.body, &mut body.removed);
    parts.push(body);
    parts
}

fn remove_controls(element: &Element<'_>, removed: &mut FxHashSet<NodeId>) {
    for child in &element.children {
        if child.hint == Hint::Certain || has_word(child, &["signature"]) {
            removed.insert(child.node.id());
        } else {
            remove_controls(child, removed);
        }
    }
}
