//! The types of the items that a rule file produces, for sinks with typed columns.

use std::collections::BTreeMap;

use dolomedes_page::{convert::Type, typed::ValueType};
use serde::{Deserialize, Serialize};

use super::{RuleSet, rule::Field};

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

impl RuleSet {
    /// The types of the fields of each rule that gives items.
    pub fn item_types(&self) -> ItemTypes {
        let mut types = ItemTypes::new();
        for rule in
            self.rules.iter().filter(|rule| rule.emits && (!rule.fields.is_empty() || rule.call.is_some()))
        {
            types.insert(rule.name.clone(), rule.written_fields().map(|field| self.type_of(field)).collect());
        }
        types
    }

    fn type_of(&self, field: &Field) -> FieldType {
        let (mut value, mut list) = own_type(field);
        if let Some(name) = field.carried.as_ref().filter(|_| field.conversion.kind.is_none()) {
            let carriers = self
                .rules
                .iter()
                .filter(|rule| rule.follow.iter().any(|link| link.plan.carry.contains(name)));
            let origins = carriers.flat_map(|rule| &rule.fields).filter(|it| *it.name == **name);
            let mut types =
                origins.filter(|it| it.carried.is_none() || it.conversion.kind.is_some()).map(own_type);
            if let Some(first) = types.next()
                && types.all(|other| other == first)
            {
                (value, list) = first;
            }
        }
        FieldType { name: field.name.to_string(), value, list }
    }
}

/// The type of its values, and whether it is a list.
fn own_type(field: &Field) -> (ValueType, bool) {
    let value = match field.conversion.kind.filter(|_| field.all == field.is_list()) {
        Some(Type::Number) => ValueType::Number,
        Some(Type::Date) => ValueType::Date,
        Some(Type::Boolean) => ValueType::Boolean,
        Some(Type::String | Type::Url | Type::Html | Type::Text | Type::Markdown) | None => ValueType::Text,
    };
    (value, field.is_list())
}
