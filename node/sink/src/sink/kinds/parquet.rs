//! `--sink parquet`: one file per batch and table.

use std::{io::Write, path::PathBuf, sync::Arc, time::Duration};

use anyhow::Context as _;
use async_trait::async_trait;
use parquet::{
    basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical, ZstdLevel},
    data_type::{BoolType, ByteArray, ByteArrayType, DataType, DoubleType, Int64Type},
    errors::Result,
    file::{
        properties::WriterProperties,
        writer::{SerializedColumnWriter, SerializedFileWriter},
    },
    schema::types::Type,
};

use crate::sink::{
    Catalog, ColumnTypes,
    files::append::publish,
    pipeline::{
        batch::{Batch, Rejection, Stream},
        destination::{Columns, Destination, Input, Location, Target},
        offset::Offset,
    },
    table::{Cell, Column, Kind, Schema, Shape, Table},
};

pub(super) const KIND: super::Kind = super::Kind {
    names: &["parquet"],
    form: "parquet",
    directory: Some("parquet"),
    batch_bytes: 32 << 20,
    interval: Duration::from_secs(60),
    parse: |_, _, _| Ok(Arc::new(ParquetFiles)),
};

#[derive(Debug)]
struct ParquetFiles;

impl Target for ParquetFiles {
    fn name(&self) -> String {
        "parquet".to_owned()
    }

    fn location(&self) -> Location {
        Location::Files
    }

    fn input(&self) -> Input {
        Input { records: false, columns: Some(Columns::Typed), warc: false }
    }

    fn open(&self, stream: &Stream, offset: &Offset, _: &[u8]) -> anyhow::Result<Box<dyn Destination>> {
        offset.truncate_batches(&stream.out, "parquet/", "")?;
        Ok(Box::new(Parquet { out: stream.out.clone(), catalog: stream.catalog.clone() }))
    }
}

struct Parquet {
    out: PathBuf,
    catalog: Catalog,
}

#[async_trait]
impl Destination for Parquet {
    async fn write(&mut self, batch: &Batch, _: &mut Offset) -> anyhow::Result<Vec<Rejection>> {
        for table in &batch.tables {
            publish(&self.out, &file_name(batch, table), "parquet", &encode(table, &self.catalog)?)?;
        }
        Ok(Vec::new())
    }

    fn files_of(&self, batch: &Batch) -> Vec<String> {
        batch.tables.iter().map(|table| file_name(batch, table)).collect()
    }
}

pub(super) fn file_name(batch: &Batch, table: &Table) -> String {
    let dash = if table.schema.version.is_empty() { "" } else { "-" };
    let changes = if table.schema.has_changes() { "-changes" } else { "" };
    format!("parquet/{}/{}{dash}{}{changes}.parquet", table.schema.path(), batch.name, table.schema.version)
}

/// A whole file with one row group.
pub(super) fn encode(table: &Table, catalog: &Catalog) -> anyhow::Result<Vec<u8>> {
    encode_as(table, catalog.columns()?)
}

/// The same, with the column names that `types` leaves free.
pub(in crate::sink) fn encode_as(table: &Table, types: ColumnTypes) -> anyhow::Result<Vec<u8>> {
    let mut file = begin(Vec::new(), &table.schema, types)?;
    append(&mut file, table)?;
    Ok(file.into_inner()?)
}

pub(in crate::sink) fn begin<W: Write + Send>(
    out: W,
    schema: &Schema,
    mut types: ColumnTypes,
) -> Result<SerializedFileWriter<W>> {
    let names = types.assign(schema);
    let fields = names.iter().zip(&schema.columns).map(|(name, column)| field(name, column));
    let fields = fields.collect::<Result<_>>()?;
    let schema = Type::group_type_builder("schema").with_fields(fields).build()?;
    let properties =
        WriterProperties::builder().set_compression(Compression::ZSTD(ZstdLevel::default())).build();
    SerializedFileWriter::new(out, Arc::new(schema), Arc::new(properties))
}

/// Adds a row group.
pub(in crate::sink) fn append<W: Write + Send>(
    file: &mut SerializedFileWriter<W>,
    table: &Table,
) -> anyhow::Result<()> {
    let mut group = file.next_row_group()?;
    for (index, column) in table.schema.columns.iter().enumerate() {
        let writer = group.next_column()?.context("the Parquet schema lacks a column")?;
        match column.kind {
            Kind::Text => write::<ByteArrayType>(writer, table, index, |cell| match cell {
                Cell::Text(range) => Some(ByteArray::from(table.text(range))),
                _ => None,
            }),
            Kind::Integer | Kind::Time => write::<Int64Type>(writer, table, index, |cell| match cell {
                Cell::Integer(value) | Cell::Time(value) => Some(*value),
                _ => None,
            }),
            Kind::Number => write::<DoubleType>(writer, table, index, |cell| match cell {
                Cell::Number(value) => Some(*value),
                _ => None,
            }),
            Kind::Bool => write::<BoolType>(writer, table, index, |cell| match cell {
                Cell::Bool(value) => Some(*value),
                _ => None,
            }),
        }?;
    }
    group.close()?;
    Ok(())
}

/// An optional scalar, or a required list of required elements. Either has definition levels 0 and 1.
fn field(name: &str, column: &Column) -> Result<Arc<Type>> {
    let (physical, logical) = match column.kind {
        Kind::Text => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
        Kind::Integer => (Physical::INT64, None),
        Kind::Number => (Physical::DOUBLE, None),
        Kind::Bool => (Physical::BOOLEAN, None),
        Kind::Time => (Physical::INT64, Some(LogicalType::timestamp(true, TimeUnit::MILLIS))),
    };
    let scalar = |name: &str, repetition| {
        let builder = Type::primitive_type_builder(name, physical).with_logical_type(logical);
        builder.with_repetition(repetition).build().map(Arc::new)
    };
    if column.shape != Shape::List {
        return scalar(name, Repetition::OPTIONAL);
    }
    let elements = Type::group_type_builder("list")
        .with_repetition(Repetition::REPEATED)
        .with_fields(vec![scalar("element", Repetition::REQUIRED)?])
        .build()?;
    Type::group_type_builder(name)
        .with_repetition(Repetition::REQUIRED)
        .with_logical_type(Some(LogicalType::List))
        .with_fields(vec![Arc::new(elements)])
        .build()
        .map(Arc::new)
}

fn write<T: DataType>(
    mut writer: SerializedColumnWriter<'_>,
    table: &Table,
    index: usize,
    value: impl Fn(&Cell) -> Option<T::T>,
) -> Result<()> {
    let (mut values, mut definitions, mut repetitions) = (Vec::new(), Vec::new(), Vec::new());
    for row in table.rows() {
        let before = values.len();
        match &row[index] {
            Cell::List(cells) => values.extend(cells.iter().filter_map(&value)),
            cell => values.extend(value(cell)),
        }
        let count = values.len() - before;
        for position in 0..count.max(1) {
            definitions.push(i16::from(count > 0));
            repetitions.push(i16::from(position > 0));
        }
    }
    let repetitions = (table.schema.columns[index].shape == Shape::List).then_some(&repetitions[..]);
    writer.typed::<T>().write_batch(&values, Some(&definitions), repetitions)?;
    writer.close()
}
