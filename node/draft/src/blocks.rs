//! Finds the largest repeated block of content. Elements repeat if the same tags and classes lead to them from the root.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
};

use dolomedes_page::{content::tag, document::Document, html::attribute};
use ego_tree::NodeId;

use super::{
    SAMPLES,
    css::{self, Element},
    outline::{Rule, mentions, name, quote},
    parts,
};

const MIN_BLOCKS: usize = 3;
/// Groups whose fields are compared, and ancestors in a selector.
const MAX_CANDIDATES: usize = 32;
const MAX_ANCESTORS: usize = 5;
/// A larger element is a section of the page. A node counts as 1, and so do [`BYTES_PER_NODE`] of text.
const MAX_SIZE: usize = 600;
const BYTES_PER_NODE: usize = 16;
/// A carousel shows a selection, so even a much smaller list beside it is more likely the page's own.
const CAROUSEL_DIVISOR: usize = 8;
/// Bytes of text below which a page with scripts is a shell.
const SHELL_TEXT: usize = 200;

#[derive(Default)]
struct Group<'a> {
    parent: usize,
    class: Option<&'a str>,
    /// Tells blocks without a class from others in a like place.
    heading: Option<&'a str>,
    members: Vec<(Element<'a>, usize)>,
}

/// Identifies a group: that of its parents, its tag, its class and its heading.
type Path<'a> = (usize, &'a str, Option<&'a str>, Option<&'a str>);

struct Survey<'a> {
    groups: Vec<Group<'a>>,
    index: HashMap<Path<'a>, usize>,
    /// The elements around the main content, whatever their classes say.
    wrappers: HashSet<NodeId>,
}

pub(super) fn rule<'a>(document: &'a Document<'a>) -> Option<Rule> {
    let root = document.html().tree.root();
    let is_main =
        |it: &Element<'_>| tag(it.value()) == "main" || attribute(it.value(), "role") == Some("main");
    let main =
        root.descendants().find(is_main).or_else(|| root.descendants().find(|it| tag(it.value()) == "h1"));
    let wrappers = main.iter().flat_map(|main| main.ancestors().chain([*main])).map(|it| it.id()).collect();
    let mut survey = Survey { groups: vec![Group::default()], index: HashMap::new(), wrappers };
    survey.visit(root, 0);
    let mut candidates: Vec<_> = survey.groups.iter().filter(|group| group.is_candidate()).collect();
    candidates.sort_by_cached_key(|group| Reverse(group.blocks().map(|(_, size)| size).sum::<usize>()));
    let rated = candidates.into_iter().take(MAX_CANDIDATES).map(|group| {
        // In a sorted list, the first blocks may all have one value in a field.
        let blocks = Vec::from_iter(group.blocks().map(|(block, _)| block));
        let count = blocks.len().min(SAMPLES);
        let samples = Vec::from_iter((0..count).map(|at| blocks[at * blocks.len() / count]));
        let parts = parts::varying(document, &samples);
        let score = parts::weight(&parts) * group.blocks().count() / samples.len();
        let score = if is_in_carousel(samples[0]) { score.div_ceil(CAROUSEL_DIVISOR) } else { score };
        (score, group, samples, parts)
    });
    // Of a block and its wrapper, the one with a class wins.
    let (_, group, samples, parts) = rated
        .filter(|(score, ..)| *score > 0)
        .max_by_key(|(score, group, ..)| (*score, group.class.is_some()))?;
    let is_row = tag(samples[0].value()) == "tr";
    Some(Rule {
        name: group.class.map_or(if is_row { "row" } else { "item" }.into(), name),
        comment: format!("The largest repeated block, {} times on the page.", group.members.len()),
        each: Some(format!("css: {}", quote(&survey.selector(document, group)?))),
        fields: parts::fields(document, &samples, parts),
        follow: None,
        ..Rule::default()
    })
}

impl<'a> Group<'a> {
    fn blocks(&self) -> impl Iterator<Item = (Element<'a>, usize)> {
        self.members.iter().copied().filter(|(_, size)| *size <= MAX_SIZE)
    }

    /// Cells and the markup of running text are not blocks.
    fn is_candidate(&self) -> bool {
        self.blocks().count() >= MIN_BLOCKS.max(self.members.len() / 2)
            && match tag(self.members[0].0.value()) {
                "td" | "th" | "code" => false,
                "p" | "span" | "b" | "i" | "em" | "strong" => self.class.is_some(),
                _ => true,
            }
    }
}

