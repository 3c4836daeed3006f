//! Tells a product's own page from a category, a price list and an article that names a price.

use super::order::Orders;
use super::place::class_words;
use super::price::{Prices, label_words};
use super::pricing::Pricing;
use super::stock::Stock;
use crate::content::{Ref, tag};
use crate::declared::{Source, Subject};
use crate::document::Document;
use crate::shown::{Heading, Span, Words, link_target};
use crate::weigh::Scale;

/// Prices of other products from which a page without one of its own is a list.
const MIN_CARDS: usize = 3;
/// The probability from which a page that declares no product is one, and the same if it has no price either.
const LIKELY: f32 = 0.5;
const SURE: f32 = 0.85;
/// The probability from which an amount may be its price.
const POSSIBLE: f32 = 0.2;

pub(super) struct Evidence<'e, 'a> {
    pub document: &'e Document<'a>,
    pub prices: &'e Prices,
    pub pricing: &'e Pricing<'e, 'e>,
    pub orders: &'e Orders,
    pub stock: Option<Stock>,
    /// Whether the page declares a SKU, and whether it shows a code under a label.
    pub has_code: bool,
    pub shows_code: bool,
}

impl Evidence<'_, '_> {
    pub(super) fn is_product(&self, subject: &Subject<'_>) -> bool {
        let Pricing { price, shown, variant, .. } = self.pricing;
        let offer = variant.and_then(|variant| variant.offer.as_ref());
        let is_range = offer.is_some_and(|offer| offer.entity.is("AggregateOffer"));
        let is_shared = subject.entities.iter().any(|it| it.source() == Source::OpenGraph);

        if !subject.is_certain && !is_shared {
            return match variant {
                Some(_) => shown.is_some() || self.document.heading().is_none(),
                None => self.looks_like_product() && !self.is_view_of_product(),
            };
        }
        if offer.is_some() && !is_range {
            return true;
        }

        // For search engines, categories and whole sites declare themselves as a product with a rating or a range of prices.
        if shown.is_none() && self.prices.in_cards() >= MIN_CARDS {
            return self.has_code && !is_range || self.looks_like_product();
        }
        let is_confirmed = price.is_some() || self.has_code || self.shows_code;
        is_confirmed
            || subject.is_certain && (is_shared || self.can_be_ordered())
            || self.looks_like_product()
    }

    fn looks_like_product(&self) -> bool {
        let Some(heading) = self.document.heading() else { return false };
        let likeliest = self.prices.likeliest();
        if likeliest.is_none() && self.stock.is_none() && !self.shows_code && !self.can_be_ordered() {
            return false;
        }

        // A category has buttons too, and a price list has a subheading above each price.
        let own = likeliest.filter(|(_, probability)| *probability > POSSIBLE).map(|(price, _)| price);
        let is_in_section = own.is_some_and(|price| {
            let between = heading.range.end..price.amount.start;
            let mut others = self.document.shown().headings.iter();
            others.any(|it| between.contains(&it.range.start) && between.contains(&it.range.end))
        });
        let is_category = own.is_none() && self.prices.in_cards() >= MIN_CARDS;
        let is_price_list = is_in_section && self.prices.all.len() > 1 && self.orders.own().next().is_none();
        if (is_category || is_price_list) && self.stock.is_none() && !self.shows_code {
            return false;
        }

        // A product that has no price yet has no button either, and few such pages were there to fit on.
        if own.is_none() && self.shows_code && class_words(heading.node).any(|word| word == "product") {
            return true;
        }

        let mut scale = Scale::new(self.document, "product");
        scale.add(&heading.text);
        if let Some((_, probability)) = likeliest {
            scale.count("odds of price", (8.0 * probability / (1.01 - probability)) as usize);
        }
        if let Some(price) = own {
            let gap = price.amount.range.start.abs_diff(heading.range.end);
            scale.count("nearness of price", 2_048 / (16 + gap));
            scale.flag("marked price", price.place.marks.price);
            scale.flag("price in a sentence", price.before.len() + price.after.len() > 24);
            scale.flag("price of a section", is_in_section);
        }
        scale.count("prices in cards", self.prices.in_cards());
        scale.count("other prices", self.prices.all.len() - self.prices.in_cards());
        scale.flag("code", self.shows_code);
        scale.flag("stock", self.stock.is_some());
        scale.flag("telling stock", self.stock.is_some_and(|stock| stock.is_telling));
        scale.count("own buttons", self.orders.own().filter(|it| it.is_button).count());
        scale.flag("order form", self.orders.own().any(|it| !it.is_button));
        scale.flag("first button is foreign", self.orders.0.first().is_some_and(|it| it.place.is_foreign()));
        self.weigh_frame(heading, &mut scale);
        scale.probabilities().iter().sum::<f32>() >= if self.pricing.price.is_some() { LIKELY } else { SURE }
    }

    /// What the page's address, classes and subheadings call it.
    fn weigh_frame(&self, heading: &Heading<'_>, scale: &mut Scale<'_>) {
        const MAX_WORDS: usize = 24;
        let (shown, url) = (self.document.shown(), self.document.page.url);
        let directories = url.path().trim_end_matches('/').rsplit_once('/').map_or("", |(all, _)| all);
        for word in label_words(directories).take(MAX_WORDS) {
            scale.note("path", word);
        }
        let digits =
            url[url::Position::BeforePath..].split(|c: char| !c.is_ascii_digit()).map(str::len).max();
        scale.flag("number in url", digits >= Some(5));
        scale.flag("front page", url.path() == "/" && url.query().is_none());

        let is_body = |it: &Ref<'_>| tag(it.value()) == "body";
        let around = std::iter::once(heading.node).chain(heading.node.ancestors().take(4));
        for element in around.chain(heading.node.ancestors().find(is_body)) {
            for word in class_words(element).take(MAX_WORDS).filter(|word| word.len() > 2) {
                scale.note("class", word);
            }
        }
        let after =
            shown.headings.iter().filter(|it| it.range.start > heading.range.end && it.range.len() <= 24);
        for word in after.take(8).flat_map(|it| label_words(&shown.text[it.range.clone()])) {
            scale.note("subheading", word);
        }
        let entities = self.document.graph().entities().filter(|it| it.owner().is_none());
        let is_other = |name: &str| {
            ["Article", "Posting", "CollectionPage", "ItemList"].iter().any(|it| name.ends_with(it))
        };
        scale.flag("declared otherwise", entities.flat_map(|it| it.types()).any(is_other));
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
        let distance = self.pricing.shown.map_or(2, |it| it.place.distance).max(1);
        self.orders.own().any(|control| control.place.distance <= distance + 1)
    }
}
