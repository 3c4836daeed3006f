//! Current items as tables. They may come from any versions of the rules, so the columns follow their values.

use std::{collections::BTreeMap, fmt};

use anyhow::ensure;
use bytes::Bytes;
use dolomedes_items::RuleVersion;
use dolomedes_rules::{FieldType, ValueType};
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::Value;

use super::{Export, Row};
use crate::sink::table::{self, Schema, Source, Table};

/// The size of the lines in one row group.
const GROUP_BYTES: usize = 16 << 20;
const MAX_FIELDS: usize = 10_000;

#[derive(Deserialize)]
struct Line {
    rule: String,
    #[serde(deserialize_with = "in_order")]
    data: Vec<(String, Value)>,
}

fn in_order<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<(String, Value)>, D::Error> {
    struct Members;
    impl<'de> Visitor<'de> for Members {
        type Value = Vec<(String, Value)>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            std::iter::from_fn(|| map.next_entry().transpose()).collect()
        }
    }
    from.deserialize_map(Members)
}

/// What the values of a field have in common. `None` before the first.
#[derive(Default)]
struct Seen {
    name: String,
    value: Option<ValueType>,
    list: Option<bool>,
}

impl Seen {
    fn add(&mut self, value: &Value) {
        if !value.is_null() && *self.list.get_or_insert(value.is_array()) != value.is_array() {
            self.list = Some(false);
            self.value = Some(ValueType::Text);
        }
        for value in value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice) {
            let kind = match value {
                _ if self.value == Some(ValueType::Text) => return,
                Value::Null => continue,
                Value::Bool(_) => ValueType::Boolean,
                // A longer integer would lose digits.
                Value::Number(number)
                    if number.is_f64() || number.as_i64().is_some_and(|it| it.unsigned_abs() <= 1 << 53) =>
                {
                    ValueType::Number
                }
                Value::String(text) if table::time(text).is_some() => ValueType::Date,
                _ => ValueType::Text,
            };
            self.value =
                Some(if self.value.is_none_or(|known| known == kind) { kind } else { ValueType::Text });
        }
    }

    fn into_type(self, declared: Option<&FieldType>) -> FieldType {
        let wanted = declared.map(|field| field.value);
        let value = match self.value.or(wanted) {
            Some(found) if Some(found) == wanted => found,
            Some(found @ (ValueType::Number | ValueType::Boolean)) => found,
            _ => ValueType::Text,
        };
        FieldType {
            name: self.name,
            value,
            list: self.list.or(declared.map(|field| field.list)).unwrap_or(false),
        }
    }
}

impl Export<'_> {
    /// The table of each rule. `with_former`: also of those whose items are all gone.
    pub(super) fn schemas(&self, with_former: bool) -> anyhow::Result<BTreeMap<String, Schema>> {
        let mut tables: BTreeMap<String, Vec<Seen>> = BTreeMap::new();
        let is_described = self.is_bare && self.items.count() == 0;
        self.items.scan(|line, is_selected| {
            // Among bare rows, one that is not selected only names the columns.
            if !is_selected && !is_described {
                if with_former {
                    tables.entry(serde_json::from_slice::<Row<'_>>(line.text)?.rule).or_default();
                }
                return Ok(());
            }
            let Line { rule, data } = serde_json::from_slice(line.text)?;
            let fields = tables.entry(rule).or_default();
            for (name, value) in data {
                let at = fields.iter().position(|field| field.name == name).unwrap_or_else(|| {
                    fields.push(Seen { name, ..Seen::default() });
                    fields.len() - 1
                });
                fields[at].add(&value);
            }
            ensure!(
                fields.len() + tables.len() <= MAX_FIELDS,
                "the items have over {MAX_FIELDS} fields; use the format jsonl"
            );
            Ok(())
        })?;

        tables.retain(|rule, _| self.rule.is_none_or(|wanted| wanted == rule));
        let mut schemas = BTreeMap::new();
        for (rule, fields) in tables {
            let schema = schema(&rule, fields, self.rules);
            schemas.insert(rule, if self.is_bare { schema.bare() } else { schema });
        }
        Ok(schemas)
    }

    /// The table for a format that holds only one.
    pub(super) fn only_schema(&self) -> anyhow::Result<Schema> {
        let mut all = self.schemas(false)?;
        ensure!(
            all.len() < 2,
            "a table holds the items of one rule; choose one: {}",
            Vec::from_iter(all.into_keys()).join(", ")
        );
        Ok(all.pop_first().map_or_else(|| schema("", Vec::new(), self.rules), |(_, schema)| schema))
    }

    /// Passes on the items of `rule`, or all.
    pub(super) fn in_groups(
        &self,
        rule: Option<&str>,
        schema: &Schema,
        mut write: impl FnMut(&Table) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut table = Table::new(schema.clone(), self.job);
        let mut bytes = 0;
        self.items.for_each(|line| {
            if let Some(rule) = rule
                && serde_json::from_slice::<Row<'_>>(line)?.rule != rule
            {
                return Ok(());
            }
            if bytes >= GROUP_BYTES {
                write(&std::mem::replace(&mut table, Table::new(schema.clone(), self.job)))?;
                bytes = 0;
            }
            bytes += line.len() + schema.columns.len() * size_of::<table::Cell>();
            table.push(Source { key: [0; 3], line: Bytes::copy_from_slice(line) })
        })?;
        write(&table)
    }
}

fn schema(rule: &str, fields: Vec<Seen>, rules: Option<&RuleVersion>) -> Schema {
    let declared = rules.and_then(|rules| rules.rules.item_types().remove(rule)).unwrap_or_default();
    let mut types = Vec::new();
    for field in fields {
        let declared = declared.iter().find(|it| it.name == field.name);
        types.push(field.into_type(declared));
    }
    Schema::items(rule, "", &types).current().with_site()
}
