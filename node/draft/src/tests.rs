use dolomedes_document::scan::ContentType;
use dolomedes_page::document::Page;
use dolomedes_rules::{Extraction, RuleSet, extract};
use serde_json::{Value, json};

use crate::Draft;

const HTML: &str = "text/html";
const JSON: &str = "application/json";

fn run(rules: &str, content_type: &str, body: &[u8]) -> Extraction {
    let rules = RuleSet::parse(rules).unwrap_or_else(|error| panic!("{rules}: {error}"));
    let url = "https://shop.example/catalogue/".parse().unwrap();
    let content_type = ContentType::parse(content_type);
    extract(&Page { url: &url, content_type: content_type.as_ref(), body }, Some(&rules), None)
}

fn drafted(content_type: &str, body: &str) -> Result<String, String> {
    drafted_from(content_type, body, &[]).map(|draft| draft.text)
}

fn drafted_from(content_type: &str, body: &str, examples: &[(String, String)]) -> Result<Draft, String> {
    let url = "https://shop.example/catalogue/".parse().unwrap();
    let content_type = ContentType::parse(content_type);
    let page = Page { url: &url, content_type: content_type.as_ref(), body: body.as_bytes() };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(8 << 20);
        thread.spawn_scoped(scope, || Draft::new(&page, examples, &[])).unwrap().join().unwrap()
    })
}

/// Drafts rules for a page and applies them to it.
fn extracted(content_type: &str, body: &str) -> (String, Extraction) {
    let rules = drafted(content_type, body).unwrap_or_else(|error| panic!("{body:.500}: {error}"));
    let extraction = run(&rules, content_type, body.as_bytes());
    (rules, extraction)
}

/// Each case is a page, its number of items, and the first item under the name of its rule.
fn check(content_type: &str, cases: &[(String, usize, Value)]) {
    for (body, count, first) in cases {
        let (rules, Extraction { items, .. }) = extracted(content_type, body);
        let mut data = json!(items[0].data);
        // The key of a page's only item.
        if rules.contains("page_url") {
            assert_eq!(
                data.as_object_mut().unwrap().remove("url").unwrap(),
                "https://shop.example/catalogue/"
            );
        }
        assert_eq!((items.len(), &json!({&items[0].rule: data})), (*count, first), "{rules}");
        assert!(items.iter().all(|item| item.errors.is_empty()), "{rules}");
        assert!(!rules.contains(|c: char| c.is_control() && c != '\n'), "{rules:?}");
        assert_eq!(drafted(content_type, body), Ok(rules));
    }
}

/// Copies of a template, with `@` replaced by 1, 2 and so on.
fn repeat(count: usize, template: &str) -> String {
    (1..=count).map(|number| template.replace('@', &number.to_string())).collect()
}

fn json_ld(value: Value) -> String {
    format!("<script type='application/ld+json'>{value}</script>")
}

#[test]
fn json_ld_gives_a_rule_for_the_subject() {
    let book = json!({"@type": "Book", "name": "Desk", "sku": "007", "image": ["/a.png"],
        "offers": [{"@type": "Offer", "price": "1.299", "priceValidUntil": "2025-03-01"}]});
    let graph = json!({"@graph": [
        {"@type": "WebSite", "name": "Shop"}, {"@type": "BreadcrumbList", "name": "Path"},
        {"@type": "Store", "@id": "#us", "name": "We"},
        {"@type": ["Review", "CreativeWork"], "headline": "Sale", "author": {"name": "Ann"}, "publisher": {"@id": "#us"}}]});
    let events = json!([{"@type": "Event", "name": "A"}, {"@type": "Event", "name": "B"}]);
    let list = json!({"@type": "ItemList", "itemListElement": [{"position": 1}, {"position": 2}]});
    let profile = json!({"@type": "ProfilePage", "mainEntity": {"@type": "Person", "name": "Ann"}});
    check(
        HTML,
        &[
            (
                json_ld(book),
                1,
                json!({"book": {"name": "Desk", "sku": "007", "image": ["https://shop.example/a.png"],
            "offers_price": 1.299, "offers_price_valid_until": "2025-03-01"}}),
            ),
            (json_ld(graph), 1, json!({"review": {"headline": "Sale", "author_name": "Ann"}})),
            (json_ld(events), 2, json!({"event": {"name": "A"}})),
            (json_ld(list), 2, json!({"item_list": {"position": 1}})),
            (json_ld(profile), 1, json!({"person": {"name": "Ann"}})),
        ],
    );
}

