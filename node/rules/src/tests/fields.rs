use super::*;
use crate::RuleCounts;

#[test]
fn selects_from_html() {
    let page = r#"<div id=d><p class="a b">1<b title="x,y">2</b>3</p><p> 4 </p></div>
        <noscript><img src=n></noscript><template><u>t</u></template>
        <script>{broken</script><script>//<![CDATA[
        state = {"a": [5, 6]}; //]]></script>"#;
    for (keys, expected) in [
        ("css: 'p::text'", json!(["1", "3", " 4 "])),
        ("css: '.b *::text'", json!(["1", "2", "3"])),
        ("css: 'p > ::text'", json!(["2"])),
        ("css: '[title=\"x,y\"]::attr(title), .a::text, .b::text'", json!(["1", "x,y", "3"])),
        ("css: 'div ::attr(id)'", json!(["d"])),
        ("css: 'P:has(b)'", json!(["123"])),
        ("css: noscript img, attr: SRC", json!(["n"])),
        ("css: template u", json!(["t"])),
        ("css: p, trim: false", json!(["123", " 4 "])),
        ("css: p, regex: '[134]'", json!(["1", "3", "4"])),
        ("css: h1, xpath: //p", json!(["123", "4"])),
        ("xpath: '//p[2]/text()'", json!([" 4 "])),
        ("xpath: 'count(//p)'", json!([2])),
        ("css: script, json: [$.b, $.a]", json!([5, 6])),
        ("xpath: '//p[1]', fields: {x: {css: p b}, y: {css: div b}}", json!([{"x": "2", "y": null}])),
    ] {
        assert_eq!(field(&format!("{keys}, all: true"), HTML, page), Ok(expected), "{keys}");
    }
    assert!(field("css: script, json: $.b", HTML, page).unwrap_err().contains("as JSON"));
}

#[test]
fn skipping_unread_json_does_not_change_results() {
    let page =
        r#"{"a": [{"x": 1, "y": {"z": 2}}, {"y": 3}, null, [4]], "\u0062": {"x": {"p": 5, "q": 6}}, "n": 1}"#;
    let fields = [
        "json: $.a",
        "json: '$.a[0].y.z'",
        "json: '$.a[-1]'",
        "json: '$.a[*].x'",
        "json: '$.a[?@.x == $.n].y'",
        "json: $.b.*.p",
        "json: $.b.x.q",
        "json: $.a..z",
        "json: $.a, fields: {v: {json: $.y}}",
        "json: [$.none, $.b], fields: {v: {json: $.x.p}}",
    ];
    for (first, second) in fields.iter().flat_map(|first| fields.map(|second| (first, second))) {
        let keys = format!("fields: {{f: {{{first}, all: true}}, g: {{{second}, all: true}}}}");
        let unskipped = rule(&format!("{keys}, follow: {{json: $}}"), JSON, page);
        assert_eq!(rule(&keys, JSON, page).items[0], unskipped.items[0], "{keys}");
    }
}

#[test]
fn routes_and_decodes_by_content_type() {
    for (content_type, body) in [
        ("text/html; charset=latin1", &b"<p>\xe9"[..]),
        ("application/xhtml+xml", "<html><head><script/></head><p>é</p></html>".as_bytes()),
        ("application/xml", b"<?xml version='1.0' encoding='iso-8859-1'?><q>\xe9</q>"),
        ("application/ld+json", "\u{feff}{\"p\": \"é\"}".as_bytes()),
        (HTML, "{\"p\": \"é\"}".as_bytes()),
        ("", "<html><p>é".as_bytes()),
    ] {
        assert_eq!(
            field("first-of: [{css: p}, {xpath: /q}, {json: $.p}]", content_type, body),
            Ok(json!("é")),
            "{content_type}"
        );
    }
    for (filter, content_type, matches) in [
        ("host: EXAMPLE, url: [x$, logue], content-type: 'text/*'", HTML, 1),
        ("host: hop.example", HTML, 0),
        ("url: ^/catalogue", HTML, 0),
        ("content-type: json", HTML, 0),
        ("", JSON, 0),
        ("", "image/png", 0),
    ] {
        let keys = format!("match: {{{filter}}}, fields: {{f: {{css: p}}}}");
        assert_eq!(rule(&keys, content_type, "<p>").counts.len(), matches, "{filter} {content_type}");
    }
}

#[test]
fn empty_replies_are_counted() {
    for body in ["", "null", "{}", r#"{"data":null}"#, r#"{"data":[]}"#, r#"{"data":{}}"#, "{broken"] {
        for keys in [
            "each: {json: $.data}, fields: {f: {json: $.id}}",
            "fields: {f: {json: $.data.id, required: true}, g: {default: 1}}",
        ] {
            let extraction = rule(keys, JSON, body);
            assert_eq!(
                extraction.counts[0].1,
                RuleCounts { pages: 1, empty: 1, ..Default::default() },
                "{body}"
            );
            assert_eq!(extraction.notes.len(), usize::from(body == "{broken"));
        }
    }
}

#[test]
fn failing_fields_keep_their_item() {
    let keys = "each: {json: '$[*]'}, fields: {id: {json: $.id, required: true}, o: {fields: {n: {json: $.n, type: number}}}}";
    let extraction = rule(keys, JSON, r#"[{"id": 1, "n": "x"}, null, {"other": 2}, {"id": 3}]"#);
    let items = extraction
        .items
        .iter()
        .map(|item| (item.index, item.errors.first().map(|error| error.field.as_str())));
    assert_eq!(items.collect::<Vec<_>>(), [(0, Some("o.n")), (2, Some("id")), (3, None)]);
    assert_eq!(
        extraction.counts[0].1,
        RuleCounts { pages: 1, items: 3, empty: 0, missing_required: 1, errors: 2 }
    );
}

#[test]
fn follows_each_http_link_once() {
    let page = "<base href=/b/><a href=x#1></a><a class=n href=x></a><a href=mailto:a@b></a><a>Next</a>";
    let extraction = rule("follow: [{css: a}, {css: .n, priority: 8}]", HTML, page);
    let links: Vec<_> = extraction.follow.iter().map(|link| (link.url.as_str(), link.priority)).collect();
    assert_eq!(links, [("https://shop.example/b/x", Some(8))]);
}

#[test]
fn an_elements_text_is_what_a_reader_sees() {
    let page = "<div><style>a{b:1}</style>1 Main St<br>Town<ul><li>R<b>e</b>d<li>Blue</ul><template>t</template><script>id = 7</script></div>";
    for (keys, expected) in [
        ("css: div", "1 Main St Town Red Blue"),
        ("xpath: //div", "1 Main St Town Red Blue"),
        ("css: script", "id = 7"),
        ("css: template", "t"),
        (r"css: div, regex: 'id = (\d)'", "7"),
        ("css: div, trim: false", "a{b:1}1 Main StTownRedBluetid = 7"),
        ("xpath: 'string(//ul)'", "RedBlue"),
    ] {
        assert_eq!(field(keys, HTML, page), Ok(json!(expected)), "{keys}");
    }
}

#[test]
fn a_lazy_image_gives_its_real_url() {
    let page = "<img src=blank.gif data-src=a.png><img src=blank.gif data-srcset='b.png 2x'><img src=c.png data-original=true>";
    let urls = ["a", "b", "c"].map(|name| format!("https://shop.example/catalogue/{name}.png"));
    assert_eq!(field("css: img, type: url, all: true", HTML, page), Ok(json!(urls)));
}

#[test]
fn the_selectors_of_scrapy_work() {
    let page = "<p id=a lang=de-AT>It's <b id=b>(here), too</b><p id=c class=x>Item 12<fieldset id=f disabled><input id=d></fieldset>\
                <input id=e type=CHECKBOX checked><select id=s><option id=g selected><option id=h>a\n b</select>";
    for (keys, expected) in [
        (r#"css: 'p:contains("It''s (here), too")'"#, "a"),
        ("css: 'p:not(:contains(here)), b:contains(here)'", "bc"),
        ("css: 'option:contains(a b)'", "h"),
        ("css: ':checked'", "eg"),
        ("css: ':disabled'", "fd"),
        ("css: 'input:enabled'", "e"),
        ("css: ':lang(de)'", "ab"),
        (r#"css: 'p[class!="x"]'"#, "a"),
        (r#"css: 'p[class="x!=y:checked"]'"#, ""),
        (r#"xpath: '//p[re:test(., "^item \d+$", "i")]'"#, "c"),
    ] {
        let found = field(&format!("{keys}, attr: id, all: true"), HTML, page).unwrap();
        let ids: String = found.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        assert_eq!(ids, expected, "{keys}");
    }
}

#[test]
fn likely_mistakes_are_noticed() {
    for (link, warnings) in [
        ("css: 'table.a[id=\"x y\"] > tr a'", 1),
        ("xpath: '//table[@id]/tr/td'", 1),
        ("css: 'table > tbody > tr, .table > tr, table > track'", 0),
        ("css: a, priority: '7'", 0),
        ("css: 'a:contains(b)'", 0),
    ] {
        let rules = RuleSet::parse(&format!("rules: [{{name: r, follow: {{{link}}}}}]")).unwrap();
        assert_eq!(rules.warnings().len(), warnings, "{link}");
    }
}
