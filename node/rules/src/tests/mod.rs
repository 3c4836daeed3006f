mod bodies;
mod bounds;
mod content;
mod embedded;
mod fields;
mod files;
mod limits;
mod locales;
mod metadata;
mod requests;
mod shops;
mod templates;
mod typed;
mod types;
mod values;

use dolomedes_document::scan::ContentType;
use dolomedes_page::{content::Content, document::Page};
use serde_json::{Value, json};

use super::{Extraction, RuleSet, extract};

const HTML: &str = "text/html";
const JSON: &str = "application/json";

fn run(rules: Option<&str>, content: Option<Content>, content_type: &str, body: &[u8]) -> Extraction {
    let rules = rules.map(|text| RuleSet::parse(text).unwrap_or_else(|error| panic!("{text}: {error}")));
    let url = "https://shop.example/catalogue/".parse().unwrap();
    let content_type = ContentType::parse(content_type);
    let page = Page { url: &url, content_type: content_type.as_ref(), body };
    let extraction = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(8 << 20);
        thread.spawn_scoped(scope, || extract(&page, rules.as_ref(), content)).unwrap().join().unwrap()
    });
    assert_eq!(
        rules.is_some_and(|rules| rules.applies_to(&page, &Default::default())),
        !extraction.counts.is_empty()
    );
    extraction
}

fn rule(keys: &str, content_type: &str, body: impl AsRef<[u8]>) -> Extraction {
    run(Some(&format!("rules: [{{name: r, {keys}}}]")), None, content_type, body.as_ref())
}

/// The value of one field, or its error.
fn field(keys: &str, content_type: &str, body: impl AsRef<[u8]>) -> Result<Value, String> {
    let extraction = rule(&format!("fields: {{f: {{{keys}}}}}"), content_type, body);
    let Some(item) = extraction.items.first() else { return Ok(Value::Null) };
    item.errors.first().map_or_else(|| Ok(json!(item.data)["f"].clone()), |error| Err(error.message.clone()))
}

#[test]
fn documented_examples_give_their_output() {
    let manual = include_str!("../../../../docs/rules.md");
    let blocks: Vec<_> =
        manual.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap()).collect();
    let examples = Vec::from_iter(blocks.windows(3).filter(|example| example[2].0 == "jsonl"));
    assert!(examples.len() >= 5);
    for example in examples {
        let [("yaml", rules), (language, page), ("jsonl", expected)] = example else {
            panic!("expected rules, page and output: {example:?}")
        };
        let extraction = run(Some(rules), None, &format!("text/{language}"), page.as_bytes());
        let items = extraction.items.iter().map(|item| serde_json::to_string(&item.data).unwrap());
        let links = extraction.follow.iter().map(|link| match link.priority {
            Some(priority) => json!({"follow": link.url.as_str(), "priority": priority}).to_string(),
            None => json!({"follow": link.url.as_str()}).to_string(),
        });
        assert_eq!(items.chain(links).collect::<Vec<_>>(), expected.lines().collect::<Vec<_>>());
        assert!(extraction.notes.is_empty() && extraction.counts[0].1.errors == 0, "{extraction:?}");
    }
}
