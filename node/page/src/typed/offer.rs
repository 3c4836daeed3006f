//! schema.org's offers, as products and events declare them.

use serde_json::Value as Json;

use crate::convert;
use crate::declared::{Entity, Source, Value};
use crate::shown::letters;

/// Offers of one thing that are read.
pub(super) const MAX_OFFERS: usize = 2_000;

/// schema.org's `ItemAvailability`, each with the spellings of Open Graph and of product feeds, as [`letters`].
const AVAILABILITIES: [(&str, &[&str]); 12] = [
    ("InStock", &["available", "availablefororder"]),
    ("OutOfStock", &["oos", "unavailable", "notavailable"]),
    ("SoldOut", &[]),
    ("Discontinued", &[]),
    ("PreOrder", &[]),
    ("PreSale", &[]),
    ("BackOrder", &[]),
    ("LimitedAvailability", &[]),
    ("InStoreOnly", &[]),
    ("OnlineOnly", &[]),
    ("MadeToOrder", &[]),
    ("Reserved", &[]),
];

#[derive(Clone)]
pub(super) struct Offer<'g> {
    pub entity: Entity<'g>,
    pub source: Source,
    pub price: Option<f64>,
    /// Before a reduction.
    pub regular_price: Option<f64>,
    pub currency: Option<String>,
    pub availability: Option<&'static str>,
}

impl<'g> Offer<'g> {
    /// The offers of a thing. Those inside an `AggregateOffer` stand for it.
    pub(super) fn all_of(thing: Entity<'g>) -> Vec<Self> {
        let mut offers = Vec::new();
        for outer in thing.entities("offers").chain(thing.entities("offer")).take(MAX_OFFERS) {
            let summary = Self::read(outer);
            let room = MAX_OFFERS.saturating_sub(offers.len());
            let inner = Vec::from_iter(outer.entities("offers").take(room).map(Self::read));
            if inner.iter().all(|offer| offer.price.is_none()) {
                let is_blank =
                    summary.price.is_none() && summary.availability.is_none() && summary.currency.is_none();
                offers.extend((!is_blank).then_some(summary));
            } else {
                offers.extend(inner.into_iter().map(|offer| offer.or(&summary)));
            }
        }

        // Microdata often has these properties on the thing itself.
        let own = Self::read(thing);
        if offers.is_empty() && (own.price.is_some() || own.availability.is_some()) {
            return vec![own];
        }
        offers.into_iter().map(|offer| offer.or(&own)).collect()
    }

    fn read(entity: Entity<'g>) -> Self {
        let price = |entity: Entity<'_>| {
            ["salePrice", "price", "lowPrice", "minPrice"]
                .into_iter()
                .find_map(|name| entity.values(name).find_map(amount))
        };
        let currency = |entity: Entity<'_>| convert::currency_code(&entity.text("priceCurrency")?);
        let mut offer = Self {
            entity,
            source: entity.source(),
            price: price(entity),
            regular_price: None,
            currency: currency(entity),
            availability: entity.values("availability").find_map(|value| availability(&value.term()?)),
        };

        for specification in entity.entities("priceSpecification").take(16) {
            let kind = specification.values("priceType").find_map(Value::term).unwrap_or_default();
            let is_conditional = ["validForMemberTier", "billingDuration"]
                .iter()
                .any(|it| specification.values(it).next().is_some());
            let is_delivery = specification.is("DeliveryChargeSpecification");
            match kind.as_str() {
                _ if is_conditional || is_delivery => continue,
                "StrikethroughPrice" | "ListPrice" | "MSRP" | "SRP" => {
                    offer.regular_price = price(specification)
                }
                _ => offer.price = offer.price.or_else(|| price(specification)),
            }
            offer.currency = offer.currency.take().or_else(|| currency(specification));
        }
        offer
    }

    fn or(self, outer: &Self) -> Self {
        Self {
            price: self.price.or(outer.price),
            currency: self.currency.or_else(|| outer.currency.clone()),
            availability: self.availability.or(outer.availability),
            ..self
        }
    }

    pub(super) fn is_sold_out(&self) -> bool {
        matches!(self.availability, Some("OutOfStock" | "SoldOut" | "Discontinued"))
    }
}

/// A declared amount of money.
pub(super) fn amount(value: Value<'_>) -> Option<f64> {
    // The text of an element is written for readers, and may hold its cents in another element.
    if let Some(element) = value.shown_element() {
        return super::product::amount_in(element);
    }
    let text = value.text()?;
    let plain =
        text.parse::<f64>().ok().filter(|_| text.bytes().all(|byte| byte == b'.' || byte.is_ascii_digit()));
    plain.or_else(|| convert::amount(&text, false)).filter(|amount| amount.is_finite() && *amount >= 0.0)
}

pub(super) fn availability(term: &str) -> Option<&'static str> {
    let term = letters(term);
    let is_meant = |(name, others): &&(&str, &[&str])| {
        name.eq_ignore_ascii_case(&term) || others.contains(&term.as_str())
    };
    AVAILABILITIES.iter().find(is_meant).map(|(name, _)| *name)
}

/// An amount as JSON, without a fraction if it has none.
pub(super) fn number(amount: f64) -> Json {
    convert::json_number(amount).unwrap_or_default()
}
