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

pub(super) fn block(table: &Table, rows: &[usize], layout: &Layout) -> Block {
    let mut columns: Vec<Vec<Value>> = layout.iter().map(|_| Vec::with_capacity(rows.len())).collect();
    for &row in rows {
        for ((cell, (_, kind)), column) in table.row(row).iter().zip(layout).zip(&mut columns) {
            column.push(value(table, cell, kind));
        }
    }
    Block {
        info: BlockInfo::default(),
        rows: rows.len() as u64,
        column_types: layout.iter().cloned().collect(),
        column_data: layout.iter().map(|(name, _)| name.clone()).zip(columns).collect(),
    }
}

/// In a column that is not nullable, klickhouse writes null as the type's default.
fn value(table: &Table, cell: &Cell, kind: &Type) -> Value {
    let kind = if let Type::Nullable(inner) = kind { &**inner } else { kind };
    match (cell, kind) {
        (Cell::List(cells), Type::Array(inner)) => {
            let values = cells.iter().map(|cell| value(table, cell, inner));
            Value::Array(values.filter(|value| !matches!(value, Value::Null)).collect())
        }
        (_, Type::Array(_)) => Value::Array(Vec::new()),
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
