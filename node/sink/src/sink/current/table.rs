//! Current items as tables. They may come from any versions of the rules, so the columns follow their values.

use std::{collections::BTreeMap, fmt, io::Write};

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

#[derive(Deserialize)]
struct Named {
    rule: String,
}

/// The table of each rule. `with_former`: also of those whose items are all gone.
pub(super) fn schemas(
    items: &CurrentItems,
    rules: Option<&RuleVersion>,
    with_former: bool,
) -> anyhow::Result<BTreeMap<String, Schema>> {
    let mut tables: BTreeMap<String, Vec<Seen>> = BTreeMap::new();
    items.scan(|number, line, _| {
        if !items.is_selected(number) {
            if with_former {
                tables.entry(serde_json::from_slice::<Named>(line)?.rule).or_default();
            }
            return Ok(());
        }
        let Line { rule, data } = serde_json::from_slice(line)?;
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
    tables.retain(|rule, _| items.rule.as_ref().is_none_or(|wanted| wanted == rule));
    let mut schemas = BTreeMap::new();
    for (rule, fields) in tables {
        let schema = schema(&rule, fields, rules);
        schemas.insert(rule, if items.is_bare { schema.bare() } else { schema });
    }
    Ok(schemas)
}

fn schema(rule: &str, fields: Vec<Seen>, rules: Option<&RuleVersion>) -> Schema {
    let declared = rules.and_then(|rules| rules.rules.item_types().remove(rule)).unwrap_or_default();
    let mut types = Vec::new();
    for field in fields {
        let declared = declared.iter().find(|it| it.name == field.name);
        types.push(field.into_type(declared));
    }
    Schema::items(rule, "", &types).current()
}

pub(super) fn write(
    items: &CurrentItems,
    out: &mut (impl Write + Send),
    format: TableFormat,
    csv: &mut CsvEncoder,
    job: &str,
    rules: Option<&RuleVersion>,
) -> anyhow::Result<()> {
    let mut all = schemas(items, rules, false)?;
    ensure!(
        all.len() < 2,
        "a table holds the items of one rule; choose one: {}",
        Vec::from_iter(all.into_keys()).join(", ")
    );
    let schema = all.pop_first().map_or_else(|| schema("", Vec::new(), rules), |(_, schema)| schema);
    if format == TableFormat::Csv {
        let mut needs_header = true;
        return in_groups(items, None, &schema.untyped(), job, |table| {
            Ok(out.write_all(&csv.encode(table, std::mem::take(&mut needs_header))?)?)
        });
    }
    let mut file = parquet::begin(out, &schema, ColumnTypes::default())?;
    in_groups(items, None, &schema, job, |table| parquet::append(&mut file, table))?;
    file.close()?;
    Ok(())
}

/// Passes on the items of `rule`, or all.
pub(super) fn in_groups(
    items: &CurrentItems,
    rule: Option<&str>,
    schema: &Schema,
    job: &str,
    mut write: impl FnMut(&Table) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut table = Table::new(schema.clone(), job);
    let mut bytes = 0;
    items.for_each(|line| {
        if let Some(rule) = rule
            && serde_json::from_slice::<Named>(line)?.rule != rule
        {
            return Ok(());
        }
        if bytes >= GROUP_BYTES {
            write(&std::mem::replace(&mut table, Table::new(schema.clone(), job)))?;
            bytes = 0;
        }
        bytes += line.len() + schema.columns.len() * size_of::<table::Cell>();
        table.push(Source { key: [0; 3], line: Bytes::copy_from_slice(line) })
    })?;
    write(&table)
}
