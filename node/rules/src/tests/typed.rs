//! Typed items.

use super::*;

pub(super) const URL: &str = "https://shop.example/p/well-pump";

pub(super) fn read(rule: &str, url: &str, page: &str) -> Extraction {
    let rules = RuleSet::parse(&format!("rules: [{{name: r, {rule}}}]")).unwrap();
    let (url, content_type) = (url.parse().unwrap(), ContentType::parse("text/html; charset=utf-8"));
    let page = Page { url: &url, content_type: content_type.as_ref(), body: page.as_bytes() };
    let content = Content { format: dolomedes_page::content::ContentFormat::Markdown, main: true };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(8 << 20);
        thread.spawn_scoped(scope, || extract(&page, Some(&rules), Some(content))).unwrap().join().unwrap()
    })
}

/// The item, or null.
pub(super) fn item_at(kind: &str, url: &str, page: &str) -> Value {
    let extraction = read(&format!("extract: {kind}"), url, page);
    assert!(
        extraction.items.len() <= 1 && extraction.items.iter().all(|it| it.errors.is_empty()),
        "{extraction:?}"
    );
    json!(extraction.items.first().map(|item| &item.data))
}

#[track_caller]
pub(super) fn assert_has(kind: &str, page: &str, expected: Value) {
    let item = item_at(kind, URL, page);
    let found = Value::from_iter(expected.as_object().unwrap().keys().map(|key| (key, item[key].clone())));
    assert_eq!(found, expected, "{page}\n{item}");
}

pub(super) fn json_ld(value: Value) -> String {
    format!("<script type=application/ld+json>{value}</script>")
}

fn product(name: &str, price: impl Into<Value>) -> String {
    json_ld(
        json!({"@type": "Product", "name": name, "offers": {"price": price.into(), "priceCurrency": "EUR"}}),
    )
}

pub(super) fn cards(declares: bool) -> String {
    let card = |n| {
        let declared = if declares { product(&format!("Well pump {n}"), 10 + n) } else { String::new() };
        format!(
            "<li class=card><h3><a href=/p/{n}>Well pump {n}</a></h3><b class=price>€1{n}.00</b>{declared}"
        )
    };
    format!("<ul>{}</ul>", (1..5).map(card).collect::<String>())
}

pub(super) fn prose(paragraphs: usize) -> String {
    let paragraph = |n| {
        format!("<p>The pump moves water to tank {n}, and stops when the float reaches the mark there.</p>")
    };
    (0..paragraphs).map(paragraph).collect()
}

#[test]
fn every_syntax_gives_the_same_product() {
    let referring = json_ld(json!({"@graph": [
        {"@type": "schema:Product", "name": "Well pump", "sku": "007", "brand": {"@id": "#b"}, "offers": "#o"},
        {"@id": "#b", "name": "A &amp;amp; B"},
        {"@id": "#o", "priceSpecification": {"price": {"@value": "1249.50"}, "priceCurrency": "eur"}, "availability": "schema:InStock"}]}));
    let microdata = "<div itemscope itemtype=https://schema.org/Product itemref=code><b itemprop=name>Well pump</b>\
        <a itemprop=brand href=/b>A & B</a><p itemprop=offers itemscope><span itemprop=price>1.249<sup>50</sup> €</span>\
        <meta itemprop=priceCurrency content=EUR><link itemprop=availability href=http://schema.org/InStock></div><i id=code itemprop=sku>007</i>";
    let rdfa = "<div vocab=https://schema.org/ typeof=Product><b property=name>Well pump</b><i property=sku>007</i>\
        <link property=brand resource=#b><p property=offers typeof=Offer><meta property=price content=1249.50>\
        <meta property=priceCurrency content=EUR><link property=availability href=https://schema.org/InStock></div>\
        <p resource=#b typeof=Brand><b property=name>A & B</b>";
    let tags = [
        ("og:title", "Well pump"),
        ("product:price:amount", "1,249.50"),
        ("product:price:currency", "EUR"),
        ("product:availability", "in stock"),
        ("product:brand", "A & B"),
        ("product:retailer_item_id", "007"),
    ];
    let open_graph: String =
        tags.map(|(name, value)| format!("<meta property={name} content='{value}'>")).concat();

    for (markup, source) in
        [(&*referring, "json-ld"), (microdata, "microdata"), (rdfa, "rdfa"), (&open_graph, "opengraph")]
    {
        let page = format!("<h1>Well pump</h1>{markup}");
        let expected = json!({"name": "Well pump", "price": 1249.5, "currency": "EUR", "availability": "InStock", "sku": "007", "brand": "A & B"});
        assert_has("product", &page, expected);
        assert_eq!(item_at("auto", URL, &page)["sources"]["price"], source);
    }
}

