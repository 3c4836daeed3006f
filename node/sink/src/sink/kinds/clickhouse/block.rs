//! Rows as a block of the native protocol. A core.

use std::ops::Range;

use klickhouse::{
    DateTime, DynDateTime64, Type, Tz, Value,
    block::{Block, BlockInfo},
};

use super::sql::Layout;
use crate::sink::table::{Cell, Table};

/// The years 1900 to 2299 and 1970 to 2105, in milliseconds.
const DATE_TIME_64: Range<i64> = -2_208_988_800_000..10_413_792_000_000;
const DATE_TIME: Range<i64> = 0..4_291_747_200_000;

/// Builds each block only when it is needed.
pub(super) fn blocks(
    table: &Table,
    rows: &[usize],
    layout: &Layout,
    block_rows: usize,
) -> impl Iterator<Item = Block> + Send {
    rows.chunks(block_rows).map(|rows| block(table, rows, layout))
}

pub(super) fn block(table: &Table, rows: &[usize], layout: &Layout) -> Block {
    let rows: Vec<&[Cell]> = rows.iter().map(|&row| table.row(row)).collect();
    let columns =
        layout.iter().enumerate().map(|(at, (_, kind))| values(table, rows.iter().map(|row| &row[at]), kind));
    Block {
        info: BlockInfo::default(),
        rows: rows.len() as u64,
        column_types: layout.iter().cloned().collect(),
        column_data: layout.iter().map(|(name, _)| name.clone()).zip(columns).collect(),
    }
}

fn values<'a>(table: &Table, cells: impl Iterator<Item = &'a Cell>, kind: &Type) -> Vec<Value> {
    match kind {
        Type::Array(inner) => cells.map(|cell| array(table, cell, inner)).collect(),
        Type::Nullable(inner) => cells.map(|cell| scalar(table, cell, inner)).collect(),
        _ => cells.map(|cell| scalar(table, cell, kind)).collect(),
    }
}

fn array(table: &Table, cell: &Cell, element: &Type) -> Value {
    let Cell::List(cells) = cell else { return Value::Array(Vec::new()) };
    let values = cells.iter().map(|cell| scalar(table, cell, element));
    Value::Array(values.filter(|value| !matches!(value, Value::Null)).collect())
}

/// In a column that is not nullable, klickhouse writes null as the type's default.
#[inline(always)]
fn scalar(table: &Table, cell: &Cell, kind: &Type) -> Value {
    match (cell, kind) {
        (Cell::Text(range), _) => Value::String(table.text(range).into()),
        (&Cell::Integer(number), _) => Value::Int64(number),
        (&Cell::Number(number), _) => Value::Float64(number),
        (&Cell::Bool(flag), _) => Value::UInt8(flag.into()),
        (Cell::Time(ms), Type::DateTime(_)) if DATE_TIME.contains(ms) => {
            Value::DateTime(DateTime(Tz::UTC, (ms / 1_000) as u32))
        }
        (Cell::Time(ms), Type::DateTime64(..)) if DATE_TIME_64.contains(ms) => {
            Value::DateTime64(DynDateTime64(Tz::UTC, ms.cast_unsigned(), 3))
        }
        _ => Value::Null,
    }
}
