#![no_main]

mod page;

const HTML: &str = r#"<html lang=de><h1>Lamp</h1><ul><li class=p><a href=/a>A</a> <b>1.234,50 €</b><time datetime=2025-04-01>1. April</time></ul>
<form action=/s method=post><input name=q value=x><button name=go>Go</button></form><a class=next href=?page=2>Next</a>
<script type=application/ld+json>{"@type": "Product", "name": "Lamp", "offers": [{"price": "12.5"}]}</script>"#;
const JSON: &str = r#"{"items": [{"id": 1, "name": "a", "tags": ["x", "y"]}, {"id": 2.5, "name": null}], "next": "abc"}"#;

libfuzzer_sys::fuzz_target!(|text: &str| {
    if let Ok(rules) = dolomedes_rules::RuleSet::parse(text) {
        std::hint::black_box((rules.item_types(), rules.start().next()));
        page::extract(&rules, "text/html", HTML.as_bytes());
        page::extract(&rules, "application/json", JSON.as_bytes());
    }
});
