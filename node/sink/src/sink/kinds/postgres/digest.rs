//! The digest of a row's values, computed alike from an item and by the server. A core.
//!
//! Where a type that the owner has chosen changes a value, the digests differ, which only costs a closer comparison.

use std::fmt::Write as _;

use aws_lc_rs::digest::{SHA256, digest};
use xxhash_rust::xxh3::xxh3_64;

use super::sql::{Existing, Load, quoted};
use crate::sink::table::{Cell, Table};

/// The columns that count besides the fields. The others say when and how an item was last read.
pub(super) const OWN: [&str; 3] = ["_data", "_id", "_url"];

fn label(column: &str) -> String {
    format!("|{:x}=", xxh3_64(column.as_bytes()) as u16)
}

/// The id and digest of each row.
pub(super) fn of_items<'t>(table: &'t Table, load: &Load) -> Vec<(&'t str, i64)> {
    let mut columns = Vec::new();
    for (at, (column, name)) in table.schema.columns.iter().zip(&load.columns).enumerate() {
        if column.is_field() || OWN.contains(&name.as_str()) {
            columns.push((name, label(name), at));
        }
    }
    columns.sort();

    let mut rows = Vec::new();
    let mut text = String::new();
    for row in table.rows() {
        let mut id = "";
        text.clear();
        for (name, label, at) in &columns {
            let cells =
                if let Cell::List(cells) = &row[*at] { cells } else { std::slice::from_ref(&row[*at]) };
            for cell in cells {
                // Writing to a string cannot fail.
                let _ = match cell {
                    Cell::Text(range) => {
                        if *name == "_id" {
                            id = table.text(range);
                        }
                        write!(text, "{label}{}", table.text(range))
                    }
                    Cell::Bool(value) => write!(text, "{label}{value}"),
                    Cell::Number(value) => write!(text, "{label}{:016x}", value.to_bits()),
                    Cell::Integer(value) | Cell::Time(value) => write!(text, "{label}{value}"),
                    Cell::Null | Cell::List(_) => continue,
                };
            }
        }
        let hash = digest(&SHA256, text.as_bytes());
        rows.push((id, i64::from_be_bytes(hash.as_ref().first_chunk().copied().unwrap_or_default())));
    }
    rows
}

/// The same as an expression over the row `t`. `loaded` are the columns that items are written to, or that they clear.
pub(super) fn expression(existing: &Existing, loaded: &std::collections::BTreeSet<String>) -> String {
    let mut parts = Vec::new();
    for (name, (kind, _)) in existing {
        let is_field = loaded.contains(name) && !name.starts_with('_');
        if !is_field && !OWN.contains(&name.as_str()) {
            continue;
        }
        let labelled = |value: &str| {
            let text = match kind.split(['(', '[']).next().unwrap_or_default() {
                "double precision" | "numeric" | "integer" | "bigint" => {
                    format!("encode(float8send({value}::float8), 'hex')")
                }
                "timestamp with time zone" => format!("round(extract(epoch FROM {value}) * 1000)::text"),
                _ => format!("{value}::text"),
            };
            format!("'{}' || {text}", label(name))
        };
        let column = format!("t.{}", quoted(name));
        parts.push(if kind.ends_with("[]") {
            format!("(SELECT string_agg({}, '') FROM unnest({column}) e)", labelled("e"))
        } else {
            labelled(&column)
        });
    }
    format!(
        "('x' || encode(sha256(convert_to(array_to_string(ARRAY[{}], ''), 'UTF8')), 'hex'))::bit(64)::bigint",
        parts.join(", ")
    )
}
