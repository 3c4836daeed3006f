//! Rows in ClickHouse's Native format, in which a block stores each column whole. A core.

use std::ops::Range;

use klickhouse::Type;
use prost::encoding::encode_varint;

use super::sql::Layout;
use crate::sink::table::{Cell, Table};

/// The years 1900 to 2299 and 1970 to 2105, in milliseconds.
const DATE_TIME_64: Range<i64> = -2_208_988_800_000..10_413_792_000_000;
const DATE_TIME: Range<i64> = 0..4_291_747_200_000;

/// A block without columns or rows.
pub(super) const EMPTY: &[u8] = &[0, 0];

/// Builds each block only when it is needed.
pub(super) fn blocks(
    table: &Table,
    rows: &[usize],
    layout: &Layout,
    block_rows: usize,
) -> impl Iterator<Item = Vec<u8>> + Send {
    rows.chunks(block_rows).map(|rows| block(table, rows, layout))
}

pub(super) fn block(table: &Table, rows: &[usize], layout: &Layout) -> Vec<u8> {
    let mut columns: Vec<_> = layout.iter().map(|(_, kind)| Column::new(kind, rows.len())).collect();
    for &row in rows {
        columns.iter_mut().zip(table.row(row)).for_each(|(column, cell)| column.push(table, cell));
    }
    let size: usize = columns.iter().map(|column| 64 + column.prefix.len() + column.values.len()).sum();
    let mut block = Vec::with_capacity(size);
    encode_varint(layout.len() as u64, &mut block);
    encode_varint(rows.len() as u64, &mut block);
    for ((name, kind), column) in layout.iter().zip(columns) {
        text(name, &mut block);
        text(&kind.to_string(), &mut block);
        block.extend_from_slice(&column.prefix);
        block.extend_from_slice(&column.values);
    }
    block
}

struct Column<'a> {
    kind: &'a Type,
    /// For each row, its null flag or the end of its array.
    prefix: Vec<u8>,
    values: Vec<u8>,
    /// The elements of all arrays so far.
    elements: u64,
}

impl<'a> Column<'a> {
    fn new(kind: &'a Type, rows: usize) -> Self {
        Self { kind, prefix: Vec::with_capacity(rows), values: Vec::with_capacity(8 * rows), elements: 0 }
    }

    /// A cell that does not fit is null, the type's default, or left out of its array.
    #[inline]
    fn push(&mut self, table: &Table, cell: &Cell) {
        match self.kind {
            Type::Array(element) => {
                if let Cell::List(cells) = cell {
                    for cell in cells {
                        self.elements += u64::from(scalar(table, cell, element, &mut self.values));
                    }
                }
                self.prefix.extend(self.elements.to_le_bytes());
            }
            Type::Nullable(inner) => {
                let fits = scalar_or_default(table, cell, inner, &mut self.values);
                self.prefix.push((!fits).into());
            }
            kind => _ = scalar_or_default(table, cell, kind, &mut self.values),
        }
    }
}

#[inline(always)]
fn scalar_or_default(table: &Table, cell: &Cell, kind: &Type, to: &mut Vec<u8>) -> bool {
    let fits = scalar(table, cell, kind, to);
    match kind {
        _ if fits => {}
        Type::String | Type::UInt8 => to.push(0),
        Type::DateTime(_) => to.extend([0; 4]),
        _ => to.extend([0; 8]),
    }
    fits
}

/// Appends the value if it fits the type, and returns whether it does.
#[inline(always)]
fn scalar(table: &Table, cell: &Cell, kind: &Type, to: &mut Vec<u8>) -> bool {
    match (cell, kind) {
        (Cell::Text(range), Type::String) => text(table.text(range), to),
        (Cell::Integer(number), Type::Int64) => to.extend(number.to_le_bytes()),
        (Cell::Number(number), Type::Float64) => to.extend(number.to_le_bytes()),
        (&Cell::Bool(flag), Type::UInt8) => to.push(flag.into()),
        (Cell::Time(ms), Type::DateTime(_)) if DATE_TIME.contains(ms) => {
            to.extend(((ms / 1_000) as u32).to_le_bytes());
        }
        (Cell::Time(ms), Type::DateTime64(..)) if DATE_TIME_64.contains(ms) => to.extend(ms.to_le_bytes()),
        _ => return false,
    }
    true
}

#[inline]
fn text(text: &str, to: &mut Vec<u8>) {
    encode_varint(text.len() as u64, to);
    to.extend_from_slice(text.as_bytes());
}
