//! A JSON value as selectors see it. The parts of a page that they only walk through borrow from its text.

use std::borrow::Cow;

use serde_json::Value;

#[derive(Clone, Copy)]
pub enum Json<'a> {
    /// Any value. An array or object has this form if it is selected, or searched by more than names and indexes.
    Value(&'a Value),
    Text(&'a str),
    Array(&'a [Json<'a>]),
    /// The members that rules name, without duplicates.
    Object(&'a [(&'a str, Json<'a>)]),
}

impl<'a> Json<'a> {
    pub fn is_null(self) -> bool {
        matches!(self, Self::Value(Value::Null))
    }

    pub fn is_array(self) -> bool {
        matches!(self, Self::Array(_) | Self::Value(Value::Array(_)))
    }

    /// The size of an array or object.
    #[expect(clippy::len_without_is_empty, reason = "a scalar has no length")]
    pub fn len(self) -> Option<usize> {
        match self {
            Self::Array(elements) => Some(elements.len()),
            Self::Object(members) => Some(members.len()),
            Self::Value(Value::Array(elements)) => Some(elements.len()),
            Self::Value(Value::Object(members)) => Some(members.len()),
            Self::Value(_) | Self::Text(_) => None,
        }
    }

    pub fn as_str(self) -> Option<&'a str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Value(value) => value.as_str(),
            Self::Array(_) | Self::Object(_) => None,
        }
    }

    pub(crate) fn member(self, name: &str) -> Option<Self> {
        match self {
            Self::Object(members) => {
                members.iter().find(|(known, _)| *known == name).map(|&(_, value)| value)
            }
            Self::Value(value) => value.get(name).map(Self::Value),
            Self::Array(_) | Self::Text(_) => None,
        }
    }

    pub(crate) fn element(self, index: usize) -> Option<Self> {
        match self {
            Self::Array(elements) => elements.get(index).copied(),
            Self::Value(value) => value.get(index).map(Self::Value),
            Self::Object(_) | Self::Text(_) => None,
        }
    }

    /// The elements of an array, or the values of an object.
    pub fn children(self) -> Box<dyn Iterator<Item = Self> + 'a> {
        match self {
            Self::Array(elements) => Box::new(elements.iter().copied()),
            Self::Object(members) => Box::new(members.iter().map(|&(_, value)| value)),
            Self::Value(Value::Array(elements)) => Box::new(elements.iter().map(Self::Value)),
            Self::Value(Value::Object(members)) => Box::new(members.values().map(Self::Value)),
            Self::Value(_) | Self::Text(_) => Box::new(std::iter::empty()),
        }
    }

    #[inline]
    pub fn to_value(self) -> Cow<'a, Value> {
        Cow::Owned(match self {
            Self::Value(value) => return Cow::Borrowed(value),
            Self::Text(text) => text.into(),
            Self::Array(elements) => elements.iter().map(|it| it.to_value().into_owned()).collect(),
            Self::Object(members) => {
                members.iter().map(|&(name, it)| (name, it.to_value().into_owned())).collect()
            }
        })
    }
}
