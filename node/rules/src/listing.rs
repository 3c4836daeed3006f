//! What a page shows about its listing: its entries, its stated total, and whether a page without entries looks like an end.

use std::collections::{HashMap, HashSet};

use dolomedes_page::{
    document::{Format, Node},
    html::attribute,
    json::{Json, has_list},
    select::Flow,
};
use ego_tree::NodeRef;
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    evaluate::Evaluator,
    rule::{Rule, Source},
};

/// The elements in [`Layout::frame`].
const FRAME: std::ops::RangeInclusive<usize> = 1..=16;
/// The elements of a page without entries that are compared with a layout.
const MAX_ELEMENTS: usize = 20_000;

/// The ancestors of an element in a wrapper in `body`, with the document itself.
const OUTER_DEPTH: usize = 4;

type Element<'a> = NodeRef<'a, scraper::Node>;

/// The look of a page with entries. Elements are known by the hash of their tag, id and first class.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Layout {
    /// The parent of the entries.
    #[prost(fixed32, optional, tag = "1")]
    container: Option<u32>,
    /// The most other children of one kind that it has.
    #[prost(uint32, tag = "2")]
    others: u32,
    /// The first landmarks and elements with an id or class, up to the entries.
    #[prost(fixed32, repeated, tag = "3")]
    frame: Vec<u32>,
    /// The container is `body` or `main`, which an error page has too.
    #[prost(bool, tag = "4")]
    is_loose: bool,
}

/// Why a listing has no page after this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The page has no entries.
    Empty,
    /// It only repeats earlier pages.
    Repeats,
    /// It is the second and repeats the first, as if the site ignored the page number.
    RepeatsFirst,
    /// The site says so, by its number of entries or pages, or by naming no next page.
    Stated,
    /// The rule's `max` is reached, so the site may have more.
    Max,
}

/// One page of a listing.
#[derive(Debug, Default)]
pub struct ListingPage {
    /// The rule that reads it.
    pub rule: String,
    /// Whether it selects entries, and not only the page's own item or the links beside that.
    pub is_list: bool,
    /// Present if the page has entries.
    pub layout: Option<Layout>,
    /// Set if `paginate` makes no further request.
    pub ending: Option<Ending>,
    /// The number of entries that it states for the whole listing.
    pub total: Option<u64>,
    /// Whether the rule's `expect` has accepted the page.
    is_expected: bool,
    /// Whether the rule has a key and makes no requests, so that the entries may be the variants on a product's page.
    is_leaf: bool,
    /// For JSON without entries, whether it has the list that would hold them.
    has_container: Option<bool>,
    /// For HTML without entries: by element, the most children of one kind.
    elements: HashMap<u32, u32>,
}

impl ListingPage {
    /// Whether it is JSON with an empty list of entries.
    pub fn is_empty_list(&self) -> bool {
        self.has_container == Some(true)
    }

    /// Why this page without entries is not just empty, if others of its listing look like `known`.
    pub fn difference(&self, known: &Layout) -> Option<&'static str> {
        const MISSING: &str = "it lacks the container of the listing's entries";
        if self.is_expected {
            return None;
        }
        if let Some(has_container) = self.has_container {
            return (!has_container).then_some(MISSING);
        }
        if self.is_leaf && known.is_loose {
            return Some(MISSING);
        }
        if let Some(alike) = known.container.and_then(|container| self.elements.get(&container)) {
            return (*alike >= known.others.saturating_add(2))
                .then_some("its entries no longer match the rule's selector");
        }
        // Many sites leave the container out of an empty page, but keep their header and navigation.
        let shared = known.frame.iter().filter(|element| self.elements.contains_key(element)).count();
        let is_alike = if FRAME.contains(&known.frame.len()) && !self.is_leaf {
            2 * shared > known.frame.len()
        } else {
            known.container.is_none()
        };
        (!is_alike).then_some(MISSING)
    }
}

/// The hash of an element, and whether it is a landmark or has an id or class.
fn signature(node: Element<'_>) -> Option<(u32, bool)> {
    let element = node.value().as_element()?;
    let id = attribute(node.value(), "id").unwrap_or_default();
    let class = attribute(node.value(), "class")
        .and_then(|classes| classes.split_whitespace().next())
        .unwrap_or_default();
    // Ids and classes often hold the number of their entry or page.
    let mut text = [element.name(), "#", id, ".", class].concat().into_bytes();
    text.retain(|byte| !byte.is_ascii_digit());
    Some((
        xxh3_64(&text) as u32,
        !id.is_empty() || !class.is_empty() || matches!(element.name(), "header" | "nav" | "main"),
    ))
}

