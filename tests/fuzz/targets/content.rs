//! A page's content, metadata, listing and forms. The first byte chooses the format.

#![no_main]

mod page;

use std::sync::LazyLock;

use dolomedes_rules::{Content, ContentFormat, Request, RuleSet, Visit, extract_visit};

static RULES: LazyLock<RuleSet> = LazyLock::new(|| {
    let listing =
        "{name: r, each: {css: li}, fields: {a: {css: a, type: markdown}}, paginate: {param: page}}";
    RuleSet::parse(&format!("rules: [{listing}, {{name: t, extract: auto}}, {{name: f, follow: {{submit: {{css: form}}}}}}]")).unwrap()
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let [choice, body @ ..] = data else { return };
    let format = [ContentFormat::Markdown, ContentFormat::Text, ContentFormat::Html][usize::from(choice % 3)];
    let content = Content { format, main: choice % 2 == 1 };
    let results = page::with_page("text/html; charset=utf-8", body, |page| {
        extract_visit(page, Visit::of(&Request::default()), Some(&RULES), Some(content), content.main)
    });
    assert!(results.extraction.content.unwrap_or_default().len() <= 16 << 20);
});
