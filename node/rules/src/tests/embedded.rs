use super::*;

fn in_script(script: &str, path: &str) -> Result<Value, String> {
    field(&format!("css: script, json: '{path}'"), HTML, format!("<script>{script}</script>"))
}

#[test]
fn javascript_literals_are_read() {
    for (script, path, expected) in [
        (
            "var s = {id: 1, name: 'Town\\'s', /* x */ tags: [1, 2,],};",
            "$",
            json!({"id": 1, "name": "Town's", "tags": [1, 2]}),
        ),
        ("layer = layer || []; state = {\"id\": 7};", "$.id", json!(7)),
        ("a = {x: 1}; b = {id: 2}; c = {id: 3}", "$.id", json!(2)),
        ("window['s'] = [4]", "$[0]", json!(4)),
        ("(function () { if (a) { go('{id: 0}'); } var s = {id: 5}; })() // {id: 6}", "$.id", json!(5)),
        ("s = {a: f(1, {b: 2}), b: 1 + 2, c: !0, d: .5, e: 0x10, f() { }, g, h: `${x}`}", "$.h", json!(null)),
        (
            "s = {a: f(1, {b: 2}), b: 1 + 2, c: !0, d: .5, e: 0x10, f() { }}",
            "$",
            json!({"a": null, "b": null, "c": true, "d": 0.5, "e": 16, "f": null}),
        ),
        (r#"s = JSON.parse('{"id":"\\u00e9\x41"}')"#, "$.id", json!("éA")),
        (r#"{"id": "\ud83d\ude00 \ud83d"}"#, "$.id", json!("😀 \u{fffd}")),
        ("Here's the data: {\"id\": 8}", "$.id", json!(8)),
        ("a = {x: 1}; s.replace(/'/g, 0);\nb = {id: 4}", "$.id", json!(4)),
        (
            "s = {...r, get x() { return 1 }, [k]: 1, v: /a,\\/}/g, w: 4 / 2, u: 9, ...z}",
            "$",
            json!({"v": null, "w": null, "u": 9}),
        ),
        ("<![CDATA[ {\"id\": 9} ]]>", "$.id", json!(9)),
    ] {
        assert_eq!(in_script(script, path), Ok(expected), "{script}");
    }
    for broken in [
        r#"{"a": {"id": 1}, "b": "#,
        r#"{"name": "12" pizza", "id": 5}"#,
        &"[".repeat(100_000),
        &"[a)".repeat(1_000_000),
    ] {
        assert!(in_script(broken, "$.id").unwrap_err().contains("broken"), "{broken:.40}");
    }
}

#[test]
fn a_lone_surrogate_does_not_cost_the_page() {
    let page = r#"["\\ud83d", "cut \ud83d", "\ude00\ud83d\ude00"]"#;
    assert_eq!(
        field("json: '$[*]', all: true", JSON, page),
        Ok(json!(["\\ud83d", "cut \u{fffd}", "\u{fffd}😀"]))
    );
}

#[test]
fn json_ld_is_chosen_by_type() {
    let page = r#"<script type=application/ld+json>{broken</script>
        <script type=application/ld+json>[{"@type": "Organization", "name": "Shop"}]</script>
        <script type=application/ld+json>{"@graph": [{"@type": ["Thing", "http://schema.org/Product"], "name": "Desk",
            "offers": {"@type": "Offer", "price": 5}, "isRelatedTo": {"@type": "Product", "name": "Lamp"}}]}</script>"#;
    assert_eq!(field("json-ld: Product, json: $.name, all: true", HTML, page), Ok(json!(["Desk"])));
    assert_eq!(
        field("json-ld: [Event, Offer], fields: {p: {json: $.price}}", HTML, page),
        Ok(json!({"p": 5}))
    );
    assert!(field("json-ld: Event", HTML, page).unwrap_err().contains("as JSON"));
}

#[test]
fn no_script_makes_the_scanner_panic() {
    let parts: Vec<&str> =
        r#"{ } [ ] ( ) , : ' " ` \ \u \ud83d // /* */ a é 1 JSON.parse( ${ <![CDATA["#.split(' ').collect();
    let mut random = fastrand::Rng::with_seed(1);
    let script = |_| {
        (0..random.usize(1..14))
            .fold("<script>".to_owned(), |text, _| text + parts[random.usize(..parts.len())])
            + "</script>"
    };
    let page: String = (0..30_000).map(script).collect();
    assert_eq!(
        rule("each: {css: script}, fields: {v: {css: ':scope', json: $}}", HTML, page).items.len(),
        30_000
    );
}
