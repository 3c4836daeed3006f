use serde_json::{Value, json};

use super::{HTML, JSON, RuleSet, rule};

const PAGE: &str = r#"{"name": " Lamp™ ", "cents": 1250, "tags": ["a", "b"], "none": null, "code": "{{ 7 * 7 }}", "day": "01/04/25"}"#;

/// The value or error of a field that follows one for each member of the page.
fn computed(keys: &str) -> Result<Value, String> {
    let earlier =
        ["name", "cents", "tags", "code"].map(|name| format!("{name}: {{json: $.{name}}}")).join(", ");
    let extraction =
        rule(&format!("fields: {{{earlier}, gone: {{json: $.none}}, f: {{{keys}}}}}"), JSON, PAGE);
    let item = &extraction.items[0];
    item.errors.first().map_or_else(|| Ok(json!(item.data)["f"].clone()), |error| Err(error.message.clone()))
}

#[test]
fn templates_compute_values_and_pass_on_what_is_missing() {
    for (keys, expected) in [
        (r#"json: $.name, then: "value | replace('™', '') | trim""#, json!("Lamp")),
        ("json: $.cents, type: number, then: value / 100", json!(12.5)),
        (r#"json: $.tags, all: true, then: "value | join('+')""#, json!("a+b")),
        (r#"json: $.day, type: date, format: "%d/%m/%y", then: value"#, json!("2025-04-01")),
        (r#"json: $.day, type: date, format: "%d/%m/%y", then: "value[:8] ~ '09'""#, json!("2025-04-09")),
        ("json: $.none, then: value + 1, default: 0", json!(0)),
        ("template: '{{ cents }}'", json!(1250)),
        ("template: '{{ tags }}'", json!(["a", "b"])),
        ("template: '{{ cents }}{{ cents > 1 }}'", json!("1250true")),
        ("template: 'x{{ code }}'", json!("x{{ 7 * 7 }}")),
        ("template: '/p/{{ cents }}', type: url", json!("https://shop.example/p/1250")),
        ("template: '{{ url }}'", json!("https://shop.example/catalogue/")),
        ("template: '{% for tag in tags %}<{{ tag }}>{% endfor %}'", json!("<a><b>")),
        ("template: '{{ name }} ({{ gone }})'", json!(null)),
        ("template: '{{ name ~ gone }}'", json!(null)),
        ("template: '{{ gone * 2 }}'", json!(null)),
        ("template: '{{ gone | upper }}'", json!(null)),
        ("template: '{{ gone < 5 }}'", json!(null)),
        ("template: '{{ gone[:2] }}'", json!(null)),
        ("template: '{{ name[1:3] }}'", json!("La")),
        ("template: '{{ gone.x }}'", json!(null)),
        (r#"template: "x{{ gone | default('y') }}{{ 'z' if gone }}""#, json!("xy")),
        ("template: '{{ gone is none }}'", json!(true)),
        ("fields: {inner: {template: '{{ cents }}'}}", json!({"inner": 1250})),
    ] {
        assert_eq!(computed(keys), Ok(expected), "{keys}");
    }
}

#[test]
fn a_template_that_fails_or_has_no_end_is_an_error_on_its_field() {
    for (template, says) in [
        ("x{{ tags }}", "join"),
        ("{{ name + 1 }}", "unsupported types"),
        ("{{ name > 5 }}", "type: number"),
        ("{{ 2 * name }}", "type: number"),
        ("{{ (code | trim) * 9 }}", "type: number"),
        ("{{ ([\"----\"] | first) * 9000000 }}", "limit"),
        ("{{ tags * 9000000 }}", "too large"),
        ("{% for a in range(9999) %}{% for b in range(9999) %}{% endfor %}{% endfor %}", "limit"),
        ("{% macro m() %}{{ m() }}{% endmacro %}{{ m() }}", "recursion"),
    ] {
        let result = computed(&format!("template: '{template}'"));
        assert!(result.as_ref().is_err_and(|error| error.contains(says)), "{template}: {result:?}");
    }
}

#[test]
fn items_see_their_enclosing_match_and_are_filtered() {
    let page = "<h1>Shop</h1><dl><dt>A<dd>1<dd>20<dd>x</dl><dl><dt>B<dd>30<dd></dl>";
    let fields =
        "each: {css: dd}, fields: {n: {css: ':scope', type: number}, of: {template: '{{ parent.t }}'}}";
    let extraction =
        rule(&format!("within: {{css: dl, fields: {{t: {{css: dt}}}}}}, {fields}, when: n > 5"), HTML, page);
    let items: Vec<_> = extraction.items.iter().map(|item| json!([item.index, item.data])).collect();
    assert_eq!(items, [json!([1, {"n": 20, "of": "A"}]), json!([3, {"n": 30, "of": "B"}])]);
    assert!(extraction.notes[0].contains("`n` of an item that is left out"), "{:?}", extraction.notes);
    let extraction = rule(&format!("within: {{fields: {{t: {{css: h1}}}}}}, {fields}"), HTML, page);
    assert_eq!(json!(extraction.items[4].data), json!({"n": null, "of": "Shop"}));
}

#[test]
fn unknown_names_and_misplaced_keys_are_found_before_any_page() {
    for (keys, says) in [
        ("fields: {a: {template: '{{ b }}'}, b: {css: b}}", "unknown name `b`"),
        ("fields: {a: {css: a, then: valeu}}", "did you mean `value`"),
        ("fields: {a: {css: a, then: value | strip}}", "unknown filter `strip`"),
        ("fields: {a: {css: a, then: value.strip()}}", "no method `strip`"),
        ("fields: {a: {css: a, then: '{{ value }}'}}", "remove the"),
        ("fields: {a: {template: '{{ carried.x }}'}}", "`x` is neither"),
        ("fields: {a: {template: '{% include \"/etc/passwd\" %}'}}", "syntax"),
        ("fields: {a: {css: a, template: x}}", "use `then`"),
        ("fields: {a: {css: a, type: number, download: true}}", "`download`"),
        ("fields: {a: {css: a}}, when: a is big", "unknown test"),
        ("fields: {a: {css: a}}, key: b", "unknown field `b`"),
        (
            "within: {css: p, fields: {t: {css: b}}}, each: {css: a}, fields: {a: {template: '{{ parent.u }}'}}",
            "`u`",
        ),
        ("follow: {css: a, rule: other}", "unknown rule `other`"),
        ("follow: {css: a, carry: x}", "`x` is neither"),
        ("follow: {url: /a, css: a}", "next to `url`"),
        ("follow: {url: /a, method: GET, json: {a: 1}}", "body of a POST"),
        ("follow: {url: /a, headers: {Content-Length: 1}}", "cannot be set"),
        ("follow: {css: a}, paginate: {param: offset, step: 20}", "start: 0"),
        ("follow: {css: a}, paginate: {start: 1}", "either `param`"),
    ] {
        let error = RuleSet::parse(&format!("rules: [{{name: r, {keys}}}]")).unwrap_err().to_string();
        assert!(error.contains(says), "{keys}: {error}");
    }
}
