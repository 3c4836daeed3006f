//! JSON parsing that builds only the values that rules can read, within a memory budget.

mod borrow;
mod list;
mod view;

use std::{borrow::Cow, fmt};

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

pub(super) use self::borrow::Arenas;
pub use self::{list::has_list, view::Json};
use super::budget::Budget;
use super::embedded;
use crate::size::string_size;

/// Estimated bytes of JSON arrays and objects per page.
pub const MAX_MEMORY: usize = 128 << 20;
const VALUE_BYTES: usize = 64;
const OBJECT_BYTES: usize = 640;

/// The estimated bytes of a value in memory. Its texts count with their escapes, since it may be written out.
pub fn memory_size(value: &Value) -> usize {
    let inner = match value {
        Value::String(text) => string_size(text),
        Value::Array(values) => values.iter().map(memory_size).sum(),
        Value::Object(members) => {
            OBJECT_BYTES + members.iter().map(|(name, it)| string_size(name) + memory_size(it)).sum::<usize>()
        }
        _ => 0,
    };
    VALUE_BYTES + inner
}

/// The parts of a value to keep. The parser checks the syntax of the rest and skips it.
#[derive(Debug, Default)]
pub struct Projection {
    all: bool,
    members: Vec<(String, Projection)>,
    children: Option<Box<Projection>>,
}

static EVERYTHING: Projection = Projection { all: true, members: Vec::new(), children: None };

impl Projection {
    pub fn keep_all(&mut self) {
        self.all = true;
    }

    /// Keeps one member of an object.
    pub(super) fn member(&mut self, name: &str) -> &mut Self {
        let at = self.members.iter().position(|(known, _)| known == name).unwrap_or_else(|| {
            self.members.push((name.to_owned(), Self::default()));
            self.members.len() - 1
        });
        &mut self.members[at].1
    }

    /// Keeps every element of an array or member of an object.
    pub(super) fn children(&mut self) -> &mut Self {
        self.children.get_or_insert_default()
    }

    fn of_children(&self) -> Option<&Self> {
        if self.all { Some(self) } else { self.children.as_deref() }
    }

    /// With `all`, nested fields apply to the elements of a selected array, so they need its members too.
    fn of_elements(&self) -> &Self {
        match self.of_children() {
            Some(children) if self.members.is_empty() => children,
            Some(_) => &EVERYTHING,
            None => self,
        }
    }

    fn of_member(&self, name: &str) -> Option<&Self> {
        let named = self.members.iter().find(|(known, _)| known == name).map(|(_, member)| member);
        match (named, self.of_children()) {
            (Some(_), Some(_)) => Some(&EVERYTHING),
            (named, children) => named.or(children),
        }
    }
}

/// Parses a JSON page. A blank page is null.
pub fn parse<'a>(
    text: Cow<'a, str>,
    projection: &Projection,
    memory: &Budget,
    arenas: &'a Arenas<'a>,
) -> Result<Json<'a>, String> {
    if text.trim_ascii().is_empty() {
        return Ok(Json::Value(&Value::Null));
    }
    let text = arenas.text(text);
    let builder = Builder { projection, memory };
    let mut parsed = borrow::parse(text, builder, arenas);
    if parsed.is_err()
        && let Some(repaired) = embedded::without_lone_surrogates(text)
    {
        parsed = borrow::parse(arenas.text(repaired.into()), builder, arenas);
    }
    parsed.map_err(|error| format!("cannot parse the page as JSON: {error}"))
}

fn build(text: &str, projection: &Projection, memory: &Budget) -> serde_json::Result<Value> {
    let mut parser = serde_json::Deserializer::from_str(text);
    Builder { projection, memory }.deserialize(&mut parser).and_then(|value| parser.end().map(|()| value))
}

/// The objects and arrays in a script or attribute.
#[derive(Default)]
pub struct Embedded {
    pub values: Vec<Value>,
    /// Why there may be more.
    pub error: Option<String>,
}

pub(super) fn parse_embedded(text: &str, memory: &Budget) -> Embedded {
    const FAILED: &str = "cannot parse the selected text as JSON";
    let mut found = Embedded::default();
    let (literals, has_more) = embedded::literals(text);
    if has_more {
        found.error = Some("only the first 10,000 objects and arrays of the text were searched; select the value with a `regex`".into());
    }
    for literal in literals {
        match literal.map(|json| build(&json, &EVERYTHING, memory)) {
            Some(Ok(value)) => found.values.push(value),
            Some(Err(error)) => found.error = Some(format!("{FAILED}: {error}")),
            None => {
                _ = found.error.get_or_insert_with(|| {
                    format!("{FAILED}: an object or array is broken, or nested too deeply")
                })
            }
        }
    }
    if found.values.is_empty() {
        found.error.get_or_insert_with(|| format!("{FAILED}: it has no object or array"));
    }
    found
}

/// Implements the scalar methods of a `Visitor`, given a function from `serde_json::Value` to its output.
#[macro_export]
macro_rules! visit_scalars {
    ($wrap:expr) => {
        $crate::json::visit_scalars!($wrap; visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

        fn visit_unit<E>(self) -> std::result::Result<Self::Value, E> {
            Ok($wrap(serde_json::Value::Null))
        }
    };
    ($wrap:expr; $($method:ident: $scalar:ty),*) => {
        $(fn $method<E>(self, value: $scalar) -> std::result::Result<Self::Value, E> {
            Ok($wrap(serde_json::Value::from(value)))
        })*
    };
}
pub use visit_scalars;

#[derive(Clone, Copy)]
struct Builder<'a> {
    projection: &'a Projection,
    memory: &'a Budget,
}

#[derive(serde::Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> DeserializeSeed<'de> for Builder<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        self.memory.spend(VALUE_BYTES).map_err(Error::custom)?;
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Builder<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    visit_scalars!(std::convert::identity);

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        let projection = self.projection.of_elements();
        let mut values = Vec::new();
        while let Some(value) = seq.next_element_seed(Builder { projection, ..self })? {
            values.push(value);
        }
        Ok(Value::Array(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        self.memory.spend(OBJECT_BYTES).map_err(Error::custom)?;
        let mut members = Map::new();
        let mut skipped = None;
        while let Some(Key(name)) = map.next_key()? {
            if let Some(projection) = self.projection.of_member(&name) {
                members.insert(name.into_owned(), map.next_value_seed(Builder { projection, ..self })?);
            } else {
                map.next_value::<IgnoredAny>()?;
                skipped = Some(name);
            }
        }
        // An object whose members were all skipped must not look like an empty reply.
        if members.is_empty() {
            members.extend(skipped.map(|name| (name.into_owned(), Value::Null)));
        }
        Ok(Value::Object(members))
    }
}