#[test]
fn the_declared_price_is_compared_with_the_shown_one() {
    // The declared price, what the page shows, and the price, the regular price and the overruled one.
    for (declared, shown, expected) in [
        (json!("249.00"), "<p>249,00 €", json!([249, null, null])),
        (json!(249), "<p><del>€299</del> <ins>€249</ins>", json!([249, 299, null])),
        (json!(299), "<p><del>€299</del> <span>€249</span>", json!([249, 299, 299])),
        (json!(299), "<p class=price><b class=old>299,-</b> <b>249,-</b>", json!([249, 299, 299])),
        (
            json!(209.24),
            "<p class=price>€249.00<p class=price>Excl. VAT: €220.00",
            json!([249, null, 209.24]),
        ),
        (json!("1.249"), "<p class=price>1.249 €", json!([1249, null, 1.249])),
        (json!(249), "<p>Free shipping over €50<p>€21 a month", json!([249, null, null])),
        (json!(249), "<p class=price>€5<p class=price>€7", json!([249, null, null])),
        (json!(0), "<p>Ask us", json!([null, null, null])),
    ] {
        let page = format!(
            "{}<main><h1>Well pump</h1>{shown}</main>{}",
            product("Well pump", declared),
            cards(true)
        );
        assert_has(
            "product",
            &page,
            json!({"name": "Well pump", "price": expected[0], "regular_price": expected[1], "declared_price": expected[2]}),
        );
    }
}

#[test]
fn a_price_is_read_as_shops_write_it() {
    for (shown, price, currency) in [
        ("$1,299.00", json!(1299), json!(null)),
        ("1&nbsp;299,90&nbsp;zł", json!(1299.9), json!("PLN")),
        ("<span>£</span><span>19</span><sup>99</sup>", json!(19.99), json!("GBP")),
        ("<b>19</b> <small>,99 €</small>", json!(19.99), json!("EUR")),
        ("Set of 2 €20", json!(20), json!("EUR")),
        ("19€99", json!(19.99), json!("EUR")),
        ("CHF 1'299.–", json!(1299), json!("CHF")),
        ("Rp 150.000", json!(150_000), json!("IDR")),
        ("KWD 12.500", json!(12.5), json!("KWD")),
        ("₹1,29,999", json!(129_999), json!("INR")),
        ("12,800円（税込）", json!(12_800), json!("JPY")),
        ("Was £40 Now £30 Save £10", json!(30), json!("GBP")),
        ("<i>€4.00 / kg</i> <b>€2.00</b>", json!(2), json!("EUR")),
    ] {
        let page = format!("<div><h1>Well pump</h1><p class=price>{shown}</p></div>{}", cards(false));
        assert_has("product", &page, json!({"price": price, "currency": currency}));
    }
}

