//! The prices that a page shows around its heading, and the one that belongs to it.

use std::ops::Range;

use super::amounts::{self, Amount};
use super::order::Orders;
use super::place::{Place, Places};
use crate::convert::JOINT;
use crate::document::Document;

/// Bytes of text before and after the heading in which prices are looked for, and prices that are weighed.
const BEFORE: usize = 1_000;
const AFTER: usize = 12_000;
const MAX_PRICES: usize = 60;
/// The probability from which an amount is taken for the price, and from which it may overrule a declared one.
const LIKELY: f32 = 0.6;
const SURE: f32 = 0.8;
/// Bytes on each side of a price that are read as its label.
const REACH: usize = 80;
/// Bytes between a price and the former price that it replaces.
const BESIDE: usize = 80;

/// Words beside an amount that say that it is a former price, no price of the product, or one without tax.
const FORMER: &str = "was rrp msrp mrp list original originally compare previous uvp statt vorher antes avant anziché listino adviesprijs \
                      původní poprzednia старая 原價 原价 定価 建議售價 市場價 정가";
const OTHER: &str = "save off shipping ship delivery postage over month mo versand versandkosten sparen ersparnis livraison économisez envío \
                     ahorra frete spedizione risparmi verzendkosten dostawa doprava ušetříte kargo доставка экономия monthly monatlich monat mois mensual mese maand \
                     měsíčně miesięcznie месяц splátky raten cuotas parcelas taksit 送料 運費 每期 배송비";
const NET: &str = "ex excl exkl excluding without net netto zzgl ohne hors ht sin bez brez без 税抜";
/// What a unit price is for.
const MEASURES: &str = "kg kilo g l ml litre liter m oz lb";

/// An amount of money on the page.
pub(super) struct Price {
    pub amount: Amount,
    pub place: Place,
    pub is_former: bool,
    pub is_other: bool,
    pub is_net: bool,
    /// The text of its line on each side, up to the next amount.
    pub before: Range<usize>,
    pub after: Range<usize>,
    /// That this is where the page shows its price.
    probability: f32,
}

/// Those near the heading, in order.
#[derive(Default)]
pub(super) struct Prices {
    pub all: Vec<Price>,
}

/// The price of the heading's product.
pub(super) struct Own<'p> {
    pub price: &'p Price,
    pub is_sure: bool,
}

impl Prices {
    pub(super) fn around(
        document: &Document<'_>,
        places: &mut Places,
        orders: &Orders,
        currency: Option<&str>,
    ) -> Self {
        let (shown, Some(heading)) = (document.shown(), document.heading()) else { return Self::default() };
        let mut all: Vec<Price> = Vec::new();
        for amount in amounts::in_text(shown, shown.around(heading.range.clone(), BEFORE, AFTER), currency) {
            let line = shown.line_at(amount.start, REACH);
            let is_money = amount.currency.as_ref().is_some_and(|it| it.is_certain);
            let is_alone = line.len() <= amount.range.len() + 24 && !heading.range.contains(&amount.start);
            let Some(node) = shown.node_at(amount.start).filter(|_| is_money || is_alone) else { continue };
            // Without a currency, a number must be nearly alone, and be marked or written as a price.
            let has_cents = shown.text[amount.range.clone()]
                .rsplit_once([',', '.', JOINT])
                .is_some_and(|(_, cents)| cents.len() == 2);
            if !is_money && amount.currency.is_none() && !has_cents && !Places::marks(node).price {
                continue;
            }

            let previous = all.last().map_or(0, |it| it.amount.range.end);
            if let Some(last) = all.last_mut() {
                last.after.end = last.after.end.min(amount.range.start).max(last.after.start);
            }
            let before = line.start.max(previous).min(amount.range.start)..amount.range.start;
            let after = amount.range.end..line.end.max(amount.range.end);
            let (place, is_former, is_other, is_net) = (places.of(node), false, false, false);
            all.push(Price { amount, place, is_former, is_other, is_net, before, after, probability: 0.0 });
            if all.len() == MAX_PRICES {
                break;
            }
        }
        for price in &mut all {
            price.read_label(&shown.text);
        }

        // A class such as `price-old` is weak evidence. It counts only beside a lower price.
        for at in 0..all.len() {
            let price = &all[at];
            let replaces = |other: &Price| {
                other.amount.value < price.amount.value
                    && other.is_beside(price)
                    && !other.is_net
                    && !other.is_other
                    && (price.place.marks.former || other.place.marks.current)
            };
            let touches_offer = |next: &Price| {
                next.place.marks.current
                    && next.before.len() <= 2
                    && next.before.start == price.amount.range.end
            };
            let is_marked = price.place.marks.former
                || price.place.marks.regular
                || !price.place.marks.current
                    && all.get(at + 1).is_some_and(|next| touches_offer(next) && replaces(next));
            all[at].is_former |= is_marked && all.iter().any(replaces);
        }

        for (probability, price) in super::clues::weigh(document, &all, orders).into_iter().zip(&mut all) {
            price.probability = probability;
        }
        Self { all }
    }

