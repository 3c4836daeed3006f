//! YAML values that know their position, so that every error in a rule file has a line and a column.

#![expect(missing_docs, reason = "some names say it all")]

use std::{fmt, ops::RangeInclusive};

use dolomedes_page::spelling::unknown;
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_saphyr::{Location, Spanned};

/// The largest rule file, in bytes.
pub const MAX_FILE: usize = 256 << 10;
const MAX_DEPTH: usize = 24;
/// The text of all keys and values, with each alias replaced by what it stands for.
const MAX_EXPANDED: usize = 16 * MAX_FILE;

/// An invalid rule file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {message}")]
pub struct RuleError {
    line: u64,
    column: u64,
    message: String,
}

impl RuleError {
    /// Another error at the same position.
    pub(super) fn with_message(&self, message: String) -> Self {
        Self { message, ..*self }
    }

    /// An error without a position.
    pub(super) fn of_file(message: impl Into<String>) -> Self {
        Self::new(None, message)
    }

    fn new(location: Option<Location>, message: impl Into<String>) -> Self {
        let (line, column) = location.map_or((1, 1), |at| (at.line().max(1), at.column().max(1)));
        Self { line, column, message: message.into() }
    }
}

pub(super) type Result<T> = std::result::Result<T, RuleError>;

#[derive(serde::Deserialize)]
#[serde(transparent)]
pub struct Yaml(Spanned<Shape>);

enum Shape {
    Scalar(Value),
    List(Vec<Yaml>),
    Map(Vec<(Spanned<String>, Yaml)>),
}

impl Yaml {
    pub fn parse(text: &str) -> Result<Self> {
        if text.len() > MAX_FILE {
            return Err(RuleError::of_file("the rule file is larger than 256 KiB; remove some rules"));
        }
        let text = text.trim_start_matches('\u{feff}');
        if text.lines().map(str::trim).all(|line| line.is_empty() || line == "---" || line.starts_with('#')) {
            return Err(RuleError::of_file("the rule file is empty; add a `rules:` list"));
        }
        // Otherwise `locale: no` and `attr: y` would be booleans.
        let options = serde_saphyr::options! { strict_booleans: true, budget: serde_saphyr::budget! { max_depth: MAX_DEPTH, max_total_scalar_bytes: MAX_EXPANDED } };
        serde_saphyr::from_str_with_options(text, options).map_err(|error| {
            let cause = error.without_snippet().render_with_formatter(&serde_saphyr::UserMessageFormatter);
            let cause = cause.split(" at line ").next().unwrap_or_default();
            let remedy = match error.budget_breach() {
                Some(_) => "use fewer aliases, or less nesting",
                None => "check the indentation, and put selectors and regexes in single quotes",
            };
            RuleError::new(error.location(), format!("invalid YAML: {cause}; {remedy}"))
        })
    }

    pub(super) fn error(&self, message: impl Into<String>) -> RuleError {
        RuleError::new(Some(self.0.referenced), message)
    }

    /// Requires a mapping with only the `known` keys.
    pub(super) fn check_keys(&self, known: &[&str]) -> Result<()> {
        let Shape::Map(entries) = &self.0.value else {
            return Err(self.error(format!("expected a mapping such as `{{{}: ...}}`", known[0])));
        };
        match entries.iter().find(|(key, _)| !known.contains(&key.value.as_str())) {
            Some((key, _)) => Err(RuleError::new(Some(key.referenced), unknown("key", &key.value, known))),
            None => Ok(()),
        }
    }