#[test]
fn a_page_that_is_no_such_thing_gives_no_item() {
    let list = json_ld(
        json!({"@type": "ItemList", "itemListElement": [{"item": {"@type": "Product", "name": "Pumps", "offers": {"price": 5}}}]}),
    );
    let category = json_ld(
        json!({"@type": "Product", "name": "Pumps", "offers": {"@type": "AggregateOffer", "lowPrice": 11}}),
    );
    let stars =
        json_ld(json!({"@type": "Product", "name": "The Pump Shop", "aggregateRating": {"ratingValue": 5}}));
    let events = json_ld(json!([{"@type": "Event", "name": "Fair"}, {"@type": "Event", "name": "Market"}]));
    let posts = json_ld(
        json!([{"@type": "BlogPosting", "headline": "One"}, {"@type": "BlogPosting", "headline": "Two"}]),
    );
    let single = format!(
        "<div><a href=/p/1><img src=a.png></a><h3><a href=/p/1>Hose</a></h3><p class=price>€5.00{}</div>",
        product("Hose", 5)
    );
    for body in [
        cards(false),
        cards(true),
        list,
        category + &cards(false),
        stars + &prose(2),
        single,
        events + "<h2>Fair</h2><h2>Market</h2>",
        posts,
        prose(6),
        "<p>Delivery costs €5 within the country, and €15 abroad.".into(),
        "<h2>Basic</h2><p class=price>€5<h2>Plus</h2><p class=price>€9".into(),
        "<h2>Ingredients</h2><ul><li>Aqua<li>Glycerin<li>Parfum</ul>".into(),
    ] {
        let page = format!("<title>Pumps</title><main><h1>Pumps</h1>{body}</main>");
        assert_eq!(item_at("auto", "https://shop.example/c/pumps", &page), Value::Null, "{body}");
    }
}

#[test]
fn a_shop_without_markup_gives_whole_rows() {
    let text = "A quiet pump for wells of up to thirty metres, with a float.";
    assert_has(
        "product",
        &format!(
            "<meta name=description content='{text}'><img src=/logo.png alt=Shop><img src=/a.jpg alt='Voucher €50'>\
             <h1>Voucher €50</h1><p class=price>€45.00<p class=availability>Available<p>{text}\
             <table><tr><th>UPC<td>036000291452<tr><th>Brand<td>Acme Ltd</table>"
        ),
        json!({"price": 45, "availability": "InStock", "gtin": "036000291452", "brand": "Acme Ltd", "description": text,
            "images": ["https://shop.example/a.jpg"]}),
    );
    assert_has(
        "product",
        "<meta name=description content='The best shop'><h1>Well pump</h1><p class='stock out'>Out of stock\
         <table><tr><th>EAN<td>n/a<tr><th>Brand<td>Acme<td>Other</table>",
        json!({"name": "Well pump", "price": null, "availability": "OutOfStock", "gtin": null, "brand": null, "description": null}),
    );
    assert_has(
        "product",
        "<h1>Well pump</h1><p class=price>&nbsp;</p>Unavailable",
        json!({"availability": "OutOfStock"}),
    );
    let filter =
        format!("<h1>Pumps</h1><label class=stock><input type=checkbox>In stock</label>{}", cards(false));
    assert_eq!(item_at("product", URL, &filter), Value::Null);
}

#[test]
fn a_page_below_a_product_is_one_only_if_it_sells() {
    let top = "<nav><a href=/p/well-pump>Well pump</a></nav><div><h1>Well pump</h1><p class=price>€249</p>";
    for (rest, is_product) in
        [("<form><textarea></textarea></form>", false), ("<button>Add to cart</button>", true)]
    {
        assert_eq!(
            item_at("product", &format!("{URL}/more"), &format!("{top}{rest}")).is_object(),
            is_product,
            "{rest}"
        );
    }

    let id = |path: &str, code: &str| {
        let page = format!("{top}<button>Add to cart</button><p>EAN: {code}");
        item_at("product", &format!("{URL}_2/{path}"), &page)["id"].clone()
    };
    assert_eq!(id("reviews/add/", ""), Value::Null);
    let accented = "<h1>Café crème</h1><p class=price>€9</p><button>Add to cart</button>";
    for (path, is_product) in [("cafe-creme_3/", true), ("cafe-creme_3/reviews/", false)] {
        assert_eq!(
            item_at("product", &format!("https://shop.example/{path}"), accented).is_object(),
            is_product
        );
    }
    assert_eq!(id("print", "40063813"), id("", "40063813"));
    assert_ne!(id("red", "40063813"), id("blue", "40063820"));
    assert_ne!(id("red", ""), id("blue", ""));
}

