use super::*;

#[test]
fn field_errors_give_position_cause_and_remedy() {
    for (field, column, message) in [
        ("{css: a, requierd: true}", 19, "did you mean `required`?"),
        ("{css: 'a >'}", 16, "invalid CSS selector"),
        ("{css: 'a[href'}", 16, "unclosed bracket"),
        ("{css: '//a'}", 16, "use `xpath:`"),
        ("{xpath: '//a['}", 18, "invalid XPath"),
        ("{json: a.b}", 17, "invalid JSONPath"),
        ("{css: a, regex: '('}", 26, "unclosed group"),
        ("{css: a, type: numbr}", 25, "did you mean `number`?"),
        ("{css: a, locale: xx}", 27, "unknown locale"),
        ("{css: a, format: '%Y'}", 27, "add `type: date`"),
        ("{css: a, all: 1}", 24, "true or false"),
        ("{css: a, css: b}", 19, "duplicate"),
        ("[{css: a, all: true}]", 25, "first-of"),
        ("{json: $, fields: {g: {css: a}}}", 32, "use `json:`"),
        ("{all: true}", 10, "no selector"),
        ("h1", 10, "{css: ...}"),
    ] {
        let text = format!("\u{feff}rules:\r\n  - name: r\r\n    fields:\r\n      f: {field}\r\n");
        let error = RuleSet::parse(&text).unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("line 4, column {column}: ")) && error.contains(message),
            "{field}: {error}"
        );
    }
}

#[test]
fn invalid_files_are_rejected() {
    for (text, message) in [
        ("", "is empty"),
        ("# later\n", "is empty"),
        ("rules: []", "is empty"),
        ("rules: [", "invalid YAML"),
        ("follow_only: true", "did you mean `follow-only`?"),
        ("rules: [{name: r}]", "extracts nothing"),
        ("rules: [&r {name: r, follow: {css: a}}, *r]", "two rules"),
        ("rules: [{name: r, follow: {css: a, priority: 10}}]", "0 to 9"),
        (&"- ".repeat(10_000), "invalid YAML"),
    ] {
        let error = RuleSet::parse(text).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}
