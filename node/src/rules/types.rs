//! The types of the items that a rule file produces, for sinks with typed columns.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{RuleSet, convert::Type, rule::Field};

/// The top-level fields of each rule that has any, by rule name.
pub(crate) type ItemTypes = BTreeMap<String, Vec<FieldType>>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FieldType {
    pub name: String,
    pub value: ValueType,
    pub list: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ValueType {
    /// Also nested fields and fields without a type.
    Text,
    Number,
    Date,
}

impl RuleSet {
    pub(crate) fn item_types(&self) -> ItemTypes {
        let describe = |field: &Field| FieldType {
            name: field.name.to_string(),
            value: match field.conversion.kind {
                Some(Type::Number) => ValueType::Number,
                Some(Type::Date) => ValueType::Date,
                Some(Type::String | Type::Url | Type::Html) | None => ValueType::Text,
            },
            list: field.all,
        };
        let with_fields = self.rules.iter().filter(|rule| !rule.fields.is_empty());
        with_fields.map(|rule| (rule.name.clone(), rule.fields.iter().map(describe).collect())).collect()
    }
}
