//! The prices that a page shows around its heading, and the one that belongs to it.

use std::ops::Range;

use super::amounts::{self, Amount};
use super::place::{Place, Places};
use crate::document::Document;

/// Bytes of text before and after the heading in which prices are looked for, and prices that are weighed.
const BEFORE: usize = 1_000;
const AFTER: usize = 8_000;
const MAX_PRICES: usize = 100;
/// Bytes on each side of a price that are read as its label.
const REACH: usize = 80;
/// Bytes between a price and the former price that it replaces.
const BESIDE: usize = 80;

/// Words beside an amount that say that it is a former price, or no price of the product.
const FORMER: [&str; 12] = [
    "was",
    "rrp",
    "msrp",
    "list",
    "original",
    "originally",
    "compare",
    "uvp",
    "statt",
    "antes",
    "avant",
    "previous",
];
const OTHER: [&str; 12] = [
    "save",
    "off",
    "shipping",
    "delivery",
    "postage",
    "over",
    "month",
    "mo",
    "versand",
    "sparen",
    "livraison",
    "envío",
];

/// Words before an amount without tax.
const NET: [&str; 11] =
    ["ex", "excl", "excluding", "without", "net", "netto", "ohne", "hors", "sin", "bez", "brez"];
/// What a unit price is for.
const MEASURES: [&str; 9] = ["kg", "g", "l", "ml", "litre", "liter", "m", "oz", "lb"];

/// An amount of money on the page.
pub(super) struct Price {
    pub amount: Amount,
    pub place: Place,
    pub is_former: bool,
    is_other: bool,
    is_net: bool,
    /// The words on its line, apart from amounts.
    words: usize,
}

/// Those near the heading, in order.
#[derive(Default)]
pub(super) struct Prices {
    all: Vec<Price>,
    heading: Range<usize>,
}

/// The price of the heading's product.
pub(super) struct Own<'p> {
    pub price: &'p Price,
    /// Whether no other amount has the same claim.
    pub is_sure: bool,
}

impl Prices {
    pub(super) fn around(document: &Document<'_>, places: &mut Places) -> Self {
        let (shown, Some(heading)) = (document.shown(), document.heading()) else { return Self::default() };
        let mut all: Vec<Price> = Vec::new();
        for amount in amounts::in_text(&shown.text, shown.around(heading.range.clone(), BEFORE, AFTER)) {
            let line = shown.line_at(amount.start, REACH);
            let is_money = amount.currency.as_ref().is_some_and(|it| it.is_certain);
            // Without a currency, only a number that is nearly alone in an element for prices counts.
            if amount.value == 0.0 || !is_money && line.len() > amount.range.len() + 16 {
                continue;
            }
            let Some(place) = shown.node_at(amount.start).map(|node| places.of(node)) else { continue };
            if is_money || place.marks.price && !heading.range.contains(&amount.start) {
                all.push(Price { amount, place, is_former: false, is_other: false, is_net: false, words: 0 });
            }
            if all.len() == MAX_PRICES {
                break;
            }
        }

        for at in 0..all.len() {
            let own = all[at].amount.range.clone();
            let line = shown.line_at(all[at].amount.start, REACH);
            let previous = at.checked_sub(1).map_or(0, |it| all[it].amount.range.end);
            let next = all.get(at + 1).map_or(usize::MAX, |it| it.amount.range.start);
            let before = shown.text.get(line.start.max(previous)..own.start).unwrap_or_default();
            let after = shown.text.get(own.end..line.end.min(next)).unwrap_or_default();
            all[at].read_label(before, after, next < line.end);
        }

        // A class such as `price-old` is weak evidence. It counts only beside a lower price.
        for at in 0..all.len() {
            let price = &all[at];
            let replaces = |other: &Price| {
                other.amount.value < price.amount.value
                    && other.is_beside(price)
                    && !other.is_net
                    && !other.is_other
            };
            all[at].is_former |= price.place.marks.former && all.iter().any(replaces);
        }
        Self { all, heading: heading.range.clone() }
    }

