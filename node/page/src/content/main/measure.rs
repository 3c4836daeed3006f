//! Counts the text of each element, and how much of it is running text.

use scraper::Node;

use super::boilerplate::{self, Hint};
use crate::content::view::{Ref, View};
use crate::content::{Gap, tag};
use crate::html::attribute;

/// Characters outside links from which a block is running text.
pub(super) const MIN_PROSE: usize = 50;
/// With fewer characters of running text, a page is a list or an index.
pub(super) const MIN_ARTICLE: usize = 200;
/// Up to this many characters under a linked heading advertise another page.
pub(super) const MAX_TEASER: usize = 400;

/// The characters in an element, without white space.
#[derive(Clone, Copy, Default)]
pub(super) struct Text {
    pub all: usize,
    pub links: usize,
    pub prose: usize,
    pub code: usize,
    /// Those that are not yet in a block, and those of them in links.
    loose: usize,
    loose_links: usize,
}

impl Text {
    fn add(&mut self, other: Self) {
        self.all += other.all;
        self.links += other.links;
        self.prose += other.prose;
        self.code += other.code;
        self.loose += other.loose;
        self.loose_links += other.loose_links;
    }

    fn end_block(&mut self, is_content: bool) {
        let (loose, links) = (std::mem::take(&mut self.loose), std::mem::take(&mut self.loose_links));
        if is_content && 2 * links < loose || loose - links >= MIN_PROSE && 3 * links < 2 * loose {
            self.prose += loose;
        }
    }

    /// Running text counts for an element, and other text against it.
    pub(super) fn score(self) -> f64 {
        self.prose as f64 - 0.5 * (self.all - self.prose) as f64
    }
}

/// An element that is shown, with its measured descendants.
pub(super) struct Element<'a> {
    pub node: Ref<'a>,
    pub hint: Hint,
    pub text: Text,
    pub children: Vec<Element<'a>>,
    pub has_title: bool,
    pub has_image: bool,
    /// A quoted post, which sites wrap as something `social`.
    pub has_quote: bool,
    /// A heading that links to another page, and whether the element has any such link.
    pub has_linked_heading: bool,
    pub leads_away: bool,
    /// A link around a heading.
    pub has_linked_card: bool,
    has_heading: bool,
    /// Its text outside of its children.
    own: Text,
    is_link_away: bool,
}

impl<'a> Element<'a> {
    fn new(node: Ref<'a>, hint: Hint, own: Text, is_link_away: bool, children: Vec<Self>) -> Self {
        let name = tag(node.value());
        let is_heading = matches!(name, "h2" | "h3" | "h4" | "h5" | "h6");
        let mut element = Self {
            node,
            hint,
            text: own,
            children,
            has_title: name == "h1",
            has_image: name == "img",
            has_quote: name == "blockquote",
            has_linked_heading: false,
            has_linked_card: false,
            has_heading: is_heading,
            leads_away: is_link_away,
            own,
            is_link_away,
        };
        for child in &element.children {
            element.text.add(child.text);
            element.has_title |= child.has_title;
            element.has_image |= child.has_image;
            element.has_quote |= child.has_quote;
            element.has_linked_heading |= child.has_linked_heading;
            element.leads_away |= child.leads_away;
            element.has_heading |= child.has_heading;
            element.has_linked_card |= child.has_linked_card || is_link_away && child.has_heading;
        }
        if Gap::around(name) == Gap::Line || name == "body" {
            let is_cell_row = name == "tr" && element.children.len() > 1;
            element.text.end_block(is_cell_row || matches!(name, "pre" | "dt" | "dd"));
        }
        let Text { all, links, .. } = element.text;
        element.has_linked_heading |= is_heading && element.leads_away && links == all;
        if element.has_linked_heading && all < MAX_TEASER && !element.has_title {
            element.text.prose = 0;
        }
        element
    }

    /// The measurement of a narrower view of the same page.
    pub(super) fn without(&self, view: &View<'_>) -> Self {
        self.find(&|it| it.node.id() == view.root.id()).unwrap_or(self).pruned(view)
    }

    fn pruned(&self, view: &View<'_>) -> Self {
        let kept = self.children.iter().filter(|child| !view.removed.contains(&child.node.id()));
        let children = kept.map(|child| child.pruned(view)).collect();
        Self::new(self.node, self.hint, self.own, self.is_link_away, children)
    }

