//! The values of `for`. The first line has the variables, and the rest is the file `t.csv`.

#![no_main]

use dolomedes_rules::{RuleSet, bound::Bound};

libfuzzer_sys::fuzz_target!(|text: &str| {
    let (variables, table) = text.split_once('\n').unwrap_or((text, ""));
    // The empty list is evaluated last. Without it, building 100,000 valid requests would count as a timeout.
    let start =
        format!("{{url: 'http://a.test/{{{{ a }}}}{{{{ b }}}}', for: {{z: {{each: '[]'}}, {variables}}}}}");
    let bound = Bound { files: [("t.csv".into(), table.into())].into(), ..Bound::default() };
    if let Ok(rules) =
        RuleSet::parse(&bound.join(&format!("start: [{start}]\nrules: [{{name: r, follow: {{css: a}}}}]")))
    {
        assert!(rules.start().count() <= 100_000);
    }
});
