//! Writes current items, or other rows, as one file. A new format takes an entry in [`Format`], an arm in [`Export::write`], and
//! a file here.

mod columns;
mod sqlite;
mod xlsx;
mod xlsx_owner;

use std::{
    fs::File,
    io::{BufWriter, Write},
};

use anyhow::{Context as _, bail};
use dolomedes_items::RuleVersion;
use dolomedes_results::{CurrentItems, Lines};
use serde::{Deserialize, Serializer as _};
use serde_json::{Value, value::RawValue};

use super::{
    ColumnTypes,
    kinds::{csv::CsvEncoder, parquet},
};

/// The format of a table. Its names are also the extensions of files.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[expect(missing_docs, reason = "a comment would become part of --help")]
pub enum Format {
    #[value(alias = "ndjson")]
    Jsonl,
    Json,
    Csv,
    Parquet,
    Xlsx,
    #[value(aliases = ["sqlite3", "db"])]
    Sqlite,
}

/// The keys that every line of a table has.
#[derive(Deserialize)]
struct Row<'a> {
    #[serde(default)]
    rule: String,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
}

/// Collects rows that are no items on disk.
pub struct Rows {
    file: BufWriter<File>,
    count: u64,
}

impl Rows {
    /// Starts without rows.
    pub fn new() -> anyhow::Result<Self> {
        let file = tempfile::tempfile().context("cannot create a temporary file; set TMPDIR")?;
        Ok(Self { file: BufWriter::new(file), count: 0 })
    }

    /// Adds a row to the `table` with this name.
    pub fn push(&mut self, table: &str, cells: Vec<(&str, Value)>) -> anyhow::Result<()> {
        self.count += 1;
        write!(self.file, r#"{{"rule":{},"data":"#, Value::from(table))?;
        serde_json::Serializer::new(&mut self.file).collect_map(cells)?;
        Ok(self.file.write_all(b"}\n")?)
    }

    /// Gives the table these columns if it has no rows. Call it after the last.
    pub fn describe(&mut self, table: &str, columns: &[&str]) -> anyhow::Result<()> {
        if self.count == 0 {
            self.push(table, columns.iter().map(|name| (*name, Value::Null)).collect())?;
            self.count = 0;
        }
        Ok(())
    }

    /// Returns them for an [`Export`] that is bare.
    pub fn finish(self) -> anyhow::Result<CurrentItems> {
        let lines = Lines::of([("the rows".to_owned(), self.file.into_inner()?)])?;
        Ok(CurrentItems::all(lines, self.count))
    }
}

/// The cells that a format could not take as they are.
#[derive(Clone, Copy, Default)]
pub struct Altered {
    /// They have got an apostrophe.
    pub quoted: u64,
    /// They lack their end.
    pub cut: u64,
}

/// What to write, and how.
pub struct Export<'a> {
    /// The rows.
    pub items: &'a CurrentItems,
    /// A field has its type from these, if its values fit that.
    pub rules: Option<&'a RuleVersion>,
    /// The only rule that gets a table.
    pub rule: Option<&'a str>,
    /// The value of the column `_job`.
    pub job: &'a str,
    /// Whether the rows have only their fields, without the id, URL and time of an item.
    pub is_bare: bool,
    /// Whether CSV keeps the values that a spreadsheet may take for formulas.
    pub is_exact: bool,
    /// The file that the output will replace.
    pub replaces: Option<&'a std::path::Path>,
}

impl<'a> Export<'a> {
    /// All of `items`.
    pub fn new(items: &'a CurrentItems, rules: Option<&'a RuleVersion>) -> Self {
        Self { items, rules, rule: None, job: "", is_bare: false, is_exact: false, replaces: None }
    }

    /// SQLite needs [`Self::write_sqlite`].
    pub fn write(&self, format: Format, out: &mut (dyn Write + Send)) -> anyhow::Result<Altered> {
        let mut out = BufWriter::new(out);
        let mut altered = Altered::default();
        match format {
            Format::Jsonl => self.write_lines(&mut out)?,
            Format::Json => self.write_array(&mut out)?,
            Format::Csv => altered = self.write_csv(&mut out)?,
            Format::Parquet => self.write_parquet(&mut out)?,
            Format::Xlsx => altered.cut = self.write_xlsx(&mut out)?,
            Format::Sqlite => bail!("a database needs a file"),
        }
        out.flush()?;
        Ok(altered)
    }

    fn shown<'l>(&self, line: &'l [u8]) -> anyhow::Result<&'l [u8]> {
        if !self.is_bare {
            return Ok(line);
        }
        Ok(serde_json::from_slice::<Row<'_>>(line)?.data.map_or("{}", RawValue::get).as_bytes())
    }

    fn write_lines(&self, out: &mut impl Write) -> anyhow::Result<()> {
        self.items.for_each(|line| {
            out.write_all(self.shown(line)?)?;
            Ok(out.write_all(b"\n")?)
        })
    }

    fn write_array(&self, out: &mut impl Write) -> anyhow::Result<()> {
        let mut separator = "\n";
        out.write_all(b"[")?;
        self.items.for_each(|line| {
            out.write_all(std::mem::replace(&mut separator, ",\n").as_bytes())?;
            Ok(out.write_all(self.shown(line)?)?)
        })?;
        Ok(out.write_all(b"\n]\n")?)
    }

    fn write_csv(&self, out: &mut impl Write) -> anyhow::Result<Altered> {
        let mut csv = CsvEncoder { is_exact: self.is_exact, ..CsvEncoder::default() };
        let mut needs_header = true;
        self.in_groups(None, &self.only_schema()?.untyped(), |table| {
            Ok(out.write_all(&csv.encode(table, std::mem::take(&mut needs_header))?)?)
        })?;
        Ok(Altered { quoted: csv.altered - csv.cut, cut: csv.cut })
    }

    fn write_parquet(&self, out: &mut (impl Write + Send)) -> anyhow::Result<()> {
        let schema = self.only_schema()?;
        let mut file = parquet::begin(out, &schema, ColumnTypes::default())?;
        self.in_groups(None, &schema, |table| parquet::append(&mut file, table))?;
        file.close()?;
        Ok(())
    }
}
