//! JSON lines as typed rows, for the sinks that have columns. A core.

mod json;
mod schema;

use std::ops::Range;

use bytes::Bytes;
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};

pub(super) use self::schema::{Column, KEY, Kind, Schema, Shape};

/// One value. A value that does not fit its column's type is null.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Cell {
    Null,
    Bool(bool),
    Integer(i64),
    Number(f64),
    /// Milliseconds since 1970 in UTC.
    Time(i64),
    /// For [`Table::text`].
    Text(Range<usize>),
    /// Has no nulls.
    List(Box<[Cell]>),
}

/// Where a row came from.
pub(super) struct Source {
    /// The values of the [`KEY`] columns.
    pub key: [i64; 3],
    pub line: Bytes,
}

/// The rows of one schema, in key order.
pub(super) struct Table {
    pub schema: Schema,
    pub sources: Vec<Source>,
    /// Row by row.
    cells: Vec<Cell>,
    /// The text of all cells, which saves an allocation for each.
    text: String,
    /// The values that a row has before its line is read.
    template: Vec<Cell>,
}

impl Table {
    pub(super) fn new(schema: Schema, job: &str) -> Self {
        let initial =
            |column: &Column| if column.name == "_job" { Cell::Text(0..job.len()) } else { Cell::Null };
        let template = schema.columns.iter().map(initial).collect();
        Self { schema, sources: Vec::new(), cells: Vec::new(), text: job.to_owned(), template }
    }

    /// Adds a row. Adds nothing if the line is not a JSON object.
    pub(super) fn push(&mut self, source: Source) -> anyhow::Result<()> {
        let line = std::str::from_utf8(&source.line)?;
        let start = self.cells.len();
        self.cells.extend_from_slice(&self.template[..self.template.len() - self.schema.key.len()]);
        self.cells.extend(source.key.into_iter().take(self.schema.key.len()).map(Cell::Integer));
        self.fill(start, "", line, &mut 0).inspect_err(|_| self.cells.truncate(start))?;
        self.sources.push(source);
        Ok(())
    }

    /// Sets the cells of the row at `start` from `object`. `next` is the column that probably comes next.
    fn fill(&mut self, start: usize, parent: &str, object: &str, next: &mut usize) -> serde_json::Result<()> {
        json::members(object, &mut |key, value| {
            if parent.is_empty() && value.starts_with('{') {
                self.fill(start, key, value, next)?;
                if key != schema::DATA {
                    return Ok(());
                }
            }
            let columns = &self.schema.columns;
            let mut order = (*next..columns.len()).chain(0..*next);
            if let Some(at) = order.find(|&at| columns[at].key == key && columns[at].parent == parent) {
                self.cells[start + at] = convert(value, &columns[at], &mut self.text);
                *next = at + 1;
            }
            Ok(())
        })
    }

    pub(super) fn row(&self, index: usize) -> &[Cell] {
        &self.cells[index * self.template.len()..][..self.template.len()]
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &[Cell]> {
        self.cells.chunks(self.template.len())
    }

    pub(super) fn text(&self, range: &Range<usize>) -> &str {
        &self.text[range.clone()]
    }
}

fn convert(value: &str, column: &Column, text: &mut String) -> Cell {
    if column.shape != Shape::List {
        return scalar(value, column.kind, text).unwrap_or(Cell::Null);
    }
    Cell::List(
        json::elements(value).into_iter().filter_map(|value| scalar(value, column.kind, text)).collect(),
    )
}

fn scalar(value: &str, kind: Kind, text: &mut String) -> Option<Cell> {
    match kind {
        _ if value == "null" => None,
        Kind::Bool => value.parse().ok().map(Cell::Bool),
        Kind::Integer => value.parse().ok().map(Cell::Integer),
        Kind::Number => value.parse().ok().map(Cell::Number),
        Kind::Time => time(&json::text(value)).map(|time| Cell::Time(time.and_utc().timestamp_millis())),
        Kind::Text => {
            let start = text.len();
            text.push_str(&json::text(value));
            Some(Cell::Text(start..text.len()))
        }
    }
}

/// Reads ISO 8601. A time without an offset counts as UTC.
fn time(text: &str) -> Option<NaiveDateTime> {
    DateTime::parse_from_rfc3339(text)
        .map(|time| time.naive_utc())
        .or_else(|_| text.parse())
        .or_else(|_| text.parse::<NaiveDate>().map(|date| date.and_time(NaiveTime::MIN)))
        .ok()
}
