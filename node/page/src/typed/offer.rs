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
        /// The price before a reduction, by the strongest of these types.
        const FORMER: [&str; 5] = ["StrikethroughPrice", "RegularPrice", "ListPrice", "MSRP", "SRP"];
        let currency = |entity: Entity<'_>| convert::currency_code(&entity.text("priceCurrency")?);
        let price = |entity: Entity<'_>| {
            let currency = currency(entity);
            ["salePrice", "price", "lowPrice", "minPrice"]
                .into_iter()
                .find_map(|name| entity.values(name).find_map(|value| amount_of(value, currency.as_deref())))
        };

        let mut specified = Vec::new();
        for specification in entity.entities("priceSpecification").take(16) {
            let has = |name: &&str| specification.values(name).next().is_some();
            let is_conditional =
                ["validForMemberTier", "billingDuration", "priceComponentType"].iter().any(has);
            let is_fee = specification.types().any(|name| name.ends_with("ChargeSpecification"));
            if !is_conditional && !is_fee {
                let kind = specification.values("priceType").find_map(Value::term).unwrap_or_default();
                specified.push((kind, specification));
            }
        }
        let of_kind =
            |wanted: &str| specified.iter().filter(|(kind, _)| kind == wanted).find_map(|(_, it)| price(*it));
        let is_current = |kind: &str| !FORMER.contains(&kind) && !kind.ends_with("Price");
        let current = || specified.iter().filter(|(kind, _)| is_current(kind)).find_map(|(_, it)| price(*it));

        Self {
            entity,
            source: entity.source(),
            price: price(entity)
                .or_else(|| of_kind("SalePrice"))
                .or_else(current)
                .or_else(|| of_kind("RegularPrice")),
            regular_price: FORMER.into_iter().find_map(of_kind),
            currency: currency(entity).or_else(|| specified.iter().find_map(|(_, it)| currency(*it))),
            availability: entity.values("availability").find_map(|value| availability(&value.term()?)),
        }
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
    amount_of(value, None)
}

fn amount_of(value: Value<'_>, currency: Option<&str>) -> Option<f64> {
    // The text of an element is written for readers, and may hold its cents in another element.
    if let Some(element) = value.shown_element() {
        return super::product::amount_in(element, currency);
    }
    let text = value.text()?;
    let plain =
        text.parse::<f64>().ok().filter(|_| text.bytes().all(|byte| byte == b'.' || byte.is_ascii_digit()));
    let has_mils = currency.is_some_and(convert::has_mils);
    plain.or_else(|| convert::amount(&text, has_mils)).filter(|amount| amount.is_finite() && *amount >= 0.0)
}

fn availability(term: &str) -> Option<&'static str> {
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
