//! One CSV or Parquet file in memory, with the columns that the sinks give the same lines.

use bytes::Bytes;
use dolomedes_items::RuleVersion;
use dolomedes_rules::{FieldType, ValueType};

use super::{KEY, Schema, Source, Table};
use crate::sink::{
    ColumnTypes, Format,
    kinds::{csv, parquet},
};

/// The table of records, or of the items of `rule`. Its fields are those of all `versions`, newest first; one that has
/// changed its type is text. It is CSV unless `format` is Parquet.
pub fn table_file(
    job: &str,
    lines: Vec<Bytes>,
    rule: Option<(&str, &[RuleVersion])>,
    format: Format,
) -> anyhow::Result<Vec<u8>> {
    // Quotes within a string are escaped, so these can only be keys.
    let any_has = |key: &[u8]| lines.iter().any(|line| memchr::memmem::find(line, key).is_some());
    let mut schema = match rule {
        None if any_has(br#","metadata":{"#) => Schema::pages_with_metadata(),
        None => Schema::pages(),
        Some((rule, versions)) => {
            let schema = Schema::items(rule, "", &fields(rule, versions));
            if any_has(br#"],"change":""#) { schema.with_changes() } else { schema }
        }
    };
    // They locate a line in a node's spool, which these lines have left.
    schema.columns.retain(|column| !KEY.contains(&column.name.as_str()));
    schema.key = &[];
    let mut table = Table::new(if format == Format::Parquet { schema } else { schema.untyped() }, job);
    lines.into_iter().try_for_each(|line| table.push(Source { key: [0; 3], line }))?;
    match format {
        Format::Parquet => parquet::encode_as(&table, ColumnTypes::default()),
        _ => csv::CsvEncoder::default().encode(&table, true),
    }
}

fn fields(rule: &str, versions: &[RuleVersion]) -> Vec<FieldType> {
    let mut all: Vec<FieldType> = Vec::new();
    for field in versions.iter().filter_map(|version| version.rules.item_types().remove(rule)).flatten() {
        match all.iter_mut().find(|known| known.name == field.name) {
            None => all.push(field),
            Some(known) if (known.value, known.list) != (field.value, field.list) => {
                (known.value, known.list) = (ValueType::Text, false);
            }
            Some(_) => {}
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_of_several_versions_lose_no_field() {
        let version =
            |fields| RuleVersion::parse(format!("rules: [{{name: r, fields: {{{fields}}}}}]")).unwrap();
        let versions = [version("a: {css: a, type: number}"), version("a: {css: a, all: true}, b: {css: b}")];
        let types: Vec<_> =
            fields("r", &versions).into_iter().map(|it| (it.name, it.value, it.list)).collect();
        assert_eq!(types, [("a".into(), ValueType::Text, false), ("b".into(), ValueType::Text, false)]);
        let lines = vec![r#"{"data":{"a":["x"],"b":"=1"}}"#.into(), r#"{"data":{"a":2}}"#.into()];
        let csv = table_file("j", lines, Some(("r", &versions)), Format::Csv).unwrap();
        let rows: Vec<Vec<String>> = ::csv::Reader::from_reader(&csv[..])
            .records()
            .map(|row| row.unwrap().iter().take(2).map(String::from).collect())
            .collect();
        assert_eq!(rows, [[r#"["x"]"#, "'=1"], ["2", ""]]);
    }
}
