use dolomedes_document::scan::ContentType;

use super::{Page, RuleSet};
use crate::{Planned, Request, Results, extract_visit};

fn respond(rules: &RuleSet, to: &Planned, body: &str) -> Results {
    let content_type = ContentType::parse("text/html");
    let page = Page { url: &to.url, content_type: content_type.as_ref(), body: body.as_bytes() };
    extract_visit(&page, crate::Visit::of(&to.request), Some(rules), None, false)
}

fn shown(Planned { url, request, .. }: &Planned) -> String {
    let url = url.as_str().trim_start_matches("http://a.test");
    [request.method_name(), url, request.body.as_deref().unwrap_or_default(), &request.carried]
        .join(" ")
        .trim()
        .into()
}

/// The requests and notes of one rule.
fn requests(keys: &str, body: &str) -> String {
    let rules = RuleSet::parse(&format!("start: http://a.test/d/\nrules: [{{name: r, {keys}}}]")).unwrap();
    let Results { extraction, requests, .. } = respond(&rules, &rules.start().next().unwrap(), body);
    let plain = extraction.follow.into_iter().map(|it| Planned {
        is_link: true,
        url: it.url,
        priority: None,
        request: Request::default(),
    });
    let all = requests.into_iter().chain(plain).map(|planned| shown(&planned));
    all.chain(extraction.notes).collect::<Vec<_>>().join("; ")
}