    /// The first element that matches, which may be this one.
    pub(super) fn find(&self, matches: &impl Fn(&Self) -> bool) -> Option<&Self> {
        if matches(self) { Some(self) } else { self.children.iter().find_map(|child| child.find(matches)) }
    }

    pub(super) fn tag(&self) -> &'a str {
        tag(self.node.value())
    }

    pub(super) fn class(&self) -> &'a str {
        attribute(self.node.value(), "class").unwrap_or_default()
    }

    /// What elements from one template have in common: the tag and the first class.
    pub(super) fn kind(&self) -> (&'a str, &'a str) {
        let class = self.class().split_ascii_whitespace().next().unwrap_or_default();
        (self.tag(), class.trim_end_matches(|c: char| c.is_ascii_digit()))
    }

    /// The longest [`Self::flow`] of any element in it.
    pub(super) fn longest_flow(&self) -> usize {
        self.children
            .iter()
            .filter(|child| child.text.prose > 0)
            .map(Self::longest_flow)
            .fold(self.flow(), usize::max)
    }

    /// The running text directly in it, in its paragraphs and in its quotes.
    pub(super) fn flow(&self) -> usize {
        let mut flow = self.text.prose;
        for child in &self.children {
            if !matches!(child.tag(), "p" | "blockquote" | "pre") {
                flow = flow.saturating_sub(child.text.prose);
            }
        }
        flow
    }

    pub(super) fn contains(&self, other: &Self) -> bool {
        other.node.ancestors().any(|ancestor| ancestor.id() == self.node.id())
    }

    pub(super) fn texts(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.node.descendants().filter_map(|node| node.value().as_text()).map(|text| text.trim())
    }

    pub(super) fn has_figure(&self) -> bool {
        self.texts().any(|text| text.contains(|it: char| it.is_ascii_digit()))
    }

    /// Such as "Regular price". One with a figure may be the only whole copy of a price.
    pub(super) fn is_label_for_screen_readers(&self) -> bool {
        boilerplate::is_spoken_only(self.node.value()) && !self.has_title && !self.has_figure()
    }

    pub(super) fn is_only_heading(&self) -> bool {
        let is_heading = |child: &&Self| matches!(tag(child.node.value()), "h2" | "h3" | "h4" | "h5" | "h6");
        !self.leads_away
            && self.children.iter().find(is_heading).is_some_and(|heading| heading.text.all == self.text.all)
    }
}

pub(super) fn measure<'a>(view: &View<'a>, node: Ref<'a>, in_link: bool, in_code: bool) -> Element<'a> {
    let name = tag(node.value());
    let href = if name == "a" { attribute(node.value(), "href") } else { None };
    let in_link = in_link || href.is_some();
    // Highlighters have classes such as `comment` and `meta`.
    let hint = if in_code { Hint::None } else { boilerplate::hint(node) };
    let in_code = in_code || matches!(name, "pre" | "code");
    let mut all = 0;
    let mut children = Vec::new();
    for child in view.children(node) {
        match child.value() {
            Node::Text(text) => all += weight(text),
            Node::Element(_) => children.push(measure(view, child, in_link, in_code)),
            _ => {}
        }
    }
    let links = if in_link { all } else { 0 };
    let code = if in_code { all } else { 0 };
    let own = Text { all, links, code, prose: 0, loose: all, loose_links: links };
    let is_link_away = href.is_some_and(|href| !href.contains('#'));
    Element::new(node, hint, own, is_link_away, children)
}

fn weight(text: &str) -> usize {
    let mut weight = 0;
    for c in text.chars() {
        // A character of Chinese or Japanese says about as much as three letters.
        if c >= '\u{3040}' {
            weight += 3;
        } else if !c.is_whitespace() {
            weight += 1;
        }
    }
    weight
}

/// The element that the page itself marks as its main part.
pub(super) fn landmark<'e, 'a>(element: &'e Element<'a>) -> Option<&'e Element<'a>> {
    let node = element.node.value();
    if tag(node) == "main" || attribute(node, "role") == Some("main") {
        return Some(element);
    }
    element.children.iter().find_map(landmark)
}
