//! Compares results with lxml on the cases that `tests/python/xpath_cases.py` generates.

use std::process::Command;

use serde_json::json;

use super::{Document, Value, compile, html, select};

const CASES: usize = 10_000;

#[test]
fn generated_cases_agree_with_lxml_needs_python() {
    let python = std::env::var("DOLOMEDES_PYTHON").unwrap_or_else(|_| "python3".into());
    let seed = std::env::var("DOLOMEDES_XPATH_SEED").unwrap_or_else(|_| "1".into());
    let script = "../../tests/python/xpath_cases.py";
    let output =
        Command::new(python).args([script, &seed, &CASES.to_string()]).output().expect("cannot run Python");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let (mut total, mut with_nodes, mut failures) = (0, 0, Vec::new());
    for line in String::from_utf8(output.stdout).unwrap().lines() {
        let (is_html, source, cases): (bool, String, Vec<(usize, String, serde_json::Value)>) =
            serde_json::from_str(line).unwrap();
        let document = if is_html { html(&source) } else { Document::from_xml(&source).unwrap() };
        let all = select(&document, "/ | //node() | //@*");
        for (context, expr, expected) in cases {
            let actual = match compile(&expr).and_then(|xpath| xpath.evaluate(&document, all[context])) {
                Ok(Value::Nodes(nodes)) => {
                    with_nodes += usize::from(!nodes.is_empty());
                    nodes.iter().map(|node| all.binary_search(node).ok()).collect()
                }
                Ok(Value::String(text)) => json!(text),
                Ok(Value::Number(number)) => json!({"bits": (!number.is_nan()).then_some(number.to_bits())}),
                Ok(Value::Boolean(value)) => json!(value),
                Err(error) => json!({"error": error.to_string()}),
            };
            total += 1;
            if actual != expected {
                failures.push(format!(
                    "{expr}\n  ours {actual}\n  lxml {expected}\n  at node {context} of {source:?}"
                ));
            }
        }
    }
    failures.sort_by_key(String::len);
    let shortest = failures[..failures.len().min(10)].join("\n");
    assert!(failures.is_empty(), "{} cases differ with seed {seed}:\n{shortest}", failures.len());
    assert_eq!(total, CASES);
    assert!(with_nodes > CASES / 5, "only {with_nodes} cases select any node");
}

#[test]
fn the_specification_wins_where_lxml_departs_from_it() {
    super::check(&html("<p>x"), &[("(/) = 'x'", "true")]);
    let document =
        Document::from_xml("<r xmlns='urn:d' k='v'><a xmlns='' xml:id='x'>1</a><b xml:id='y'>2</b></r>")
            .unwrap();
    super::check(
        &document,
        &[
            ("number('1e3')", "NaN"),
            ("string(1 div 3)", "0.3333333333333333"),
            ("string(12345678901)", "12345678901"),
            ("string(0.000001)", "0.000001"),
            ("count(//@k/following::*)", "2"),
            ("count(//a/namespace::*)", "1"),
            ("string(id(' x'))", "1"),
            ("string(id('y x')[1])", "1"),
            ("position() + last()", "2"),
        ],
    );
}
