//! `--sink csv`: files for spreadsheets. Like the default files, they are truncated to the committed offset on resume.

use std::{borrow::Cow, ops::Range, path::PathBuf, sync::Arc, time::Duration};

use async_trait::async_trait;
use dolomedes_storage::file::sync_dir;

use super::Kind;
use crate::sink::{
    Result,
    files::append::refuse_foreign,
    pipeline::{
        batch::{Batch, Rejection, Stream},
        destination::{Columns, Destination, Input, Location, Target},
        offset::{Offset, TableFile},
    },
    table::{Cell, Table},
};

/// Without it, Excel assumes a legacy encoding.
const BOM: &str = "\u{feff}";
/// Spreadsheets end at row 1,048,576.
const MAX_ROWS: u64 = 1_000_000;
/// In UTF-16 units. Somewhere in this range, Excel spills the rest of a cell into new ones, where it could become a formula.
const SPILL: Range<usize> = 32_700..32_800;
/// Ends a cell that was cut.
const CUT: char = '…';
const SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// Where a new cell begins in a spreadsheet that expects semicolons, and so misreads the quotes.
const BREAKS: [char; 3] = [';', '\n', '\r'];

pub(super) const KIND: Kind = Kind {
    names: &["csv"],
    form: "csv",
    directory: None,
    batch_bytes: 4 << 20,
    interval: Duration::from_secs(1),
    parse: |_, parameters, _| match parameters.take("exact").as_deref() {
        None | Some("false") => Ok(Arc::new(CsvFiles { is_exact: false })),
        Some("true") => Ok(Arc::new(CsvFiles { is_exact: true })),
        Some(_) => anyhow::bail!("write `exact=true` or `exact=false`"),
    },
};

#[derive(Debug)]
struct CsvFiles {
    is_exact: bool,
}

/// Writes tables as CSV.
#[derive(Debug, Default)]
pub(in crate::sink) struct CsvEncoder {
    /// Whether cells stay as they are, although a spreadsheet may take them for formulas.
    pub is_exact: bool,
    /// How many cells have got an apostrophe, or were cut.
    pub altered: u64,
    /// Those that were cut.
    pub cut: u64,
}

impl Target for CsvFiles {
    fn name(&self) -> String {
        "csv".to_owned()
    }

    fn location(&self) -> Location {
        Location::Files
    }

    fn input(&self) -> Input {
        Input { records: false, columns: Some(Columns::Text), warc: false }
    }

    fn open(&self, stream: &Stream, offset: &Offset, _: &[u8]) -> anyhow::Result<Box<dyn Destination>> {
        Ok(Box::new(Csv::open(stream, offset, self.is_exact)?))
    }
}

struct Csv {
    out: PathBuf,
    /// Keeps the files of different nodes apart in an export.
    suffix: String,
    encoder: CsvEncoder,
}

impl Csv {
    fn open(stream: &Stream, offset: &Offset, is_exact: bool) -> Result<Self> {
        for file in &offset.state.files {
            file.resume(&stream.out, offset.state.committed)?;
        }
        let suffix = stream.node.as_ref().map_or_default(|node| format!(".{node}"));
        Ok(Self {
            out: stream.out.clone(),
            suffix,
            encoder: CsvEncoder { is_exact, ..CsvEncoder::default() },
        })
    }

    /// The index of the file that takes `table`. A new file is recorded before it is created.
    fn choose(&self, table: &Table, offset: &mut Offset) -> Result<usize> {
        let header: Vec<String> = table.schema.columns.iter().map(|column| column.name.clone()).collect();
        let (path, files) = (table.schema.path(), &mut offset.state.files);
        let has_room =
            |file: &TableFile| file.rows == 0 || file.rows + table.sources.len() as u64 <= MAX_ROWS;
        let is_exact = self.encoder.is_exact;
        let newest = files
            .iter()
            .rposition(|file| file.table == path && file.header == header && file.is_exact == is_exact);
        if let Some(index) = newest.filter(|&index| has_room(&files[index])) {
            return Ok(index);
        }
        let name = match files.iter().filter(|file| file.table == path).count() {
            0 => format!("csv/{path}{}.csv", self.suffix),
            earlier => format!("csv/{path}{}.{}.csv", self.suffix, earlier + 1),
        };
        refuse_foreign(&self.out.join(&name), true)?;
        files.push(TableFile { name, table: path, header, is_exact, ..TableFile::default() });
        offset.store()?;
        Ok(offset.state.files.len() - 1)
    }
}

