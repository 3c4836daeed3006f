//! What an audit needs to know about the values of one rule's items on one page. A core.

use dolomedes_rules::{Data, Item};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

/// The `availability` of products that shops often show without a price.
const NOT_ON_SALE: [&str; 3] = ["OutOfStock", "SoldOut", "Discontinued"];
/// Longer text is no currency.
const MAX_CURRENCY_BYTES: usize = 16;

/// A summary of values that adds up over pages.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Sample {
    /// For each field, one bit for each of its values, chosen by their hash.
    #[prost(fixed32, repeated, tag = "1")]
    pub values: Vec<u32>,
    /// That of the first item with a field `currency`.
    #[prost(string, tag = "2")]
    pub currency: String,
    /// The items with a positive number in a field `price`.
    #[prost(uint32, tag = "3")]
    pub prices: u32,
    /// The sum of the decimal logarithms of those.
    #[prost(float, tag = "4")]
    pub price_logs: f32,
    /// The items that have no price, and are not on sale.
    #[prost(uint32, tag = "5")]
    pub sold_out: u32,
}

impl Sample {
    /// That of the items of one rule.
    pub(super) fn of<'a>(items: impl IntoIterator<Item = &'a Item>) -> Self {
        let mut sample = Self::default();
        let mut json = Vec::new();
        for item in items {
            let Data::Object(fields) = &item.data else { continue };
            sample.values.resize(fields.len().max(sample.values.len()), 0);
            for (bits, (_, value)) in sample.values.iter_mut().zip(fields) {
                json.clear();
                if value.is_filled() && serde_json::to_writer(&mut json, value).is_ok() {
                    *bits |= 1 << (xxh3_64(&json) % 32);
                }
            }
            sample.add_offer(fields);
        }
        sample
    }

    fn add_offer(&mut self, fields: &[(std::sync::Arc<str>, Data)]) {
        let field = |wanted: &str| match fields.iter().find(|(name, _)| **name == *wanted) {
            Some((_, Data::Value(value))) => Some(value),
            _ => None,
        };
        let text = |name| field(name).and_then(Value::as_str).unwrap_or_default();
        let Some(price) = field("price") else { return };

        if let Some(price) = price.as_f64().filter(|price| *price > 0.0) {
            self.prices += 1;
            self.price_logs += price.log10() as f32;
        }
        if price.is_null() && NOT_ON_SALE.iter().any(|state| text("availability").ends_with(state)) {
            self.sold_out += 1;
        }
        if self.currency.is_empty() && text("currency").len() <= MAX_CURRENCY_BYTES {
            text("currency").clone_into(&mut self.currency);
        }
    }
}
