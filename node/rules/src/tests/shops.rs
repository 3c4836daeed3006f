//! Typed items as shop programs and publishers write them.

use super::typed::{URL, assert_has, cards, item_at, json_ld, prose, read};
use super::*;

const BUTTON: &str = "<button>Add to cart</button>";

fn offered(offers: Value) -> String {
    json_ld(json!({"@type": "Product", "name": "Well pump", "offers": offers}))
}

fn page(declared: &str, shown: &str) -> String {
    format!("<title>Well pump</title>{declared}<div><h1>Well pump</h1>{shown}</div>{}", cards(false))
}

#[test]
fn each_kind_of_specified_price_has_its_place() {
    let of =
        |price: u32, kind: &str| json!({"price": price, "priceType": format!("https://schema.org/{kind}")});
    let fee = json!({"@type": "PaymentChargeSpecification", "price": 2});
    for (prices, price, regular) in [
        (json!([of(30, "RegularPrice"), of(24, "SalePrice")]), 24, json!(30)),
        (json!([of(30, "RegularPrice")]), 30, json!(null)),
        (
            json!([of(11, "InvoicePrice"), of(9, "MinimumAdvertisedPrice"), fee, {"price": 24}]),
            24,
            json!(null),
        ),
        (json!([of(45, "MSRP"), of(30, "StrikethroughPrice"), {"price": 24}]), 24, json!(30)),
    ] {
        let page = page(&offered(json!({"priceSpecification": prices})), "");
        assert_has("product", &page, json!({"price": price, "regular_price": regular}));
    }
}

#[test]
fn a_shown_price_is_read_with_what_the_markup_says() {
    // The declared price and currency, what the page shows, and the price, the regular price and the currency.
    for (price, currency, shown, expected) in [
        ("7.250", "KWD", "<p class=price>7.250 د.ك", json!([7.25, null, "KWD"])),
        ("7.250", "BHD", "<p class=price>7,250 .د.ب", json!([7.25, null, "BHD"])),
        ("1199.000", "TND", "<p class=price>1 199,000 DT", json!([1199, null, "TND"])),
        ("3.500", "JOD", "<p class=price>3.500", json!([3.5, null, "JOD"])),
        ("129.49", "EUR", "<p class=price><i>€</i>\n<b>129</b>\n<i>49</i>", json!([129.49, null, "EUR"])),
        ("2.69", "EUR", "<div class=price><b>2</b> <b>.</b> <b>69</b></div>", json!([2.69, null, "EUR"])),
        (
            "15.49",
            "RON",
            "<div class=price><div>15</div><div class=cents>49</div>lei</div>",
            json!([15.49, null, "RON"]),
        ),
        ("24", "EUR", "<p class=price>$27.00", json!([27, null, null])),
        ("24", "CAD", "<p class=price>$27.00", json!([27, null, "CAD"])),
        ("24", "EUR", "<p class=regular-price>€30.00<p class=current-price>€24.00", json!([24, 30, "EUR"])),
        (
            "24",
            "EUR",
            "<p><b class=normalprice>€30.00</b> <b class=specialPrice>€24.00</b> Save 20%",
            json!([24, 30, "EUR"]),
        ),
        ("47.95", "EUR", "<b class=price>€ 47\n<sup>95</sup></b>", json!([47.95, null, "EUR"])),
        ("50", "EUR", "<p class=price>59,50 € – 83,30 €", json!([59.5, null, "EUR"])),
        (
            "150",
            "EUR",
            "<p class=price><del>238,00 €</del> <ins>178,50 €</ins> <small>incl. VAT (150,00 € excl. VAT)</small>",
            json!([178.5, 238, "EUR"]),
        ),
        ("0", "EUR", "<p class=price>0,00 €", json!([0, null, "EUR"])),
        ("0", "EUR", "<p class=price><del>€30.00</del> <ins>€0.00</ins>", json!([0, 30, "EUR"])),
        ("0", "EUR", "<p class=price>€12.00<p class=price>Total: €0.00", json!([12, null, "EUR"])),
    ] {
        let page =
            page(&offered(json!({"price": price, "priceCurrency": currency})), &format!("{shown}{BUTTON}"));
        let item = item_at("product", URL, &page);
        assert_eq!(json!([item["price"], item["regular_price"], item["currency"]]), expected, "{shown}");
    }
}

#[test]
fn a_doubtful_value_is_null_with_its_reason() {
    let in_stock = offered(json!({"price": 5, "availability": "InStock"}));
    let named = json_ld(json!({"@type": "Product", "name": "Well pump", "sku": "WP"}));
    for (declared, shown, field, reason) in [
        (&in_stock, "<p class=stock>Sold out</p>", "availability", "contradicted"),
        (&named, "<p>Used €15.00<p class=price>€17.00", "price", "ambiguous"),
    ] {
        let item = item_at("product", URL, &page(declared, &format!("{shown}{BUTTON}")));
        assert_eq!(json!([item[field], item["sources"][field]]), json!([null, reason]), "{item}");
    }
}

