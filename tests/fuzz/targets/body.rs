//! A rule's `read` and `unzip`. The first byte chooses the format, and the second the packing.

#![no_main]

mod archive;
mod page;

use std::sync::LazyLock;

use dolomedes_rules::RuleSet;

/// For each format, without and with `unzip`.
static RULES: LazyLock<[[RuleSet; 2]; 6]> = LazyLock::new(|| {
    ["csv", "jsonl", "json", "script", "xml", "html"].map(|format| {
        let selectors = match format {
            "xml" | "html" => "fields: {a: {xpath: //a}}",
            _ => "each: {json: '$[*]'}, fields: {a: {json: $.a}, b: {json: $.b, type: markdown}}",
        };
        ["", "unzip: t,"].map(|unzip| {
            RuleSet::parse(&format!("rules: [{{name: r, read: {format}, {unzip} {selectors}}}]")).unwrap()
        })
    })
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let [format, packing, body @ ..] = data else { return };
    let [plain, zipped] = &RULES[usize::from(*format) % RULES.len()];
    match packing % 3 {
        0 => page::extract(plain, "text/plain", body),
        1 => page::extract(zipped, "application/zip", body),
        _ => page::extract(zipped, "application/zip", &archive::pack(body)),
    };
});
