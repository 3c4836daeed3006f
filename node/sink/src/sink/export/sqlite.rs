//! Current items in an SQLite database, with a table for each rule. One transaction replaces their rows, and the user's
//! own tables, views and indexes stay.

use std::path::Path;

use anyhow::ensure;
use rusqlite::{Connection, OptionalExtension as _, params_from_iter, types::ValueRef};

use super::Export;
use crate::sink::table::{Cell, Schema};

/// SQLite keeps this comment with the definition of a table, which marks it as ours.
const MARK: &str = "/* Dolomedes replaces the rows of this table. */";
/// Follows the name of each column of ours. It constrains nothing.
const FIELD: &str = "CONSTRAINT dolomedes NULL";
/// Up to here, a float can hold every integer.
const MAX_EXACT: f64 = (1_u64 << 53) as f64;

fn definition(database: &Connection, name: &str) -> rusqlite::Result<Option<String>> {
    const QUERY: &str = "SELECT sql FROM sqlite_schema WHERE name = ? COLLATE NOCASE";
    database.query_row(QUERY, [name], |row| row.get(0)).optional()
}

fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn define(field: &str) -> String {
    format!("{} {FIELD}", quote(field))
}

impl Export<'_> {
    /// Writes them into the database at `path`, which is created if needed.
    pub fn write_sqlite(&self, path: &Path) -> anyhow::Result<()> {
        let all = self.schemas(true)?;
        // A relative path could be taken for a URI.
        let mut database = Connection::open(std::path::absolute(path)?)?;
        // Replacing rows must not cascade into the user's tables.
        database.execute_batch("PRAGMA foreign_keys = OFF")?;
        let transaction = database.transaction()?;
        let mut names = std::collections::HashSet::new();
        // A rule that has found nothing must not show the rows of an earlier save. Other tables may be another crawl's.
        for (rule, declared) in self.rules.into_iter().flat_map(|rules| rules.rules.item_types()) {
            let is_wanted = self.rule.is_none_or(|wanted| wanted == rule);
            let found = definition(&transaction, &rule)?.filter(|it| is_wanted && it.contains(MARK));
            if let Some(definition) = found {
                let columns = all.get(&rule).into_iter().flat_map(|schema| &schema.columns);
                let fields =
                    columns.map(|column| &*column.name).chain(declared.iter().map(|field| &*field.name));
                delete_rows(&transaction, &rule, &definition, &Vec::from_iter(fields))?;
            }
        }
        for (rule, schema) in all {
            ensure!(
                names.insert(rule.to_ascii_lowercase()),
                "SQLite cannot tell rule `{rule}` from one that differs only in case; rename it"
            );
            let schema = schema.flat();
            let columns = Vec::from_iter(schema.columns.iter().map(|column| quote(&column.name))).join(", ");
            prepare(&transaction, &rule, &schema)?;

            // SQLite divides integers without a remainder, so a column that has any fraction has only real numbers.
            let mut are_whole = vec![true; schema.columns.len()];
            self.in_groups(Some(&rule), &schema, |table| {
                for cells in table.rows() {
                    for (cell, is_whole) in cells.iter().zip(&mut are_whole) {
                        *is_whole &= !matches!(cell, Cell::Number(value) if value.fract() != 0.0 || value.abs() > MAX_EXACT);
                    }
                }
                Ok(())
            })?;

            let marks = vec!["?"; schema.columns.len()].join(", ");
            let mut insert =
                transaction.prepare(&format!("INSERT INTO {} ({columns}) VALUES ({marks})", quote(&rule)))?;
            self.in_groups(Some(&rule), &schema, |table| {
                for cells in table.rows() {
                    let values = cells.iter().zip(&are_whole).map(|(cell, is_whole)| match cell {
                        Cell::Bool(value) => ValueRef::Integer((*value).into()),
                        Cell::Integer(value) => ValueRef::Integer(*value),
                        Cell::Number(value) if *is_whole => ValueRef::Integer(*value as i64),
                        Cell::Number(value) => ValueRef::Real(*value),
                        Cell::Text(range) => table.text(range).into(),
                        Cell::Null | Cell::Time(_) | Cell::List(_) => ValueRef::Null,
                    });
                    insert.execute(params_from_iter(values))?;
                }
                Ok(())
            })?;
        }
        Ok(transaction.commit()?)
    }
}

/// Makes an empty table with all the columns. They have no declared type, which would turn the text `007` into a number once a
/// field's type changes.
fn prepare(database: &Connection, name: &str, schema: &Schema) -> anyhow::Result<()> {
    let table = quote(name);
    let fields = Vec::from_iter(schema.columns.iter().map(|column| &*column.name));
    let Some(definition) = definition(database, name)? else {
        let columns = Vec::from_iter(fields.iter().copied().map(define)).join(", ");
        return Ok(database.execute_batch(&format!("CREATE TABLE {table} ({MARK} {columns})"))?);
    };
    ensure!(
        definition.contains(MARK),
        "it has a table `{name}` that Dolomedes did not create; rename that, or choose another file"
    );

    delete_rows(database, name, &definition, &fields)?;
    let mut known = database.prepare("SELECT 1 FROM pragma_table_info(?) WHERE name = ? COLLATE NOCASE")?;
    for field in fields {
        if !known.exists([name, field])? {
            database.execute_batch(&format!("ALTER TABLE {table} ADD COLUMN {}", define(field)))?;
        }
    }
    Ok(())
}

/// Empties one of our tables, unless that would lose values in a column that the user has added.
fn delete_rows(database: &Connection, name: &str, definition: &str, fields: &[&str]) -> anyhow::Result<()> {
    let table = quote(name);
    // Earlier releases did not mark their columns, but created `_job` after the fields.
    let unmarked = definition.find("\"_job\"").map_or("", |at| &definition[..at + "\"_job\"".len()]);

    // Generated columns are not listed.
    let mut columns = database.prepare("SELECT name, dflt_value FROM pragma_table_info(?)")?;
    for column in columns.query_map([name], |row| Ok((row.get(0)?, row.get(1)?)))? {
        let (column, default): (String, Option<String>) = column?;
        let quoted = quote(&column);
        let is_field = fields.iter().any(|field| field.eq_ignore_ascii_case(&column));
        let was_field = definition.contains(&define(&column)) || unmarked.contains(&quoted);
        if is_field || was_field {
            continue;
        }

        let default = default.as_deref().unwrap_or("NULL");
        let filled =
            format!("SELECT 1 FROM {table} WHERE {quoted} IS NOT NULL AND {quoted} IS NOT ({default})");
        ensure!(
            !database.prepare(&filled)?.exists([])?,
            "replacing the rows of `{name}` would delete the values in your column `{column}`; move them to a table of \
             their own and drop the column, or choose another file"
        );
    }
    Ok(database.execute_batch(&format!("DELETE FROM {table}"))?)
}