#[test]
fn a_blog_without_markup_gives_one_row_for_each_post() {
    let blog = |title: &str, text: &str| {
        format!(
            "<title>Marsh Blog - {title}</title><header><h1><a href=/blog/>Marsh Blog</a></h1></header><article>\
             <h2><a href=/blog/notes.html>Field notes</a></h2>{text}<footer><abbr class=published title=2026-05-03T10:30:00Z>Sunday</abbr>\
             <address>By <a class=fn href=/a>Ann Lee</a> <a class=fn href=/b>Bo Berg</a></address></footer></article>"
        )
    };
    for text in [prose(6), "<p>Back next week.</p>".to_owned()] {
        let post = item_at("article", "https://shop.example/blog/notes.html", &blog("Field notes", &text));
        assert_eq!(
            [&post["headline"], &post["authors"], &post["date_published"]],
            [&json!("Field notes"), &json!(["Ann Lee", "Bo Berg"]), &json!("2026-05-03T10:30:00Z")]
        );
        for path in ["tag/reeds.html", ""] {
            assert_eq!(
                item_at("article", &format!("https://shop.example/blog/{path}"), &blog("Reeds", &text)),
                Value::Null
            );
        }
    }
}

#[test]
fn a_product_never_takes_the_values_of_a_carousel() {
    let own = json_ld(json!({"@type": "Product", "name": "Well pump", "sku": "WP"}));
    assert_has(
        "product",
        &format!("<h1>Well pump</h1><p>Ask us{}{own}", cards(true)),
        json!({"sku": "WP", "price": null}),
    );
    let undeclared = format!("<div><h1>Well pump</h1><p class=price>€249</div>{}", cards(true));
    assert_has("product", &undeclared, json!({"name": "Well pump", "price": 249, "declared_price": null}));
}

#[test]
fn variants_are_listed_and_the_url_selects_one() {
    let offer = |n: u32| json!({"price": 100 * n, "url": format!("?size={n}"), "availability": if n == 1 { "OutOfStock" } else { "InStock" }});
    let variant =
        |n| json!({"@type": "Product", "name": "Well pump", "sku": format!("WP-{n}"), "offers": offer(n)});
    let with_code = |n| {
        Value::from_iter(
            offer(n)
                .as_object()
                .unwrap()
                .clone()
                .into_iter()
                .chain([("sku".into(), format!("WP-{n}").into())]),
        )
    };
    for declared in [
        json!({"@type": "ProductGroup", "name": "Well pump", "hasVariant": (1..4).map(variant).collect::<Value>()}),
        json!({"@type": "Product", "name": "Well pump", "offers": (1..4).map(with_code).collect::<Value>()}),
        (1..4).map(variant).collect(),
    ] {
        let page = format!("<link rel=canonical href={URL}><h1>Well pump</h1>{}", json_ld(declared));
        let (all, third) =
            (item_at("product", URL, &page), item_at("product", &format!("{URL}?size=3"), &page));
        let codes = Value::from_iter(all["variants"].as_array().unwrap().iter().map(|it| it["sku"].clone()));
        assert_eq!(
            json!([all["price"], all["sku"], all["availability"], codes]),
            json!([200, null, "InStock", ["WP-1", "WP-2", "WP-3"]])
        );
        assert_eq!(json!([third["price"], third["sku"], third["id"]]), json!([300, "WP-3", all["id"]]));
    }
}

#[test]
fn identifiers_are_text() {
    let declared =
        json_ld(json!({"@type": "Product", "name": "Well pump", "sku": 88, "gtin13": 123_456_789_012_u64}));
    assert_has(
        "product",
        &format!("{declared}<h1>Well pump</h1>"),
        json!({"sku": "88", "gtin": "0123456789012"}),
    );
    assert_has(
        "product",
        &format!("{declared}<h1>Well pump</h1><p>Art.-Nr.: 00-17"),
        json!({"sku": "00-17"}),
    );
}