    /// The likeliest amount outside the cards of other products, with the probability that it is the price.
    pub(super) fn likeliest(&self) -> Option<(&Price, f32)> {
        let candidates = self.outside_cards().map(|price| (price, self.probability_of(price.amount.value)));
        candidates
            .max_by(|(a, of_a), (b, of_b)| of_a.total_cmp(of_b).then(a.probability.total_cmp(&b.probability)))
    }

    fn probability_of(&self, value: f64) -> f32 {
        self.all.iter().filter(|price| price.has_value(value)).map(|price| price.probability).sum()
    }

    pub(super) fn own(&self) -> Option<Own<'_>> {
        let (price, probability) = self.likeliest()?;
        (probability >= LIKELY && price.amount.value > 0.0)
            .then_some(Own { price, is_sure: probability >= SURE })
    }

    /// Whether the page probably shows its price, but as one of several amounts.
    pub(super) fn are_ambiguous(&self) -> bool {
        self.own().is_none() && self.outside_cards().map(|price| price.probability).sum::<f32>() >= LIKELY
    }

    fn outside_cards(&self) -> impl Iterator<Item = &Price> {
        self.all.iter().filter(|price| !price.place.is_foreign())
    }

    /// Where the page shows this amount as a price that holds.
    pub(super) fn showing(&self, value: f64) -> Option<&Price> {
        let shows = |price: &&Price| price.has_value(value) && !price.is_former && price.is_visible();
        self.all.iter().filter(shows).max_by(|a, b| a.probability.total_cmp(&b.probability))
    }

    /// The higher price that is struck out beside this one. If another price stands between them, it is that one's.
    pub(super) fn former(&self, current: &Price) -> Option<&Price> {
        let is_between = |other: &Price, former: &Price| {
            let (one, two) = (former.amount.start, current.amount.start);
            (one.min(two) + 1..one.max(two)).contains(&other.amount.start)
                && !other.is_former
                && !other.is_other
                && other.is_net == former.is_net
                && !other.has_value(former.amount.value)
                && !other.has_value(current.amount.value)
                && other.amount.value > current.amount.value
        };
        self.all.iter().find(|price| {
            price.is_former
                && price.is_visible()
                && price.amount.value > current.amount.value
                && price.is_beside(current)
                && !self.all.iter().any(|other| is_between(other, price))
        })
    }

    /// Where the page gives its product away.
    pub(super) fn free(&self) -> Option<&Price> {
        let is_claim =
            |it: &&Price| it.place.is_own() && it.place.marks.price && !it.is_former && !it.is_other;
        let first = self.all.iter().find(is_claim);
        first.filter(|price| {
            price.has_value(0.0) && self.own().is_none_or(|own| own.price.amount.start > price.amount.start)
        })
    }

    /// How many belong to other products.
    pub(super) fn in_cards(&self) -> usize {
        self.all.iter().filter(|price| price.place.is_foreign()).count()
    }
}

impl Price {
    fn read_label(&mut self, text: &str) {
        let (before, after) = (&text[self.before.clone()], &text[self.after.clone()]);
        let has = |text: &str, most: usize, list: &str| {
            label_words(text)
                .take(most)
                .map(str::to_lowercase)
                .any(|word| list.split(' ').any(|it| it == word))
        };
        let is_per = after.trim_start().starts_with('/') || has(after, 2, "per al pro");
        let is_surcharge = matches!(before.trim_start_matches('('), "+" | "-" | "−");
        let ends_range = matches!(before.trim(), "-" | "–" | "—" | "~" | "to" | "bis")
            && text[..self.before.start].ends_with(|c: char| c != '\n');
        // `+ free shipping` is a remark on the price itself, and the words before a further amount are that one's label.
        let has_remark = after.trim_start().starts_with(['+', '&', ',', '(']);
        let is_last = text[self.after.end..].chars().next().is_none_or(|next| next == '\n');
        let is_labelled_after = |list: &str| has(after, 2, list) && !has_remark && is_last;
        let is_discount = after.contains('%');

        self.is_former = self.place.is_struck || has(before, usize::MAX, FORMER);
        // `excl. shipping` is not about tax.
        self.is_net = has(before, usize::MAX, NET) || is_labelled_after(NET) && !has(after, 3, OTHER);
        self.is_other = self.place.marks.other
            || is_surcharge
            || ends_range
            || is_per && has(after, 2, MEASURES)
            || has(before, usize::MAX, OTHER)
            || is_labelled_after(OTHER) && !has(after, 1, NET) && !is_discount;
    }

    fn is_visible(&self) -> bool {
        !self.place.is_foreign() && !self.place.is_hidden
    }

    pub(super) fn has_value(&self, value: f64) -> bool {
        // A declared price may be unrounded.
        (self.amount.value - value).abs() < 0.0051
    }

    pub(super) fn is_beside(&self, other: &Self) -> bool {
        self.amount.start.abs_diff(other.amount.start) <= BESIDE
    }
}

pub(super) fn label_words(text: &str) -> impl DoubleEndedIterator<Item = &str> {
    text.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty())
}
