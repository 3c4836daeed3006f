//! Rules for JSON-LD and for JSON pages.

use dolomedes_page::{convert, document::Document, select::json_ld_of_type};
use serde_json::Value;

use super::{
    SAMPLES,
    outline::{Field, MAX_FIELDS, Rule, escape, is_identifier, mentions, name, quote, word},
};

/// JSON-LD rules, members of an object that are read, levels of a field, and bytes of a key.
const MAX_RULES: usize = 4;
const MAX_MEMBERS: usize = 256;
const MAX_DEPTH: usize = 3;
const MAX_KEY: usize = 128;
/// The endings of the types that describe the site, its owner or its layout.
const SITE_TYPES: &str = "BreadcrumbList WebSite Page Organization Corporation Person ImageObject Element Action \
                          WPHeader WPFooter WPSideBar Brand ContactPoint PostalAddress";
/// JSON-LD members that describe something other than their object.
const ASIDES: &str = "publisher isPartOf mainEntityOfPage potentialAction breadcrumb review comment isRelatedTo \
                      isSimilarTo logo sameAs";
/// Words in the names of numbers that identify something.
const CODES: &str = "id ids pk key code serial sku gtin ean isbn upc number no";

/// One rule for each type that the page is about, where that is no typed item.
pub(super) fn of_json_ld(document: &Document<'_>) -> Vec<Rule> {
    let blocks = &document.graph().json_ld;
    let mut outer = json_ld_of_type(blocks, |_| true, false);
    outer.truncate(MAX_MEMBERS);
    let publishers: Vec<_> = outer.iter().filter_map(|object| object["publisher"]["@id"].as_str()).collect();
    let is_main = |object: &&Value| {
        !object["@id"].as_str().is_some_and(|id| publishers.contains(&id))
            && types(object).any(|kind| !SITE_TYPES.split(' ').any(|end| kind.ends_with(end)))
    };
    let entities = outer.iter().filter_map(|object| elements(&object["mainEntity"]).first());
    let mut kinds = Vec::new();
    for object in outer.iter().copied().filter(is_main).chain(entities) {
        if kinds.len() < MAX_RULES && !types(object).any(|kind| kinds.contains(&kind)) {
            kinds.extend(types(object).next());
        }
    }
    let rule = |kind: &str| {
        let mut objects = json_ld_of_type(blocks, |other| other.eq_ignore_ascii_case(kind), true);
        let source = format!("json-ld: {}", word(kind));
        let mut each = (objects.len() > 1).then(|| source.clone());
        if kind == "ItemList" {
            objects = objects.iter().flat_map(|list| elements(&list["itemListElement"])).collect();
            each = Some(format!("{source}, json: '$.itemListElement[*]'"));
        }
        let prefix = if each.is_some() { String::new() } else { format!("{source}, ") };
        let is_wanted = |key: &str| !key.starts_with('@') && !ASIDES.split(' ').any(|aside| aside == key);
        let fields = fields(&objects, &prefix, is_wanted);
        Rule {
            name: name(kind),
            comment: format!("The {kind} in the page's JSON-LD."),
            each,
            fields,
            follow: None,
            ..Rule::default()
        }
    };
    kinds.into_iter().map(rule).collect()
}

/// A rule for the largest array of objects, or else for the page as one object.
pub(super) fn of_page(root: &Value) -> Rule {
    let mut largest = Largest::default();
    largest.search(root, &mut Vec::new());
    let links =
        scalars(root, |_| true).into_iter().filter(|(_, _, value)| value.as_str().is_some_and(is_url));
    let follow = { links }.find(|(keys, ..)| keys.iter().any(|key| mentions(&name(key), "next")));
    let has_array = !largest.objects.is_empty();
    Rule {
        name: largest.name,
        comment: if has_array { "The largest array of objects." } else { "The page as one object." }.into(),
        each: has_array.then(|| format!("json: {}", quote(&largest.path))),
        fields: fields(&if has_array { largest.objects } else { vec![root] }, "", |_| true),
        follow: follow.map(|(_, path, _)| format!("json: {}", quote(&path))),
        ..Rule::default()
    }
}

#[derive(Default)]
struct Largest<'v> {
    /// Whether it has several objects, and its number of values.
    rank: (bool, usize),
    name: String,
    path: String,
    objects: Vec<&'v Value>,
}

