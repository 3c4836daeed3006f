//! Jinja templates and expressions. They have no loader, so no access to files, and their fuel counts towards the page's work.

mod code;
mod dates;
mod guard;
mod operands;
mod size;
pub(super) mod usage;

use std::sync::{Arc, LazyLock};

use dolomedes_page::{budget::Budget, convert::json_number, spelling::unknown};
use minijinja::{AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior, value::ValueKind};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use self::{
    code::Code,
    usage::{Path, Usage},
};
use super::Data;

/// For one evaluation: about as many instructions, or 64 times as many bytes. Up to half of it goes to the checks of [`guard`].
const FUEL: u64 = 400_000;
const STEPS_PER_FUEL: usize = 16;
/// For each value that is passed in.
const STEPS_PER_VALUE: usize = 32;
/// The elements of an expression's value, where 64 bytes of text count as one.
const MAX_ELEMENTS: usize = 200_000;
const MAX_RESULT_DEPTH: usize = 64;
/// Of any value. A field can hold JSON of 127 levels, inside other fields.
const MAX_DEPTH: usize = 160;
/// The variable that receives an expression's value.
const RESULT: &str = "__result";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

static TEXT: LazyLock<Environment<'static>> = LazyLock::new(|| environment(false));
static URL: LazyLock<Environment<'static>> = LazyLock::new(|| environment(true));
static CONDITION: LazyLock<Environment<'static>> = LazyLock::new(|| {
    let mut environment = environment(false);
    environment.set_undefined_behavior(UndefinedBehavior::Chainable);
    environment
});

fn environment(for_url: bool) -> Environment<'static> {
    let mut environment = Environment::new();
    environment.set_fuel(Some(FUEL));
    environment.set_recursion_limit(100);
    environment.set_undefined_behavior(UndefinedBehavior::SemiStrict);
    environment.set_auto_escape_callback(|_| AutoEscape::None);
    environment.remove_global("debug");
    guard::register(&mut environment);
    operands::register(&mut environment);
    dates::register(&mut environment);
    // Null is passed in as undefined, so that it is never printed as a word.
    environment.add_test("none", |value: &minijinja::Value| value.is_none() || value.is_undefined());
    environment.set_formatter(move |out, _, value| {
        let text = match value.kind() {
            // An inline `if` without `else`. Any other undefined value has failed before.
            ValueKind::Undefined => return Ok(()),
            ValueKind::None => return Err(ErrorKind::UndefinedError.into()),
            ValueKind::Bool => value.is_true().to_string(),
            ValueKind::Seq | ValueKind::Map | ValueKind::Iterable => {
                let remedy = "a list or object is not text; add `| join(', ')` or `| tojson`";
                return Err(Error::new(ErrorKind::InvalidOperation, remedy));
            }
            _ => value.to_string(),
        };
        let text = if for_url && !value.is_safe() { encode(&text).map_err(invalid)? } else { text };
        Ok(out.write_str(&text)?)
    });
    environment
}

fn invalid(cause: String) -> Error {
    Error::new(ErrorKind::InvalidOperation, cause)
}

/// Percent-encodes a value for any part of a URL.
pub(super) fn encode(text: &str) -> Result<String, String> {
    if matches!(text, "." | "..") {
        return Err(format!("the value `{text}` would change the URL's path"));
    }
    Ok(utf8_percent_encode(text, RESERVED).to_string())
}

/// The values that a template sees. Inner ones hide outer ones.
#[derive(Clone, Copy)]
pub(super) struct Variables<'v> {
    pub own: &'v [(Arc<str>, Data)],
    pub outer: Option<&'v Variables<'v>>,
}

impl<'v> Variables<'v> {
    pub(super) fn with(&'v self, own: &'v [(Arc<str>, Data)]) -> Self {
        Self { own, outer: Some(self) }
    }

    /// The same without the globals, which are outermost.
    pub(super) fn get_local(&self, name: &str) -> Option<&'v Data> {
        let outer = self.outer?;
        let own = self.own.iter().find(|(own, _)| **own == *name);
        own.map(|(_, value)| value).or_else(|| outer.get_local(name))
    }

    pub(super) fn get(&self, name: &str) -> Option<&'v Data> {
        let own = self.own.iter().find(|(own, _)| **own == *name);
        own.map(|(_, value)| value).or_else(|| self.outer?.get(name))
    }
}

#[derive(Debug)]
pub struct Template {
    program: Program,
    pub usage: Usage,
}

#[derive(Debug)]
enum Program {
    Constant(String),
    Expression(Code),
    /// An expression in which a missing value is no error.
    Condition(Code),
    Text(Code),
    Url(Code),
}