/// The most children of one kind, apart from `except`.
fn most_alike(parent: Element<'_>, except: Option<u32>) -> u32 {
    let mut counts: HashMap<u32, u32> = HashMap::new();
    for (child, _) in parent.children().filter_map(signature) {
        if Some(child) != except {
            *counts.entry(child).or_default() += 1;
        }
    }
    counts.into_values().max().unwrap_or(0)
}

fn layout(first: Element<'_>, second: Option<Element<'_>>) -> Layout {
    // Each entry may have a wrapper of its own.
    let above: HashSet<_> = second.unwrap_or(first).ancestors().map(|node| node.id()).collect();
    let mut entry = first;
    while let Some(parent) = entry.parent()
        && (!above.contains(&parent.id()) || second.is_none() && is_wrapper(parent))
    {
        entry = parent;
    }
    let mut layout = Layout::default();
    if let Some(container) = entry.parent() {
        layout.container = signature(container).map(|(hash, _)| hash);
        layout.is_loose =
            container.value().as_element().is_some_and(|it| matches!(it.name(), "body" | "main"));
        layout.others = most_alike(container, signature(entry).map(|(hash, _)| hash));
    }
    for node in first.tree().root().descendants().take(MAX_ELEMENTS) {
        if node == entry || layout.frame.len() == *FRAME.end() {
            break;
        }
        let Some((hash, is_named)) = signature(node) else { continue };
        if Some(hash) == layout.container && Some(node) != entry.parent() {
            // A plain `ul` may also be the menu, so its children prove nothing.
            layout.others = u32::MAX;
        }
        if is_named && Some(hash) != layout.container && !layout.frame.contains(&hash) {
            layout.frame.push(hash);
        }
    }
    layout
}

fn is_wrapper(node: Element<'_>) -> bool {
    node.value()
        .as_element()
        .is_some_and(|it| matches!(it.name(), "li" | "td" | "tr" | "article" | "p" | "h2" | "h3"))
}

impl Rule {
    /// The selectors that find its entries on a page.
    fn entries(&self) -> &[Source] {
        let links = self.follow.iter().find(|link| !link.is_cursor()).map_or(&[][..], |link| link.sources());
        [&self.within[..], &self.each].into_iter().find(|sources| !sources.is_empty()).unwrap_or(links)
    }
}

impl<'a> Evaluator<'a> {
    /// The hashes of a page's entries before the filter in the rule's selector.
    pub(super) fn unfiltered(&self, rule: &Rule, root: &Node<'a>) -> Vec<u64> {
        let mut hashes = Vec::new();
        if let Some(entries) = self.container(rule, root).flatten().filter(|it| it.is_array()) {
            hashes.extend(entries.children().map(|entry| xxh3_64(entry.to_value().to_string().as_bytes())));
        } else if let Some(selector) = &rule.unfiltered {
            // The rule's own selector reports a limit that this one reaches.
            let _ = selector.select(self.document, root, &mut |node| {
                hashes.push(xxh3_64(self.document.text(&node)?.as_bytes()));
                Ok(Flow::Continue)
            });
        }
        hashes
    }