#[test]
fn pages_share_an_id_only_if_they_show_one_product() {
    // Two pages, each with its path, its canonical URL, its name and its SKU.
    for (is_same, pages) in [
        (
            true,
            [
                ("/p/well-pump", "/p/well-pump", "Well pump", ""),
                ("/sale/7?ref=a", "/p/well-pump", "Well pump", ""),
            ],
        ),
        (true, [("/p/7", "/p/7", "Well pump", "A1"), ("/p/7?colour=red", "/p/7", "Renamed", "A2")]),
        (
            true,
            [("/garden/well-pump", "", "Well pump", "A1"), ("/sale/well-pump?x=1", "", "Well pump", "A1")],
        ),
        (true, [("/p/7", "", "Well pump", "A1"), ("/p/7", "", "Renamed", "A1")]),
        (true, [("/view?id=7", "", "Well pump", "A1"), ("/view?id=7&from=3", "", "Well pump", "A1")]),
        (false, [("/p/1", "/", "Well pump", ""), ("/p/2", "/", "Sump pump", "")]),
        (false, [("/pumps/1", "/pumps", "Well pumps", ""), ("/pumps/2", "/pumps", "Sump pumps", "")]),
        (false, [("/view?id=1", "/view", "Well pump", ""), ("/view?id=2", "/view", "Sump pump", "")]),
        (false, [("/p/1", "/p/1", "Well pump", ""), ("/p/2", "/p/1", "Sump pump", "")]),
        (false, [("/p/1", "", "Well pump", "DEFAULT"), ("/p/2", "", "Sump pump", "DEFAULT")]),
        (
            false,
            [
                ("/p/well-pump-1", "/p/well-pump-1", "Well pump 1", ""),
                ("/p/well-pump-2", "/p/well-pump-1", "Well pump 2", ""),
            ],
        ),
    ] {
        let ids = pages.map(|(path, canonical, name, sku)| {
            let declared =
                json_ld(json!({"@type": "Product", "name": name, "sku": sku, "offers": {"price": 5}}));
            let page = format!("<link rel=canonical href='{canonical}'>{declared}<h1>{name}</h1>");
            item_at("product", &format!("https://shop.example{path}"), &page)["id"]
                .as_str()
                .unwrap()
                .to_owned()
        });
        assert_eq!(ids[0] == ids[1], is_same, "{ids:?}");
    }
}

#[test]
fn a_recipe_has_all_its_steps() {
    let steps = json!([{"@type": "HowToSection", "name": "Dough", "itemListElement": [{"text": "Mix."}, {"name": "Knead."}]}, "<p>Bake.</p><p>Cool.</p>"]);
    let declared = json_ld(
        json!({"@type": "Recipe", "name": "Rye loaf", "author": [{"name": "Test Kitchen"}], "recipeYield": ["2", "2 loaves"],
        "recipeIngredient": ["400 g rye", "&frac12; tsp salt"], "recipeInstructions": steps, "prepTime": "P0Y0M0DT1H5M", "cookTime": "45 mins"}),
    );
    let expected = json!({"kind": "recipe", "authors": ["Test Kitchen"], "ingredients": ["400 g rye", "½ tsp salt"], "recipe_yield": "2 loaves",
        "instructions": ["Dough", "Mix.", "Knead.", "Bake.", "Cool."], "prep_time": 65, "total_time": 110});
    assert_has("auto", &format!("{declared}<h1>Rye loaf</h1>"), expected);

    let step = "Mix it all, and leave it in a warm place for an hour.";
    let shown = format!(
        "<h1>Rye loaf</h1><h2>Ingredients</h2><ul><li><div>400 g</div>rye<li>salt</ul><h2>Method</h2><ol><li>{step}<li>Bake.</ol>"
    );
    assert_has(
        "recipe",
        &shown,
        json!({"name": "Rye loaf", "ingredients": ["400 g rye", "salt"], "instructions": [step, "Bake."]}),
    );
}

#[test]
fn an_article_has_its_headline_without_the_site() {
    let declared = json_ld(
        json!({"@type": "NewsArticle", "headline": "New pumps - The Courier", "author": "Harbour Desk", "datePublished": "2026-05-03"}),
    );
    let shown = "<p class=byline>By Harbour Desk</p><time datetime=2026-05-03>Sunday</time>";
    for credits in [&*declared, shown] {
        let page = format!(
            "<title>New pumps | The Courier</title><h1><a href=/>The Courier</a></h1><article><h1>New pumps</h1>{credits}{}</article>",
            prose(6)
        );
        assert_has(
            "article",
            &page,
            json!({"headline": "New pumps", "authors": ["Harbour Desk"], "date_published": "2026-05-03"}),
        );
        let item = item_at("article", URL, &page);
        let body = item["article_body"].as_str().unwrap();
        assert!(body.contains("tank 0") && body.contains("tank 5") && !body.contains("New pumps"), "{body}");
    }
}

