use dolomedes_page::{
    budget::{MAX_OUTPUT, MAX_WORK},
    content::ContentFormat,
    document::{Document, Node, Storage},
    select::{Css, Flow, Selector},
};

use super::*;

#[test]
fn html_is_truncated_at_a_limit() {
    let attributes = |count| (0..count).map(|n| format!(" a{n}")).collect::<String>();
    for (markup, note) in [
        ("<ul><li>".repeat(100_000), "levels deep"),
        ("<div>".repeat(600), "levels deep"),
        (format!("<p{}>", attributes(600)), "512 attributes"),
        (format!("</p{}", attributes(200_000)), "512 attributes"),
        (format!("<p><b title={}>{}", "x".repeat(100_000), "<p>x".repeat(1000)), "1,000,000 nodes"),
    ] {
        let extraction =
            rule("fields: {a: {css: h1}, b: {xpath: //h1}}", HTML, format!("<h1>kept</h1>{markup}"));
        assert_eq!(json!(extraction.items[0].data)["a"], "kept");
        assert!(extraction.notes[0].contains(note), "{:?}", extraction.notes);
    }
}

#[test]
fn one_long_attribute_is_within_the_limits() {
    let page = format!("<div data-state='{}'><h1>kept", "a \"b\" ".repeat(30_000));
    assert_eq!(field("css: h1", HTML, page), Ok(json!("kept")));
}

#[test]
fn json_limits_are_reported() {
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    for (path, body, note) in [
        ("$", nested(100_000), "recursion limit"),
        ("$..*..*..*..*..*..*", nested(120), "work limit"),
        ("$[?count($[*]) > 1]", format!("[{}0]", "0,".repeat(50_000)), "work limit"),
        ("$", format!("[{}0]", "{},".repeat(200_000)), "128 MiB"),
    ] {
        let notes = rule(&format!("fields: {{f: {{json: '{path}'}}}}"), JSON, body).notes;
        assert!(notes[0].contains(note), "{path}: {notes:?}");
    }
}

#[test]
fn quadratic_css_is_charged() {
    let (url, body, storage) = ("http://a.example".parse().unwrap(), "<p>".repeat(1000), Storage::default());
    let document = Document::new(Page { url: &url, content_type: None, body: body.as_bytes() }, &storage);
    document.work.spend(MAX_WORK - 50_000).unwrap();
    let root = Node::Html(document.html().tree.root());
    let select = |css| Css::compile(css).unwrap().select(&document, &root, &mut |_| Ok(Flow::Continue));
    assert!(select("h1 + p").is_ok());
    assert!(select("h1 ~ p").is_err());
}

#[test]
fn output_is_capped_without_losing_links() {
    let page = format!("<a href=next></a>{}{}", "<div>".repeat(40), "x".repeat(1 << 20));
    let rules = "rules: [{name: r, each: {css: div}, fields: {f: {css: '::text'}}, follow: {css: a}}]";
    let content = Content { format: ContentFormat::Html, main: false };
    let extraction = run(Some(rules), Some(content), HTML, page.as_bytes());
    assert_eq!((extraction.items.len(), extraction.follow.len()), (15, 1));
    assert!((15 << 20) + extraction.content.unwrap().len() <= MAX_OUTPUT);
    assert!(extraction.notes[0].contains("16 MiB"));
}
