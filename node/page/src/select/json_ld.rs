//! The JSON-LD objects of a page, chosen by their `@type`.

use serde_json::Value;

use super::{Flow, JsonPath, Selector, Visit, visit_all};
use crate::content::tag;
use crate::document::{Document, Format, Node};
use crate::html::attribute;

#[derive(Debug)]
pub struct JsonLd {
    /// Any of these types matches.
    pub types: Vec<String>,
    /// Fallbacks in order. Without any, the objects are selected.
    pub paths: Vec<JsonPath>,
}

/// The values of the JSON-LD scripts in `scope`, and the first error.
pub fn blocks<'a>(
    document: &Document<'a>,
    scope: &Node<'a>,
) -> Result<(Vec<&'a Value>, Option<&'a String>), String> {
    let (mut values, mut error) = (Vec::new(), None);
    for node in document.as_html(scope).iter().flat_map(|scope| scope.descendants()) {
        document.work.spend(1)?;
        let kind = || attribute(node.value(), "type").unwrap_or_default().trim().to_ascii_lowercase();
        if tag(node.value()) == "script" && kind().starts_with("application/ld+json") && node.has_children() {
            let embedded = document.embedded_json(&Node::Html(node))?;
            values.extend(&embedded.values);
            error = error.or(embedded.error.as_ref());
        }
    }
    Ok((values, error))
}

/// The outermost objects with a wanted type. Nested ones, such as related products, count only if there are no others, and
/// only with `descends`.
pub fn of_type<'a>(blocks: &[&'a Value], is_wanted: impl Fn(&str) -> bool, descends: bool) -> Vec<&'a Value> {
    let has_type = |value: &&Value| {
        let types = value
            .get("@type")
            .into_iter()
            .flat_map(|it| it.as_array().map_or(std::slice::from_ref(it), Vec::as_slice));
        types
            .filter_map(Value::as_str)
            .any(|name| is_wanted(name.rsplit(['/', ':', '#']).next().unwrap_or(name)))
    };
    let mut level = Vec::new();
    blocks.iter().for_each(|block| flatten(block, &mut level));
    while descends && !level.is_empty() && !level.iter().any(has_type) {
        for object in std::mem::take(&mut level).into_iter().filter_map(Value::as_object) {
            object
                .iter()
                .filter(|(key, _)| *key != "@graph")
                .for_each(|(_, member)| flatten(member, &mut level));
        }
    }
    level.into_iter().filter(has_type).collect()
}

/// Adds the objects that a value stands for: itself, its elements, or its `@graph`.
fn flatten<'a>(value: &'a Value, objects: &mut Vec<&'a Value>) {
    match value {
        Value::Array(values) => values.iter().for_each(|value| flatten(value, objects)),
        Value::Object(members) => {
            objects.push(value);
            members.get("@graph").into_iter().for_each(|graph| flatten(graph, objects));
        }
        _ => {}
    }
}

impl Selector for JsonLd {
    fn reads(&self, format: Format) -> bool {
        format == Format::Html
    }

    fn yields(&self) -> Format {
        Format::Json
    }

    fn select<'a>(
        &self,
        document: &'a Document<'a>,
        context: &Node<'a>,
        visit: Visit<'_, 'a>,
    ) -> Result<Flow, String> {
        let (blocks, error) = blocks(document, context)?;
        let objects =
            of_type(&blocks, |name| self.types.iter().any(|wanted| wanted.eq_ignore_ascii_case(name)), true);
        if let (true, Some(error)) = (objects.is_empty(), error) {
            return Err(error.clone());
        }
        if self.paths.is_empty() {
            return visit_all(objects, |object| visit(Node::of_json(object)));
        }
        for path in &self.paths {
            let mut found = false;
            let flow = visit_all(&objects, |object| {
                path.select(document, &Node::of_json(object), &mut |node| {
                    found |= !node.is_null();
                    visit(node)
                })
            })?;
            if found {
                return Ok(flow);
            }
        }
        Ok(Flow::Continue)
    }
}
