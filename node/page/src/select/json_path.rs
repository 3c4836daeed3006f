//! JSONPath (RFC 9535). Leading names, indexes and wildcards are walked here, which tells the JSON parser what it
//! can skip. `serde_json_path` validates the whole query and evaluates the remainder.

use serde_json::Value;

use super::{Flow, Selector, Visit, structure, visit_all};
use crate::document::{Document, Format, Node};
use crate::json::{Json, Projection};
use crate::pattern;

/// Steps that are walked here. Each adds a level to the projection, which is dropped recursively.
const MAX_STEPS: usize = 32;
/// For the patterns of `match()` and `search()` in a query. The library's memory grows with their length times their groups.
const MAX_PATTERN_GROUPS: usize = 32;
/// Steps for a match that a list of selectors repeats, which is its size in the result.
const REPEAT_STEPS: usize = 8;

#[derive(Clone, Debug)]
pub struct JsonPath {
    steps: Vec<Step>,
    remainder: Option<Query>,
    /// Whether the remainder starts with one.
    has_filter: bool,
}

#[derive(Clone, Debug)]
enum Step {
    Name(String),
    Index(usize),
    Wildcard,
}

impl JsonPath {
    pub fn compile(text: &str) -> Result<Self, String> {
        let whole = Query::compile(text)?;
        // A filter that refers to `$` needs the whole document.
        let Some(mut rest) = text.strip_prefix('$').filter(|rest| !rest.contains('$')) else {
            return Ok(Self { steps: Vec::new(), remainder: Some(whole), has_filter: false });
        };
        let mut steps = Vec::new();
        while steps.len() < MAX_STEPS
            && let Some((step, after)) = Step::parse(rest)
        {
            steps.push(step);
            rest = after;
        }
        let remainder = (!rest.is_empty()).then(|| Query::compile(&format!("${rest}"))).transpose()?;
        Ok(Self { steps, remainder, has_filter: rest.starts_with("[?") })
    }

    fn walk<'a>(
        &self,
        steps: &[Step],
        value: Json<'a>,
        document: &Document<'a>,
        visit: Visit<'_, 'a>,
    ) -> Result<Flow, String> {
        document.work.spend(1)?;
        let Some((step, rest)) = steps.split_first() else {
            return match &self.remainder {
                // Every segment selects children.
                Some(_) if matches!(value, Json::Text(_)) => Ok(Flow::Continue),
                Some(query) => visit_all(query.run(document.json_value(value), document)?, |value| {
                    visit(Node::of_json(value))
                }),
                None => visit(Node::Json(value)),
            };
        };
        let descend = |child| self.walk(rest, child, document, visit);
        match step {
            Step::Name(name) => visit_all(value.member(name), descend),
            Step::Index(index) => visit_all(value.element(*index), descend),
            Step::Wildcard => visit_all(value.children(), descend),
        }
    }
}

fn children(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten().chain(value.as_object().into_iter().flat_map(|map| map.values()))
}

impl Step {
    /// Splits a simple segment off the front of a valid query.
    fn parse(text: &str) -> Option<(Self, &str)> {
        if let Some(rest) = text.strip_prefix(".*").or_else(|| text.strip_prefix("[*]")) {
            return Some((Self::Wildcard, rest));
        }
        if let Some(text) = text.strip_prefix('.') {
            let (name, rest) =
                text.split_at(text.find(['.', '[', ' ', '\t', '\r', '\n']).unwrap_or(text.len()));
            return (!name.is_empty()).then(|| (Self::Name(name.to_owned()), rest));
        }
        let (inner, rest) = text.strip_prefix('[')?.split_once(']')?;
        match ['\'', '"'].into_iter().find_map(|quote| inner.strip_circumfix(quote, quote)) {
            Some(name) => (!name.contains(['\\', '\'', '"'])).then(|| (Self::Name(name.to_owned()), rest)),
            None => Some((Self::Index(inner.parse().ok()?), rest)),
        }
    }
}

impl Selector for JsonPath {
    fn reads(&self, format: Format) -> bool {
        format == Format::Json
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
        match context {
            Node::Json(value) => self.walk(&self.steps, *value, document, visit),
            _ => Ok(Flow::Continue),
        }
    }