impl<'a> Survey<'a> {
    /// Adds the descendants of an element to their groups and returns its size.
    fn visit(&mut self, element: Element<'a>, parent: usize) -> usize {
        let counts = css::count_classes(css::children(element));
        let mut size = 1;
        for child in element.children() {
            let tag = tag(child.value());
            size += child.value().as_text().map_or(0, |text| text.trim().len().div_ceil(BYTES_PER_NODE));
            size += usize::from(child.value().is_comment());
            if tag.is_empty()
                || is_header_row(child)
                || is_furniture(child) && !self.wrappers.contains(&child.id())
            {
                size += child.descendants().count() - 1;
                continue;
            }
            // The class that most siblings share. One that marks a few rows does not set them apart.
            let class = css::classes(child).min_by_key(|class| Reverse(counts.get(class)));
            let class =
                class.filter(|class| !matches!(tag, "li" | "tr") || counts.get(class) >= Some(&MIN_BLOCKS));
            let class = class.filter(|_| !css::is_stripe(child));
            let has_generated_class =
                class.is_none() && tag == "li" && attribute(child.value(), "class").is_some();
            let heading = has_generated_class.then(|| heading_in(child)).flatten();
            let new = self.groups.len();
            // Each table has its own columns.
            let at = if tag == "table" {
                new
            } else {
                *self.index.entry((parent, tag, class, heading)).or_insert(new)
            };
            if at == new {
                self.groups.push(Group { parent, class, heading, members: Vec::new() });
            }
            let inner = self.visit(child, at);
            self.groups[at].members.push((child, inner));
            size += inner;
        }
        size
    }

    /// The shortest selector that matches all blocks and the fewest other elements.
    fn selector(&self, document: &'a Document<'a>, group: &Group<'a>) -> Option<String> {
        let (first, _) = *group.members.first()?;
        let mut own = css::step(first, group.class);
        if first.parent().is_some_and(|parent| parent.children().any(is_header_row)) {
            own += ":has(td)";
        }
        own.extend(group.heading.map(|heading| format!(":has({heading})")));
        let mut options = Vec::from_iter(group.class.map(|_| own.clone()));
        for by_position in [false, true] {
            let (mut selector, mut outer) = (own.clone(), group);
            for ancestor in first.ancestors().filter(|it| it.value().is_element()).take(MAX_ANCESTORS) {
                outer = &self.groups[outer.parent];
                let is_single = outer.members.len() == 1;
                let step =
                    match attribute(ancestor.value(), "id").filter(|id| is_single && css::is_stable(id)) {
                        Some(id) => format!("#{}", css::identifier(id)),
                        None if by_position && is_single && tag(ancestor.value()) != "tbody" => {
                            format!(
                                "{}:nth-of-type({})",
                                css::step(ancestor, outer.class),
                                css::position(ancestor)
                            )
                        }
                        None => css::step(ancestor, outer.class),
                    };
                selector = format!("{step} > {selector}");
                options.push(selector.clone());
            }
        }
        let root = document.html().tree.root();
        let mut best: Option<(usize, String)> = None;
        for option in options {
            let surplus = css::select(document, root, &option).len().checked_sub(group.members.len());
            // Without a class or id, a selector would match on any page.
            match surplus.map(|surplus| 2 * surplus + usize::from(!option.contains(['.', '#']))) {
                Some(0) => return Some(option),
                Some(flaws) if best.as_ref().is_none_or(|(least, _)| flaws < *least) => {
                    best = Some((flaws, option))
                }
                _ => {}
            }
        }
        best.map(|(_, option)| option)
    }
}

fn heading_in<'a>(block: Element<'a>) -> Option<&'a str> {
    block.descendants().take(MAX_SIZE).map(|it| tag(it.value())).find(|tag| parts::is_heading(tag))
}

fn is_in_carousel(block: Element<'_>) -> bool {
    std::iter::once(block).chain(block.ancestors()).take(MAX_ANCESTORS).any(|it| {
        let classes = attribute(it.value(), "class").unwrap_or_default().split_ascii_whitespace();
        attribute(it.value(), "aria-roledescription").is_some_and(|role| matches!(role, "carousel" | "slide"))
            || classes.map(name).any(|class| mentions(&class, "carousel slider slide swiper slick splide"))
    })
}

pub(super) fn is_header_row(element: Element<'_>) -> bool {
    tag(element.value()) == "tr" && css::children(element).all(|cell| tag(cell.value()) != "td")
}

/// Whether the element is navigation or another part of the page that holds no records.
fn is_furniture(element: Element<'_>) -> bool {
    const TAGS: &str =
        "head nav header footer aside menu dialog select datalist script style template svg pre thead tfoot";
    const ROLES: &str = "navigation banner contentinfo complementary menu menubar listbox tablist dialog";
    const WORDS: &str = "nav navbar navigation menu submenu footer sidebar breadcrumb breadcrumbs pagination pager dropdown \
                         facets filters navheader navfooter";
    let value = |name| attribute(element.value(), name).unwrap_or_default();
    let names = css::classes(element).chain([value("id")]).map(name);
    mentions(tag(element.value()), TAGS)
        || mentions(value("role"), ROLES)
        || tag(element.value()) != "body"
            && names.into_iter().any(|name| mentions(name.rsplit('_').next().unwrap_or_default(), WORDS))
}

/// Whether the page has scripts and almost no text.
pub(super) fn is_shell(root: Element<'_>) -> bool {
    let is_shown = |node: &Element<'_>| {
        node.parent().is_some_and(|parent| !matches!(tag(parent.value()), "script" | "style" | "noscript"))
    };
    let texts = root.descendants().filter(is_shown).filter_map(|node| node.value().as_text());
    texts.map(|text| text.trim().len()).sum::<usize>() < SHELL_TEXT
        && root.descendants().any(|node| tag(node.value()) == "script")
}
