//! Decides a product's price, between the declared ones and those that the page shows.
//!
//! The declared price stands if the page shows none, or several with the same claim. A declared net price yields to the shown one
//! with tax. A price of 0 counts only if the page both declares and shows it.

use super::price::{Own, Price, Prices};
use super::variants::{Range, Variant};
use crate::declared::{Found, Source};

/// What the page says about the price.
#[derive(Default)]
pub(super) struct Pricing<'p, 'g> {
    pub price: Found<f64>,
    pub regular: Found<f64>,
    /// The declared price, if the page shows another.
    pub overruled: Found<f64>,
    pub currency: Found<String>,
    /// Where the page shows the price.
    pub shown: Option<&'p Price>,
    /// The variant that has it, or that the page would sell.
    pub variant: Option<&'p Variant<'g>>,
}

impl<'p, 'g> Pricing<'p, 'g> {
    pub(super) fn decide(prices: &'p Prices, range: &'p Range<'g>) -> Self {
        let own = prices.own();
        let mut pricing = Self::declared(prices, range, own.as_ref());
        if let Some(own) = own.filter(|own| pricing.yields_to(own, prices, range)) {
            pricing.overruled = pricing.price.replace((own.price.amount.value, Source::Page));
            pricing.shown = Some(own.price);
        }
        // Shops also declare 0 for a price that they do not state, so the page must show it.
        let mut offers = range.all().filter_map(|variant| Some((variant, variant.offer.as_ref()?)));
        if let Some((variant, offer)) = offers.find(|(_, offer)| offer.price == Some(0.0))
            && let Some(shown) = prices.free()
        {
            pricing = Self {
                price: Some((0.0, offer.source)),
                shown: Some(shown),
                variant: Some(variant),
                ..Self::default()
            };
        }
        let Some((price, source)) = pricing.price else { return pricing };

        let offer = pricing.variant.and_then(|variant| variant.offer.as_ref());
        let struck_out = pricing.shown.and_then(|shown| prices.former(shown));
        let regular = match struck_out {
            Some(former) => Some((former.amount.value, Source::Page)),
            // It would be on another basis than the price that has overruled its own.
            None if pricing.overruled.is_some() => None,
            None => offer.and_then(|offer| Some((offer.regular_price?, offer.source))),
        };
        pricing.regular = regular.filter(|(regular, _)| *regular > price);

        let symbol = pricing.shown.and_then(|shown| shown.amount.currency.as_ref());
        let shown = symbol.and_then(|symbol| Some((symbol.code.clone()?, Source::Page)));
        let mut offers = offer.into_iter().chain(range.all().filter_map(|variant| variant.offer.as_ref()));
        let declared = offers.find_map(|offer| Some((offer.currency.clone()?, offer.source)));
        pricing.currency = match source {
            Source::Page => shown.or(declared.filter(|(code, _)| symbol.is_none_or(|it| it.may_be(code)))),
            _ => declared.or(shown),
        };
        pricing
    }

    /// The declared price that is shown nearest to the heading, or else that of the first variant that can be bought.
    fn declared(prices: &'p Prices, range: &'p Range<'g>, own: Option<&Own<'_>>) -> Self {
        let has_price = |variant: &&Variant<'_>| variant.price().is_some();
        let priced: Vec<_> = match range.selected().filter(has_price) {
            Some(selected) => vec![selected],
            None => range.all().filter(has_price).collect(),
        };

        let is_own = |price: &Price| own.is_some_and(|own| own.price.has_value(price.amount.value));
        let shown = priced.iter().filter_map(|variant| Some((*variant, prices.showing(variant.price()?)?)));
        let shown = shown.min_by_key(|(_, price)| (!is_own(price), price.place.distance, price.amount.start));
        let variant = match shown {
            Some((variant, _)) => Some(variant),
            None => {
                priced.iter().find(|it| !it.is_sold_out()).or(priced.first()).copied().or(range.all().next())
            }
        };

        let price = variant.and_then(|variant| Some((variant.price()?, variant.offer.as_ref()?.source)));
        Self { price, shown: shown.map(|(_, price)| price), variant, ..Self::default() }
    }

    /// Whether the price beside the heading replaces the declared one.
    fn yields_to(&self, own: &Own<'_>, prices: &Prices, range: &Range<'_>) -> bool {
        let Some((declared, _)) = self.price else { return true };
        // Its cents may stand where they are not recognised.
        if own.price.has_value(declared) || own.price.has_value(declared.floor()) {
            return false;
        }
        if prices.former(own.price).is_some_and(|former| former.has_value(declared)) {
            return true;
        }
        match self.shown {
            Some(shown) if shown.is_net => !own.price.is_net && own.price.amount.value > declared,
            // Only a style sheet strikes it out.
            Some(shown) => {
                own.price.place.marks.current
                    && own.price.amount.value < declared
                    && own.price.is_beside(shown)
            }
            // It may take a script to show the price of the variant that the URL selects.
            None => own.is_sure && own.price.amount.currency.is_some() && range.selected().is_none(),
        }
    }
}
