//! Adds the variants in an order form to the graph, under schema.org's names. WooCommerce states them only there.

use std::borrow::Cow;

use serde_json::Value;

use super::{Graph, Source, Stated};
use crate::content::Ref;
use crate::document::{Document, Node};
use crate::html::attribute;

/// Forms that are read. A category may have one for each product.
const MAX_FORMS: usize = 4;

pub(super) fn read<'a>(graph: &mut Graph<'a>, document: &Document<'a>, forms: &[Ref<'a>]) {
    let with_data =
        forms.iter().filter_map(|form| Some((*form, attribute(form.value(), "data-product_variations")?)));
    for (form, data) in with_data.take(MAX_FORMS) {
        // A long list is left out, and the attribute is then `false`.
        let variants = match document.embedded_json(&Node::Text(Cow::Borrowed(data))) {
            Ok(embedded) => embedded.values.first().and_then(Value::as_array),
            Err(_) => None,
        };
        if variants.is_some_and(Vec::is_empty) {
            continue;
        }
        let group = graph.add(Source::Form, None);
        graph.records[group].element = Some(form);
        for variant in variants.into_iter().flatten() {
            add_variant(graph, group, variant);
        }
    }
}

fn add_variant<'a>(graph: &mut Graph<'a>, group: usize, data: &'a Value) {
    let variant = graph.add(Source::Form, Some((group, "hasVariant")));
    let offer = graph.add(Source::Form, Some((variant, "offers")));
    let former = graph.add(Source::Form, Some((offer, "priceSpecification")));
    graph.records[former].properties.push(("priceType", Stated::Text("RegularPrice")));
    if let Some(is_in_stock) = data["is_in_stock"].as_bool() {
        let state = if is_in_stock { "InStock" } else { "OutOfStock" };
        graph.records[offer].properties.push(("availability", Stated::Text(state)));
    }

    let mut state = |record: usize, property: &'a str, value: &'a Value| {
        let stated = value.as_str().map(Stated::Text).or(value.as_number().map(Stated::Number));
        graph.records[record].properties.extend(stated.map(|stated| (property, stated)));
    };
    state(variant, "sku", &data["sku"]);
    state(variant, "image", &data["image"]["url"]);
    state(offer, "price", &data["display_price"]);
    state(former, "price", &data["display_regular_price"]);
    for (name, choice) in data["attributes"].as_object().into_iter().flatten() {
        state(variant, "option", choice);
        match name.rsplit(['_', '-']).next() {
            Some("color" | "colour") => state(variant, "color", choice),
            Some("size") => state(variant, "size", choice),
            _ => {}
        }
    }
}
