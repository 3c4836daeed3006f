mod lxml;

use std::collections::BTreeMap;

use scraper::{Html, Selector};

use super::parse::{MAX_NESTING, MAX_OPERATORS};
use super::tree::{MAX_DEPTH, MAX_NODES};
use super::{Document, Node, Result, Value, XPath};

fn compile(expr: &str) -> Result<XPath> {
    XPath::compile(
        expr,
        &BTreeMap::from([("n".into(), "urn:n".into()), ("d".into(), "urn:d".into())]),
        &Default::default(),
    )
}

fn html(source: &str) -> Document {
    Document::from_html(&Html::parse_document(source)).unwrap()
}

fn select(document: &Document, expr: &str) -> Vec<Node> {
    match compile(expr).unwrap().evaluate(document, document.root()) {
        Ok(Value::Nodes(nodes)) => nodes,
        other => panic!("{expr}: {other:?}"),
    }
}

fn show(document: &Document, expr: &str) -> String {
    match compile(expr).and_then(|xpath| xpath.evaluate(document, document.root())) {
        Ok(Value::Nodes(nodes)) => {
            nodes.iter().map(|&node| document.markup(node)).collect::<Vec<_>>().join("|")
        }
        Ok(Value::String(text)) => text,
        Ok(Value::Number(number)) => number.to_string(),
        Ok(Value::Boolean(value)) => value.to_string(),
        Err(error) => error.to_string(),
    }
}

fn check(document: &Document, cases: &[(&str, &str)]) {
    for (expr, expected) in cases {
        assert_eq!(show(document, expr), *expected, "{expr}");
    }
}

#[test]
fn html_queries_follow_the_specification() {
    let document = html(
        "<html lang=en-GB><p id=a class='x\ty'><i>1</i><i>7</i><p id=b lang=de><i>2</i></p><div id=a>6</div>\
         <template><b>t</b></template><svg viewBox=v><use xlink:href=h /></svg>",
    );
    check(
        &document,
        &[
            ("//p[@class != 'z']/@id", "a"),
            ("//p[i != 1]/@id", "a|b"),
            ("//p[i > 5]/@id", "a"),
            ("//*[contains(@id, 'a')][not(contains(@id, 'b'))]/@id", "a|a"),
            ("//i[1.5]", ""),
            ("//i[1]/text()", "1|2"),
            ("(//i)[last()]", "<i>2</i>"),
            ("id('b a')/i/text()", "1|7|2"),
            ("//i[lang('EN')]/text()", "1|7"),
            ("//*[has-class('y', 'x')]/@id", "a"),
            ("//*[has-class('x', 'z')]", ""),
            ("//div div //div * 2", "2"),
            ("//template/b/text()", "t"),
            ("//svg/@viewBox | //@*[name() = 'xlink:href']", "v|h"),
            ("concat('\"', \"'\", '', ' input(1) ')", "\"' input(1) "),
            ("round(-0.00000000000000000001)", "-0"),
            ("substring('abc', -1 div 0)", "abc"),
            ("concat(-0, number('inf'), number('+1'))", "0NaNNaN"),
        ],
    );
}

#[test]
fn html_nodes_map_to_scraper_and_back() {
    let page = Html::parse_document(
        "<!doctype html><table><td Title='\"'>a&nbsp;<br></td><b>x</table><script>1<2</script><!--c-->",
    );
    let document = Document::from_html(&page).unwrap();
    for element in page.select(&Selector::parse("*").unwrap()) {
        let node = document.node_of(element.id()).unwrap();
        assert_eq!(document.html_id(node), Some(element.id()));
        assert_eq!(document.markup(node), element.html());
        assert_eq!(document.text(node), element.text().collect::<String>());
        assert_eq!(document.attr(node, "TITLE").as_deref(), element.attr("title"));
    }
    assert_eq!(document.html_id(select(&document, "//@title")[0]), None);
    assert!(compile(".").unwrap().evaluate(&html(""), select(&document, "//script")[0]).is_err());
}

