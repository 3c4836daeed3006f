//! Applies rules to a page.

use std::collections::HashMap;

use dolomedes_document::scan::resolve::MAX_URL;
use serde_json::Value;
use url::Url;

use super::convert::Type;
use super::document::{Document, Format, Node, Page, Storage};
use super::output::{json_size, string_size};
use super::rule::{Field, Link, Rule, Source};
use super::select::{Flow, Visit, visit_all};
use super::values::Reader;
use super::{Content, Data, Extraction, FieldError, Follow, Item, Metadata, RuleCounts, RuleSet, content};

/// Output bytes reserved for an item's id, timestamp and keys.
const ITEM_OVERHEAD: usize = 128;

/// Extracts items, links and content from a page. Problems are reported in the result, on an item or as a note.
pub fn extract(page: &Page<'_>, rules: Option<&RuleSet>, content: Option<Content>) -> Extraction {
    extract_with_metadata(page, rules, content, false).0
}

/// As [`extract`], and reads the page's metadata if `wants_metadata`.
pub fn extract_with_metadata(
    page: &Page<'_>,
    rules: Option<&RuleSet>,
    content: Option<Content>,
    wants_metadata: bool,
) -> (Extraction, Option<Metadata>) {
    let storage = Storage::default();
    let document = Document::new(*page, &storage);
    let mut extraction = rules.map(|rules| Evaluator { document: &document }.run(rules)).unwrap_or_default();
    extraction.content = content.and_then(|content| content::render(&document, content));
    let metadata = wants_metadata.then(|| Metadata::of(&document));
    extraction.notes = document.take_notes();
    (extraction, metadata)
}

struct Evaluator<'a> {
    document: &'a Document<'a>,
}

/// What happened to the fields of one item.
#[derive(Default)]
struct Outcome {
    found: bool,
    missing_required: bool,
    errors: Vec<FieldError>,
}

impl Outcome {
    /// Records the first error of each field.
    fn fail(&mut self, field: &Field, message: String) {
        if !self.errors.iter().any(|error| error.field == field.path) {
            self.errors.push(FieldError { field: field.path.clone(), message });
        }
    }
}

impl<'a> Evaluator<'a> {
    fn run(&self, set: &RuleSet) -> Extraction {
        let document = self.document;
        let mut extraction = Extraction::default();
        let rules: Vec<_> =
            set.rules.iter().filter(|rule| rule.applies(&document.page, document.format)).collect();
        let root = (!rules.is_empty() && !document.page.body.trim_ascii().is_empty())
            .then(|| document.root(&set.projection).inspect_err(|error| document.note(error)).ok())
            .flatten();
        // Links come first, so that a page whose items reach a limit does not end the pagination.
        if let Some(root) = &root {
            extraction.follow = self.follow(&rules, root);
        }
        for rule in rules {
            let mut counts = RuleCounts { pages: 1, ..RuleCounts::default() };
            if !rule.fields.is_empty() {
                if let Some(root) = &root {
                    self.items(rule, root, &mut extraction.items, &mut counts);
                }
                counts.empty = u64::from(counts.items == 0);
            }
            extraction.counts.push((rule.name.clone(), counts));
        }
        extraction
    }

    fn report<T>(&self, rule: &Rule, result: Result<T, String>) {
        if let Err(error) = result {
            self.document.note(&format!("rule `{}`: {error}", rule.name));
        }
    }

