//! JSON lines as typed rows, for the sinks that have columns. A core.

pub(super) mod catalog;
pub(super) mod columns;
pub(super) mod file;
mod json;
mod schema;

use std::ops::Range;

use anyhow::Context as _;
use bytes::Bytes;
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};
use dolomedes_results::publication::site_of;

pub(super) use self::schema::{Column, KEY, Kind, Schema, Shape, slug};

/// Below this, a number holds every integer.
const MAX_EXACT: f64 = (1_u64 << 53) as f64;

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
    /// One allocation per row. The allocator would map and unmap a single large one for every batch.
    rows: Vec<Box<[Cell]>>,
    /// The text of all cells, which saves an allocation for each.
    text: String,
    /// The column of the job's name, which an item's line lacks, and the name's range in `text`.
    job: Option<(usize, Range<usize>)>,
    /// The column `_site`, and that of the URL from which it is derived.
    site: Option<(usize, usize)>,
}

impl Table {
    pub(super) fn new(schema: Schema, job: &str) -> Self {
        let text = job.to_owned();
        let position = |name| schema.columns.iter().position(|column| column.name == name);
        let job = position("_job").map(|at| (at, 0..job.len()));
        let site = position("_site").zip(position("_url"));
        Self { schema, sources: Vec::new(), rows: Vec::new(), text, job, site }
    }

    /// Adds a row. Adds nothing if the line is not a JSON object.
    pub(super) fn push(&mut self, source: Source) -> anyhow::Result<()> {
        let line = std::str::from_utf8(&source.line)?;
        let Schema { columns, key, .. } = &self.schema;
        let mut cells = Vec::with_capacity(columns.len());
        cells.resize_with(columns.len() - key.len(), || Cell::Null);
        cells.extend(source.key.into_iter().take(key.len()).map(Cell::Integer));
        if let Some((at, name)) = &self.job {
            cells[*at] = Cell::Text(name.clone());
        }
        let mut row = json::Row { columns, cells: &mut cells, text: &mut self.text, next: 0 };
        row.read("", line).context("the line is not a JSON object")?;
        if let Some((site, url)) = self.site
            && let Cell::Text(url) = &cells[url]
        {
            let (name, start) = (site_of(self.text(url)).to_owned(), self.text.len());
            self.text.push_str(&name);
            cells[site] = Cell::Text(start..self.text.len());
        }
        self.rows.push(cells.into());
        self.sources.push(source);
        Ok(())
    }

    /// The integers of fields that have lost digits in their cells, as their lines have them.
    pub(super) fn rounded_integers(&self) -> impl Iterator<Item = &str> {
        self.rows().zip(&self.sources).filter_map(|(row, source)| {
            let mut cells = row.iter().flat_map(|cell| match cell {
                Cell::List(cells) => cells,
                cell => std::slice::from_ref(cell),
            });
            let large = cells.find_map(|cell| match cell {
                Cell::Number(number) if number.abs() >= MAX_EXACT => Some(number.abs()),
                _ => None,
            })?;
            let mut integers = std::str::from_utf8(&source.line).ok()?.split(|c: char| !c.is_ascii_digit());
            // A server shows the shortest digits that give the same number.
            integers.find(|digits| digits.parse() == Ok(large) && **digits != large.to_string())
        })
    }

    pub(super) fn row(&self, index: usize) -> &[Cell] {
        &self.rows[index]
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &[Cell]> {
        self.rows.iter().map(|row| &**row)
    }

    #[inline]
    pub(super) fn text(&self, range: &Range<usize>) -> &str {
        &self.text[range.clone()]
    }
}

#[inline]
fn convert(value: &str, column: &Column, text: &mut String) -> Cell {
    if column.shape != Shape::List {
        return scalar(value, column.kind, text).unwrap_or(Cell::Null);
    }
    Cell::List(
        json::elements(value).into_iter().filter_map(|value| scalar(value, column.kind, text)).collect(),
    )
}

/// Warns once if a long integer, such as an id, loses digits.
fn number(value: &str) -> Option<f64> {
    /// Any integer of so many digits fits.
    const EXACT_DIGITS: usize = 15;
    static WARNED: std::sync::Once = std::sync::Once::new();
    let number: f64 = value.parse().ok()?;
    if value.len() > EXACT_DIGITS && value.parse::<i128>().is_ok_and(|exact| exact != number as i128) {
        WARNED.call_once(|| {
            tracing::warn!(
                "a table rounds the integer {value}, because its numbers have 15 digits; give that field a text type"
            );
        });
    }
    Some(number)
}

/// Warns once if a time loses digits.
fn milliseconds(value: &str) -> Option<i64> {
    static WARNED: std::sync::Once = std::sync::Once::new();
    let time = time(value)?.and_utc();
    if !time.timestamp_subsec_nanos().is_multiple_of(1_000_000) {
        WARNED.call_once(|| {
            tracing::warn!(
                "a table cuts the time {value} to milliseconds; to keep every digit, give that field a text type"
            );
        });
    }
    Some(time.timestamp_millis())
}

#[inline(always)]
fn scalar(value: &str, kind: Kind, text: &mut String) -> Option<Cell> {
    match kind {
        _ if value == "null" => None,
        Kind::Bool => value.parse().ok().map(Cell::Bool),
        Kind::Integer => value.parse().ok().map(Cell::Integer),
        Kind::Number => number(value).map(Cell::Number),
        Kind::Time => milliseconds(&json::text(value)).map(Cell::Time),
        Kind::Text => {
            let start = text.len();
            text.push_str(&json::text(value));
            Some(Cell::Text(start..text.len()))
        }
    }
}

/// Reads ISO 8601. A time without an offset counts as UTC.
pub(super) fn time(text: &str) -> Option<NaiveDateTime> {
    DateTime::parse_from_rfc3339(text)
        .map(|time| time.naive_utc())
        .or_else(|_| text.parse())
        .or_else(|_| text.parse::<NaiveDate>().map(|date| date.and_time(NaiveTime::MIN)))
        .ok()
}