#[test]
fn a_value_stays_data_in_a_request() {
    let page = r#"{"s": "a/b c&d=é#", "n": 7, "link": "/x?y=1", "up": "..", "line": "a\nb", "list": [1, 2]}"#;
    let fields = ["s", "n", "link", "up", "line", "list", "gone"]
        .map(|it| format!("{it}: {{json: $.{it}}}"))
        .join(", ");
    for (follow, expected) in [
        ("url: '/p/{{ s }}?q={{ s }}'", "GET /p/a%2Fb%20c%26d%3D%C3%A9%23?q=a%2Fb%20c%26d%3D%C3%A9%23"),
        ("url: '{{ s }}/x'", "GET /d/a%2Fb%20c%26d%3D%C3%A9%23/x"),
        ("url: '{{ link }}&n={{ n }}'", "GET /x?y=1&n=7"),
        ("url: '/p{{ link | safe }}'", "GET /p/x?y=1"),
        ("url: '{{ gone }}'", ""),
        ("url: '/p/{{ gone }}', when: gone", ""),
        ("url: /p, form: {q: '{{ s }}', n: '{{ list }}'}", "POST /p q=a%2Fb+c%26d%3D%C3%A9%23&n=1&n=2"),
        ("url: '/p?a=1', method: get, form: {n: '{{ n }}'}", "GET /p?a=1&n=7"),
        (
            "url: /p, json: {a: ['{{ n }}', 'x{{ n }}', '{{ line }}', null]}",
            r#"POST /p {"a":[7,"x7","a\nb",null]}"#,
        ),
        ("url: /p, form: {a: 01067, b: 1.10, c: [0x1F, 5]}", "POST /p a=01067&b=1.10&c=0x1F&c=5"),
        ("url: /p, json: {a: 01067, b: 1.10}", r#"POST /p {"a":"01067","b":1.1}"#),
        ("url: /p, when: gone != 'x' and 'x' not in gone", "GET /p"),
        ("url: /p, when: gone < 5", ""),
        ("json: $.link, carry: [n, gone]", r#"GET /x?y=1  {"gone":null,"n":7}"#),
    ] {
        assert_eq!(
            requests(&format!("fields: {{{fields}}}, follow: {{{follow}}}"), page),
            expected,
            "{follow}"
        );
    }
    for (follow, says) in [
        ("url: '/p/{{ gone }}'", "is missing"),
        ("url: '/p/{{ up }}/x'", "would change"),
        ("url: /p, headers: {X: '{{ line }}'}", "control character"),
        ("url: /p, form: {a: '{{ \"-\" * 40000 }}'}", "32 KiB"),
        ("url: 'file:///{{ n }}'", "not an http"),
    ] {
        let said = requests(&format!("fields: {{{fields}}}, follow: {{{follow}}}"), page);
        assert!(said.starts_with("rule `r`") && said.contains(says), "{follow}: {said}");
    }
}

#[test]
fn a_form_is_submitted_as_a_browser_would() {
    const CONTROLS: &str = "<input type=hidden name=t value='a b'><input name=q><input name=off disabled>
        <input type=checkbox name=c checked><input type=checkbox name=d><select name=s><option>1<option selected> 2 </select>
        <button name=go value=1></button><button id=other name=go value=2 formaction=/other></button>";
    for (page, follow, expected) in [
        (
            format!("<form method=POST action=s>{CONTROLS}</form>"),
            "{css: form}, form: {q: é, c: null}",
            "POST /d/s t=a+b&q=%C3%A9&s=2&go=1",
        ),
        (
            format!("<form action='/s?old'>{CONTROLS}</form>"),
            "{css: '#other'}",
            "GET /other?t=a+b&q=&c=on&s=2&go=2",
        ),
        (
            "<form id=f accept-charset=latin1></form><input form=f name=a value=é>".into(),
            "{css: form}",
            "GET /d/?a=%E9",
        ),
        ("<table><form><tr><td><input name=a></table>".into(), "{css: form}", "GET /d/?a="),
        ("<p>".into(), "{css: form}", ""),
    ] {
        assert_eq!(requests(&format!("follow: {{submit: {follow}}}"), &page), expected, "{page}");
    }
}

#[test]
fn a_selector_starts_at_the_item_only_where_the_item_has_the_link() {
    const ROWS: &str = "<li>0<li>1<form action=a></form><li>2<form action=b></form></li><p><form action=c></form><a href=n></a>";
    for (follow, expected) in [
        ("submit: {css: 'form:not([action=c])'}, carry: v", r#"GET /d/a?  {"v":"1"}; GET /d/b?  {"v":"2"}"#),
        ("submit: {css: '[action=c]'}, form: {v: '{{ v }}'}", "GET /d/c?v=0; GET /d/c?v=1; GET /d/c?v=2"),
        ("css: a, when: url", "GET /d/n"),
        ("css: a, attr: href, param: at, when: v", "GET /d/?at=n"),
        ("css: form, attr: action, when: v == '2'", "GET /d/b"),
        ("css: a, rule: r", "GET /d/n"),
    ] {
        let keys = format!("each: {{css: li}}, fields: {{v: {{css: ':scope'}}}}, follow: {{{follow}}}");
        assert_eq!(requests(&keys, ROWS), expected, "{follow}");
    }
}

#[test]
fn a_cursor_in_json_may_be_a_list() {
    let rules =
        "start: {url: 'http://a.test/', json: {}}\nrules: [{name: r, follow: {json: $.c, param: after}}]";
    let rules = RuleSet::parse(rules).unwrap();
    let results = respond(&rules, &rules.start().next().unwrap(), r#"{"c": [17, "x"]}"#);
    assert_eq!(results.requests.iter().map(shown).collect::<Vec<_>>(), [r#"POST / {"after":[17,"x"]}"#]);
}

/// Crawls a listing whose pages have these letters as items. The last page repeats. Returns the items and the last request.
fn paginate(start: &str, keys: &str, pages: &[&str]) -> (String, String) {
    let fields = "each: {css: li}, fields: {a: {css: ':scope'}, at: {template: '{{ url }}'}}";
    let rules = RuleSet::parse(&format!("start: {start}\nrules: [{{name: r, {fields}, {keys}}}]")).unwrap();
    let (mut next, mut items) = (rules.start().next().unwrap(), String::new());
    for page in pages.iter().chain(pages.last().into_iter().cycle()) {
        let mut results =
            respond(&rules, &next, &page.chars().map(|it| format!("<li>{it}")).collect::<String>());
        items.extend(results.extraction.items.iter().filter_map(|item| item.data.key_part("a")));
        let Some(request) = results.requests.pop() else { break };
        next = request;
    }
    (items, shown(&next))
}

#[test]
fn a_listing_ends_where_it_has_nothing_new() {
    const PAGE: &str = "paginate: {param: p}";
    const URL: &str = "http://a.test/";
    for (start, keys, pages, items, last) in [
        (URL, PAGE, &["ab", "c", ""][..], "abc", "GET /?p=3"),
        ("http://a.test/?p=4&x=%7e", PAGE, &["ab", "c"], "abc", "GET /?x=%7e&p=6"),
        (URL, PAGE, &["ab", "c", "d", "ba"], "abcd", "GET /?p=4"),
        (URL, PAGE, &["xa", "xb", "x"], "xaxb", "GET /?p=3"),
        (URL, "paginate: {param: p}, when: a != 'b'", &["a", "b", "c", ""], "ac", "GET /?p=4"),
        (URL, "paginate: {param: at, start: 0, step: 20, max: 2}", &["a", "b", "c"], "ab", "GET /?at=20"),
        (URL, "paginate: {url: '/page/{{ page }}/'}", &["a", "b", ""], "ab", "GET /page/3/"),
        ("{url: 'http://a.test/', form: {p: 1, q: x}}", PAGE, &["a", ""], "a", "POST / q=x&p=2"),
        ("{url: 'http://a.test/?p=1', form: {q: x}}", PAGE, &["a", ""], "a", "POST /?p=2 q=x"),
        (
            "{url: 'http://a.test/', json: {v: {p: '1'}}}",
            "paginate: {param: v.p}",
            &["a", ""],
            "a",
            r#"POST / {"v":{"p":"2"}}"#,
        ),
        (
            "{url: 'http://a.test/', json: {}}",
            "paginate: {param: v.p}",
            &["a", ""],
            "a",
            r#"POST / {"v":{"p":2}}"#,
        ),
    ] {
        assert_eq!(paginate(start, keys, pages), (items.into(), last.into()), "{start} {keys}");
    }
}

#[test]
fn start_makes_each_combination_up_to_its_limit() {
    let parse = |start: &str| {
        RuleSet::parse(&format!("start: {start}\nrules: [{{name: r, fields: {{a: {{template: x}}}}}}]"))
    };
    let rules =
        parse("{url: 'http://a.test/{{ c }}/{{ n }}', for: {c: [a b, 01], n: {from: 1, to: 4, step: 3}}}")
            .unwrap();
    assert_eq!(
        rules.start().map(|it| shown(&it)).collect::<Vec<_>>(),
        ["GET /a%20b/1", "GET /a%20b/4", "GET /01/1", "GET /01/4"]
    );
    for (start, says) in [
        (
            "{url: 'http://a.test/{{ n }}/{{ m }}', for: {n: {to: 99999999999}, m: {to: 99999999999}}}",
            "100,000",
        ),
        ("{url: 'http://a.test/', for: {n: {to: 2}}}", "`n` is not used"),
        ("/relative", "not an http"),
        ("http://user:secret@a.test/", "basic-auth"),
    ] {
        let error = parse(start).unwrap_err().to_string();
        assert!(error.contains(says) && !error.contains("secret"), "{start}: {error}");
    }
}

#[test]
fn requests_differ_by_what_the_server_acts_on() {
    let post =
        |body: &str| Request { method: Some("POST".into()), body: Some(body.into()), ..Request::default() };
    assert_eq!(post("q=1&csrf_token=a").identity(), post("q=1&csrf_token=b").identity());
    assert_ne!(post("q=1&pageToken=a").identity(), post("q=1&pageToken=b").identity());
    let url = "http://a.test/".parse().unwrap();
    let [one, other] = ["q=1", "q=2"].map(|body| post(body).redirected(&url, 303, true));
    assert_eq!(one.original(&"http://a.test/result".parse().unwrap()), (url.clone(), post("q=1")));
    assert!(one.method.is_none() && one.body.is_none() && one.identity() != other.identity());
    assert_eq!(post("q=1").redirected(&url, 307, true).identity(), post("q=1").identity());
}
