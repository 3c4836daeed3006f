#![no_main]

mod page;

use serde_json::json;

const PAGE: &[u8] = r#"{"s": " Größe 12 ", "n": 7, "l": [3, "b", {"k": 1.5}], "m": {"k": [1], "j": "x"}}"#.as_bytes();

libfuzzer_sys::fuzz_target!(|template: &str| {
    // The members are written in sorted order, so `z` sees the others.
    let fields = json!({
        "l": {"json": "$.l"}, "m": {"json": "$.m"}, "n": {"json": "$.n"}, "s": {"json": "$.s"}, "x": {"json": "$.missing"},
        "z": {"template": template},
    });
    let file = json!({"rules": [{"name": "r", "fields": fields}]});
    if let Ok(rules) = dolomedes_rules::RuleSet::parse(&file.to_string()) {
        assert_eq!(page::extract(&rules, "application/json", PAGE).extraction.items.len(), 1);
    }
});