    fn lookup<'a>(&self, mut value: Json<'a>) -> Option<Json<'a>> {
        for step in &self.steps {
            value = match step {
                Step::Name(name) => value.member(name)?,
                Step::Index(index) => value.element(*index)?,
                Step::Wildcard => return None,
            };
        }
        self.remainder.is_none().then_some(value)
    }

    fn container<'a>(&self, _: &'a Document<'a>, context: &Node<'a>) -> Option<Option<Json<'a>>> {
        let Node::Json(root) = *context else { return None };
        let mut value = Some(root);
        for step in &self.steps {
            match step {
                Step::Name(name) => value = value.and_then(|value| value.member(name)),
                Step::Index(index) => value = value.and_then(|value| value.element(*index)),
                Step::Wildcard => return Some(value),
            }
        }
        self.has_filter.then_some(value)
    }

    fn project<'p>(&self, context: &'p mut Projection) -> Option<&'p mut Projection> {
        let end = self.steps.iter().fold(context, |projection, step| match step {
            Step::Name(name) => projection.member(name),
            Step::Index(_) | Step::Wildcard => projection.children(),
        });
        if self.remainder.is_some() {
            end.keep_all();
            return None;
        }
        Some(end)
    }
}

/// A query for the library. It cannot be interrupted, so an estimate of its cost is charged before it runs.
#[derive(Clone, Debug)]
struct Query {
    path: serde_json_path::JsonPath,
    /// Descendant segments. Each can visit a value once per ancestor.
    descents: u32,
    /// Searches from `$`. Each one inside a filter is repeated for every candidate.
    scans: u32,
    /// How often lists of selectors, as in `[*,*]`, can select one value.
    repeats: usize,
    has_regex: bool,
    takes_pattern_from_page: bool,
}

impl Query {
    fn compile(text: &str) -> Result<Self, String> {
        let shape: String =
            structure(text)?.into_iter().map(|(_, c, _)| c).filter(|c| !c.is_whitespace()).collect();
        let path = serde_json_path::JsonPath::parse(text).map_err(|error| {
            format!("invalid JSONPath `{text}`: {error}; write a query such as `$.items[*]['unit-price']`")
        })?;
        let inner_scans =
            shape.split('$').skip(2).filter(|query| query.contains(['*', '?', ':']) || query.contains(".."));
        let has_regex = shape.contains("match(") || shape.contains("search(");
        let has_query_argument = [",$", ",@", ",value("].iter().any(|argument| shape.contains(argument));
        let groups = text.matches('(').count() - shape.matches('(').count() + text.matches("\\u0028").count();
        if has_regex && groups > MAX_PATTERN_GROUPS {
            return Err(format!("the query's patterns have over {MAX_PATTERN_GROUPS} groups; simplify them"));
        }
        Ok(Self {
            path,
            descents: shape.matches("..").count() as u32,
            scans: 1 + inner_scans.count() as u32,
            repeats: repeats(&shape),
            has_regex,
            takes_pattern_from_page: has_regex && has_query_argument,
        })
    }

    fn run<'a>(&self, value: &'a Value, document: &Document<'_>) -> Result<Vec<&'a Value>, String> {
        let work = &document.work;
        let visits = self.visits(value, 1);
        work.spend(visits.saturating_pow(self.scans).saturating_mul(2))?;
        work.spend(visits.saturating_mul(self.repeats - 1).saturating_mul(REPEAT_STEPS))?;
        // The library compiles a regex for every candidate. A pattern taken from the page can be very large.
        if self.takes_pattern_from_page {
            work.spend(visits.saturating_mul(2_000_000))?;
            if has_large_pattern(value) {
                // A JSON page on which nothing is found has no item that could show the error.
                let cause =
                    "a text on the page would be too large to be a pattern; write the pattern into the query";
                document.note(cause);
                return Err(cause.into());
            }
        } else if self.has_regex {
            work.spend(visits.saturating_mul(1_000))?;
        }
        Ok(self.path.query(value).all())
    }

    fn visits(&self, value: &Value, depth: usize) -> usize {
        children(value)
            .map(|child| self.visits(child, depth + 1))
            .fold(depth.saturating_pow(self.descents), usize::saturating_add)
    }
}

/// The product of the lengths of all selector lists in `shape`, which is a query without its strings.
fn repeats(shape: &str) -> usize {
    let mut product = 1_usize;
    let mut open: Vec<usize> = Vec::new();
    for symbol in shape.chars() {
        match symbol {
            '[' | '(' => open.push(1),
            ',' => {
                if let Some(selectors) = open.last_mut() {
                    *selectors += 1;
                }
            }
            ']' => product = product.saturating_mul(open.pop().unwrap_or(1)),
            // The arguments of a function.
            ')' => _ = open.pop(),
            _ => {}
        }
    }
    product
}

/// Any text may turn out to be the pattern, since the library does not tell which it reads.
fn has_large_pattern(value: &Value) -> bool {
    match value {
        Value::String(text) => pattern::is_too_large(text),
        _ => children(value).any(has_large_pattern),
    }
}
