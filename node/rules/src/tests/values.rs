//! Operands, dates, replacements and JSON-LD.

use chrono::NaiveDate;

use super::*;
use crate::{Visit, extract_visit};

/// The value of the field `it` on a page, or its error.
fn value(fields: &str, page: &str) -> Result<Value, String> {
    let rules = RuleSet::parse(&format!("locale: de\nrules: [{{name: a, fields: {{{fields}}}}}]")).unwrap();
    let (url, content_type) = ("https://shop.example/p/12".parse().unwrap(), ContentType::parse(HTML));
    let page = Page { url: &url, content_type: content_type.as_ref(), body: page.as_bytes() };
    let today = NaiveDate::from_ymd_opt(2027, 1, 2);
    let visit = Visit { headers: None, request: &Default::default(), today, failure: None, answers: &[] };
    let item = extract_visit(&page, visit, Some(&rules), None, false).extraction.items.remove(0);
    item.errors.first().map_or_else(|| Ok(json!(item.data)["it"].clone()), |error| Err(error.message.clone()))
}

#[test]
fn a_text_is_no_number() {
    let of = |expression| {
        let fields = format!(
            "a: {{css: b}}, b: {{css: s}}, n: {{css: i, type: number}}, it: {{template: \"{{{{ {expression} }}}}\"}}"
        );
        value(&fields, "<b>95</b><s>120</s><i>3</i>")
    };
    for expression in ["a * n", "n * a", "a > n", "a > b", "a == n", "a in [95, 96]", "(a | trim) * n"] {
        assert!(of(expression).unwrap_err().contains("type: number"), "{expression}");
    }
    for (expression, expected) in [
        ("'x' * n", json!("xxx")),
        ("n * n", json!(9)),
        ("n != ''", json!(true)),
        ("n > 2", json!(true)),
        ("2 < n < 4", json!(true)),
        ("'9' in a", json!(true)),
    ] {
        assert_eq!(of(expression), Ok(expected), "{expression}");
    }
}

#[test]
fn values_are_converted() {
    let json_ld = r#"<script type=application/ld+json>{"@type": "Product", "price": "1.250"}</script>"#;
    for (field, page, expected) in [
        ("css: b, type: date, year: past", "<b>30. Dezember</b>", json!("2026-12-30")),
        ("css: b, type: date, year: future", "<b>30.12.</b>", json!("2027-12-30")),
        ("css: b, type: date, year: nearest", "<b>5. Januar, 14:30</b>", json!("2027-01-05T14:30:00")),
        ("css: b, type: date, year: past, format: '%m/%d'", "<b>02/29</b>", json!("2024-02-29")),
        ("css: b, type: date, year: past", "<b>3. März 2020</b>", json!("2020-03-03")),
        ("css: b, type: date, locale: zh", "<b>2025年3月4日晚7:30</b>", json!("2025-03-04T19:30:00")),
        ("css: b, then: 'today | days_since(value)'", "<b>2026-12-30</b>", json!(3)),
        ("template: '{{ today | add_months(-2) | add_days(1) }}'", "<b>", json!("2026-11-03")),
        (
            "template: '{{ url }}', replace: {regex: '.*/(\\d+)', with: '${1}0'}, type: number",
            "<b>",
            json!(120),
        ),
        ("json-ld: Product, json: $.price, type: number", json_ld, json!(1.25)),
        ("json-ld: Product, json: $.price, type: number, locale: de", json_ld, json!(1250)),
        ("css: script, inside: {xpath: //td}", "<script type=text/html><tr><td>cell</script>", json!("cell")),
    ] {
        assert_eq!(value(&format!("it: {{{field}}}"), page), Ok(expected), "{field}");
    }
}

#[test]
fn a_carried_field_has_the_type_of_its_origin_and_a_helper_has_no_column() {
    let text = "rules: [{name: a, emit: false, fields: {p: {css: b, type: number}}, follow: {css: a, rule: b, carry: p}},
                        {name: b, fields: {h: {css: b, emit: false}, price: {carried: p}}}]";
    let rules = RuleSet::parse(text).unwrap();
    assert_eq!(
        json!(rules.item_types()),
        json!({"b": [{"name": "price", "value": "number", "list": false}]})
    );
}
