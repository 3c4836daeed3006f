//! Evaluates the fields of an item.

use std::sync::Arc;

use dolomedes_page::{
    convert::{Conversion, Type},
    document::Node,
    json::Json,
    select::{Flow, Visit, visit_all},
    size::{json_size, string_size},
    values::{CONVERSION_STEPS, Reader},
};
use serde_json::Value;

use super::{
    Data, FieldError,
    evaluate::Evaluator,
    rule::{Field, Source},
    template::{Template, Variables},
};

/// Output bytes for the punctuation around a value and a name.
const VALUE_OVERHEAD: usize = 4;
const NAME_OVERHEAD: usize = 8;

pub(super) type Members = Vec<(Arc<str>, Data)>;

pub(super) const THEN_MAKES_URL: &str = "with `type: url`, the result of `then` is resolved as a link again; to keep a part of a URL, replace `type: url` by `attr: href`";

/// What happened to the fields of one item.
#[derive(Clone, Default)]
pub(super) struct Outcome {
    pub found: bool,
    pub missing_required: bool,
    pub errors: Vec<FieldError>,
}

impl Outcome {
    /// Records the first error of each field.
    pub(super) fn fail(&mut self, path: &str, message: String) {
        if !self.errors.iter().any(|error| error.field == path) {
            self.errors.push(FieldError { field: path.to_owned(), message });
        }
    }
}

impl<'a> Evaluator<'a> {
    /// Fails only at the output limit. Other errors go to `outcome`.
    pub(super) fn object(
        &self,
        fields: &[Field],
        context: &Node<'a>,
        outer: &Variables<'_>,
        outcome: &mut Outcome,
    ) -> Result<Members, String> {
        let mut members = Vec::with_capacity(fields.len());
        for field in fields {
            if let Some(value) = self.copied(field, context) {
                outcome.found = true;
                members.push((field.name.clone(), Data::Value(value.to_value().into_owned())));
                continue;
            }
            let variables = outer.with(&members);
            let mut value = match &field.template {
                Some(template) => self.computed(field, template, &variables, outcome),
                None if field.sources.is_empty() && !field.fields.is_empty() => {
                    Some(self.nested(field, context, &variables, outcome)?)
                }
                None => self.field(field, context, &variables, outcome),
            };
            if let Some(then) = &field.then {
                let own = value.map(|value| [("value".into(), value)]);
                value = own.and_then(|own| self.computed(field, then, &variables.with(&own), outcome));
            }
            if value.is_none() && field.required {
                outcome.missing_required = true;
                outcome.fail(&field.path, "required field is missing".into());
            }
            let value = match (value, &field.default) {
                (Some(value), _) => value,
                (None, Some(default)) => self.charge(default.clone())?,
                (None, None) if field.is_list() => Data::List(Vec::new()),
                (None, None) => Data::Value(Value::Null),
            };
            self.document.output.spend(field.name.len() + NAME_OVERHEAD)?;
            members.push((field.name.clone(), value));
        }
        Ok(members)
    }

