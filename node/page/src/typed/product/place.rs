//! Where a piece of text stands in relation to the page's heading, and what the elements between them say about it.

use ego_tree::NodeId;
use rustc_hash::FxHashMap;

use crate::content::main::boilerplate::{is_beside, is_unseen, words};
use crate::content::{Ref, tag};
use crate::html::attribute;
use crate::shown::{Heading, heading_level, link_target};
use crate::weigh::Scale;

/// Nodes of a card. A larger block is a section of the page.
const MAX_CARD: usize = 250;
/// Elements around a text whose classes describe it.
const NEAR: usize = 3;

/// What the markup says about a text.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Place {
    /// Elements from the heading up to the one that holds both.
    pub distance: usize,
    /// Elements from the text up to that one.
    pub depth: usize,
    /// In the card of another product, and in a link.
    pub is_in_card: bool,
    pub is_linked: bool,
    /// In the site's frame, or among related things.
    pub is_beside: bool,
    pub is_hidden: bool,
    pub is_struck: bool,
    pub marks: Marks,
}

impl Place {
    /// Whether a reader would take it for a statement about the heading's product.
    pub(super) fn is_own(self) -> bool {
        !self.is_foreign() && !self.is_beside && !self.is_hidden
    }

    pub(super) fn is_foreign(self) -> bool {
        self.is_in_card || self.is_linked
    }

    /// Notes it, and the classes of the elements around its text.
    pub(super) fn weigh(self, text: Ref<'_>, scale: &mut Scale<'_>) {
        const MAX_LEVELS: usize = 8;
        const MAX_WORDS: usize = 12;
        scale.count("distance", self.distance);
        scale.count("depth", self.depth);
        scale.flag("in card", self.is_in_card);
        scale.flag("linked", self.is_linked);
        scale.flag("beside", self.is_beside);
        scale.flag("hidden", self.is_hidden);
        scale.flag("struck", self.is_struck);
        for (level, element) in text.ancestors().take(self.depth.min(MAX_LEVELS)).enumerate() {
            if level < NEAR {
                scale.note("tag", tag(element.value()));
            }
            for word in class_words(element).take(MAX_WORDS).filter(|word| word.len() > 1) {
                scale.note(if level < NEAR { "class" } else { "outer class" }, word);
            }
        }
    }
}

/// What the words of classes and ids say.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Marks {
    pub price: bool,
    pub current: bool,
    pub former: bool,
    /// The price, or beside a lower one the former price.
    pub regular: bool,
    /// An amount that is not the product's price.
    pub other: bool,
    pub code: bool,
    pub stock: bool,
}

/// Looks at each element once.
pub(super) struct Places {
    distances: FxHashMap<NodeId, usize>,
    blocks: FxHashMap<NodeId, Block>,
}

#[derive(Clone, Copy)]
struct Block {
    /// If it is a card, the link with which that begins.
    card: Option<NodeId>,
    is_beside: bool,
    is_hidden: bool,
}

impl Places {
    pub(super) fn around(heading: Option<&Heading<'_>>) -> Self {
        let path = heading.into_iter().flat_map(|it| std::iter::once(it.node).chain(it.node.ancestors()));
        Self { distances: path.map(|node| node.id()).zip(0..).collect(), blocks: FxHashMap::default() }
    }

    pub(super) fn of(&mut self, text: Ref<'_>) -> Place {
        let mut place = Place::default();
        for (level, element) in text.ancestors().enumerate() {
            if let Some(distance) = self.distances.get(&element.id()) {
                place.distance = *distance;
                break;
            }
            let node = element.value();
            let value = |name| attribute(node, name).unwrap_or_default();
            let block = self.block(element);
            place.depth = level + 1;
            place.is_linked |= link_target(element).is_some();
            place.is_in_card |= block.card.is_some_and(|start| start <= text.id());
            place.is_beside |= block.is_beside;
            place.is_hidden |= block.is_hidden;
            place.is_struck |= matches!(tag(node), "del" | "s" | "strike")
                || [value("style"), value("class")].iter().any(|it| it.contains("line-through"));
            if level < NEAR {
                place.marks.add(element);
            }
        }
        place
    }

    /// What the nearest elements say, wherever they stand.
    pub(super) fn marks(text: Ref<'_>) -> Marks {
        let mut marks = Marks::default();
        for element in text.ancestors().take(NEAR) {
            marks.add(element);
        }
        marks
    }

    fn block(&mut self, element: Ref<'_>) -> Block {
        *self.blocks.entry(element.id()).or_insert_with(|| Block {
            card: card(element),
            is_beside: is_beside(element),
            is_hidden: is_unseen(element.value()) || is_hidden_by_class(element),
        })
    }
}

/// The classes with which frameworks hide an element, unless another shows it on wider screens.
fn is_hidden_by_class(element: Ref<'_>) -> bool {
    let classes = || attribute(element.value(), "class").unwrap_or_default().split_ascii_whitespace();
    let shows =
        |class: &str| class.contains(':') || class.starts_with("d-") && class.matches('-').count() > 1;
    classes().any(|class| matches!(class, "hidden" | "hide" | "d-none" | "is-hidden"))
        && !classes().any(shows)
}