#[test]
fn the_stock_is_read_from_the_page() {
    let in_stock = offered(json!({"price": 249, "availability": "InStock"}));
    for (declared, shown, expected) in [
        ("", "<p class=stock>Only 3 left in stock</p>", json!("InStock")),
        ("", "<p>Availability: 12 in stock</p>", json!("InStock")),
        ("", "<p class=availability>Нет в наличии</p>", json!("OutOfStock")),
        ("", "<p class=stock>Nicht vorrätig</p>", json!("OutOfStock")),
        ("", "<button disabled>Sold out</button>", json!("OutOfStock")),
        ("", "<p>Availability: Out Of Stock</p><button>Add to Cart</button>", json!("OutOfStock")),
        ("", "<p class=stock>Pre-order</p>", json!("PreOrder")),
        ("", "<div class='stock hidden'>Out of stock</div><button>Buy</button>", json!(null)),
        ("", "<label>XL: sold out</label><button>Buy</button>", json!(null)),
        (&in_stock, "<p class=stock>Sold out</p><button disabled>Add to cart</button>", json!("OutOfStock")),
    ] {
        let page = page(declared, &format!("<p class=price>€249.00</p>{shown}"));
        assert_has("product", &page, json!({"price": 249, "availability": expected}));
    }
}

#[test]
fn an_order_form_gives_the_variants() {
    let variant = |size: &str, price: u32, has: bool| {
        json!({"attributes": {"attribute_pa_size": size, "attribute_hose": "long"}, "sku": format!("WP-{size}"), "display_price": price,
            "display_regular_price": 80, "is_in_stock": has})
    };
    let form = |data: Value| {
        format!("<p class=price>€60.00 – €80.00</p><form data-product_variations='{data}'>{BUTTON}</form>")
    };
    let net = offered(json!({"@type": "AggregateOffer", "lowPrice": 50.42, "priceCurrency": "EUR"}));

    let item =
        item_at("product", URL, &page(&net, &form(json!([variant("S", 60, false), variant("L", 80, true)]))));
    let first = &item["variants"][0];
    assert_eq!(
        json!([item["price"], item["regular_price"], item["availability"]]),
        json!([60, 80, "InStock"])
    );
    assert_eq!(
        json!([first["sku"], first["size"], first["price"], first["currency"], first["availability"]]),
        json!(["WP-S", "S", 60, "EUR", "OutOfStock"])
    );

    let item = item_at("product", URL, &page(&net, &form(json!(false))));
    assert_eq!(json!([item["price"], item["sources"]["variants"]]), json!([60, "needs-script"]));

    let tiers = offered(json!({"@type": "AggregateOffer", "offers": [{"price": 24}, {"price": 21}]}));
    assert_has("product", &page(&tiers, ""), json!({"price": 24, "variants": []}));
}

#[test]
fn a_graph_is_read_in_any_layout() {
    let offer = json!({"price": 24, "availability": "OutOfStock"});
    let member = |sku: &str| json!({"@type": "Product", "name": sku, "sku": sku, "isVariantOf": {"@id": "#g"}, "offers": offer});
    let names =
        json!([{"@value": "Waterpomp", "@language": "nl"}, {"@value": "Well pump", "@language": "en"}]);
    let rdfa = "<div typeof=schema:Product><meta property=schema:name content='Well pump'><div rel=schema:offers><p typeof=schema:Offer>\
        <meta property=schema:price content=24><meta property=schema:availability content=OutOfStock></div></div>";
    for declared in [
        json_ld(
            json!([{"@type": "Product", "@id": "#p", "name": "Well pump"}, {"@id": "#p", "offers": offer}]),
        ),
        json_ld(
            json!([{"@type": "Product", "@id": "#p", "offers": offer}, {"@type": "Product", "@id": "#p", "name": "Well pump"}]),
        ),
        json_ld(
            json!([{"type": "Drug", "name": "Well pump", "offers": {"id": "#o"}}, {"id": "#o", "price": 24, "availability": "OutOfStock"}]),
        ),
        json_ld(
            json!({"@type": "Offer", "price": 24, "availability": "OutOfStock", "itemOffered": {"@type": "Product", "name": "Well pump"}}),
        ),
        json_ld(
            json!([member("A-1"), member("A-2"), {"@type": "ProductGroup", "@id": "#g", "name": "Well pump"}]),
        ),
        json_ld(json!({"@type": "Product", "name": names, "offers": offer})),
        rdfa.to_owned(),
    ] {
        assert_has(
            "product",
            &page(&declared, ""),
            json!({"name": "Well pump", "price": 24, "availability": "OutOfStock"}),
        );
    }
}