    /// The entries of a mapping; none for any other value.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &Yaml)> {
        let entries = if let Shape::Map(entries) = &self.0.value { entries.as_slice() } else { &[] };
        entries.iter().map(|(key, value)| (key.value.as_str(), value))
    }

    pub fn get(&self, key: &str) -> Option<&Yaml> {
        self.entries().find(|(name, _)| *name == key).map(|(_, value)| value)
    }

    /// The line and column of a key of a mapping, from 1.
    pub fn key_position(&self, key: &str) -> Option<(usize, usize)> {
        let Shape::Map(entries) = &self.0.value else { return None };
        let at = entries.iter().find(|(name, _)| name.value == key)?.0.referenced;
        Some((usize::try_from(at.line()).ok()?.max(1), usize::try_from(at.column()).ok()?.max(1)))
    }

    pub fn is_list(&self) -> bool {
        matches!(self.0.value, Shape::List(_))
    }

    /// The entries of a list. A single value counts as a list of one.
    pub fn list(&self) -> Result<&[Yaml]> {
        match &self.0.value {
            Shape::List(values) if values.is_empty() => Err(self.error("the list is empty; add an entry")),
            Shape::List(values) => Ok(values),
            _ => Ok(std::slice::from_ref(self)),
        }
    }

    pub fn list_at(&self, key: &str) -> Result<&[Yaml]> {
        self.get(key).map_or(Ok(&[]), Yaml::list)
    }

    /// Compiles a string, and reports a failure at its position.
    pub(super) fn compile<T>(
        &self,
        compile: impl FnOnce(&str) -> std::result::Result<T, String>,
    ) -> Result<T> {
        match &self.0.value {
            Shape::Scalar(Value::String(text)) if !text.is_empty() => {
                compile(text).map_err(|cause| self.error(cause))
            }
            _ => Err(self.error("expected a non-empty string; put the value in quotes")),
        }
    }

    pub(super) fn compile_at<T>(
        &self,
        key: &str,
        compile: impl FnOnce(&str) -> std::result::Result<T, String>,
    ) -> Result<Option<T>> {
        self.get(key).map(|value| value.compile(compile)).transpose()
    }

    pub(super) fn string_at(&self, key: &str) -> Result<Option<String>> {
        self.compile_at(key, |text| Ok(text.to_owned()))
    }

    pub(super) fn flag_at(&self, key: &str) -> Result<Option<bool>> {
        self.get(key)
            .map(|value| {
                value.json().as_bool().ok_or_else(|| value.error(format!("`{key}` must be true or false")))
            })
            .transpose()
    }

    /// The text of an unquoted scalar in the `lines` of its file.
    pub(super) fn word_in(&self, lines: &[Vec<char>]) -> Option<String> {
        let [line, column] = [self.0.defined.line(), self.0.defined.column()]
            .map(|it| usize::try_from(it).ok()?.checked_sub(1));
        let rest = lines.get(line?)?.get(column?..)?;
        let word: String =
            rest.iter().take_while(|it| !it.is_whitespace() && !",]}".contains(**it)).collect();
        Some(word).filter(|word| word.starts_with(|it: char| it.is_ascii_digit() || "+-.".contains(it)))
    }

    /// Also takes the digits in a string.
    pub(super) fn integer_at(&self, key: &str, range: RangeInclusive<i64>) -> Result<Option<i64>> {
        let integer = |yaml: &Yaml| {
            let value = yaml.json();
            let number = value.as_str().map_or(value.as_i64(), |text| text.trim().parse().ok());
            number.filter(|number| range.contains(number)).ok_or_else(|| {
                yaml.error(format!("`{key}` must be an integer from {} to {}", range.start(), range.end()))
            })
        };
        self.get(key).map(integer).transpose()
    }

    pub fn json(&self) -> Value {
        match &self.0.value {
            Shape::Scalar(value) => value.clone(),
            Shape::List(values) => values.iter().map(Yaml::json).collect(),
            Shape::Map(_) => self.entries().map(|(key, value)| (key, value.json())).collect(),
        }
    }
}

impl<'de> Deserialize<'de> for Shape {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        deserializer.deserialize_any(ShapeVisitor)
    }
}

struct ShapeVisitor;

impl<'de> Visitor<'de> for ShapeVisitor {
    type Value = Shape;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a YAML value")
    }

    dolomedes_page::json::visit_scalars!(Shape::Scalar);

    // As in JSON, an integer of more than 64 bits is a float.
    fn visit_i128<E>(self, value: i128) -> std::result::Result<Shape, E> {
        Ok(Shape::Scalar(Value::from(value as f64)))
    }

    fn visit_u128<E>(self, value: u128) -> std::result::Result<Shape, E> {
        Ok(Shape::Scalar(Value::from(value as f64)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> std::result::Result<Shape, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = seq.next_element()? {
            values.push(value);
        }
        Ok(Shape::List(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> std::result::Result<Shape, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = map.next_entry()? {
            entries.push(entry);
        }
        Ok(Shape::Map(entries))
    }
}