#[test]
fn a_declared_product_gives_one_typed_rule() {
    let others = repeat(6, "<li class=card><a href=/p/@>Hose @</a> <span class=price>€@.00</span>");
    let page = format!(
        "<div itemscope itemtype=https://schema.org/Product><h1 itemprop=name>Well pump</h1>\
         <b itemprop=price content=249.00>€249</b></div><ul>{others}</ul>"
    );
    let (rules, Extraction { items, .. }) = extracted(HTML, &page);
    assert!(rules.contains("extract: product") && rules.contains("# price: 249"), "{rules}");
    assert_eq!(Vec::from_iter(items.iter().map(|item| json!(item.data)["price"].clone())), [249]);
}

#[test]
fn the_largest_block_gives_items() {
    let links = repeat(30, "<li><a href='/c/@'>A category with the number @</a>");
    let card = "<article class='css-1x@ active product'><a href='/p/@'><img src='/@.png'></a>\
                <h3><a href='/p/@' title='Oak desk @'>Oak…</a></h3><p class='product__price'>$@.50</p>\
                <time datetime='2025-03-0@'>Day @</time><p class='stock'>In stock</p><i class='tag'>a@</i><i class='tag'>b</i></article>";
    let product = json!({"product": {"link": "https://shop.example/p/1", "image": "https://shop.example/1.png",
        "title": "Oak desk 1", "price": 1.5, "date": "2025-03-01", "tag": ["a1", "b"]}});
    let table = |rows| {
        format!("<table><tr><th>Team name<th>Wins<th>Zip{}</table>", repeat(rows, "<tr><td>T@<td>@<td>1000@"))
    };
    let priced = |price: &str| {
        format!("<div class='hit'><b itemprop='name'>N{price}</b><i class='cost'>{price}</i></div>")
    };
    check(
        HTML,
        &[
            (
                format!("<nav><ul>{links}</ul></nav>{}<ul class='site-footer'>{links}</ul>", repeat(4, card)),
                4,
                product.clone(),
            ),
            (repeat(3, &format!("<div class='row'>{}</div>", repeat(3, card))), 9, product),
            (table(3) + &table(5), 5, json!({"row": {"team_name": "T1", "wins": 1, "zip": "10001"}})),
            (["$1", "$2", "$3 to $4"].map(priced).concat(), 3, json!({"hit": {"name": "N$1", "cost": "$1"}})),
            (
                repeat(3, "<a class='hit' href='/@'>Page @</a>"),
                3,
                json!({"hit": {"title": "Page 1", "link": "https://shop.example/1"}}),
            ),
            (
                repeat(
                    3,
                    "<o:p class=\"a'b}\"><x:y>'@\u{85}x: #\u{1b}</x:y><b class='null'>n@</b><b class='größe'>g@</b></o:p>",
                ),
                3,
                json!({"item": {"text": "'1\u{85}x: #\u{1b}", "null": "n1", "größe": "g1"}}),
            ),
        ],
    );
}

