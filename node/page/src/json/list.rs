//! Searches JSON for a list without building its values.

use std::fmt;

use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::{Key, visit_scalars};

/// Whether the text is JSON with a list other than one of errors.
pub fn has_list(text: &str) -> bool {
    matches!(serde_json::from_str(text), Ok(HasList(true)))
}

struct HasList(bool);

impl<'de> Deserialize<'de> for HasList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Search).map(Self)
    }
}

struct Search;

impl<'de> Visitor<'de> for Search {
    type Value = bool;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    visit_scalars!(|_| false);

    fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<bool, A::Error> {
        IgnoredAny.visit_seq(seq)?;
        Ok(true)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<bool, A::Error> {
        let mut found = false;
        while let Some((Key(name), HasList(has_list))) = map.next_entry()? {
            found |= has_list && !name.starts_with("error");
        }
        Ok(found)
    }
}
