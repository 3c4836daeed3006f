//! Gives each column name in a folder of Parquet files one type, so that the files can be read together. A retyped field
//! moves to a column whose name includes the type. A core.

use std::collections::{BTreeMap, HashSet};

use anyhow::{Context as _, ensure};
use dolomedes_rules::ItemTypes;
use serde::{Deserialize, Serialize};

use super::Schema;

const FORMAT: u8 = 1;

/// The type that first had each column name. Entries are never changed or removed, so a field's column is stable.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ColumnTypes {
    /// By table, and by name in lower case, since DuckDB ignores case.
    tables: BTreeMap<String, BTreeMap<String, String>>,
}

impl ColumnTypes {
    /// The checkpoint through which the nodes of a job agree, even if one of them missed a version of the rules.
    pub fn checkpoint_name(job: &str) -> String {
        format!("job/{job}/columns")
    }

    /// A version byte, then JSON.
    pub fn encode(&self) -> anyhow::Result<Vec<u8>> {
        Ok([vec![FORMAT], serde_json::to_vec(self)?].concat())
    }

    /// Reads the output of [`encode`](Self::encode).
    pub fn decode(bytes: &[u8]) -> anyhow::Result<Self> {
        let (&format, json) = bytes.split_first().context("the column types are empty")?;
        ensure!(format == FORMAT, "the column types have format {format}, which this release does not know");
        serde_json::from_slice(json).context("the column types are damaged")
    }

    /// Reserves columns for the next version of the rules.
    pub fn add(&mut self, types: &ItemTypes) {
        for (rule, fields) in types {
            self.assign(&Schema::items(rule, "", fields));
        }
    }

    /// Takes the names that are still free from `other`.
    pub(in crate::sink) fn merge(&mut self, other: Self) {
        for (table, mut types) in other.tables {
            let own = self.tables.entry(table).or_default();
            types.append(own);
            *own = types;
        }
    }

    /// The name of each column of `schema`. Reserves those that are new.
    pub(in crate::sink) fn assign(&mut self, schema: &Schema) -> Vec<String> {
        let (types, mut taken) = (self.tables.entry(schema.path()).or_default(), HashSet::new());
        let plain: HashSet<String> = schema.columns.iter().map(|column| column.name.to_lowercase()).collect();
        let mut names = Vec::new();
        for column in &schema.columns {
            let (mut name, suffix) = (column.name.clone(), column.type_suffix());
            while column.is_field()
                && *types.entry(name.to_lowercase()).or_insert_with(|| suffix.clone()) != suffix
            {
                name.push_str(&suffix);
                while plain.contains(&name.to_lowercase()) || taken.contains(&name.to_lowercase()) {
                    name.push('_');
                }
            }
            taken.insert(name.to_lowercase());
            names.push(name);
        }
        names
    }
}

#[cfg(test)]
mod tests {
    use dolomedes_rules::RuleSet;

    use super::*;

    #[test]
    fn a_name_keeps_its_first_type() {
        let mut columns = ColumnTypes::default();
        for (fields, wanted) in [
            ("a: {css: a, type: number}", "a"),
            ("a: {css: a, type: date}, b: {css: a}", "a__date b"),
            ("A: {css: a}, b: {css: a, all: true}", "A__string b__string_list"),
            ("a: {css: a, type: date}, a__date: {css: a}", "a__date_ a__date__string"),
            ("a: {css: a, type: number}, b: {css: a}", "a b"),
        ] {
            let types =
                RuleSet::parse(&format!("rules: [{{name: r, fields: {{{fields}}}}}]")).unwrap().item_types();
            columns.add(&types);
            let mut stored = ColumnTypes::decode(&columns.encode().unwrap()).unwrap();
            let names = stored.assign(&Schema::items("r", "", &types["r"]));
            assert_eq!(names[..types["r"].len()].join(" "), wanted);
            assert_eq!(stored, columns);
        }
        assert!(ColumnTypes::decode(b"\x02{}").unwrap_err().to_string().contains("format 2"));
    }
}
