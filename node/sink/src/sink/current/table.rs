//! Current items as one CSV or Parquet file. They may come from any versions of the rules, so the columns follow their values.

use std::{collections::BTreeSet, fmt, io::Write};

use anyhow::ensure;
use bytes::Bytes;
use dolomedes_items::RuleVersion;
use dolomedes_rules::{FieldType, ValueType};
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::Value;

use super::CurrentItems;
use crate::sink::{
    ColumnTypes, CsvEncoder, TableFormat,
    kinds::parquet,
    table::{self, Schema, Source, Table},
};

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

fn schema(items: &CurrentItems, rules: Option<&RuleVersion>) -> anyhow::Result<Schema> {
    let mut names = BTreeSet::new();
    let mut fields: Vec<Seen> = Vec::new();
    items.for_each(|line| {
        let Line { rule, data } = serde_json::from_slice(line)?;
        names.insert(rule);
        for (name, value) in data {
            let at = fields.iter().position(|field| field.name == name).unwrap_or_else(|| {
                fields.push(Seen { name, ..Seen::default() });
                fields.len() - 1
            });
            fields[at].add(&value);
        }
        ensure!(
            fields.len() + names.len() <= MAX_FIELDS,
            "the items have over {MAX_FIELDS} fields; use the format jsonl"
        );
        Ok(())
    })?;
    ensure!(
        names.len() < 2,
        "a table holds the items of one rule; choose one: {}",
        Vec::from_iter(names).join(", ")
    );
    let rule = names.pop_first().unwrap_or_default();
    let declared = rules.and_then(|rules| rules.rules.item_types().remove(&rule)).unwrap_or_default();
    let mut types = Vec::new();
    for field in fields {
        let declared = declared.iter().find(|it| it.name == field.name);
        types.push(field.into_type(declared));
    }
    Ok(Schema::items(&rule, "", &types).current())
}

pub(super) fn write(
    items: &CurrentItems,
    out: &mut (impl Write + Send),
    format: TableFormat,
    csv: &mut CsvEncoder,
    job: &str,
    rules: Option<&RuleVersion>,
) -> anyhow::Result<()> {
    let schema = schema(items, rules)?;
    if format == TableFormat::Csv {
        let mut needs_header = true;
        return in_groups(items, &schema.untyped(), job, |table| {
            Ok(out.write_all(&csv.encode(table, std::mem::take(&mut needs_header))?)?)
        });
    }
    let mut file = parquet::begin(out, &schema, ColumnTypes::default())?;
    in_groups(items, &schema, job, |table| parquet::append(&mut file, table))?;
    file.close()?;
    Ok(())
}

fn in_groups(
    items: &CurrentItems,
    schema: &Schema,
    job: &str,
    mut write: impl FnMut(&Table) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut table = Table::new(schema.clone(), job);
    let mut bytes = 0;
    items.for_each(|line| {
        if bytes >= GROUP_BYTES {
            write(&std::mem::replace(&mut table, Table::new(schema.clone(), job)))?;
            bytes = 0;
        }
        bytes += line.len() + schema.columns.len() * size_of::<table::Cell>();
        table.push(Source { key: [0; 3], line: Bytes::copy_from_slice(line) })
    })?;
    write(&table)
}
