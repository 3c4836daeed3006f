//! Tells a product's own page from a category, a price list and an article that names a price.

use super::place::Places;
use super::price::Prices;
use super::pricing::Pricing;
use crate::content::{Ref, tag};
use crate::declared::{Source, Subject};
use crate::document::Document;
use crate::html::attribute;
use crate::shown::{Span, Words, link_target};

/// Prices of other products from which a page without one of its own is a list.
const MIN_CARDS: usize = 3;
/// Bytes of text between a heading and a price that only the layout ties to it, and the same for the next line.
const MAX_GAP: usize = 1_500;
const NEXT_LINE: std::ops::RangeInclusive<usize> = 1..=4;

pub(super) struct Evidence<'e, 'a> {
    pub document: &'e Document<'a>,
    pub prices: &'e Prices,
    pub pricing: &'e Pricing<'e, 'e>,
    /// Whether the page declares a SKU, and whether it shows a code under a label.
    pub has_code: bool,
    pub shows_code: bool,
    /// Whether its heading is followed by a statement such as `Out of stock`.
    pub shows_stock: bool,
}

impl Evidence<'_, '_> {
    pub(super) fn is_product(&self, subject: &Subject<'_>) -> bool {
        let Pricing { price, shown, variant, .. } = self.pricing;
        let offer = variant.and_then(|variant| variant.offer.as_ref());
        let is_range = offer.is_some_and(|offer| offer.entity.is("AggregateOffer"));
        let is_list = shown.is_none() && self.prices.in_cards() >= MIN_CARDS;
        let is_shared = subject.entities.iter().any(|it| it.source() == Source::OpenGraph);

        if !subject.is_certain && !is_shared {
            return match variant {
                Some(_) => shown.is_some() || self.document.heading().is_none(),
                None => (self.shows_stock || self.looks_like_product()) && !self.is_view_of_product(),
            };
        }
        if offer.is_some() && !is_range {
            return true;
        }

        // For search engines, categories and whole sites declare themselves as a product with a rating or a range of prices.
        if is_list {
            return self.has_code && !is_range;
        }
        let is_confirmed = price.is_some() || self.has_code || self.shows_code;
        is_confirmed || subject.is_certain && (is_shared || self.can_be_ordered())
    }

    /// Without any declaration, it takes a price that clearly belongs to the heading, or one with a code or a way to order.
    fn looks_like_product(&self) -> bool {
        let (Some(price), Some(heading)) = (self.pricing.shown, self.document.heading()) else {
            return false;
        };
        if price.amount.start.abs_diff(heading.range.end) > MAX_GAP {
            return false;
        }
        let between = heading.range.end..price.amount.range.start;
        if self.shows_code || NEXT_LINE.contains(&between.len()) {
            return true;
        }

        let is_marked = price.place.marks.price;
        let is_sure = self.prices.own().is_some_and(|own| own.is_sure);
        let mut headings = self.document.shown().headings.iter();
        let has_other_heading =
            headings.any(|it| between.contains(&it.range.start) && between.contains(&it.range.end));
        is_marked && is_sure && !has_other_heading || (is_marked || is_sure) && self.can_be_ordered()
    }

    /// A product's reviews and forms repeat its name and price. They lie below its page, link to it by name, and sell nothing, unless
    /// their URL says what they are.
    fn is_view_of_product(&self) -> bool {
        let (shown, address) = (self.document.shown(), self.document.address());
        let Some(heading) = self.document.heading() else { return false };
        let mut segments = address.fetched.path_segments().into_iter().flatten();
        let name = Words::of(&heading.text);
        // A slug may spell the name otherwise, as without its accents, but then it usually has the product's number.
        let is_of_product = |segment: &str| {
            name.are_in(&Words::of(segment)) || segment.contains(|c: char| c.is_ascii_digit())
        };
        if segments.any(is_of_product) && segments.any(|it| matches!(it, "review" | "reviews")) {
            return true;
        }

        let is_to_product = |link: &Span<'_>| {
            shown.text[link.range.clone()] == shown.text[heading.range.clone()]
                && link_target(link.node).is_some_and(|href| address.is_above(href))
        };
        shown.links.iter().any(is_to_product) && !self.can_be_ordered()
    }

    /// Whether the element around the heading and the price has a way to order.
    fn can_be_ordered(&self) -> bool {
        const MAX_NODES: usize = 4_000;
        const MAX_CONTROLS: usize = 8;
        let Some(heading) = self.document.heading() else { return false };
        let distance = self.pricing.shown.map_or(2, |it| it.place.distance).max(1);
        let Some(block) = heading.node.ancestors().take(distance + 1).last() else { return false };

        let mut places = Places::around(Some(heading));
        let after_heading = block.descendants().skip_while(|it| it.id() != heading.node.id()).take(MAX_NODES);
        after_heading.filter(|it| is_order_control(*it)).take(MAX_CONTROLS).any(|it| places.of(it).is_own())
    }
}

fn is_order_control(node: Ref<'_>) -> bool {
    const CART: [&str; 6] = ["cart", "basket", "warenkorb", "panier", "add to bag", "buy now"];
    let value = |name| attribute(node.value(), name).unwrap_or_default();
    let names_cart = |text: &str| {
        let text = text.to_lowercase();
        CART.iter().any(|word| text.contains(word))
    };
    match tag(node.value()) {
        "form" => names_cart(value("action")),
        "input" if value("type") == "submit" => names_cart(value("value")),
        "input" => matches!(value("name"), "quantity" | "qty"),
        "button" => {
            let label = node.descendants().take(8).filter_map(|it| it.value().as_text()).map(|it| &**it);
            ["class", "id", "name"].map(value).into_iter().chain(label).any(names_cart)
        }
        _ => false,
    }
}
