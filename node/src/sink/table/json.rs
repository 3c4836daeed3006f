//! Walks the members of a JSON object without building a tree.

use std::{borrow::Cow, fmt};

use serde::{
    Deserialize, Deserializer as _,
    de::{Error as _, MapAccess, Visitor},
};
use serde_json::value::RawValue;

/// Calls `visit` with each key and the JSON text of its value.
pub(super) fn members(
    object: &str,
    visit: &mut dyn FnMut(&str, &str) -> serde_json::Result<()>,
) -> serde_json::Result<()> {
    serde_json::Deserializer::from_str(object).deserialize_map(Members(visit))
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

#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

struct Members<'a>(&'a mut dyn FnMut(&str, &str) -> serde_json::Result<()>);

impl<'de> Visitor<'de> for Members<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some((key, value)) = map.next_entry::<Key<'de>, &RawValue>()? {
            (self.0)(&key.0, value.get()).map_err(A::Error::custom)?;
        }
        Ok(())
    }
}