impl Template {
    pub(super) fn expression(text: &str) -> Result<Self, String> {
        if text.trim_start().starts_with("{{") {
            return Err("this is an expression already; remove the `{{ }}`".into());
        }
        code::check_expression(text).map_err(|error| describe(&error))?;
        Self::compile(format!("{{% set {RESULT} = ({text}) %}}"), Program::Expression)
    }

    /// In a condition, a missing value equals nothing and contains nothing. It still has no order.
    pub(super) fn into_condition(mut self) -> Self {
        self.program = match self.program {
            Program::Expression(code) if !self.usage.orders => Program::Condition(code),
            program => program,
        };
        self
    }

    /// A text that is just one `{{ expression }}` keeps the type of its value.
    pub(super) fn value(text: &str) -> Result<Self, String> {
        match leading_expression(text) {
            Some((expression, "")) => Self::expression(expression),
            _ => Self::text(text, Program::Text),
        }
    }

    /// Text in which values are percent-encoded.
    pub(super) fn url(text: &str) -> Result<Self, String> {
        Self::text(text, Program::Url)
    }

    fn text(text: &str, program: fn(Code) -> Program) -> Result<Self, String> {
        if !text.contains("{{") && !text.contains("{%") {
            return Ok(Self { program: Program::Constant(text.to_owned()), usage: Usage::default() });
        }
        Self::compile(text.to_owned(), program)
    }

    fn compile(source: String, program: fn(Code) -> Program) -> Result<Self, String> {
        let (code, usage) = Code::compile(source, &TEXT)?;
        Ok(Self { program: program(code), usage })
    }

    /// Refuses a variable that is not among `names`.
    pub(super) fn check_names(&self, names: &[String]) -> Result<(), String> {
        let is_unknown = |name: &&String| !names.contains(name) && !self.usage.locals.contains(name);
        let Some(name) = self.usage.paths.iter().filter_map(|path| path.first()).find(is_unknown) else {
            return Ok(());
        };
        let known: Vec<&str> = names.iter().map(String::as_str).collect();
        Err(format!("{} (a template sees only the fields above it)", unknown("name", name, &known)))
    }

    /// `None` if a value that it needs is missing.
    pub(super) fn evaluate(&self, variables: &Variables<'_>, work: &Budget) -> Result<Option<Value>, String> {
        let (code, environment): (_, &Environment<'_>) = match &self.program {
            Program::Constant(text) => return Ok(Some(text.as_str().into())),
            Program::Expression(code) | Program::Text(code) => (code, &TEXT),
            Program::Condition(code) => (code, &CONDITION),
            Program::Url(code) => (code, &URL),
        };
        work.check()?;
        let context = self.context(variables, work);
        let at = |path: &Path| {
            path.iter().fold(context.clone(), |outer, name| outer.get_attr(name).unwrap_or_default())
        };
        if let Some(path) = self.usage.numbers.iter().find(|path| at(path).kind() == ValueKind::String) {
            return Err(format!(
                "`{}` is a text, but is used as a number; give its field `type: number`",
                path.join(".")
            ));
        }
        // The engine makes an empty list of a slice of nothing.
        let slices_nothing =
            self.usage.has_slice && self.usage.paths.iter().any(|path| at(path).is_undefined());
        let mut output = String::new();
        let state = match code.run(environment, context, &mut output) {
            Ok(state) => state,
            Err(error) if error.kind() == ErrorKind::OutOfFuel => {
                work.spend(FUEL as usize * STEPS_PER_FUEL)?;
                return Err(match error.detail() {
                    Some(cause) => format!("in the template: {cause}"),
                    None => "the template exceeded its limit of work and memory; simplify it".into(),
                });
            }
            Err(error) if is_missing(&error) => return Ok(None),
            Err(error) => return Err(describe(&error)),
        };
        let used = state.fuel_levels().map_or(0, |(used, _)| used);
        work.spend((used as usize + 1) * STEPS_PER_FUEL)?;
        if matches!(self.program, Program::Text(_) | Program::Url(_)) {
            return Ok(Some(output.into()));
        }
        let result = state.lookup(RESULT).unwrap_or_default();
        let size = Budget::new(MAX_ELEMENTS, "the expression's value is too large");
        let value = to_json(&result, MAX_RESULT_DEPTH, &size);
        work.spend(MAX_ELEMENTS - size.left())?;
        Ok(Some(value?)
            .filter(|it| !(it.is_null() || slices_nothing && it.as_array().is_some_and(Vec::is_empty))))
    }