#[test]
fn xml_keeps_namespaces_and_expands_internal_entities() {
    let source = "\u{feff}\n<?xml version='1.0'?><!DOCTYPE r [<!-- it's --><!ENTITY e 'x&#38;amp;'><!ENTITY m '<b>&e;</b>'>\
        <!ATTLIST p:a v CDATA #IMPLIED k ID #IMPLIED>]><r xmlns='urn:d' xmlns:p='urn:n'>\
        <p:a k='key' v='&e;\r\n&#10;'>1\r\n<![CDATA[<]]>&nbsp;</p:a>&m;<u:c/><?go now?></r>";
    check(
        &Document::from_xml(source).unwrap(),
        &[
            ("/r", ""),
            ("/d:r/n:a/text()", "1\n<\u{a0}"),
            ("id('key')/@v", "x& \n"),
            ("//d:b", r#"<b xmlns="urn:d" xmlns:p="urn:n">x&amp;</b>"#),
            ("count(//*[name() = 'u:c'])", "1"),
            ("//n:a/namespace::p", "urn:n"),
            ("//processing-instruction('go')", "<?go now?>"),
        ],
    );
    for (end, _) in source.char_indices() {
        assert!(Document::from_xml(&source[..end]).is_err());
    }
}

#[test]
fn bad_expressions_fail_to_compile() {
    for (expr, expected) in [
        ("", "found the end"),
        ("//é[", "character 5"),
        ("a b", "expected an operator"),
        ("'a", "closing quote"),
        ("a[re:match(., 'x')]", "unknown function re:match()"),
        ("a[re:test(., '(')]", "invalid regex"),
        ("a[re:test(., @b)]", "a pattern in quotes"),
        ("input(1)", "unknown function"),
        ("a/string()", "string(PATH)"),
        ("x:a", "unknown prefix `x`"),
        ("a::text", "unknown axis"),
        ("contains(a)", "takes 2 arguments, not 1"),
        ("count(1)", "node-set"),
        ("a | 1", "node-set"),
        ("$a", "variables"),
        (&"(".repeat(1000), "nesting"),
        (&"-".repeat(1000), "operators"),
        (&"a".repeat(9000), "bytes"),
    ] {
        let error = compile(expr).unwrap_err().to_string();
        assert!(error.contains(expected), "{expr}: {error}");
    }
}

#[test]
fn bad_xml_is_refused() {
    let attributes =
        |name| format!("<a {}/>", (0..2000).map(|n| format!("{name}{n}='u' ")).collect::<String>());
    for (source, expected) in [
        ("<a>\n</b>", "line 2"),
        ("<a/><a/>", "more than one root"),
        ("<a/>x", "outside the root"),
        ("<a>&x;</a>", "unknown entity"),
        ("<!DOCTYPE a [<!ENTITY x SYSTEM 'missing.txt'>]><a>&x;</a>", "external entity"),
        ("<!DOCTYPE a [<!ENTITY x '&x;'>]><a>&x;</a>", "nested entities"),
        (
            &format!("<!DOCTYPE a [<!ENTITY x '{}'>]><a>{}</a>", "x".repeat(9000), "&x;".repeat(9000)),
            "expanded entities",
        ),
        (&"<a>".repeat(MAX_DEPTH + 1), "nested elements"),
        (&format!("<a>{}</a>", "x<!---->".repeat(MAX_NODES / 2)), "nodes"),
        (&attributes("a"), "attributes"),
        (&attributes("xmlns:a"), "namespace declarations"),
    ] {
        let error = Document::from_xml(source).err().unwrap().to_string();
        assert!(error.contains(expected), "{source:.80}: {error}");
    }
}

#[test]
fn the_deepest_inputs_fit_the_stack() {
    let run = || {
        let source = format!("{}1{}", "<a>".repeat(MAX_DEPTH), "</a>".repeat(MAX_DEPTH));
        let document = Document::from_xml(&source).unwrap();
        assert_eq!(show(&document, "/"), source);
        for link in [" * 1", " <= 1", " <= .", " | .", " and ."] {
            let depth = MAX_NESTING - 1;
            let expr =
                format!("count({}.{}{})", "a[".repeat(depth), link.repeat(MAX_OPERATORS), "]".repeat(depth));
            assert_eq!(show(&document, &expr), "1", "{link}");
        }
    };
    std::thread::Builder::new().stack_size(8 << 20).spawn(run).unwrap().join().unwrap();
}

#[test]
fn a_compiled_expression_is_shared_by_threads_and_documents() {
    let xpath = &compile("//p + 1").unwrap();
    std::thread::scope(|scope| {
        for n in [1.0, 2.0] {
            scope.spawn(move || {
                assert_eq!(xpath.evaluate(&html(&format!("<p>{n}")), Node::ROOT), Ok(Value::Number(n + 1.0)))
            });
        }
    });
}

#[test]
fn work_is_limited_per_evaluation_and_per_document() {
    let document =
        Document::from_xml(&format!("<r>{}{}</r>", "x".repeat(1 << 20), "<a/>".repeat(1000))).unwrap();
    assert!(show(&document, &format!("concat({}.)", ".,".repeat(70))).contains("MiB of text"));
    for _ in 0..4 {
        assert!(show(&document, "not(//a[.. = 'y'])").contains("limit exceeded: the expression needs"));
        assert_eq!(show(&document, "count(//a)"), "1000");
    }
    assert!(show(&document, "//a[.. = 'y']").contains("on this document"));
}

#[test]
fn fields_of_many_rows_take_linear_work() {
    let row = "<tr><td class=a>1<td><a href=x>y</a>";
    let document = html(&format!("<h2>t</h2><table><tr><th>h{}", row.repeat(5000)));
    let rows = select(&document, "//tr[td]");
    assert_eq!(rows.len(), 5000);
    for expr in [
        "normalize-space(td[last()])",
        "(.//*)[1]",
        ".//td[@class = 'a']/text() | .//@href",
        "following-sibling::tr[1]/td",
        "preceding-sibling::*[position() < 3]",
        "preceding-sibling::caption[1]",
        "boolean(preceding::td)",
        "string(following::a)",
        "preceding::h2[1]",
        "ancestor::table//th",
        "../tr[1]/th",
        "//*[@id = 'total']",
        "(//td/following::a | //tr/preceding-sibling::tr)[last()]",
    ] {
        let (xpath, before) = (compile(expr).unwrap(), document.0.work.get());
        for &row in &rows {
            xpath.evaluate(&document, row).unwrap();
        }
        let per_row = (document.0.work.get() - before) / rows.len();
        assert!(per_row < 150, "{expr}: {per_row} steps per row");
    }
}