#[test]
fn a_code_is_the_one_that_the_shop_uses() {
    let declared =
        json_ld(json!({"@type": "Product", "name": "Well pump", "sku": 22, "offers": {"price": 5}}));
    assert_has(
        "product",
        &format!("<body class='single postid-22'>{}", page(&declared, "")),
        json!({"sku": null}),
    );
    for (shown, sku) in [
        ("<ul><li>Brand: Acme<li>Product Code: Model 7<li>Points: 400</ul>", "Model 7"),
        ("<p><span>SKU: <b>WP-40</b></span> <span>Category: <a href=/c>Pumps</a></span>", "WP-40"),
        ("<dl><dt>Артикул<dd>1889605</dl>", "1889605"),
    ] {
        assert_has(
            "product",
            &page("", &format!("<p class=price>€249.00</p>{shown}{BUTTON}")),
            json!({"sku": sku}),
        );
    }
}

#[test]
fn a_canonical_url_may_add_a_language_but_no_number() {
    let id = |query: &str, canonical: &str| {
        let page = format!(
            "<link rel=canonical href='/view.php?{canonical}'>{}",
            page(&offered(json!({"price": 5})), "")
        );
        item_at("product", &format!("https://shop.example/view.php?{query}"), &page)["id"].clone()
    };
    assert_eq!(id("id=2", "id=2&lang=en"), id("id=2&lang=en", "id=2&lang=en"));
    assert_eq!(id("path=5&id=2", "lang=en&id=2"), id("id=2", "lang=en&id=2"));
    assert_ne!(id("shop=1&p=2", "shop=1&id=9"), id("shop=1&p=3", "shop=1&id=9"));
}

#[test]
fn a_declared_url_in_another_category_outranks_a_canonical_one_that_repeats_the_request() {
    let id = |path: &str, home: &str| {
        let page = format!(
            "<link rel=canonical href={path}>{}",
            page(&offered(json!({"price": 5, "url": home})), "")
        );
        item_at("product", &format!("https://shop.example{path}"), &page)["id"].clone()
    };
    assert_eq!(
        id("/garden/well-pump-7", "/water/deep/well-pump-7"),
        id("/bargains/well-pump-7", "/water/deep/well-pump-7")
    );
    assert_ne!(
        id("/de/garden/well-pump-7", "/garden/well-pump-7"),
        id("/garden/well-pump-7", "/garden/well-pump-7")
    );
}

#[test]
fn a_list_with_its_own_order_button_is_no_product() {
    let page = format!(
        "<h1 class=product-list-heading>Pumps</h1><form action=/cart><button>Add selected to cart</button>{}</form>",
        cards(false)
    );
    assert_eq!(item_at("product", URL, &page), Value::Null);
}

#[test]
fn a_single_card_is_another_product() {
    for card in [
        "<ul><li><a href=/item?id=7>Glass teapot</a> <span>£290.95</span> <a class=btn href=/basket?add=7>Add to basket</a></ul>",
        "<div><article><a href=/p/7>Teapot</a><p class=price>£290.95</p><button>Add to cart</button></article></div>",
        "<div><div class=product-tile><a href=/p/7><b>Teapot</b></a><p class=price>£290.95</div></div>",
    ] {
        assert_eq!(item_at("product", URL, &format!("<h1>Teapots</h1>{card}")), Value::Null, "{card}");
    }
}

#[test]
fn a_product_without_a_price_is_known_by_its_code() {
    let page = format!(
        "<div><h1 class=product_title>Well pump</h1><p class=price></p><p>SKU: <b class=sku>WP-40</b></div>{}",
        cards(false)
    );
    assert_has("product", &page, json!({"name": "Well pump", "sku": "WP-40", "price": null}));
}

#[test]
fn a_recipe_keeps_its_units_its_order_and_its_times() {
    let step = |at: u32, text: &str| json!({"@type": "HowToStep", "position": at, "text": text});
    let recipe = |more: Value, shown: &str| {
        let mut declared = json!({"@type": "Recipe", "name": "Soup", "recipeIngredient": ["2 leeks", {"value": 300, "unitCode": "GRM", "name": "peas"}]});
        declared.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        format!("{}<h1>Soup</h1>{shown}", json_ld(declared))
    };
    let section = json!({"@type": "HowToSection", "text": "Begin.", "itemListElement": [step(10, "Serve."), step(2, "Boil.")]});
    for (more, shown, expected) in [
        (json!({}), "", json!({"ingredients": ["2 leeks", "300 g peas"], "total_time": null})),
        (json!({"recipeInstructions": section}), "", json!({"instructions": ["Begin.", "Boil.", "Serve."]})),
        (json!({"totalTime": {"minValue": "PT40M", "maxValue": "PT50M"}}), "", json!({"total_time": 50})),
        (json!({"prepTime": "PT15M", "cookTime": "1 to 2 hours"}), "", json!({"total_time": 135})),
        (
            json!({"totalTime": "PT-5M"}),
            "<p>Prep time: 5–10 min<dl><dt>Cook time<dd>1 hr</dl>",
            json!({"prep_time": 10, "cook_time": 60}),
        ),
    ] {
        assert_has("recipe", &recipe(more, shown), expected);
    }
}