    /// The variables that it reads.
    fn context(&self, variables: &Variables<'_>, work: &Budget) -> minijinja::Value {
        let mut context: Vec<(&str, minijinja::Value)> = Vec::new();
        for name in self.usage.paths.iter().filter_map(|path| path.first()) {
            // The paths are sorted, so those of one variable follow each other.
            if context.last().is_none_or(|(last, _)| last != name)
                && let Some(data) = variables.get(name)
            {
                context.push((name, from_data(data, work)));
            }
        }
        minijinja::Value::from_pairs(context)
    }

    /// Whether the value is present and true in Jinja's sense.
    pub(super) fn holds(&self, variables: &Variables<'_>, work: &Budget) -> Result<bool, String> {
        Ok(self.evaluate(variables, work)?.is_some_and(|value| from_json(&value, work).is_true()))
    }
}

/// Splits `{{ expression }}rest`.
pub(super) fn leading_expression(text: &str) -> Option<(&str, &str)> {
    let inner = text.strip_prefix("{{")?;
    let ends = inner.match_indices('}').filter(|(at, _)| inner[*at..].starts_with("}}")).take(16);
    let mut splits = ends.map(|(at, _)| (&inner[..at], &inner[at + 2..]));
    splits.find(|(expression, _)| {
        !expression.starts_with(['-', '+']) && code::check_expression(expression).is_ok()
    })
}

/// Arithmetic on an undefined value has no error kind of its own.
fn is_missing(error: &Error) -> bool {
    error.kind() == ErrorKind::UndefinedError
        || error.detail().is_some_and(|it| it.contains("unsupported types") && it.contains("undefined"))
}

fn describe(error: &Error) -> String {
    let detail: String = error.detail().unwrap_or_default().chars().take(200).collect();
    format!("in the template: {}{}{detail}", error.kind(), if detail.is_empty() { "" } else { ": " })
}

fn from_data(data: &Data, work: &Budget) -> minijinja::Value {
    match data {
        Data::Value(value) => from_json(value, work),
        Data::List(values) => values.iter().map(|value| from_data(value, work)).collect::<Vec<_>>().into(),
        Data::Object(fields) => {
            minijinja::Value::from_pairs(fields.iter().map(|(name, value)| (&**name, from_data(value, work))))
        }
    }
}

fn from_json(value: &Value, work: &Budget) -> minijinja::Value {
    // An exhausted budget fails the evaluation afterwards.
    let _ = work.spend(STEPS_PER_VALUE + value.as_str().map_or(0, str::len));
    match value {
        Value::Null => minijinja::Value::UNDEFINED,
        Value::Bool(flag) => (*flag).into(),
        Value::Number(number) => (number.as_i64().map(Into::into))
            .or_else(|| number.as_u64().map(Into::into))
            .or_else(|| number.as_f64().map(Into::into))
            .unwrap_or_default(),
        Value::String(text) => text.as_str().into(),
        Value::Array(values) => values.iter().map(|value| from_json(value, work)).collect::<Vec<_>>().into(),
        Value::Object(members) => minijinja::Value::from_pairs(
            members.iter().map(|(name, it)| (name.as_str(), from_json(it, work))),
        ),
    }
}

fn to_json(value: &minijinja::Value, depth: usize, size: &Budget) -> Result<Value, String> {
    size.spend(1 + value.as_str().map_or(0, |text| text.len() / 64))?;
    let depth = depth.checked_sub(1).ok_or("the expression's value is nested too deeply")?;
    let elements = || value.try_iter().map_err(|error| describe(&error));
    Ok(match value.kind() {
        ValueKind::Undefined | ValueKind::None => Value::Null,
        ValueKind::Bool => value.is_true().into(),
        ValueKind::String => value.as_str().unwrap_or_default().into(),
        ValueKind::Number if value.is_integer() => (value.as_i64().map(Value::from))
            .or_else(|| u64::try_from(value.clone()).ok().map(Value::from))
            .ok_or("the expression's number is too large")?,
        ValueKind::Number => (f64::try_from(value.clone()).ok().and_then(json_number))
            .ok_or("the expression's number is not finite")?,
        ValueKind::Seq | ValueKind::Iterable => {
            elements()?.map(|it| to_json(&it, depth, size)).collect::<Result<_, _>>()?
        }
        ValueKind::Map => {
            let member = |key: minijinja::Value| {
                Ok((key.to_string(), to_json(&value.get_item(&key).unwrap_or_default(), depth, size)?))
            };
            Value::Object(elements()?.map(member).collect::<Result<_, String>>()?)
        }
        _ => return Err("the expression's value is not JSON".into()),
    })
}