#[async_trait]
impl Destination for Csv {
    async fn write(&mut self, batch: &Batch, offset: &mut Offset) -> anyhow::Result<Vec<Rejection>> {
        // All files are chosen first, since choosing stores the offset and must not commit any new length.
        let chosen =
            batch.tables.iter().map(|table| self.choose(table, offset)).collect::<Result<Vec<_>>>()?;
        for (table, index) in batch.tables.iter().zip(chosen) {
            let file = &mut offset.state.files[index];
            let mut output = file.resume(&self.out, offset.state.committed)?;
            output.append(&self.encoder.encode(table, file.bytes == 0)?)?;
            output.sync()?;
            if file.bytes == 0 {
                self.out.join(&file.name).parent().map_or(Ok(()), sync_dir)?;
            }
            let marked = output.committed_file(file.name.clone())?;
            (file.bytes, file.tail_crc) = (marked.bytes, marked.tail_crc);
            file.rows += table.sources.len() as u64;
        }
        Ok(Vec::new())
    }

    fn altered_cells(&self) -> u64 {
        self.encoder.altered
    }
}

impl CsvEncoder {
    fn cell<'t>(&mut self, text: &'t str) -> Cow<'t, str> {
        let cell = if self.is_exact { text.into() } else { escape(text) };
        self.altered += u64::from(cell != text);
        self.cut += u64::from(cell != text && cell.ends_with(CUT) && !text.ends_with(CUT));
        cell
    }

    pub(in crate::sink) fn encode(&mut self, table: &Table, with_header: bool) -> anyhow::Result<Vec<u8>> {
        let start = Vec::from(if with_header { BOM } else { "" });
        let mut writer = csv::WriterBuilder::new()
            .terminator(csv::Terminator::CRLF)
            .quote_style(csv::QuoteStyle::NonNumeric)
            .from_writer(start);
        if with_header {
            writer.write_record(
                table.schema.columns.iter().map(|column| self.cell(&column.name).into_owned()),
            )?;
        }
        for row in table.rows() {
            for cell in row {
                let text = if let Cell::Text(range) = cell { table.text(range) } else { "" };
                writer.write_field(self.cell(text).as_bytes())?;
            }
            writer.write_record(None::<&[u8]>)?;
        }
        Ok(writer.into_inner().map_err(csv::IntoInnerError::into_error)?)
    }
}

/// Makes text safe for a spreadsheet cell.
pub(in crate::sink) fn escape(text: &str) -> Cow<'_, str> {
    if text.len() < 32 && text.parse::<serde_json::Number>().is_ok() {
        return text.into();
    }
    let mut escaped = Cow::Borrowed(text);
    if text.contains(BREAKS) || starts_formula(text) {
        escaped = text.split_inclusive(BREAKS).map(quote).collect::<String>().into();
    }
    if escaped.len() <= SPILL.start {
        return escaped;
    }

    let (head, tail) = escaped.split_at(offset_of(&escaped, SPILL.start));
    // The spilled text has lost its quotes, so each comma begins a cell.
    let mut cells = tail.split_inclusive(',');
    let first = cells.next().unwrap_or_default();
    let may_call = first[..offset_of(first, SPILL.len())].contains(SIGNS) && first.contains(['=', '(', '|']);
    if may_call || tail.split(',').any(|cell| cell.len() > SPILL.start) {
        return format!("{head}{CUT}").into();
    }
    [head.to_owned(), first.to_owned()].into_iter().chain(cells.map(quote)).collect()
}

/// That of the first character which does not fit in so many UTF-16 units.
fn offset_of(text: &str, max_units: usize) -> usize {
    let mut units = 0;
    let over = text.char_indices().find(|(_, c)| {
        units += c.len_utf16();
        units > max_units
    });
    over.map_or(text.len(), |(at, _)| at)
}

fn quote(part: &str) -> String {
    format!("{}{part}", if starts_formula(part) { "'" } else { "" })
}

fn starts_formula(text: &str) -> bool {
    let visible = text.trim_start_matches(|c: char| c.is_whitespace() || c.is_control() || c == '"');
    visible.starts_with(SIGNS)
}
