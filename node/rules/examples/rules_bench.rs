//! Measures rule extraction on generated pages against a plain parse of the same page:
//! `node/cargo run --release --workspace --example rules_bench`. Times are the best of 200 runs on one thread.

#![allow(clippy::print_stdout, clippy::unwrap_used, missing_docs)]

use std::hint::black_box;
use std::time::Instant;

use dolomedes_document::scan::ContentType;
use dolomedes_rules::{Page, RuleSet, extract};
use serde_json::{Value, json};

const PRODUCTS: usize = 100;
const DESCRIPTION: &str = "A solid oak desk with two drawers, delivered flat and assembled in ten minutes.";

fn main() {
    let api = json!({"total": PRODUCTS, "data": (0..PRODUCTS).map(product).collect::<Vec<_>>()}).to_string();
    let parse = seconds(|| serde_json::from_slice::<Value>(api.as_bytes()).unwrap());
    let paths = [
        "id",
        "name",
        "price.amount",
        "sku",
        "url",
        "stock",
        "rating",
        "seller.name",
        "price.currency",
        "tags",
    ];
    for count in [3, 10] {
        let fields = paths[..count].iter().map(|path| format!("json: $.{path}"));
        measure("application/json", &api, "json: '$.data[*]'", fields, parse);
    }

    let cells: String =
        (0..10).map(|n| format!("<li><span class=\"f{n}\">Value {n}</span></li>\n")).collect();
    let html = format!("<article><p>{DESCRIPTION}</p><ul>{cells}</ul></article>\n").repeat(PRODUCTS);
    let parse = seconds(|| scraper::Html::parse_document(&html));
    for (css, xpath) in [("css: body", "xpath: //body"), ("css: article", "xpath: //article")] {
        measure("text/html", &html, css, (0..10).map(|n| format!("css: span.f{n}")), parse);
        measure(
            "text/html",
            &html,
            xpath,
            (0..10).map(|n| format!("xpath: './/span[@class=\"f{n}\"]'")),
            parse,
        );
    }
}

fn product(id: usize) -> Value {
    let review = json!({"author": "customer", "stars": 4, "date": "2025-03-04", "text": DESCRIPTION});
    json!({
        "id": id, "name": format!("Desk {id}"), "sku": format!("D-{id}"), "url": format!("/desk/{id}"),
        "description": DESCRIPTION, "stock": 12, "rating": 4.5, "tags": ["oak", "office"],
        "price": {"amount": 129.5, "currency": "EUR"}, "seller": {"id": 7, "name": "Shop", "country": "DE"},
        "size": {"width": 120, "depth": 60, "height": 75}, "reviews": [review, review, review],
    })
}

fn measure(content_type: &str, body: &str, each: &str, fields: impl Iterator<Item = String>, parse: f64) {
    let fields: Vec<_> =
        fields.enumerate().map(|(n, field)| format!("f{n}: {{{field}, required: true}}")).collect();
    let text = format!("rules: [{{name: r, each: {{{each}}}, fields: {{{}}}}}]", fields.join(", "));
    let rules = RuleSet::parse(&text).unwrap();
    let (url, content_type) = ("https://shop.example/".parse().unwrap(), ContentType::parse(content_type));
    let page = Page { url: &url, content_type: content_type.as_ref(), body: body.as_bytes() };
    let counts = extract(&page, Some(&rules), None).counts[0].1;
    assert!(counts.items > 0 && counts.errors == 0);
    let time = seconds(|| extract(&page, Some(&rules), None));
    println!(
        "{each:18} {:3} items of {:2} fields, {} kB: {:5.0} us, {:.2} x the speed of a plain parse",
        counts.items,
        fields.len(),
        body.len() / 1000,
        time * 1e6,
        parse / time
    );
}

fn seconds<T>(run: impl Fn() -> T) -> f64 {
    let once = |_| {
        let start = Instant::now();
        black_box(run());
        start.elapsed().as_secs_f64()
    };
    (0..200).map(once).fold(f64::MAX, f64::min)
}
