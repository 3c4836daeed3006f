//! Compiles the fields of a rule with `extract`.

use dolomedes_page::{
    convert::{Conversion, Type},
    select::Typed,
    typed::{Column, Extract, Presence, ValueType},
};

use super::{SOURCE_KEYS, Scope, forbid};
use crate::{
    expect::Bounds,
    rule::{Field, Source},
    yaml::{Result, Yaml},
};

impl Scope {
    pub(super) fn extract(&self, rule: &Yaml) -> Result<Option<Extract>> {
        let Some(extract) = rule.compile_at("extract", Extract::parse)? else { return Ok(None) };
        forbid(
            rule,
            &["each", "within", "call", "keep-failed"],
            "cannot be next to `extract`, which gives one item for a page; move it to another rule",
        )?;
        Ok(Some(extract))
    }

    /// The fields of the kind, and then those that the rule writes. One of those replaces the field with its name.
    pub(super) fn typed_fields(&self, rule: &Yaml, extract: Extract) -> Result<Vec<Field>> {
        let written = Vec::from_iter(rule.get("fields").into_iter().flat_map(Yaml::entries));
        let replaced = Vec::from_iter(
            written.iter().filter(|(_, it)| has_own_value(it)).map(|(name, _)| (*name).to_owned()),
        );
        let mut fields = Vec::new();
        for column in extract.columns() {
            if written.iter().all(|(name, _)| *name != column.name) {
                fields.push(field(extract, column, replaced.clone()));
            }
        }

        let names = Vec::from_iter(fields.iter().map(|field| field.name.to_string()));
        let scope = Self { extract: Some(extract), ..self.with_names(&names) };
        fields.extend(scope.fields(rule, "", &[])?);
        Ok(fields)
    }

    /// The typed field that a written one adjusts, because it has that name and no value of its own.
    pub(super) fn adjusted_field(&self, path: &str, yaml: &Yaml) -> Option<Field> {
        let extract = self.extract.filter(|_| !has_own_value(yaml))?;
        let column = extract.columns().into_iter().find(|column| column.name == path)?;
        Some(field(extract, column, Vec::new()))
    }
}

fn has_own_value(field: &Yaml) -> bool {
    let keys = [SOURCE_KEYS, &["first-of", "fields", "template", "carried"]].concat();
    field.is_list() || field.entries().any(|(key, _)| keys.contains(&key))
}

fn field(extract: Extract, column: Column, replaced: Vec<String>) -> Field {
    let kind = match column.value {
        ValueType::Text => None,
        ValueType::Number => Some(Type::Number),
        ValueType::Date => Some(Type::Date),
        ValueType::Boolean => Some(Type::Boolean),
    };
    let selector = Box::new(Typed { extract, field: column.name, replaced });
    Field {
        name: column.name.into(),
        path: column.name.into(),
        sources: vec![Source { selector, regex: None, is_json_ld: true }],
        fields: Vec::new(),
        template: None,
        conversion: Conversion { kind, locale: None, format: None, year: None },
        then: None,
        reads_page_url: false,
        download: false,
        emits: true,
        carried: None,
        replacements: Vec::new(),
        all: column.is_list,
        required: false,
        trim: None,
        default: None,
    }
}

/// Excuses the fields that many sites lack, unless the rule has a bound or a selector of its own for them.
pub(super) fn relax(bounds: &mut Bounds, rule: &Yaml, extract: Extract) {
    for Column { name, presence, .. } in extract.columns() {
        let is_written = rule.get("fields").and_then(|fields| fields.get(name)).is_some_and(has_own_value);
        match presence {
            _ if is_written || bounds.filled.iter().any(|(own, _)| own == name) => {}
            Presence::Expected => {}
            Presence::Optional => bounds.optional.push(name),
            Presence::Passing => bounds.filled.push((name.to_owned(), 0.0)),
        }
    }
}