    /// The value of a field that only copies a part of the JSON, as most fields for an API do. It is charged to the budgets.
    /// Anything else, including a missing value and an exhausted budget, is left to the general evaluation.
    fn copied(&self, field: &Field, context: &Node<'a>) -> Option<Json<'a>> {
        let Node::Json(context) = context else { return None };
        let source = field.sources.first().filter(|source| source.regex.is_none())?;
        let is_computed = field.template.is_some() || field.then.is_some() || !field.fields.is_empty();
        let is_converted =
            field.conversion.kind.is_some() || field.trim.is_some() || !field.replacements.is_empty();
        if field.all || is_computed || is_converted {
            return None;
        }
        let value =
            source.selector.lookup(*context).filter(|value| !value.is_null() && value.len() != Some(0))?;
        let size = value.as_str().map_or_else(|| json_size(&value.to_value()), string_size);
        self.document.work.spend(size + CONVERSION_STEPS).ok()?;
        self.document.output.spend(size + VALUE_OVERHEAD + field.name.len() + NAME_OVERHEAD).ok()?;
        Some(value)
    }

    fn nested(
        &self,
        field: &Field,
        context: &Node<'a>,
        outer: &Variables<'_>,
        outcome: &mut Outcome,
    ) -> Result<Data, String> {
        Ok(Data::Object(without_helpers(&field.fields, self.object(&field.fields, context, outer, outcome)?)))
    }

    /// Applies `replace` and `type`.
    fn convert(&self, field: &Field, mut value: Value, is_json_ld: bool) -> Result<Value, String> {
        for replacement in &field.replacements {
            value = replacement.apply(value, &self.document.work)?;
        }
        match is_json_ld.then(|| field.conversion.json_ld_number(&value)).flatten() {
            Some(number) => Ok(number),
            None => field.conversion.apply(value, self.document),
        }
    }

    /// The value of `template` or `then`, as the field's type.
    fn computed(
        &self,
        field: &Field,
        template: &Template,
        variables: &Variables<'_>,
        outcome: &mut Outcome,
    ) -> Option<Data> {
        let convert = |value: Value| match field.conversion.kind {
            _ if field.all => Ok(value),
            // `then` gets a date that has left its `format` already.
            kind if field.then.is_some() => {
                let is_word = |text: &str| !text.is_empty() && !text.contains(['/', '?']);
                if kind == Some(Type::Url) && value.as_str().is_some_and(is_word) {
                    self.document.warn(&format!("field `{}`: {THEN_MAKES_URL}", field.path));
                }
                Conversion { format: None, ..field.conversion }.apply(value, self.document)
            }
            _ => self.convert(field, value, false),
        };
        let value = template.evaluate(variables, &self.document.work).transpose()?;
        value
            .and_then(convert)
            .and_then(|it| self.charge(it))
            .map_err(|error| outcome.fail(&field.path, error))
            .ok()
    }

    fn charge(&self, value: Value) -> Result<Data, String> {
        self.document.output.spend(json_size(&value) + VALUE_OVERHEAD)?;
        Ok(Data::Value(value))
    }

    /// The value from the first source that gives one.
    fn field(
        &self,
        field: &Field,
        context: &Node<'a>,
        variables: &Variables<'_>,
        outcome: &mut Outcome,
    ) -> Option<Data> {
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
                    return Ok(accept(Ok(self.nested(field, &node, variables, outcome)?)));
                }
                let reader =
                    Reader { regex: source.regex.as_ref(), kind: field.conversion.kind, trim: field.trim };
                reader.read(self.document, &node, |value| {
                    outcome.found |= !node.is_empty() && !source.selector.reads_headers();
                    let value = self.convert(field, value, source.is_json_ld);
                    match value.or_else(|error| self.current_number(field, source, &node).ok_or(error)) {
                        Ok(value) => Ok(accept(Ok(self.charge(value)?))),
                        Err(error) => Ok(accept(Err(error))),
                    }
                })
            });
            let failure = result.err().or(failure);
            if single.is_some() || !list.is_empty() {
                if let Some(failure) = failure {
                    outcome.fail(&field.path, failure);
                }
                return single.or(Some(Data::List(list)));
            }
            first_failure = first_failure.or(failure);
        }
        outcome.fail(&field.path, first_failure?);
        None
    }

    /// The number that is left in an element without its struck-out text, as when a sale shows both prices.
    fn current_number(&self, field: &Field, source: &Source, node: &Node<'a>) -> Option<Value> {
        if field.conversion.kind != Some(Type::Number) || source.regex.is_some() {
            return None;
        }
        let reading = dolomedes_page::reading::Reading::without(
            &["del", "s", "strike"],
            self.document.as_html(node)?,
            &self.document.work,
        )
        .ok()?;
        self.convert(field, reading.marked(0..reading.text.len()).into(), false).ok()
    }

    /// Visits the matches that are not null. With `flatten`, a JSON array stands for its elements.
    pub(super) fn matches(
        &self,
        source: &Source,
        context: &Node<'a>,
        flatten: bool,
        visit: Visit<'_, 'a>,
    ) -> Result<Flow, String> {
        source.selector.select(self.document, context, &mut |node| match node {
            node if node.is_null() => Ok(Flow::Continue),
            Node::Json(values) if flatten && values.is_array() => {
                self.document.work.spend(values.len().unwrap_or(0))?;
                visit_all(values.children().filter(|value| !value.is_null()).map(Node::Json), &mut *visit)
            }
            node => visit(node),
        })
    }
}

/// The members whose fields are written.
pub(super) fn without_helpers(fields: &[Field], mut members: Members) -> Members {
    let mut fields = fields.iter();
    members.retain(|_| fields.next().is_none_or(|field| field.emits));
    members
}