/// The node from which a block is about another product: its linked name, or all of it if its neighbour is built alike or it
/// is the only entry of a list.
fn card(block: Ref<'_>) -> Option<NodeId> {
    let links = links_of(block)?;
    let own = links.first()?;
    let is_like = |other: Ref<'_>| {
        tag(other.value()) == tag(block.value())
            && first_class(other) == first_class(block)
            && links_of(other).is_some_and(|it| it.has_figure && it.first().is_some_and(|href| href != own))
    };
    let is_element = |it: &Ref<'_>| it.value().is_element();
    let neighbours =
        [block.prev_siblings().take(4).find(is_element), block.next_siblings().take(4).find(is_element)];
    let is_alone = neighbours.iter().all(Option::is_none) && links.has_figure && is_linked_entry(block);
    if is_alone || neighbours.into_iter().flatten().any(is_like) { Some(block.id()) } else { links.name }
}

/// Whether a block is an entry of a list or a card, and its first text is a link.
fn is_linked_entry(block: Ref<'_>) -> bool {
    let is_text = |it: &Ref<'_>| it.value().as_text().is_some_and(|text| !text.trim().is_empty());
    let is_entry = matches!(tag(block.value()), "li" | "article")
        || class_words(block).any(|it| matches!(it, "card" | "tile"));
    is_entry
        && block.descendants().find(is_text).is_some_and(|text| {
            text.ancestors().take_while(|it| *it != block).any(|it| link_target(it).is_some())
        })
}

/// The words of an element's classes, and of its other names.
pub(super) fn class_words(element: Ref<'_>) -> impl Iterator<Item = &str> {
    const NAMES: [&str; 6] = ["class", "id", "itemprop", "data-testid", "data-test", "data-price-type"];
    let attributes = element.value().as_element().into_iter().flat_map(|it| &it.attrs);
    let names = attributes.filter(|(name, _)| NAMES.contains(&&*name.local));
    let names = names.flat_map(|(_, value)| value.split_ascii_whitespace());
    // These classes name a state of the block, not its content.
    names.filter(|it| !it.starts_with("has-") && !it.starts_with("no-")).flat_map(words)
}

fn first_class(element: Ref<'_>) -> &str {
    attribute(element.value(), "class")
        .unwrap_or_default()
        .split_ascii_whitespace()
        .next()
        .unwrap_or_default()
}

/// The links of a small block.
#[derive(Default)]
struct Links<'a> {
    /// The first that names another page: a heading, or a text with the same target as an image.
    name: Option<NodeId>,
    image: Option<&'a str>,
    texts: Vec<&'a str>,
    /// The target of a link whose text is one word.
    any: Option<&'a str>,
    /// Whether the block has a digit.
    has_figure: bool,
}

impl<'a> Links<'a> {
    fn first(&self) -> Option<&'a str> {
        self.image.or(self.texts.first().copied()).or(self.any)
    }
}

fn links_of(block: Ref<'_>) -> Option<Links<'_>> {
    let mut links = Links::default();
    for (count, node) in block.descendants().enumerate() {
        if count > MAX_CARD {
            return None;
        }
        links.has_figure |=
            node.value().as_text().is_some_and(|text| text.contains(|c: char| c.is_ascii_digit()));
        let Some(href) = link_target(node) else { continue };
        let inner = || node.descendants().take(12);
        if inner().any(|it| tag(it.value()) == "img") {
            links.image.get_or_insert(href);
        } else if inner().any(|it| it.value().as_text().is_some_and(|text| text.trim().contains(' '))) {
            links.texts.push(href);
        } else if node.has_children() {
            links.any.get_or_insert(href);
        }
        let is_heading = inner().chain(node.parent()).any(|it| heading_level(it).is_some());
        if is_heading || links.image.is_some_and(|image| links.texts.contains(&image)) {
            links.name.get_or_insert(node.id());
        }
    }
    Some(links)
}

impl Marks {
    fn add(&mut self, element: Ref<'_>) {
        let mut own = Self::default();
        for word in class_words(element) {
            let word = word.to_ascii_lowercase();
            match word.as_str() {
                "sale" | "special" | "now" | "final" | "current" | "new" | "actual" | "reduced"
                | "newprice" | "pricenew" => own.current = true,
                "old" | "was" | "former" | "previous" | "before" | "compare" | "original" | "strike"
                | "strikethrough" | "striked" | "crossed" | "rrp" | "msrp" | "uvp" | "oldprice"
                | "priceold" | "barred" | "listprice" => own.former = true,
                "shipping" | "delivery" | "saving" | "savings" | "save" | "subtotal" | "minicart"
                | "installment" | "installments" | "monthly" | "finance" | "deposit" | "warranty" => {
                    own.other = true
                }
                "regular" => own.regular = true,
                "sku" => own.code = true,
                "stock" | "availability" => own.stock = true,
                _ => {}
            }
            let is_in = |part: &&str| word.contains(part);
            own.price |=
                ["price", "preis", "prix", "prezzo", "precio", "preco", "prijs", "cena"].iter().any(is_in);
        }
        // The innermost mark decides, as in `<div class="price on-sale"><s class="old">`.
        if !self.current && !self.former {
            self.current = own.current && !own.former;
            self.former = own.former;
        }
        self.price |= own.price;
        self.regular |= own.regular;
        self.other |= own.other;
        self.code |= own.code;
        self.stock |= own.stock;
    }
}