impl<'v> Largest<'v> {
    /// Returns the number of values. A step is a key, or `None` for the elements of an array.
    fn search(&mut self, value: &'v Value, steps: &mut Vec<Option<&'v str>>) -> usize {
        let members = value.as_object().into_iter().flatten().filter(|(key, _)| key.len() <= MAX_KEY);
        let values = value.as_array().into_iter().flatten();
        let mut size = 1;
        for (step, child) in
            members.map(|(key, it)| (Some(&**key), it)).chain(values.clone().map(|it| (None, it)))
        {
            steps.push(step);
            size += self.search(child, steps);
            steps.pop();
        }
        let objects: Vec<_> = values.filter(|it| it.is_object()).take(SAMPLES).collect();
        let rank = (objects.len() > 1, size);
        if !objects.is_empty() && rank > self.rank {
            let path: String = steps.iter().map(|step| step.map_or("[*]".into(), member)).collect();
            let name = steps.iter().flatten().next_back().map_or_default(|key| name(key));
            *self = Self { rank, name, path: format!("${path}[*]"), objects };
        }
        size
    }
}

fn fields(objects: &[&Value], prefix: &str, is_wanted: fn(&str) -> bool) -> Vec<Field> {
    let mut found: Vec<(usize, Field)> = Vec::new();
    for (keys, path, value) in objects.iter().take(SAMPLES).flat_map(|object| scalars(object, is_wanted)) {
        let selector = format!("{prefix}json: {}", quote(&path));
        let last = keys.last().map_or_default(|key| name(key));
        let kind = match elements(value).first() {
            Some(Value::String(text)) => kind(&last, text),
            Some(Value::Bool(_)) => Some("boolean"),
            // A column of numbers has only 15 digits, which a code may exceed.
            Some(Value::Number(_)) if !mentions(&last, CODES) => Some("number"),
            _ => None,
        };
        if let Some((_, field)) = found.iter_mut().find(|(_, field)| field.selector == selector) {
            field.kind = field.kind.filter(|_| field.kind == kind || value.is_number());
        } else if found.len() < MAX_MEMBERS {
            let name =
                keys.iter().map(|key| name(key)).filter(|it| !it.is_empty()).collect::<Vec<_>>().join("_");
            let is_title = matches!(&*name, "id" | "name" | "title" | "headline");
            let field =
                Field { name, selector, all: value.is_array(), kind, is_json: true, ..Field::default() };
            found.push((if is_title { 0 } else { keys.len() }, field));
        }
    }
    found.sort_by_key(|(rank, _)| *rank);
    found.into_iter().take(MAX_FIELDS).map(|(_, field)| field).collect()
}

/// The keys, path and value of the scalars and lists of scalars in an object, the outer ones first. A list of objects stands
/// for its first.
fn scalars(object: &Value, is_wanted: fn(&str) -> bool) -> Vec<(Vec<&str>, String, &Value)> {
    let (mut all, mut at) = (vec![(Vec::new(), "$".to_owned(), object)], 0);
    while let Some((keys, path, value)) = all.get(at).filter(|(keys, ..)| keys.len() < MAX_DEPTH).cloned() {
        let members = value.as_object().into_iter().flatten();
        for (key, value) in
            members.filter(|(key, _)| key.len() <= MAX_KEY && is_wanted(key)).take(MAX_MEMBERS - all.len())
        {
            let (index, value) = if value[0].is_object() { ("[0]", &value[0]) } else { ("", value) };
            all.push(([&keys[..], &[&**key]].concat(), format!("{path}{}{index}", member(key)), value));
        }
        at += 1;
    }
    let is_scalar = |value: &Value| value.is_string() || value.is_number() || value.is_boolean();
    all.retain(|(keys, _, value)| !keys.is_empty() && elements(value).first().is_some_and(is_scalar));
    all
}

/// The type of a string. Digits are a number only under a fitting name, since most are codes.
fn kind(name: &str, text: &str) -> Option<&'static str> {
    if text.parse::<f64>().is_ok() {
        mentions(name, "price amount count rating total quantity latitude longitude width height")
            .then_some("number")
    } else if is_url(text) && (!text.starts_with('/') || mentions(name, "url link href image")) {
        // A term such as `https://schema.org/InStock` is not a link.
        (!text.contains("//schema.org/")).then_some("url")
    } else {
        let is_dated = text.starts_with(|c: char| c.is_ascii_digit()) || mentions(name, "date at time");
        (is_dated && convert::date(text).is_some()).then_some("date")
    }
}

fn is_url(text: &str) -> bool {
    ["http://", "https://", "/"].iter().any(|start| text.starts_with(start)) && !text.contains(' ')
}

/// The JSONPath segment for a key.
fn member(key: &str) -> String {
    if key.is_ascii() && is_identifier(key) { format!(".{key}") } else { format!("[{}]", escape(key, '"')) }
}

fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn types(object: &Value) -> impl Iterator<Item = &str> {
    let names =
        elements(&object["@type"]).iter().filter_map(|name| name.as_str()?.rsplit(['/', ':', '#']).next());
    names.filter(|name| (1..=MAX_KEY).contains(&name.len()))
}