    fn container(&self, rule: &Rule, root: &Node<'a>) -> Option<Option<Json<'a>>> {
        let mut answer = None;
        for source in rule.entries() {
            match source.selector.container(self.document, root) {
                Some(Some(value)) => return Some(Some(value)),
                missing => answer = answer.or(missing),
            }
        }
        answer
    }

    /// Whether the page has what `expect.page` selects.
    pub(super) fn is_expected(&self, rule: &Rule, root: Option<&Node<'a>>) -> bool {
        let Some(root) = root else { return rule.expect.page.is_empty() };
        let mut found = rule.expect.page.is_empty();
        for source in &rule.expect.page {
            if source.regex.is_some() {
                found |= self.first_text(std::slice::from_ref(source), root).is_some();
                continue;
            }
            let _ = self.matches(source, root, false, &mut |node| {
                found |= !matches!(
                    node,
                    Node::Json(Json::Value(Value::Bool(false))) | Node::Computed(Value::Bool(false))
                );
                Ok(Flow::Stop)
            });
        }
        found
    }

    /// The number that `sources` select: the largest in a text such as "1–20 of 1,204".
    pub(super) fn stated_number(&self, sources: &[Source], root: &Node<'a>) -> Option<u64> {
        static NUMBER: std::sync::LazyLock<Option<regex::Regex>> =
            std::sync::LazyLock::new(|| regex::Regex::new(r"[0-9]+(?:[,.'\s][0-9]{3}\b)*").ok());
        let text = self.first_text(sources, root)?;
        let numbers = NUMBER.as_ref()?.find_iter(&text);
        numbers
            .filter_map(|number| number.as_str().replace(|c: char| !c.is_ascii_digit(), "").parse().ok())
            .max()
    }

    fn first_text(&self, sources: &[Source], root: &Node<'a>) -> Option<String> {
        let mut first = None;
        let take = |_: &Value, text: &str| {
            first.get_or_insert_with(|| text.to_owned());
            Ok(true)
        };
        self.selected(sources, root, None, take).ok()?;
        first
    }

    pub(super) fn listing_page(&self, rule: &Rule, root: Option<&Node<'a>>, entries: u64) -> ListingPage {
        let mut page = ListingPage {
            rule: rule.name.clone(),
            is_list: rule.fields.is_empty()
                || !rule.emits
                || rule.paginate.is_some()
                || !rule.each.is_empty() && (entries > 1 || !rule.follow.is_empty()),
            is_leaf: rule.follow.is_empty() && rule.paginate.is_none() && !rule.key.is_empty(),
            is_expected: !rule.expect.page.is_empty(),
            ..ListingPage::default()
        };
        let Some(root) = root else { return page };
        if entries > 0 {
            page.layout = Some(self.layout(rule, root));
        } else if let Some(container) = self.container(rule, root) {
            page.has_container = Some(container.is_some());
        } else if self.document.format == Format::Html {
            for node in self.document.html().tree.root().descendants().take(MAX_ELEMENTS) {
                if let Some((hash, _)) = signature(node) {
                    let alike = most_alike(node, None);
                    page.elements
                        .entry(hash)
                        .and_modify(|fewest| *fewest = alike.min(*fewest))
                        .or_insert(alike);
                }
            }
        }
        page
    }

    /// The same for a rule whose selectors are unknown. An empty page must keep the site's landmarks, or have a JSON list.
    pub(super) fn opaque_listing_page(&self, rule: &Rule, is_list: bool, has_entries: bool) -> ListingPage {
        let document = self.document;
        let mut page = ListingPage {
            rule: rule.name.clone(),
            is_list,
            is_expected: !rule.expect.page.is_empty(),
            layout: has_entries.then(Layout::default),
            ..ListingPage::default()
        };
        if document.format == Format::Json && !has_entries {
            page.has_container = Some(has_list(&document.decoded().text));
        }
        if document.format != Format::Html || has_entries && !is_list {
            return page;
        }
        for node in document.html().tree.root().descendants().take(MAX_ELEMENTS) {
            let is_landmark = node
                .value()
                .as_element()
                .is_some_and(|it| matches!(it.name(), "header" | "nav" | "main" | "footer"));
            // An entry may have a header of its own, and a pager goes with the entries.
            let is_outer = || node.ancestors().count() <= OUTER_DEPTH;
            let Some((hash, _)) = (is_landmark && is_outer()).then(|| signature(node)).flatten() else {
                continue;
            };
            page.elements.insert(hash, 0);
        }
        if let Some(layout) = &mut page.layout {
            layout.frame = page.elements.keys().copied().collect();
            layout.frame.sort_unstable();
            layout.frame.truncate(*FRAME.end());
        }
        page
    }

    fn layout(&self, rule: &Rule, root: &Node<'a>) -> Layout {
        let mut found = Vec::new();
        for source in rule.entries().iter().filter(|_| self.document.format == Format::Html) {
            let selector = source.selector.elements().unwrap_or(&*source.selector);
            let _ = selector.select(self.document, root, &mut |node| {
                found.push(self.document.as_html(&node));
                Ok(if found.len() < 2 { Flow::Continue } else { Flow::Stop })
            });
            if let Some(Some(first)) = found.first() {
                return layout(*first, found.get(1).copied().flatten());
            }
        }
        Layout::default()
    }
}
