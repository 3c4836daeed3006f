//! Rows in the text format of `COPY`. A core.

use std::fmt::Write as _;

use bytes::Bytes;
use chrono::{DateTime, Datelike as _, SecondsFormat};

use crate::sink::table::{Cell, Table};

pub(super) fn encode(table: &Table, rows: &[usize]) -> Bytes {
    let mut out = String::new();
    for &row in rows {
        for cell in table.row(row) {
            match cell {
                Cell::List(cells) => escape(&array(table, cells), &mut out),
                Cell::Text(range) => escape(table.text(range), &mut out),
                cell if !scalar(cell, &mut out) => out.push_str("\\N"),
                _ => {}
            }
            out.push('\t');
        }
        out.pop();
        out.push('\n');
    }
    out.into()
}

/// Returns false for null, and for a year that needs another notation.
fn scalar(cell: &Cell, out: &mut String) -> bool {
    match cell {
        Cell::Bool(value) => write!(out, "{value}").is_ok(),
        Cell::Integer(value) => write!(out, "{value}").is_ok(),
        // The owner may have made the column an integer.
        Cell::Number(value) if value.fract() == 0.0 && value.abs() < 1e18 => write!(out, "{value}").is_ok(),
        Cell::Number(value) => write!(out, "{value:?}").is_ok(),
        Cell::Time(ms) => {
            let time = DateTime::from_timestamp_millis(*ms).filter(|time| (1..=9_999).contains(&time.year()));
            out.extend(time.map(|time| time.to_rfc3339_opts(SecondsFormat::Millis, true)));
            time.is_some()
        }
        Cell::Null | Cell::Text(_) | Cell::List(_) => false,
    }
}

fn array(table: &Table, cells: &[Cell]) -> String {
    let mut elements = Vec::new();
    for cell in cells {
        let mut text = String::new();
        if let Cell::Text(range) = cell {
            elements.push(format!("\"{}\"", table.text(range).replace('\\', r"\\").replace('"', "\\\"")));
        } else if scalar(cell, &mut text) {
            elements.push(text);
        }
    }
    format!("{{{}}}", elements.join(","))
}

fn escape(text: &str, out: &mut String) {
    let mut from = 0;
    for (at, byte) in text.bytes().enumerate() {
        let escaped = match byte {
            b'\\' => r"\\",
            b'\t' => r"\t",
            b'\n' => r"\n",
            b'\r' => r"\r",
            // PostgreSQL's text cannot hold it. `_data` keeps the escape.
            0 => "\u{fffd}",
            _ => continue,
        };
        out.push_str(&text[from..at]);
        out.push_str(escaped);
        from = at + 1;
    }
    out.push_str(&text[from..]);
}
