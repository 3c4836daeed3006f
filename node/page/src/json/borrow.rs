//! Parses a page into [`Json`] values that borrow from its text.

use std::{borrow::Cow, fmt};

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use typed_arena::Arena;

use super::{Budget, Builder, Json, Key, OBJECT_BYTES, Projection, VALUE_BYTES};

/// Owns what cannot be borrowed from the text.
#[derive(Default)]
pub struct Arenas<'a> {
    values: Arena<Value>,
    elements: Arena<Json<'a>>,
    members: Arena<(&'a str, Json<'a>)>,
}

impl Arenas<'_> {
    pub(crate) fn value<'s>(&'s self, value: Cow<'s, Value>) -> &'s Value {
        match value {
            Cow::Borrowed(value) => value,
            Cow::Owned(value) => self.values.alloc(value),
        }
    }

    pub(super) fn text<'s>(&'s self, text: Cow<'s, str>) -> &'s str {
        match text {
            Cow::Borrowed(text) => text,
            Cow::Owned(text) => self.values.alloc(text.into()).as_str().unwrap_or_default(),
        }
    }
}

pub(super) fn parse<'a>(
    text: &'a str,
    builder: Builder<'_>,
    arenas: &'a Arenas<'a>,
) -> serde_json::Result<Json<'a>> {
    let mut parser = serde_json::Deserializer::from_str(text);
    let mut state = State { arenas, memory: builder.memory, open: Vec::new() };
    let root = Borrower { projection: builder.projection, state: &mut state }.deserialize(&mut parser)?;
    parser.end().map(|()| root)
}

struct State<'a, 'p> {
    arenas: &'a Arenas<'a>,
    memory: &'p Budget,
    /// The members of the objects that have not ended yet.
    open: Vec<(&'a str, Json<'a>)>,
}

struct Borrower<'a, 'p, 's> {
    projection: &'p Projection,
    state: &'s mut State<'a, 'p>,
}

impl<'a, 'p> Borrower<'a, 'p, '_> {
    fn keep<E>(self, value: impl Into<Value>) -> Result<Json<'a>, E> {
        Ok(Json::Value(self.state.arenas.values.alloc(value.into())))
    }

    fn builder(&self) -> Builder<'p> {
        Builder { projection: self.projection, memory: self.state.memory }
    }
}

impl<'a> DeserializeSeed<'a> for Borrower<'a, '_, '_> {
    type Value = Json<'a>;

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<Json<'a>, D::Error> {
        self.state.memory.spend(VALUE_BYTES).map_err(Error::custom)?;
        deserializer.deserialize_any(self)
    }
}

impl<'a> Visitor<'a> for Borrower<'a, '_, '_> {
    type Value = Json<'a>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Json<'a>, E> {
        Ok(Json::Value(&Value::Null))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json<'a>, E> {
        self.keep(value)
    }

    fn visit_i64<E>(self, value: i64) -> Result<Json<'a>, E> {
        self.keep(value)
    }

    fn visit_u64<E>(self, value: u64) -> Result<Json<'a>, E> {
        self.keep(value)
    }

    fn visit_f64<E>(self, value: f64) -> Result<Json<'a>, E> {
        self.keep(value)
    }

    fn visit_str<E>(self, value: &str) -> Result<Json<'a>, E> {
        self.keep(value)
    }

    fn visit_borrowed_str<E>(self, text: &'a str) -> Result<Json<'a>, E> {
        Ok(Json::Text(text))
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut seq: A) -> Result<Json<'a>, A::Error> {
        if self.projection.all {
            let value = self.builder().visit_seq(seq)?;
            return self.keep(value);
        }
        let projection = self.projection.of_elements();
        let mut elements = Vec::new();
        while let Some(element) = seq.next_element_seed(Borrower { projection, state: self.state })? {
            elements.push(element);
        }
        Ok(Json::Array(self.state.arenas.elements.alloc_extend(elements)))
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Json<'a>, A::Error> {
        // A wildcard needs every member, in the order of their names.
        if self.projection.of_children().is_some() {
            let value = self.builder().visit_map(map)?;
            return self.keep(value);
        }
        let state = self.state;
        state.memory.spend(OBJECT_BYTES).map_err(Error::custom)?;
        let first = state.open.len();
        let mut skipped = None;
        while let Some(Key(name)) = map.next_key()? {
            let Some(projection) = self.projection.of_member(&name) else {
                map.next_value::<IgnoredAny>()?;
                skipped = Some(name);
                continue;
            };
            let value = map.next_value_seed(Borrower { projection, state })?;
            match state.open[first..].iter_mut().find(|(known, _)| *known == name) {
                Some((_, earlier)) => *earlier = value,
                None => state.open.push((state.arenas.text(name), value)),
            }
        }
        // An object whose members were all skipped must not look like an empty reply.
        if let Some(name) = skipped.filter(|_| state.open.len() == first) {
            state.open.push((state.arenas.text(name), Json::Value(&Value::Null)));
        }
        Ok(Json::Object(state.arenas.members.alloc_extend(state.open.drain(first..))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last is another spelling of the first.
    const NAMES: [&str; 4] = ["a", "b", "c", r"\u0061"];

    fn text(random: &mut fastrand::Rng, depth: u32) -> String {
        let mut children = Vec::new();
        let kind = if depth == 0 { 0 } else { random.u8(..4) };
        for _ in 0..random.u8(..4) * kind.min(1) {
            let name = if kind == 1 { String::new() } else { format!(r#""{}":"#, NAMES[random.usize(..4)]) };
            children.push(name + &text(random, depth - 1));
        }
        match kind {
            0 => random.choice(["null", "true", "-1", "7", "0.5", r#""x""#, r#""\n""#]).unwrap().into(),
            1 => format!("[{}]", children.join(",")),
            _ => format!("{{{}}}", children.join(",")),
        }
    }

    #[test]
    fn borrowed_values_equal_owned_ones() {
        for seed in 0..5_000 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut projection = Projection::default();
            for _ in 0..random.u8(..4) {
                let mut end = &mut projection;
                for _ in 0..random.u8(1..4) {
                    end = if random.u8(..4) == 0 {
                        end.children()
                    } else {
                        end.member(NAMES[random.usize(..3)])
                    };
                }
                end.keep_all();
            }
            let text = text(&mut random, 4);
            let memory = Budget::new(usize::MAX, "");
            let arenas = Arenas::default();
            let borrowed =
                parse(&text, Builder { projection: &projection, memory: &memory }, &arenas).unwrap();
            assert_eq!(
                *borrowed.to_value(),
                super::super::build(&text, &projection, &memory).unwrap(),
                "{text}"
            );
        }
    }
}