#[test]
fn jobs_and_events_are_read() {
    let address = json!({"address": {"addressLocality": "Leeds", "addressCountry": {"name": "GB"}}});
    let job = json_ld(
        json!({"@type": "JobPosting", "title": "Fitter", "hiringOrganization": {"name": "Pumps Ltd"}, "jobLocation": [address],
        "description": "&lt;p&gt;Fit pumps.&lt;/p&gt;&lt;ul&gt;&lt;li&gt;Drive&lt;/li&gt;&lt;/ul&gt;", "identifier": {"name": "Pumps Ltd", "value": 17},
        "baseSalary": {"currency": "GBP", "value": {"minValue": 30_000, "maxValue": "35,000", "unitText": "year"}}}),
    );
    let expected = json!({"title": "Fitter", "hiring_organization": "Pumps Ltd", "job_location": ["Leeds, GB"], "description": "Fit pumps.\nDrive",
        "identifier": "17", "salary_min": 30_000, "salary_max": 35_000, "salary_currency": "GBP", "salary_unit": "YEAR"});
    assert_has("job", &format!("{job}<h1>Fitter</h1>"), expected);

    let offers = json!([{"price": 5, "availability": "SoldOut"}, {"price": 20}, {"price": 12}]);
    let night = |day| json!({"@type": "TheaterEvent", "name": "Water music", "startDate": day, "location": {"name": "Hall", "address": "1 Quay"}, "offers": offers});
    let page = format!(
        "{}<h1>Water music</h1>",
        json_ld(json!([night("2027-03-01T19:00+01:00"), night("2027-03-02")]))
    );
    let expected = json!({"start_date": "2027-03-01T19:00:00+01:00", "dates": ["2027-03-01T19:00:00+01:00", "2027-03-02"], "location": "Hall, 1 Quay", "price": 12});
    assert_has("event", &page, expected);
}

