use super::*;

fn metadata(page: &str) -> Value {
    let (url, content_type) = ("https://shop.example/a/".parse().unwrap(), ContentType::parse(HTML));
    let page = Page { url: &url, content_type: content_type.as_ref(), body: page.as_bytes() };
    json!(crate::extract_visit(&page, crate::Visit::of(&Default::default()), None, None, true).metadata)
}

#[test]
fn tags_and_json_ld_are_combined() {
    let found = metadata(
        r##"<html lang=en><meta name=Description content=" A  spider "><meta property=og:image content=b.png>
        <meta property=article:author content=https://social.example/x><meta property=article:modified_time content="May 4, 2026">
        <script type=application/ld+json>{"@graph": [{"@type": "Person", "@id": "#p", "name": "Editor"},
            {"@type": "NewsArticle", "author": [{"@id": "#p"}, "Staff &amp; Co"], "datePublished": "2026-05-03T10:00:00+0200"}]}</script>
        <p>Die Gerandete Jagdspinne lebt am Ufer von Gewässern und jagt dort Insekten, manchmal aber auch kleine Fische."##,
    );
    let keys = ["description", "author", "published", "modified", "image", "language"];
    let expected = [
        "A spider",
        "Editor, Staff & Co",
        "2026-05-03T10:00:00+02:00",
        "2026-05-04",
        "https://shop.example/a/b.png",
        "de",
    ];
    assert_eq!(keys.map(|key| found[key].as_str().unwrap_or_default()), expected);
    assert_eq!(
        (&found["opengraph"], found["json_ld"].as_array().unwrap().len()),
        (&json!({"image": "b.png"}), 1)
    );
}

#[test]
fn a_list_of_articles_lends_the_page_nothing() {
    let article = |name| {
        format!(
            r#"{{"@type": "Article", "headline": "{name}", "author": "{name}", "datePublished": "2026-05-03"}}"#
        )
    };
    let found = metadata(&format!(
        "<meta name=date content=03/04/2026><script type=application/ld+json>[{}, {}]</script>",
        article("a"),
        article("b")
    ));
    assert!(["author", "published", "language"].iter().all(|key| found[key].is_null()), "{found}");
}

#[test]
fn a_byline_gives_the_author_and_the_date() {
    let found = metadata(
        "<html lang=en><article><h1>Pumps</h1><p class=byline>By <a rel=author href=/a>Field Station</a></p>\
         <time datetime=2026-05-03>Sunday</time><p>Text</article>\
         <div class=comments><span class=author>Visitor Account</span><time datetime=2026-06-01>June</time></div>",
    );
    assert_eq!([&found["author"], &found["published"]], ["Field Station", "2026-05-03"]);
}

#[test]
fn a_kicker_is_no_part_of_the_headline() {
    for (shared, headline) in [("New pumps", "New pumps"), ("Pumps at last", "Harbour: New pumps")] {
        let found = metadata(&format!(
            "<meta property=og:title content='{shared}'><article><h1>Harbour: New pumps</h1><p>Text</article>"
        ));
        assert_eq!(found["headline"], headline);
    }
}

#[test]
fn the_site_is_neither_the_headline_nor_the_author() {
    let found = metadata(
        "<title>New pumps | The Courier</title><meta name=author content='The Courier'>\
         <article><h1>New pumps</h1><p class=byline>By Harbour Desk</p><p>Text</article>",
    );
    assert_eq!([&found["headline"], &found["author"]], ["New pumps", "Harbour Desk"]);
}
