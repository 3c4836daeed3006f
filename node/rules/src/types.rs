//! The types of the items that a rule file produces, for sinks with typed columns.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{RuleSet, convert::Type, rule::Field};

/// The top-level fields of each rule that has any, by rule name.
pub type ItemTypes = BTreeMap<String, Vec<FieldType>>;

/// A field of a rule's items.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FieldType {
    /// The field's key.
    pub name: String,
    /// The type of its values.
    pub value: ValueType,
    /// Whether it holds a list of them.
    pub list: bool,
}

/// The type of a field's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ValueType {
    /// Also nested fields and fields without a type.
    Text,
    /// A number.
    Number,
    /// A date or a time.
    Date,
    /// True or false.
    Boolean,
}

impl RuleSet {
    #[doc(hidden)]
    pub fn item_types(&self) -> ItemTypes {
        let describe = |field: &Field| FieldType {
            name: field.name.to_string(),
            value: match field.conversion.kind.filter(|_| field.all == field.is_list()) {
                Some(Type::Number) => ValueType::Number,
                Some(Type::Date) => ValueType::Date,
                Some(Type::Boolean) => ValueType::Boolean,
                Some(Type::String | Type::Url | Type::Html | Type::Text | Type::Markdown) | None => {
                    ValueType::Text
                }
            },
            list: field.is_list(),
        };
        let with_fields = self.rules.iter().filter(|rule| rule.emits && !rule.fields.is_empty());
        with_fields.map(|rule| (rule.name.clone(), rule.fields.iter().map(describe).collect())).collect()
    }
}