#[test]
fn a_rule_adds_replaces_and_adjusts_fields() {
    let fields = "{colour: {css: i}, name: {css: b}, description: {emit: false}, price: {then: 'value * 2'}, label: {template: '{{ currency }}!'}}";
    let page = format!("{}<h1>Well pump</h1><i>red</i><b>WP</b>", product("Well pump", 5));
    let item = json!(read(&format!("extract: product, fields: {fields}"), URL, &page).items[0].data);
    assert_eq!(
        json!([item["colour"], item["name"], item["price"], item["label"]]),
        json!(["red", "WP", 10, "EUR!"])
    );
    assert!(item.get("description").is_none() && item["sources"].get("name").is_none(), "{item}");
    assert!(read(&format!("extract: product, fields: {fields}"), URL, "<i>red</i>").items.is_empty());

    for (keys, cause) in [
        ("extract: products", "did you mean `product`"),
        ("extract: job, each: {css: li}", "one item for a page"),
        ("extract: job, fields: {id: {emit: false}}", "name another in `key:`"),
    ] {
        let error = RuleSet::parse(&format!("rules: [{{name: r, {keys}}}]")).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn the_manual_names_every_field() {
    let manual = include_str!("../../../../docs/rules.md");
    for column in dolomedes_page::typed::Extract::parse("auto").unwrap().columns() {
        assert!(manual.contains(&format!("`{}`", column.name)), "{}", column.name);
    }
}

#[test]
fn cycles_and_repetition_end() {
    let steps = vec![json!({"@id": "#s"}); 300];
    let cycle = json_ld(
        json!([{"@type": "Recipe", "name": "A", "recipeInstructions": steps}, {"@id": "#s", "itemListElement": steps}]),
    );
    let offers = json_ld(
        json!([{"@type": "Product", "name": "A", "offers": vec!["#o"; 3_000]}, {"@id": "#o", "offers": vec!["#o"; 3_000], "price": 1}]),
    );
    let nested =
        "<div itemscope itemtype=Product><div itemprop=name>".repeat(200) + &"<b>a</b> ".repeat(5_000);
    for page in [cycle, offers, nested, "<p class=price>€1 ".repeat(5_000)] {
        let extraction = read("extract: auto", URL, &format!("<h1>A</h1>{page}"));
        assert!(extraction.content.unwrap().starts_with("# A"));
    }
}

#[test]
fn no_mixture_of_figures_and_signs_panics() {
    let parts = [
        "1",
        "23",
        "456",
        ",",
        ".",
        " ",
        "€",
        "円",
        "kr",
        "é",
        "-",
        "%",
        "<b>",
        "</b>",
        "<p>",
        "<del>",
        "<sup>",
        "’",
        "SKU",
        "Ingredients",
        "<td>",
    ];
    let mut random = fastrand::Rng::with_seed(7);
    for _ in 0..300 {
        let text: String = (0..120).map(|_| parts[random.usize(..parts.len())]).collect();
        let item = item_at(
            "product",
            "https://shop.example/p/123456",
            &format!("{}<h1>A</h1><div class=price>{text}", product("A", 5)),
        );
        assert!(item["price"].as_f64().is_some_and(|price| price > 0.0), "{text}");
    }
}

#[test]
fn a_post_has_each_linked_author_and_its_labelled_update_and_a_list_of_posts_is_none() {
    let text = "<p>The deploy took longer than the team had planned, and this sentence says why it did.</p>"
        .repeat(8);
    let post = |href: &str, by: &str| {
        format!(
            "<article><header><h2><a href={href}>Incident report</a></h2></header>{text}<footer>\
             <p>Published: <time datetime=2026-01-16>Friday</time></p><p>Last updated: <time datetime=2026-09-01>Tuesday</time></p>\
             <address>By {by}</address></footer></article>"
        )
    };
    for (by, authors) in [
        ("<a href=/a>Ann Lee</a> <a href=/c>Cyd Fox</a>", json!(["Ann Lee", "Cyd Fox"])),
        (
            "<a href=/a>Ann Lee</a><a href=/c>Cyd Fox</a>\n<a href=/e>Eli van Dam</a>",
            json!(["Ann Lee", "Cyd Fox", "Eli van Dam"]),
        ),
        ("<a href=/a>Ann</a> <a href=/c>Lee</a>", json!(["Ann Lee"])),
    ] {
        let page = format!("<title>Incident report</title><main>{}</main>", post(URL, by));
        let expected =
            json!({"authors": authors, "date_published": "2026-01-16", "date_modified": "2026-09-01"});
        assert_has("article", &page, expected);
    }

    let list = format!(
        "<title>Articles by Ann Lee</title><main><h2>Articles by Ann Lee</h2> {}</main>",
        post("/p/7", "Ann Lee")
    );
    assert_eq!(item_at("article", URL, &list), Value::Null);
}

#[test]
fn the_main_content_keeps_table_values_whose_classes_name_them() {
    let text =
        "<p>Some description of the ticket, long enough to be the main content of this page.</p>".repeat(3);
    for table in [
        "<tr><th>Owner<td><a class=trac-author href=/u>eli</a><tr><th>Priority<td>minor",
        "<tr><th>Priority<th>Owner<tr><td>minor<td class=author>eli",
        "<thead><tr><th>Priority<th>Seen<tbody><tr><td>minor<td><b><span class=last-login>eli</span></b>",
    ] {
        let page = format!("<title>T</title><main><h1>Ticket</h1><table>{table}</table>{text}</main>");
        let content = read("extract: product", URL, &page).content.unwrap();
        assert!(content.contains("eli"), "{content}");
    }
}

#[test]
fn a_bar_in_the_title_of_a_post_does_not_hide_it() {
    let page = "<title>Marsh Blog - Ops | why and how we moved</title><header><h1><a href=/blog/>Marsh Blog</a></h1></header>\
        <article><h2><a href=/blog/ops.html>Ops | why and how we moved</a></h2><p>Back next week.</p>\
        <footer><time datetime=2026-05-03>Sunday</time><address>By <a href=/a>Ann Lee</a></address></footer></article>";
    assert_eq!(
        item_at("article", "https://shop.example/blog/ops.html", page)["headline"],
        "Ops | why and how we moved"
    );
}
