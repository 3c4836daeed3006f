//! Finds a page's main content. Its structure tells whether it is a [thread], an [article], or an [overview] such as a shop's
//! category.

mod article;
pub(crate) mod boilerplate;
mod declared;
mod essentials;
mod lines;
mod measure;
mod overview;
mod thread;

use ego_tree::NodeId;
use rustc_hash::FxHashSet;

use self::boilerplate::Hint;
use self::declared::Declared;
use self::measure::{Element, MIN_ARTICLE, measure};
use super::view::View;
use crate::document::Document;
use crate::shown::{Heading, heading_level};

/// A page's main content.
pub(super) struct Main<'a> {
    /// Its parts, in order.
    pub views: Vec<View<'a>>,
    /// The page's heading, unless it is in one of them.
    pub title: Option<View<'a>>,
    /// Whether it is most of the page, because no part stood out.
    pub is_uncertain: bool,
    /// Whether it is one running text.
    pub is_article: bool,
}

pub(super) fn find<'a>(document: &Document<'a>) -> Main<'a> {
    let mut whole = View::of(document.arranged().tree.root());
    let measured = measure(&whole, whole.root, false, false);
    let declared = Declared::of(document);
    if declared.is_product && !declared.is_article {
        overview::remove_reviews(&measured, &mut whole.removed);
    }
    if let Some(heading) = document.heading() {
        remove_before_heading(&measured, heading, &mut whole.removed);
    }
    let narrowed = (!whole.removed.is_empty()).then(|| measured.without(&whole));
    let page = narrowed.as_ref().unwrap_or(&measured);

    let views = thread::select(&whole, page, declared);
    let mut main = Main { views, title: None, is_uncertain: false, is_article: false };
    if main.views.is_empty() {
        let article = article::select(whole.clone(), page);
        let overview = overview::select(whole.clone(), page, declared);
        let as_article = page.without(&article);
        let choice = choose(&as_article, &page.without(&overview), declared);
        main.is_uncertain = choice == Choice::Uncertain;
        main.is_article = choice == Choice::Article && as_article.text.prose >= MIN_ARTICLE;

        let mut view = if choice == Choice::Article { article } else { overview };
        if main.is_article && (declared.is_article || declared.is_shared_as_article) {
            article::remove_teasers(&as_article, document.heading(), &mut view.removed);
        }
        lines::restore(&mut view);
        main.views.push(view);
        essentials::add(&mut main.views, &whole, &measured, document, declared, main.is_article);
    }

    let only = only_title(page).map(|title| title.node);
    if let Some(title) =
        only.or_else(|| Some(document.heading()?.node).filter(|it| heading_level(*it).is_some()))
        && !main.views.iter().any(|view| view.includes(title))
    {
        main.title = Some(whole.below(title));
    }
    main
}

/// Removes the menus and notices above the page's heading, however much of its text they have.
fn remove_before_heading(element: &Element<'_>, heading: &Heading<'_>, removed: &mut FxHashSet<NodeId>) {
    /// Characters of a notice.
    const MAX_NOTICE: usize = 1_000;
    for child in &element.children {
        if child.node.id() == heading.node.id() {
            return;
        }
        if heading.path.contains(&child.node.id()) {
            return remove_before_heading(child, heading, removed);
        }
        let is_menu = child.hint == Hint::Likely
            && (2 * child.text.links > child.text.all || child.tag() == "nav")
            && boilerplate::is_frame(child.node.value());
        let is_notice = child.hint == Hint::Secondary && child.text.all < MAX_NOTICE;
        if is_menu || is_notice || heading.waiting.contains(&child.node.id()) {
            removed.insert(child.node.id());
        } else if !overview::is_post(child) {
            remove_before_heading(child, heading, removed);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Choice {
    Article,
    Overview,
    /// An overview, but only because the article would be a small part of the page.
    Uncertain,
}

/// Chooses between what the page gives as an `article` and as an `overview`.
fn choose(article: &Element<'_>, overview: &Element<'_>, declared: Declared) -> Choice {
    /// The longest text in one place, up to which a page may consist of sections.
    const MAX_SECTION: usize = 700;
    /// The same from which a page is believed that calls itself an article.
    const MIN_STORY: usize = 500;
    if overview.text.all < MIN_ARTICLE && article.text.all > 0 && overview::in_cards(overview) == 0 {
        return Choice::Article;
    }
    let share = |part: usize| part as f64 / overview.text.all.max(1) as f64;
    let flow = article.longest_flow();
    let kept = share(article.text.all);
    let cards = share(overview::in_cards(overview));
    let says_article = declared.is_article || declared.is_shared_as_article;
    let has_unmarked_menus = share(overview.text.links) > 0.4 && cards < 0.3;
    let is_story = flow >= MIN_ARTICLE && has_unmarked_menus || flow >= MIN_STORY && says_article;
    if kept < 0.125 && !is_story {
        return if cards > 0.5 { Choice::Overview } else { Choice::Uncertain };
    }
    let is_scattered = share(flow) < 0.25;
    let is_list =
        !says_article && (is_scattered && cards > 0.4 || flow < MAX_SECTION && cards > 0.5 || cards > 0.9);
    let has_sections =
        is_scattered && !is_story && flow < MAX_SECTION && kept < if says_article { 0.3 } else { 0.85 };
    let is_product = declared.is_product && !says_article && overview.text.all >= MIN_ARTICLE;
    if is_list || has_sections || is_product { Choice::Overview } else { Choice::Article }
}

/// The page's `h1`, if it has just one with text.
fn only_title<'e, 'a>(element: &'e Element<'a>) -> Option<&'e Element<'a>> {
    if element.tag() == "h1" {
        return Some(element);
    }
    let has_text = |it: &Element<'_>| it.tag() == "h1" && it.text.all > 0;
    let mut titled =
        element.children.iter().filter(|child| child.has_title && child.find(&has_text).is_some());
    let first = titled.next()?;
    if titled.next().is_some() { None } else { only_title(first) }
}
