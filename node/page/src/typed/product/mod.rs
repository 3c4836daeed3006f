//! A product. What the page declares is compared with what it shows beside its heading.

mod amounts;
mod clues;
mod code;
mod evidence;
mod order;
mod place;
mod price;
mod pricing;
mod stock;
mod unmarked;
mod variants;

use self::evidence::Evidence;
use self::order::Orders;
use self::place::Places;
use self::price::Prices;
use self::pricing::Pricing;
use self::variants::Range;
use super::offer::number;
use super::{Column, Doubt, Item, Kind};
use crate::content::Ref;
use crate::declared::{Class, Found, Source, Subject, Value};
use crate::document::Document;
use crate::shown::{Shown, Words, without_site};

pub(crate) const KIND: Kind = Kind {
    name: "product",
    class: Class {
        names: &[
            "Product",
            "ProductGroup",
            "ProductModel",
            "IndividualProduct",
            "SomeProducts",
            "Vehicle",
            "Car",
            "Motorcycle",
            "MotorizedBicycle",
            "BusOrCoach",
            "ProductCollection",
            "DietarySupplement",
            "Drug",
        ],
        endings: &[],
    },
    columns: &[
        Column::text("name").expected(),
        Column::number("price").expected(),
        Column::number("regular_price").passing(),
        Column::number("declared_price").passing(),
        Column::text("currency"),
        Column::text("availability"),
        Column::text("sku"),
        Column::text("gtin"),
        Column::text("mpn"),
        Column::text("brand"),
        Column::text("description"),
        Column::text("images").list(),
        Column::text("variants").list().passing(),
    ],
    read,
    texts: super::described,
};

fn read(document: &Document<'_>, subject: &Subject<'_>) -> Option<Item> {
    let mut places = Places::around(document.heading());
    let orders = Orders::around(document, &mut places);
    let range = Range::of(document, subject, &mut places);
    let prices = Prices::around(document, &mut places, &orders, range.currency());
    let pricing = Pricing::decide(&prices, &range);

    let declared_sku = range.code(subject, code::identifier);
    let has_code = declared_sku.is_some();
    // It may take a script to show the code of the variant that the URL selects.
    let sku = if range.selected().is_some() {
        declared_sku
    } else {
        code::sku(document, declared_sku, &mut places)
    };
    let shows_code = sku.as_ref().is_some_and(|(_, source)| *source == Source::Page);
    let stock = stock::read(document, &mut places, &orders);
    let evidence = Evidence {
        document,
        prices: &prices,
        pricing: &pricing,
        orders: &orders,
        stock,
        has_code,
        shows_code,
    };
    if !evidence.is_product(subject) {
        return None;
    }

    let mut item = Item::default();
    let as_json = |found: Found<f64>| found.map(|(amount, source)| (number(amount), source));
    item.set("name", name(document, subject));
    item.set("price", as_json(pricing.price));
    if pricing.price.is_none() && prices.are_ambiguous() {
        item.doubt("price", Doubt::Ambiguous);
    }
    item.set("regular_price", as_json(pricing.regular));
    item.set("declared_price", as_json(pricing.overruled));
    item.set("currency", pricing.currency);
    match (range.availability(), stock.map(|stock| stock.state)) {
        // Markup is often cached for longer than the page. With variants, the notice may be about one of them.
        (Some(("InStock", _)), Some("OutOfStock")) if !range.has_variants() => {
            if orders.is_open() {
                item.doubt("availability", Doubt::Contradicted);
            } else {
                item.set("availability", Some(("OutOfStock", Source::Page)));
            }
        }
        (declared, shown) => item.set("availability", declared.or(shown.map(|state| (state, Source::Page)))),
    }
    item.set("sku", sku);
    item.set("gtin", range.code(subject, code::gtin).or_else(|| unmarked::gtin(document, &mut places)));
    item.set("mpn", range.code(subject, |entity| entity.text("mpn")));
    let brand = subject.find(&["brand", "manufacturer"], Value::name);
    item.set(
        "brand",
        brand.or_else(|| {
            Some((unmarked::row(document, &mut places, &["brand", "manufacturer"])?, Source::Page))
        }),
    );
    item.set(
        "description",
        super::paragraphs(subject, "description").or_else(|| unmarked::description(document, &mut places)),
    );
    let images = super::images(document, subject).or_else(|| range.images(document));
    item.set("images", images.or_else(|| unmarked::images(document, &mut places)));
    if range.needs_script {
        item.doubt("variants", Doubt::NeedsScript);
    }
    item.set("variants", range.to_json(document));
    Some(item)
}

/// The text node that shows the price, for the main content to keep.
pub(crate) fn shown_price<'a>(document: &Document<'a>, subject: &Subject<'_>) -> Option<Ref<'a>> {
    let mut places = Places::around(document.heading());
    let orders = Orders::around(document, &mut places);
    let range = Range::of(document, subject, &mut places);
    let prices = Prices::around(document, &mut places, &orders, range.currency());
    let pricing = Pricing::decide(&prices, &range);
    let (prices, pricing, orders) = (&prices, &pricing, &orders);
    let evidence =
        Evidence { document, prices, pricing, orders, stock: None, has_code: false, shows_code: false };
    let price = pricing.shown.filter(|_| evidence.is_product(subject))?;
    document.shown().node_at(price.amount.start)
}

/// The first amount in an element.
pub(super) fn amount_in(element: Ref<'_>, currency: Option<&str>) -> Option<f64> {
    const MAX_NODES: usize = 64;
    if element.descendants().nth(MAX_NODES).is_some() {
        return None;
    }
    let shown = Shown::of(element);
    let mut amounts = amounts::in_text(&shown, 0..shown.text.floor_char_boundary(200), currency);
    amounts.next().map(|amount| amount.value)
}

/// The declared name, unless that is only a title for search engines around the heading.
fn name(document: &Document<'_>, subject: &Subject<'_>) -> Found<String> {
    let heading = super::heading(document);
    let Some((names, source)) = subject.list(&["name"], Value::text) else { return heading };
    // It may be declared in several languages.
    let shown = heading.as_ref().and_then(|(text, _)| names.iter().position(|name| name == text));
    let name = &names[shown.unwrap_or_default()];
    let name = without_site(name, &document.graph().site_names, source == Source::OpenGraph).to_owned();
    let is_title = source == Source::OpenGraph
        && heading.as_ref().is_some_and(|(text, _)| Words::of(text).are_in(&Words::of(&name)));
    if is_title { heading } else { Some((name, source)) }
}