#[test]
fn the_authors_are_the_people_in_the_byline() {
    let paper = json!({"@type": "NewsMediaOrganization", "name": "Courier Media Group"});
    let by_paper = json_ld(
        json!({"@type": "NewsArticle", "headline": "New pumps", "author": paper, "publisher": paper}),
    );
    let by_two = json_ld(
        json!({"@type": "NewsArticle", "headline": "New pumps", "author": "Ann Lee (al)", "creator": "x"}),
    );
    for (head, byline, authors) in [
        (
            "",
            "<p><b>By </b><a href=/a>Ann Lee</a> and <a href=/b>Bo Berg</a></p>",
            json!(["Ann Lee", "Bo Berg"]),
        ),
        (
            "",
            "<div class=byline><a href=/a>Ann Lee</a><span class=job-title>Harbour Editor</span></div>",
            json!(["Ann Lee"]),
        ),
        ("", "<p class=byline>Ann (A.J.) Lee</p>", json!(["Ann Lee"])),
        ("", "<p><a href=/author/ann-lee/>Ann Lee</a></p>", json!(["Ann Lee"])),
        (
            "<meta name=author content='North Media'>",
            "<p class=byline>By <a rel=author href=/a>Ann Lee</a></p>",
            json!(["Ann Lee"]),
        ),
        (&by_paper, "<a rel=author href=/a>Ann Lee</a>", json!(["Ann Lee"])),
        (&by_paper, "", json!(["Courier Media Group"])),
        (&by_two, "", json!(["Ann Lee"])),
    ] {
        let page = format!(
            "<title>New pumps</title>{head}<article><h1>New pumps</h1>{byline}<time>2026-05-03</time>{}</article>",
            prose(8)
        );
        assert_has("article", &page, json!({"authors": authors}));
    }
}

#[test]
fn the_main_content_has_what_a_reader_sees() {
    let text = prose(12);
    let article = |inner: &str| format!("<article><h1>Well pump</h1>{text}{inner}{text}</article>");
    let tick = |n| format!("<div><input type=checkbox id=c{n}><label for=c{n}>Thing {n}</label></div>");
    let job = json_ld(json!({"@type": "JobPosting", "title": "Well pump"}));
    let entries: String =
        (0..9).map(|n| format!("<section><a href=/s/{n}>Service {n}</a>{}</section>", prose(2))).collect();
    let waiting = "<div class='box later'><h1>Adding</h1><h1>Not added</h1></div><h1>Well pump</h1>";
    // A page, a part of it, and whether that is kept.
    for (page, part, is_kept) in [
        (article("<img src='data:,'><noscript><img src=/deck.jpg></noscript>"), "deck.jpg", true),
        (article("<noscript><img src=/pixel.gif></noscript>"), "pixel.gif", false),
        (article("<p>With <span class=katex><span aria-hidden=true>v=17</span></span> knots."), "v=17", true),
        (article("<ul><li><span>Total time</span><span>35 min</span></ul>"), "time 35", true),
        (article("<pre><span>name</span><span>2</span></pre>"), "name2", true),
        (article(&(tick(1) + &tick(2))), "Thing 2", true),
        (article(&tick(1)), "Thing 1", false),
        (
            format!(
                "<h1>Well pump</h1><div>{text}<p>Daily.<sup><a href=#n1>1</a></sup></div><ol><li id=n1>Not in May.</ol>"
            ),
            "in May",
            true,
        ),
        (
            format!(
                "{job}<main><h1>Well pump</h1><div>{text}{text}</div><div><dl><dt>Pay<dd>€48,000</dl></div></main>"
            ),
            "48,000",
            true,
        ),
        (format!("<nav>{entries}</nav><div><h1>Well pump</h1>{}</div>", prose(2)), "Service 7", false),
        (format!("<style>.later {{ display: none }}</style>{waiting}{text}"), "Not added", false),
        (format!("<style>@media print {{ .later {{ display: none }} }}</style>{waiting}"), "Not added", true),
    ] {
        let content = read("extract: auto", URL, &page).content.unwrap();
        assert_eq!(content.contains(part), is_kept, "{part}: {content}");
    }
}
