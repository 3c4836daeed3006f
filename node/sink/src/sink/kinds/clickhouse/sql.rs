//! The statements of the ClickHouse sink, and how a schema maps onto an existing table. A core.

use std::collections::HashMap;

use anyhow::{bail, ensure};
use klickhouse::{Type, Tz};

use super::server::Server;
use crate::sink::table::{Column, KEY, Kind, Schema, Shape};

pub(super) const VERSION: &str = "SELECT version()";

/// What the server's version supports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Legacy,
    /// Has `DateTime64` from 1900 to 2299, and fsync.
    Current,
}

impl Dialect {
    pub(super) fn of(version: &str) -> Self {
        match version.split('.').next().and_then(|major| major.parse::<u32>().ok()) {
            Some(..23) => Self::Legacy,
            _ => Self::Current,
        }
    }

    fn column_type(self, kind: Kind, shape: Shape) -> Type {
        let scalar = match kind {
            Kind::Text => Type::String,
            Kind::Integer => Type::Int64,
            Kind::Number => Type::Float64,
            Kind::Bool => Type::UInt8,
            Kind::Time if self == Self::Legacy => Type::DateTime(Tz::UTC),
            Kind::Time => Type::DateTime64(3, Tz::UTC),
        };
        match shape {
            Shape::Required => scalar,
            Shape::Optional => Type::Nullable(Box::new(scalar)),
            Shape::List => Type::Array(Box::new(scalar)),
        }
    }
}

/// The name and type in the table of each column of a schema.
pub(super) type Layout = Vec<(String, Type)>;

/// Builds the statements for one table.
pub(super) struct TableSql<'a> {
    database: &'a str,
    table: String,
    schema: &'a Schema,
}

impl<'a> TableSql<'a> {
    pub(super) fn new(server: &'a Server, schema: &'a Schema) -> Self {
        let table = format!("{}{}", server.prefix, schema.path().replace('/', "_"));
        Self { database: &server.database, table, schema }
    }

    pub(super) fn name(&self) -> String {
        format!("{}.{}", identifier(self.database), identifier(&self.table))
    }

    pub(super) fn find_database(&self) -> String {
        format!("SELECT name FROM system.databases WHERE name = {}", literal(self.database))
    }

    pub(super) fn create_database(&self) -> String {
        format!("CREATE DATABASE IF NOT EXISTS {}", identifier(self.database))
    }

    pub(super) fn columns(&self) -> String {
        let (database, table) = (literal(self.database), literal(&self.table));
        format!("SELECT name, type FROM system.columns WHERE database = {database} AND table = {table}")
    }

    pub(super) fn create(&self, dialect: Dialect) -> String {
        let define = |column: &Column| {
            format!("{} {}", identifier(&column.name), dialect.column_type(column.kind, column.shape))
        };
        let columns = self.schema.columns.iter().map(define).collect::<Vec<_>>().join(", ");
        let settings = match dialect {
            Dialect::Legacy => "",
            Dialect::Current => " SETTINGS fsync_after_insert = 1, fsync_part_directory = 1",
        };
        let (name, key) = (self.name(), self.schema.key.join(", "));
        format!(
            "CREATE TABLE IF NOT EXISTS {name} ({columns}) ENGINE = MergeTree() ORDER BY ({key}){settings}"
        )
    }

    /// Maps the schema onto a table with the `existing` columns and types. The result may have further columns.
    pub(super) fn layout(
        &self,
        existing: &HashMap<String, String>,
        dialect: Dialect,
    ) -> anyhow::Result<Layout> {
        const REMEDY: &str = "change the table, or choose another database or `?prefix=`";
        for key in self.schema.key {
            ensure!(existing.contains_key(*key), "the table {} has no column `{key}`; {REMEDY}", self.name());
        }
        let mut layout = Layout::new();
        for column in &self.schema.columns {
            let wanted = dialect.column_type(column.kind, column.shape);
            let mut name = column.name.clone();
            let found = loop {
                let Some(declared) = existing.get(&name) else { break wanted };
                if let Some(found) = matching(declared, column.kind, column.shape) {
                    break found;
                }
                if !column.is_field() || !is_field_type(declared) {
                    bail!(
                        "the column `{name}` of {} has type {declared}, not {wanted}; {REMEDY}",
                        self.name()
                    );
                }
                name.push_str(&column.type_suffix());
                while self.schema.columns.iter().any(|other| other.name == name) {
                    name.push('_');
                }
            };
            layout.push((name, found));
        }
        Ok(layout)
    }

    /// `None` if the table has all columns of `layout`.
    pub(super) fn add_columns(&self, layout: &Layout, existing: &HashMap<String, String>) -> Option<String> {
        let missing = layout.iter().filter(|(name, _)| !existing.contains_key(name));
        let actions: Vec<_> =
            missing.map(|(name, kind)| format!("ADD COLUMN {} {kind}", identifier(name))).collect();
        (!actions.is_empty()).then(|| format!("ALTER TABLE {} {}", self.name(), actions.join(", ")))
    }

    pub(super) fn insert(&self, layout: &Layout, stream: i64) -> String {
        let columns: Vec<_> = layout.iter().map(|(name, _)| identifier(name)).collect();
        format!("{} {} ({}) VALUES", insert_prefix(stream), self.name(), columns.join(", "))
    }

    /// Selects the sequence and item numbers that the table has in a range of records.
    pub(super) fn keys(&self, stream: i64, first: i64, last: i64) -> String {
        let ([by_stream, sequence, _], name) = (KEY, self.name());
        let item = self.schema.key.get(2).unwrap_or(&"toInt64(0)");
        format!(
            "SELECT {sequence}, {item} FROM {name} WHERE {by_stream} = {stream} AND {sequence} BETWEEN {first} AND {last}"
        )
    }
}

/// Selects a row for each insert of `stream` that the server is still running.
pub(super) fn running_inserts(stream: i64) -> String {
    format!("SELECT 1 FROM system.processes WHERE position(query, {}) = 1", literal(&insert_prefix(stream)))
}

fn insert_prefix(stream: i64) -> String {
    format!("INSERT INTO /* dolomedes {stream} */")
}

/// The type that `declared` spells, if either dialect uses it for such a column. Tables outlive server upgrades.
fn matching(declared: &str, kind: Kind, shape: Shape) -> Option<Type> {
    let types = [Dialect::Legacy, Dialect::Current].map(|dialect| dialect.column_type(kind, shape));
    types.into_iter().find(|known| known.to_string() == declared.replace(' ', ""))
}

/// Whether another version of a rule could have created a column of this type.
fn is_field_type(declared: &str) -> bool {
    let fits = |kind| {
        [Shape::Optional, Shape::List].into_iter().any(|shape| matching(declared, kind, shape).is_some())
    };
    [Kind::Text, Kind::Number, Kind::Time, Kind::Bool].into_iter().any(fits)
}

fn identifier(name: &str) -> String {
    format!("`{}`", name.replace('\\', r"\\").replace('`', r"\`"))
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', r"\\").replace('\'', r"\'"))
}
