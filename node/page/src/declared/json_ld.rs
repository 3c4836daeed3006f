//! Adds the objects of JSON-LD scripts to the graph.

use serde_json::{Map, Value};

use super::{Graph, Source, Stated, local_name};
use crate::content::Ref;
use crate::document::{Document, Node};

pub(super) fn read<'a>(graph: &mut Graph<'a>, document: &Document<'a>, scripts: &[Ref<'a>]) {
    for script in scripts {
        let embedded = match document.embedded_json(&Node::Html(*script)) {
            Ok(embedded) => embedded,
            Err(limit) => return graph.json_ld_limit = Some(limit),
        };
        graph.json_ld_error = graph.json_ld_error.or(embedded.error.as_ref());
        for block in &embedded.values {
            graph.json_ld.push(block);
            add_value(graph, block, None);
        }
    }
}

/// It recurses, which the depth limit of the parser allows.
fn add_value<'a>(graph: &mut Graph<'a>, value: &'a Value, owner: Option<(usize, &'a str)>) {
    let stated = match value {
        Value::Null => return,
        Value::Bool(flag) => Stated::Text(if *flag { "true" } else { "false" }),
        Value::Number(number) => Stated::Number(number),
        Value::String(text) => Stated::Text(text),
        Value::Array(values) => return values.iter().for_each(|value| add_value(graph, value, owner)),
        Value::Object(members) => return add_object(graph, members, owner),
    };
    if let Some((owner, property)) = owner {
        graph.records[owner].properties.push((property, stated));
    }
}

fn add_object<'a>(graph: &mut Graph<'a>, members: &'a Map<String, Value>, owner: Option<(usize, &'a str)>) {
    if let Some(inner) = ["@value", "@list", "@set"].iter().find_map(|key| members.get(*key)) {
        return add_value(graph, inner, owner);
    }

    let index = graph.add(Source::JsonLd, owner);
    for (key, value) in members {
        match key.as_str() {
            "@context" => {}
            "@graph" => add_value(graph, value, None),
            "@id" => graph.records[index].id = value.as_str().filter(|id| !id.is_empty()),
            // schema.org's context has aliases for two keywords. Shops also use this one for their row numbers.
            "id" if !members.contains_key("@id")
                && value.as_str().is_some_and(|id| id.contains(['#', '/', ':'])) =>
            {
                graph.records[index].id = value.as_str();
            }
            "@type" | "type" => {
                let names = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
                graph.records[index].types.extend(names.iter().filter_map(Value::as_str).map(local_name));
            }
            property => add_value(graph, value, Some((index, local_name(property)))),
        }
    }
}
