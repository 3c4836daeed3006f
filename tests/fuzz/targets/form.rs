#![no_main]

mod page;

use std::sync::LazyLock;

use dolomedes_rules::{Form, RuleSet};

static RULES: LazyLock<RuleSet> = LazyLock::new(|| {
    let follow = "[{submit: {css: form}, form: {q: lamp, old: null}}, {submit: {css: 'button, input'}}]";
    RuleSet::parse(&format!("rules: [{{name: r, follow: {follow}}}]")).unwrap()
});

libfuzzer_sys::fuzz_target!(|body: &[u8]| {
    for form in page::with_page("text/html", body, |page| Form::all(page, None)) {
        let filled = form.filled([("user", "a&b")]);
        assert!(filled.is_ascii() && filled.split('&').any(|field| field == "user=a%26b"), "{filled}");
    }
    for planned in page::extract(&RULES, "text/html", body).requests {
        std::assert_matches!(planned.url.scheme(), "http" | "https");
    }
});
