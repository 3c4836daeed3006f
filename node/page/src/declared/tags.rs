//! Reads `meta` tags, and adds what Open Graph says to the graph under schema.org's names.

use super::{Graph, Source, Stated, clean};
use crate::content::{Ref, tag};
use crate::html::attribute;

/// Tags that are kept, and bytes of a name.
const MAX_TAGS: usize = 256;
const MAX_NAME: usize = 64;

pub(super) fn read<'a>(graph: &mut Graph<'a>, metas: &[Ref<'a>]) {
    let mut stated = Vec::new();
    for node in metas {
        let Some(content) = attribute(node.value(), "content") else { continue };
        // Microdata counts only in the head, since the body may describe other things.
        let in_head = node.parent().is_some_and(|parent| tag(parent.value()) == "head");
        let keys = ["property", "name"].into_iter().chain(in_head.then_some("itemprop"));
        for name in keys.filter_map(|key| attribute(node.value(), key)) {
            if name.len() > MAX_NAME || graph.tags.len() >= MAX_TAGS {
                continue;
            }
            let Some(text) = clean(content) else { continue };
            let name = name.trim().to_ascii_lowercase();
            stated.push((name.clone(), content));
            graph.tags.entry(name).or_insert(text);
        }
    }
    add_product(graph, &stated);
}

/// Open Graph's `article` is no evidence of one, because many sites say so of every page. Its tags are read by name.
fn add_product<'a>(graph: &mut Graph<'a>, stated: &[(String, &'a str)]) {
    let kind = graph.tags.get("og:type").map_or_default(|kind| kind.to_ascii_lowercase());
    let has_price = ["product:price:amount", "og:price:amount"].iter().any(|it| graph.tags.contains_key(*it));
    if !has_price && !matches!(kind.as_str(), "product" | "og:product" | "product.item") {
        return;
    }

    let product = graph.add(Source::OpenGraph, None);
    let offer = graph.add(Source::OpenGraph, Some((product, "offers")));
    graph.records[product].types.push("Product");
    for (name, content) in stated {
        let Some(("og" | "product", name)) = name.split_once(':') else { continue };
        let (record, property) = match name {
            "title" => (product, "name"),
            "description" => (product, "description"),
            "image" => (product, "image"),
            "brand" => (product, "brand"),
            "retailer_item_id" | "retailer_part_no" => (product, "productID"),
            "mfr_part_no" => (product, "mpn"),
            "ean" | "upc" | "isbn" => (product, "gtin"),
            "sale_price:amount" => (offer, "salePrice"),
            "price:amount" => (offer, "price"),
            "price:currency" => (offer, "priceCurrency"),
            "availability" => (offer, "availability"),
            _ => continue,
        };
        graph.records[record].properties.push((property, Stated::Text(content)));
    }
}