    fn items(&self, rule: &Rule, root: &Node<'a>, items: &mut Vec<Item>, counts: &mut RuleCounts) {
        let document = self.document;
        let mut emit = |node: &Node<'a>, index| -> Result<Flow, String> {
            let mut outcome = Outcome::default();
            let data = self.object(&rule.fields, node, &mut outcome)?;
            let empty_page = rule.each.is_empty()
                && !outcome.found
                && (document.format == Format::Json || outcome.errors.is_empty());
            if !empty_page {
                let errors = outcome.errors;
                let error_bytes: usize =
                    errors.iter().map(|error| error.field.len() + string_size(&error.message) + 24).sum();
                document.output.spend(
                    ITEM_OVERHEAD + document.page.url.as_str().len() + rule.name.len() + error_bytes,
                )?;
                counts.items += 1;
                counts.missing_required += u64::from(outcome.missing_required);
                counts.errors += u64::from(!errors.is_empty());
                items.push(Item { rule: rule.name.clone(), index, data, errors });
            }
            document.work.check()?;
            Ok(Flow::Continue)
        };
        if rule.each.is_empty() {
            return self.report(rule, emit(root, 0));
        }
        for source in &rule.each {
            let (mut matches, mut found) = (0, false);
            let result = source.selector.select(document, root, &mut |node| {
                matches += 1;
                if node.is_empty() {
                    return Ok(Flow::Continue);
                }
                found = true;
                emit(&node, matches - 1)
            });
            self.report(rule, result);
            if found {
                break;
            }
        }
    }

    /// Fails only at the output limit. Other errors go to `outcome`.
    fn object(&self, fields: &[Field], context: &Node<'a>, outcome: &mut Outcome) -> Result<Data, String> {
        let mut members = Vec::with_capacity(fields.len());
        for field in fields {
            let value = if field.sources.is_empty() && !field.fields.is_empty() {
                Some(self.object(&field.fields, context, outcome)?)
            } else {
                self.field(field, context, outcome)
            };
            if value.is_none() && field.required {
                outcome.missing_required = true;
                outcome.fail(field, "required field is missing".into());
            }
            let value = match (value, &field.default) {
                (Some(value), _) => value,
                (None, Some(default)) => self.charge(default.clone())?,
                (None, None) if field.all => Data::List(Vec::new()),
                (None, None) => Data::Value(Value::Null),
            };
            self.document.output.spend(field.name.len() + 8)?;
            members.push((field.name.clone(), value));
        }
        Ok(Data::Object(members))
    }

    fn charge(&self, value: Value) -> Result<Data, String> {
        self.document.output.spend(json_size(&value) + 4)?;
        Ok(Data::Value(value))
    }

    /// The value from the first source that gives one.
    fn field(&self, field: &Field, context: &Node<'a>, outcome: &mut Outcome) -> Option<Data> {
        let mut first_failure = None;
        for source in &field.sources {
            let (mut single, mut list, mut failure) = (None, Vec::new(), None);
            let mut accept = |data| {
                match data {
                    Ok(data) if field.all => list.push(data),
                    Ok(data) => single = Some(data),
                    Err(error) => _ = failure.get_or_insert(error),
                }
                if field.all { Flow::Continue } else { Flow::Stop }
            };
            let result = self.matches(source, context, field.all, &mut |node| {
                if !field.fields.is_empty() {
                    return Ok(accept(Ok(self.object(&field.fields, &node, outcome)?)));
                }
                let reader =
                    Reader { regex: source.regex.as_ref(), kind: field.conversion.kind, trim: field.trim };
                reader.read(self.document, &node, |value| {
                    outcome.found |= !node.is_empty();
                    match field.conversion.apply(value, self.document) {
                        Ok(value) => Ok(accept(Ok(self.charge(value)?))),
                        Err(error) => Ok(accept(Err(error))),
                    }
                })
            });
            let failure = result.err().or(failure);
            if single.is_some() || !list.is_empty() {
                if let Some(failure) = failure {
                    outcome.fail(field, failure);
                }
                return single.or(Some(Data::List(list)));
            }
            first_failure = first_failure.or(failure);
        }
        outcome.fail(field, first_failure?);
        None
    }

    /// Visits the matches that are not null. With `flatten`, a JSON array stands for its elements.
    fn matches(
        &self,
        source: &Source,
        context: &Node<'a>,
        flatten: bool,
        visit: Visit<'_, 'a>,
    ) -> Result<Flow, String> {
        source.selector.select(self.document, context, &mut |node| match node {
            Node::Json(Value::Null) => Ok(Flow::Continue),
            Node::Json(Value::Array(values)) if flatten => {
                self.document.work.spend(values.len())?;
                visit_all(values.iter().filter(|value| !value.is_null()).map(Node::Json), &mut *visit)
            }
            node => visit(node),
        })
    }

    fn follow(&self, rules: &[&Rule], root: &Node<'a>) -> Vec<Follow> {
        let mut links: Vec<Follow> = Vec::new();
        let mut positions: HashMap<Url, usize> = HashMap::new();
        for (rule, link) in rules.iter().flat_map(|rule| rule.follow.iter().map(move |link| (rule, link))) {
            let kind = link.param.is_none().then_some(Type::Url);
            for source in &link.sources {
                let mut found = false;
                let mut add = |value| {
                    self.document.work.spend(self.document.base().as_str().len())?;
                    let Some(url) = self.target(link, value) else { return Ok(Flow::Continue) };
                    found = true;
                    if let Some(&at) = positions.get(&url) {
                        links[at].priority = links[at].priority.max(link.priority);
                    } else {
                        self.document.output.spend(url.as_str().len() + size_of::<Follow>())?;
                        positions.insert(url.clone(), links.len());
                        links.push(Follow { url, priority: link.priority });
                    }
                    Ok(Flow::Continue)
                };
                let result = self.matches(source, root, true, &mut |node| {
                    Reader { regex: source.regex.as_ref(), kind, trim: None }.read(
                        self.document,
                        &node,
                        &mut add,
                    )
                });
                self.report(rule, result);
                if found {
                    break;
                }
            }
        }
        links
    }

    fn target(&self, link: &Link, value: Value) -> Option<Url> {
        let text = match value {
            Value::String(text) if !text.is_empty() => text,
            Value::Number(number) => number.to_string(),
            _ => return None,
        };
        let mut url = match &link.param {
            Some(name) => with_parameter(self.document.page.url, name, &text),
            None => self.document.resolve(&text).ok()?,
        };
        url.set_fragment(None);
        (matches!(url.scheme(), "http" | "https") && url.as_str().len() <= MAX_URL).then_some(url)
    }
}

/// Sets one query parameter and leaves the others as they were written.
fn with_parameter(page: &Url, name: &str, value: &str) -> Url {
    let is_other = |pair: &&str| url::form_urlencoded::parse(pair.as_bytes()).any(|(key, _)| key != name);
    let others: Vec<_> = page.query().unwrap_or_default().split('&').filter(is_other).collect();
    let mut url = page.clone();
    url.set_query(Some(&others.join("&")));
    url.query_pairs_mut().append_pair(name, value);
    url
}
