//! Drafts of rules for a page, from its structure or from examples, and their repair. The first byte chooses which.

#![no_main]

mod page;

use dolomedes_draft::{Draft, amend};
use dolomedes_rules::RuleSet;

const OLD: &str = "rules: [{name: r, fields: {name: {css: .old h1}, price: {css: .old b, type: number}}}]";

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let [choice, body @ ..] = data else { return };
    let examples = [("name", "Lamp"), ("price", "$12.50")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    let content_type = if body.starts_with(b"{") { "application/json" } else { "text/html; charset=utf-8" };
    let text = page::with_page(content_type, body, |page| match choice % 3 {
        0 => Draft::new(page, &[], &[]).map(|draft| draft.text),
        1 => Draft::new(page, &examples, &[]).map(|draft| draft.text),
        _ => amend(OLD, page, &examples, &[]).map(|(text, _)| text),
    });
    if let Ok(text) = text {
        assert!(RuleSet::parse(&text).is_ok(), "{text}");
    }
});
