#![no_main]

mod page;

use std::sync::LazyLock;

use dolomedes_rules::RuleSet;

static RULES: LazyLock<RuleSet> = LazyLock::new(|| {
    let fields = "{all: {css: script, json: $}, ids: {css: script, json: $..id, all: true}, name: {json-ld: Product, json: $.name}}";
    RuleSet::parse(&format!("rules: [{{name: r, fields: {fields}}}]")).unwrap()
});

libfuzzer_sys::fuzz_target!(|script: &[u8]| {
    let body = [b"<meta charset=utf-8><script type=application/ld+json>", script, b"</script>"].concat();
    page::extract(&RULES, "text/html", &body);
    page::extract(&RULES, "application/json", script);
});
