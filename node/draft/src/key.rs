//! Gives a rule a key, without which its table would have no deletion guard.

use std::collections::HashSet;

use dolomedes_page::{document::Page, html::attribute};
use serde_json::Value;

use super::{
    css,
    learn::names_amount,
    outline::{Field, Rule, quote},
    trial::{is_missing, items, with_root},
};

/// The names of fields that identify an item.
const IDENTIFIERS: [&str; 9] = ["id", "url", "link", "sku", "gtin", "isbn", "ean", "upc", "barcode"];

pub(super) fn are_identifiers<'v>(values: impl IntoIterator<Item = &'v Value>) -> bool {
    let mut seen = HashSet::new();
    values.into_iter().all(|value| !is_missing(value) && !value.is_array() && seen.insert(value.to_string()))
        && seen.len() > 1
}

/// `pages` begin with the one that the rule was made from. `element` is the item's own, if only such pages have it.
pub(super) fn add(rule: &mut Rule, pages: &[Page<'_>], element: Option<&str>) {
    let mut seen = HashSet::new();
    let mut all = items(rule, pages);
    all.retain(|item| seen.insert(item.to_string()));

    // Variants and bundles often lack a code, while every page has an address.
    let names = if rule.each.is_some() { &IDENTIFIERS[..] } else { &IDENTIFIERS[..6] };
    if let Some(name) = names.iter().find(|name| are_identifiers(all.iter().map(|item| &item[**name]))) {
        rule.key = vec![(*name).to_owned()];
    } else if rule.each.is_some() {
        rule.key = by_texts(rule, &all);
    } else {
        by_address(rule, pages, element);
    }
}

/// The first texts that together tell the entries apart. An amount or a date may change.
fn by_texts(rule: &Rule, all: &[Value]) -> Vec<String> {
    let mut names = Vec::new();
    for field in &rule.fields {
        let is_text = |item: &Value| item[&field.name].as_str().is_some_and(|text| !text.is_empty());
        let may_change =
            field.kind == Some("date") || field.selector.contains("type: date") || names_amount(&field.name);
        if may_change || !all.iter().all(is_text) || all.iter().all(|item| is_time_of_day(&item[&field.name]))
        {
            continue;
        }
        names.push(field.name.clone());
        let keys = HashSet::<String>::from_iter(
            all.iter().map(|item| Value::from_iter(names.iter().map(|name| item[name].clone())).to_string()),
        );
        if keys.len() == all.len() {
            return names;
        }
    }
    Vec::new()
}

/// Such values may differ on one page, but recur on the next.
fn is_time_of_day(value: &Value) -> bool {
    value.as_str().is_some_and(|text| text.parse::<chrono::NaiveTime>().is_ok())
}

/// Adds the page's address as a field. It is the canonical one if the site states those reliably.
fn by_address(rule: &mut Rule, pages: &[Page<'_>], element: Option<&str>) {
    let names = ["url", "address", "page_address"];
    let Some(name) = names.into_iter().find(|name| rule.fields.iter().all(|field| field.name != *name))
    else {
        return;
    };
    let with_item = Vec::from_iter(pages.iter().filter(|page| !items(rule, &[**page]).is_empty()));
    let is_canonical = with_item.len() > 1 && with_item.iter().all(|page| names_itself(page));

    // A page that is no item must have no key, or else an error page would count as an item that `when` has left out.
    let selector = match (element, &rule.when) {
        (_, Some(condition)) if is_canonical => format!(
            "css: 'link[rel=canonical]', type: url, then: {}",
            quote(&format!("value if {condition} else none"))
        ),
        (_, Some(condition)) => {
            format!("template: {}", quote(&format!("{{{{ page_url if {condition} else none }}}}")))
        }
        (Some(element), None) if is_canonical => {
            format!("css: {}, type: url", quote(&format!("html:has({element}) link[rel=canonical]")))
        }
        (_, None) => "template: '{{ page_url }}'".to_owned(),
    };
    let sample = Value::from(pages[0].url.as_str()).to_string();
    rule.fields.push(Field { name: name.into(), selector, sample, ..Field::default() });
    rule.key = vec![name.to_owned()];
}

/// Whether the page's canonical URL ends as its own does. Some sites name their front page on every page.
fn names_itself(page: &Page<'_>) -> bool {
    let last = |url: &url::Url| Some(url.path().trim_end_matches('/').rsplit('/').next()?.to_owned());
    let found = with_root(page, |document, root| {
        let link = *css::select(document, document.as_html(&root)?, "link[rel=canonical]").first()?;
        let canonical = document.resolve(attribute(link.value(), "href")?).ok()?;
        Some(last(&canonical) == last(page.url) && canonical.query() == page.url.query())
    });
    found.flatten().unwrap_or(false)
}