#[test]
fn json_gives_its_largest_array() {
    let hits = json!({"facets": [{"k": 1}, {"k": 2}], "data": [{"hits": [
        {"id": "1", "price": "2.50", "user": {"url": "/u"}, "tags": ["a"]}, {"id": "2", "extra": true}]}]});
    let odd = json!({"a'b\"]\\\n": [{"x: #\u{2028}y": "1\n2", "": 2, "true": 3, "7": 4, "True": 5}]});
    check(
        JSON,
        &[
            (
                hits.to_string(),
                2,
                json!({"hits": {"id": "1", "price": 2.5, "tags": ["a"], "extra": null, "user_url": "https://shop.example/u"}}),
            ),
            (odd.to_string(), 1, json!({"a_b": {"x_y": "1\n2", "text": 2, "true": 5, "7": 4, "true_2": 3}})),
            (r#"[{"a": 1}, null, {"a": 2}]"#.into(), 2, json!({"item": {"a": 1}})),
            (r#"{"name": "Desk"}"#.into(), 1, json!({"item": {"name": "Desk"}})),
        ],
    );
}

#[test]
fn the_next_page_is_followed() {
    let list = repeat(3, "<div class='hit'><a href='/@'>Page @</a></div>");
    for (content_type, body, is_followed) in [
        (HTML, format!("<link rel='next' href='/more'>{list}"), true),
        (HTML, format!("{list}<li class='next'><a href='/more'>→</a>"), true),
        (HTML, format!("{list}<a href='/desk'>Next desk</a><a href='/more'> <b>Next</b> »</a>"), true),
        (HTML, format!("{list}<a class='next' href='#'>Next</a>"), false),
        (HTML, format!("{list}{}<a href='/more'>Older</a>", "<a href='/tag'>next</a>".repeat(5)), true),
        (HTML, format!("{list}<a href='/more'>More</a>"), false),
        (JSON, r#"{"links": {"next": "/more"}, "data": [{"a": 1}]}"#.into(), true),
    ] {
        let (rules, extraction) = extracted(content_type, &body);
        let links: Vec<_> = extraction.follow.iter().map(|link| link.url.path()).collect();
        assert_eq!(links, Vec::from_iter(is_followed.then_some("/more")), "{rules}");
    }
}

#[test]
fn a_page_without_records_says_why() {
    for (content_type, body, cause) in [
        (HTML, " ".into(), "is empty"),
        (HTML, "<div id='app'></div><script src='app.js'></script>".into(), "a browser fills it in"),
        (HTML, repeat(9, "<p>Paragraph @ has <b>bold @</b> words.</p>"), "no block"),
        (HTML, format!("<nav>{}</nav>", repeat(9, "<li><a href='/@'>Page @</a>")), "no block"),
        (HTML, format!("<select>{}</select>", repeat(9, "<option value='@'>Size @")), "no block"),
        (HTML, "<div>".repeat(2_000), "no block"),
        (JSON, "[1, 2]".into(), "no object"),
        (JSON, "{".into(), "cannot parse"),
        ("text/xml", "<a/>".into(), "neither HTML nor JSON"),
    ] {
        let result = drafted(content_type, &body);
        assert!(result.as_ref().is_err_and(|message| message.contains(cause)), "{body}: {result:?}");
    }
}

#[test]
fn many_siblings_give_a_draft() {
    let (_, extraction) = extracted(HTML, &repeat(10_000, "<li><a href='/@'>Page @</a>"));
    assert_eq!(extraction.items.len(), 10_000);
}

#[test]
fn lists_are_read_as_they_are_written() {
    let slides =
        repeat(9, "<div class=slide><a href=/top/@><h3>Favourite number @</h3></a><p>@4 reviews</p></div>");
    let filters = repeat(
        4,
        "<div class=Kq8ZxT2><ul><li><a href=?f=@>Size @</a><li><a href=?g=@>Depth @</a></ul></div>",
    );
    let towns = repeat(3, "<tr><td rowspan=2>Town @<td>North @<td>1@<tr><td>South @<td>2@");
    for (body, count, last) in [
        (
            format!(
                "<div class=carousel>{slides}</div>{}",
                repeat(4, "<p class=hit><b class=name>N@</b><i class=size>S@</i></p>")
            ),
            4,
            json!({"name": "N4", "size": "S4"}),
        ),
        (
            format!(
                "{filters}<div class=jM0Kg9><ul>{}</ul></div>",
                repeat(9, "<li class=VcGDfK9><h2>Pump @</h2><span>$@.00</span>")
            ),
            9,
            json!({"title": "Pump 9", "price": 9}),
        ),
        (
            format!(
                "<html lang=en>{}",
                repeat(3, "<div class=card><h3>N@</h3><del>$9,00@</del><b>$2,00@</b></div>")
            ),
            3,
            json!({"title": "N3", "former_price": 9003, "price": 2003}),
        ),
        (
            format!("<dl>{}</dl>", repeat(3, "<dt>Term @<dd>Meaning @")),
            3,
            json!({"text": "Term 3", "text_2": "Meaning 3"}),
        ),
        (
            format!("<table><tr><th>Town<th>Branch<th>Staff{towns}</table>"),
            6,
            json!({"town": "Town 3", "branch": "South 3", "staff": 23}),
        ),
        (
            format!(
                "<table><tr><th>Place<th>Area{}<tr><td>P4<td>01067</table>",
                repeat(3, "<tr><td>P@<td>1011@")
            ),
            4,
            json!({"place": "P4", "area": "01067"}),
        ),
    ] {
        let (rules, Extraction { items, .. }) = extracted(HTML, &body);
        assert_eq!((items.len(), items.last().map(|item| json!(item.data))), (count, Some(last)), "{rules}");
        assert!(rules.contains("key: ["), "{rules}");
    }
}

#[test]
fn stripes_and_dividers_change_no_row_of_a_table() {
    // What stands before the rows 1, 4 and 7, and the attributes of the odd rows, the even rows and the first cells.
    for (divider, odd, even, cell) in [
        ("", "class=alt", "", ""),
        ("", "", "class=shaded", ""),
        ("", "class=light", "class=dark", "class=name"),
        ("<tr><td colspan=2>Group", "", "", ""),
        ("<tr><th colspan=2>Group", "class=alt", "", ""),
        ("<tr class=day><td><div>Monday</div><td>", "", "", "class=name"),
        ("<tr class=gap><td></td><td></td>", "", "", ""),
    ] {
        let mut body = "<table class=list>".to_owned();
        for number in 1..=9 {
            body += if number % 3 == 1 { divider } else { "" };
            let row = if number % 2 == 1 { odd } else { even };
            body += &format!("<tr {row}><td {cell}>Name {number}<td>Town {number}");
        }
        let expected = Vec::from_iter((1..=9).map(|it| json!([format!("Name {it}"), format!("Town {it}")])));

        for example in [None, Some(1), Some(2), Some(4)] {
            let of_row = |row| [("a".into(), format!("Name {row}")), ("b".into(), format!("Town {row}"))];
            let rules = drafted_from(HTML, &body, &Vec::from_iter(example.into_iter().flat_map(of_row)))
                .unwrap()
                .text;
            let mut found = Vec::new();
            for item in run(&rules, HTML, body.as_bytes()).items {
                let mut values = Vec::from_iter(json!(item.data).as_object().unwrap().values().cloned());
                values.sort_by_key(Value::to_string);
                found.push(json!(values));
            }
            assert_eq!(found, expected, "{body}\n{rules}");
        }
    }
}

#[test]
fn an_entry_with_one_value_is_no_divider() {
    let full = repeat(5, "<tr><td>Name @<td>Town @");
    for sparse in ["<tr><td>Alone @<td>", "<tr class=new><td>Alone @<td>", "<tr><td>Alone @"] {
        let (rules, extraction) =
            extracted(HTML, &format!("<table class=list>{full}{}</table>", repeat(2, sparse)));
        assert_eq!(extraction.items.len(), 7, "{rules}");
    }
}

#[test]
fn a_link_for_more_of_the_same_page_is_followed() {
    let list = repeat(3, "<div class='hit'><a href='/@'>Page @</a></div>");
    let (rules, extraction) = extracted(HTML, &format!("{list}<a href='?before=7'>More&nbsp;↓</a>"));
    assert_eq!(
        Vec::from_iter(extraction.follow.iter().map(|link| link.url.query())),
        [Some("before=7")],
        "{rules}"
    );
}

#[test]
fn every_named_column_gives_a_field() {
    let rows = |kind| repeat(40, &format!("<tr><td>{kind} @<td>{kind}<td>open"));
    let body =
        format!("<table class=list><tr><th>Title<th>Kind<th>State{}{}</table>", rows("bug"), rows("task"));
    check(HTML, &[(body, 80, json!({"row": {"title": "bug 1", "kind": "bug", "state": "open"}}))]);
}

#[test]
fn examples_of_one_row_give_its_table_or_a_warning() {
    let form = "<form><table><tr><td>Filter<td>any<tr><td>Order<td>newest</table></form>";
    let rows = repeat(9, "<tr><th>Book @<td>Author @<td>Town @");
    let body = format!("<div id=main>{form}<h2>Shelf A</h2><table class=list>{rows}</table></div>");
    for (values, count, is_doubted) in [
        (["Book 2", "Author 2"], 9, false),
        (["Author 5", "Town 5"], 9, false),
        (["Book 2", "Shelf A"], 1, true),
    ] {
        let examples = [("a".into(), values[0].into()), ("b".into(), values[1].into())];
        let Draft { text, warnings, .. } = drafted_from(HTML, &body, &examples).unwrap();
        let items = run(&text, HTML, body.as_bytes()).items;
        let has_doubt = warnings.iter().any(|warning| warning.contains("`a` is in a list"));
        assert_eq!((items.len(), has_doubt), (count, is_doubted), "{text}");
    }
}

#[test]
fn a_time_of_day_is_no_key() {
    let rows = repeat(5, "<tr><td>1@:30<td>Change @");
    let rules = drafted(HTML, &format!("<table class=log><tr><th>Time<th>Comment{rows}</table>")).unwrap();
    assert!(rules.contains("key: [comment]"), "{rules}");
}

#[test]
fn a_column_of_icons_is_text_and_one_of_pictures_is_not() {
    let row = |n: usize| {
        let (sign, word) = if n.is_multiple_of(2) { ("cross", "No") } else { ("tick", "Yes") };
        format!(
            "<tr><td>Plan {n}<td><img src=/{sign}.png><td><img src=/i{}.png alt={word}><td><img src=/{n}.jpg alt='Plan {n}'>",
            n % 2
        )
    };
    let page = format!(
        "<table class=plans><tr><th>Plan<th>Mail<th>Backup<th>Photo{}</table>",
        String::from_iter((1..9).map(row))
    );
    let first = json!({"row": {"plan": "Plan 1", "mail": "✓", "backup": "Yes", "photo": "https://shop.example/1.jpg"}});
    check(HTML, &[(page, 8, first)]);
}

#[test]
fn many_bare_links_do_not_outweigh_a_short_list() {
    let cards = repeat(5, "<div class=tile><a href=/p/@>Pump @</a><span class=price>€1@.00</span></div>");
    let searches = repeat(90, "<li><a href=/s/@>Pumps of size @</a>");
    assert_eq!(
        extracted(HTML, &format!("<div>{cards}</div><ul class=more>{searches}</ul>")).1.items.len(),
        5
    );
}

fn examples(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
}

#[test]
fn an_amount_that_is_typed_as_the_page_shows_it_is_a_number() {
    for (lang, name, shown, expected) in [
        ("en", "price", "$19.99", json!(19.99)),
        ("en", "price", "$1,299", json!(1299)),
        ("de", "preis", "1.299,00 €", json!(1299)),
        ("de", "price", "1.299", json!(1299)),
        ("fr", "total", "1 299,50 €", json!(1299.5)),
        ("", "shipping", "EUR 4,90", json!(4.9)),
        ("", "price", "1.299 €", json!(1299)),
        ("en", "price", "On request", json!("On request")),
        ("en", "size", "42 XL", json!("42 XL")),
    ] {
        let page = format!("<html lang='{lang}'><h1>Desk</h1><p class=value>{shown}</p>");
        let draft = drafted_from(HTML, &page, &examples(&[("name", "Desk"), (name, shown)])).unwrap();
        let items = run(&draft.text, HTML, page.as_bytes()).items;
        assert_eq!(json!(items[0].data)[name], expected, "{}", draft.text);
    }
}

fn amended(rules: &str, body: &str, given: &[(&str, &str)]) -> (String, Vec<(String, bool)>) {
    let url = "https://shop.example/catalogue/".parse().unwrap();
    let content_type = ContentType::parse(HTML);
    let page = Page { url: &url, content_type: content_type.as_ref(), body: body.as_bytes() };
    let (text, results) = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(8 << 20);
        thread
            .spawn_scoped(scope, || crate::amend(rules, &page, &examples(given), &[]))
            .unwrap()
            .join()
            .unwrap()
            .unwrap()
    });
    (text, results.into_iter().map(|it| (it.field, it.repaired)).collect())
}

fn data(rules: &str, body: &str) -> Value {
    run(rules, HTML, body.as_bytes()).items.iter().map(|item| json!(item.data)).collect()
}

#[test]
fn examples_change_only_the_selectors_of_an_existing_rule() {
    let rules = "rules:
  - {name: link, fields: {price: {css: i}}, match: {url: /other/}}
  - name: desk  # Mine.
    key: [code]
    expect: {page: {css: .old}}
    fields:
      code: {css: .code, required: true}
      price: {css: b, type: number}
      colour: {css: .colour}
";
    let page = "<h1>Desk</h1><p class=number>123</p><p class=amount>$19.99</p><p class=maker>Acme</p>";
    let (text, results) = amended(rules, page, &[("code", "123"), ("price", "$19.99"), ("brand", "Acme")]);
    let expected =
        [("code", true), ("price", true), ("brand", false), ("colour", false), ("expect.page", true)];
    assert_eq!(results, expected.map(|(name, is_repaired)| (name.to_owned(), is_repaired)));
    assert_eq!(data(&text, page), json!([{"code": "123", "price": 19.99, "colour": null}]));
    for kept in ["name: desk  # Mine.", "key: [code]", "required: true", "{price: {css: i}}"] {
        assert!(text.contains(kept), "{text}");
    }
}

#[test]
fn examples_do_not_widen_a_rule_to_all_pages_with_a_heading() {
    let rules = "rules: [{name: desk, fields: {name: {css: .buy h1}, price: {css: .buy b, type: number}}}]";
    let page = "<div class=summary><h1>Desk</h1><p class=amount>$19.99</p></div>";
    let (text, _) = amended(rules, page, &[("name", "Desk"), ("price", "$19.99")]);
    assert_eq!(data(&text, page), json!([{"name": "Desk", "price": 19.99}]));
    let category = "<h1>Desks</h1><div class=tile><a href=/a>A</a><p class=amount>$5.00</p></div>";
    assert_eq!(data(&text, category), json!([]), "{text}");
}

#[test]
fn a_list_that_two_sites_share_is_repaired_for_one_and_still_reads_the_other() {
    let rules =
        "rules: [{name: desk, each: {css: li}, fields: {name: {css: h2}, price: [{css: b}, {css: i}]}}]";
    let list = |entry: &str| String::from_iter(["A", "B", "C"].map(|name| entry.replace('#', name)));
    let old = list("<li><h2>Desk #</h2><i>5 for #</i></li>");
    let new = list("<div class=card><h2>Desk #</h2><p class=amount>5 for #</p></div>");
    let (text, results) = amended(rules, &new, &[("name", "Desk B"), ("price", "5 for B")]);
    assert!(results.len() == 3 && results.iter().all(|(_, is_repaired)| *is_repaired), "{results:?}");
    assert_eq!((data(&text, &new), data(&text, &old)), (data(rules, &old), json!([])));

    assert_eq!(crate::keep_old_selectors(rules, &text, &["other".into()]).unwrap(), text);
    let shared = crate::keep_old_selectors(rules, &text, &["desk".into()]).unwrap();
    assert_eq!(
        (data(&shared, &new), data(&shared, &old)),
        (data(rules, &old), data(rules, &old)),
        "{shared}"
    );
}
