//! Reads a JSON object into a row without building a tree.

use std::{borrow::Cow, fmt};

use serde::{
    Deserializer,
    de::{DeserializeSeed, Error, MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{Cell, Column, convert, schema::DATA};

/// A row that is being filled.
pub(super) struct Row<'a> {
    pub columns: &'a [Column],
    pub cells: &'a mut [Cell],
    pub text: &'a mut String,
    /// The column that probably comes next.
    pub next: usize,
}

impl Row<'_> {
    /// Sets the cells of the columns below `parent` from `object`.
    pub(super) fn read(&mut self, parent: &'static str, object: &str) -> serde_json::Result<()> {
        Object { row: self, parent }.deserialize(&mut serde_json::Deserializer::from_str(object))
    }
}

/// The content of a JSON string, or the JSON text of any other value.
pub(super) fn text(value: &str) -> Cow<'_, str> {
    match value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inner) if memchr::memchr(b'\\', inner.as_bytes()).is_none() => inner.into(),
        Some(inner) => serde_json::from_str(value).map_or(inner.into(), Cow::Owned),
        None => value.into(),
    }
}

/// The elements of an array. Any other value counts as one element.
pub(super) fn elements(value: &str) -> Vec<&str> {
    match serde_json::from_str::<Vec<&RawValue>>(value) {
        Ok(elements) => elements.into_iter().map(RawValue::get).collect(),
        Err(_) => vec![value],
    }
}

struct Object<'a, 'r> {
    row: &'a mut Row<'r>,
    /// The object's key; empty for the whole line.
    parent: &'static str,
}

impl<'de> DeserializeSeed<'de> for Object<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Object<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Self { row, parent } = self;
        while let Some(member) = map.next_key_seed(Key { row, parent })? {
            if let Member::Nested(parent) = member {
                map.next_value_seed(Object { row, parent })?;
                continue;
            }
            let value = map.next_value::<&RawValue>()?.get();
            if let Member::Column(at) | Member::Data(Some(at)) = member {
                row.cells[at] = convert(value, &row.columns[at], row.text);
                row.next = at + 1;
            }
            if matches!(member, Member::Data(_)) && value.starts_with('{') {
                row.read(DATA, value).map_err(A::Error::custom)?;
            }
        }
        Ok(())
    }
}

/// Where the value of a key goes.
#[derive(Clone, Copy)]
enum Member {
    Column(usize),
    /// An object whose members have columns.
    Nested(&'static str),
    /// An item's fields, which may also have one column for all of them.
    Data(Option<usize>),
    Unknown,
}

/// Looks a key up without copying it.
struct Key<'a, 'r> {
    row: &'a Row<'r>,
    parent: &'static str,
}

impl<'de> DeserializeSeed<'de> for Key<'_, '_> {
    type Value = Member;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Member, D::Error> {
        from.deserialize_str(self)
    }
}

impl Visitor<'_> for Key<'_, '_> {
    type Value = Member;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    #[inline]
    fn visit_str<E: Error>(self, key: &str) -> Result<Member, E> {
        let (columns, top_level) = (self.row.columns, self.parent.is_empty());
        let matches = |column: &Column| {
            column.key == key
                && if top_level { column.parent.is_empty() } else { column.parent == self.parent }
        };
        if top_level && key == DATA {
            return Ok(Member::Data(columns.iter().position(matches)));
        }
        for at in (self.row.next..columns.len()).chain(0..self.row.next) {
            if matches(&columns[at]) {
                return Ok(Member::Column(at));
            }
            if top_level && !key.is_empty() && columns[at].parent == key {
                return Ok(Member::Nested(columns[at].parent));
            }
        }
        Ok(Member::Unknown)
    }
}