    /// The nearest price that stands alone or is marked as one.
    pub(super) fn own(&self) -> Option<Own<'_>> {
        let mut claims = Vec::from_iter(self.all.iter().filter(|price| price.has_claim()));
        // An amount in the heading may be a part of the name, as on a gift card.
        let is_in_name =
            |price: &Price| self.heading.contains(&price.amount.start) && !price.place.marks.price;
        if claims.iter().any(|price| price.place.marks.price) {
            claims.retain(|price| !is_in_name(price));
        }

        let nearest = claims.iter().map(|price| price.place.distance).min()?;
        let mut rivals = Vec::from_iter(claims.into_iter().filter(|price| price.place.distance == nearest));
        let preferences: [&dyn Fn(&Price) -> bool; 6] = [
            &|price| !price.is_net,
            &|price| price.amount.currency.is_some(),
            &|price| price.place.marks.price,
            &|price| price.amount.start >= self.heading.start,
            &|price| price.place.marks.current,
            &|price| price.words == 0,
        ];
        for is_preferred in preferences {
            if rivals.iter().any(|price| is_preferred(price)) {
                rivals.retain(|price| is_preferred(price));
            }
        }

        let price = *rivals.first()?;
        let is_sure = rivals.iter().all(|other| other.amount.value == price.amount.value);
        // Without a mark, an amount further down may be that of delivery or of an instalment.
        let is_earlier = |other: &Price| {
            (self.heading.start..price.amount.start).contains(&other.amount.start)
                && !other.is_former
                && !other.place.is_foreign
                && !other.place.is_hidden
        };
        (price.place.marks.price || is_sure && !self.all.iter().any(is_earlier))
            .then_some(Own { price, is_sure })
    }

    /// Where the page shows this amount as a price that holds.
    pub(super) fn showing(&self, value: f64) -> Option<&Price> {
        let shows = |price: &&Price| {
            price.has_value(value) && !price.is_former && !price.place.is_foreign && !price.place.is_hidden
        };
        self.all.iter().filter(shows).min_by_key(|price| price.place.distance)
    }

    /// The higher price that is struck out beside this one.
    pub(super) fn former(&self, current: &Price) -> Option<&Price> {
        self.all.iter().find(|price| {
            price.is_former
                && !price.place.is_foreign
                && !price.place.is_hidden
                && price.amount.value > current.amount.value
                && price.is_beside(current)
        })
    }

    /// How many belong to other products.
    pub(super) fn in_cards(&self) -> usize {
        self.all.iter().filter(|price| price.place.is_foreign).count()
    }
}

impl Price {
    /// `after` is the label of the next amount if the line `continues` with one.
    fn read_label(&mut self, before: &str, after: &str, continues: bool) {
        let words = |text: &str| {
            Vec::from_iter(
                text.split(|c: char| !c.is_alphabetic())
                    .filter(|word| !word.is_empty())
                    .map(str::to_lowercase),
            )
        };
        let (leading, trailing) = (words(before), words(after));
        let has = |words: &[String], list: &[&str]| words.iter().any(|word| list.contains(&word.as_str()));
        let next_words = &trailing[..trailing.len().min(2)];
        let is_per = after.trim_start().starts_with('/') || has(next_words, &["per"]);
        let is_surcharge = matches!(before.trim_start_matches('('), "+" | "-" | "−");
        // `+ free shipping` is a remark on the price itself.
        let has_remark = after.trim_start().starts_with(['+', '&', ',', '(']);

        self.is_former = self.place.is_struck || has(&leading, &FORMER);
        self.is_net = has(&leading, &NET);
        self.is_other = self.place.marks.other
            || is_surcharge
            || is_per && has(next_words, &MEASURES)
            || has(&leading, &OTHER)
            || has(next_words, &OTHER) && !has_remark && !continues;
        self.words = leading.len() + trailing.len();
    }

    fn has_claim(&self) -> bool {
        let most_words = if self.place.marks.price { 6 } else { 2 };
        self.place.is_own() && !self.is_former && !self.is_other && self.words <= most_words
    }

    pub(super) fn has_value(&self, value: f64) -> bool {
        // A declared price may be unrounded.
        (self.amount.value - value).abs() < 0.0051
    }

    pub(super) fn is_beside(&self, other: &Self) -> bool {
        self.amount.start.abs_diff(other.amount.start) <= BESIDE
    }
}
