//! Writes items or rows in the format that a file's extension names.

use std::{
    fs::{File, Permissions},
    io::{self, BufWriter, IsTerminal as _, Write},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use anyhow::{Context as _, anyhow, ensure};
use clap::ValueEnum;
use dolomedes_items::{FILE, GONE_FILE, RuleVersion};
use dolomedes_sink::sink::{CsvEncoder, CurrentItems, TableFormat};
use serde::Serializer as _;
use serde_json::Value;

use super::Usage;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    #[value(alias = "ndjson")]
    Jsonl,
    Json,
    Csv,
    Parquet,
    Xlsx,
    #[value(aliases = ["sqlite3", "db"])]
    Sqlite,
}

impl Format {
    pub(super) fn of(path: &Path) -> Result<Self, Usage> {
        Self::from_str(&path.extension().unwrap_or_default().to_string_lossy(), true).map_err(|_| {
            Usage(anyhow!(
                "`{}` needs one of the extensions .csv, .json, .jsonl, .parquet, .xlsx and .sqlite",
                path.display()
            ))
        })
    }

    /// The same for the items of `rules`, with the checks that should come before any request.
    pub(super) fn for_items(path: &Path, rules: Option<&RuleVersion>) -> Result<Self, Usage> {
        let format = Self::of(path)?;
        let tables =
            rules.map_or(0, |it| it.rules.item_types().values().filter(|fields| !fields.is_empty()).count());
        if tables > 1 && matches!(format, Self::Csv | Self::Parquet) {
            return Err(Usage(anyhow!(
                "`{}` can hold the items of only one rule; use .xlsx, .sqlite or .json",
                path.display()
            )));
        }
        Ok(format)
    }
}

pub(super) struct Table<'a> {
    pub format: Format,
    /// See `--exact`.
    pub is_exact: bool,
    pub job: &'a str,
    pub rules: Option<&'a RuleVersion>,
}

impl Table<'_> {
    pub(super) fn new(format: Format) -> Self {
        Self { format, is_exact: false, job: "", rules: None }
    }

    /// Writes to the file, or else to standard output.
    pub(super) fn write(&self, items: &CurrentItems, path: Option<&Path>) -> anyhow::Result<()> {
        let Some(path) = path else {
            if matches!(self.format, Format::Parquet | Format::Xlsx) && io::stdout().is_terminal() {
                return Err(Usage(anyhow!("this format is not for a terminal; add --file")).into());
            }
            return unless_closed(self.encode(items, &mut io::stdout()));
        };
        let written = match self.format {
            Format::Sqlite => items.write_sqlite(path, self.job, self.rules),
            _ => replace(path, |file| self.encode(items, file)),
        };
        written.with_context(|| format!("cannot write `{}`", path.display()))
    }

    fn encode(&self, items: &CurrentItems, out: &mut (dyn Write + Send)) -> anyhow::Result<()> {
        let format = match self.format {
            Format::Jsonl => None,
            Format::Csv => Some(TableFormat::Csv),
            Format::Parquet => Some(TableFormat::Parquet),
            Format::Json => return items.write_json(out),
            Format::Sqlite => return Err(Usage(anyhow!("a database needs a file; add --file")).into()),
            Format::Xlsx => {
                if let cut @ 1.. = items.write_xlsx(out, self.job, self.rules)? {
                    eprintln!(
                        "warning: {cut} cells were cut to the 32,767 characters that XLSX allows; SQLite and JSON keep them whole"
                    );
                }
                return Ok(());
            }
        };
        let mut csv = CsvEncoder { is_exact: self.is_exact, altered: 0 };
        items.write(out, format, &mut csv, self.job, self.rules)?;
        if csv.altered > 0 {
            eprintln!(
                "warning: {} cells got an apostrophe or were cut, so that a spreadsheet runs no formula; XLSX and JSON keep them, as does the --exact of `items`",
                csv.altered
            );
        }
        Ok(())
    }
}

/// Ignores that the reader of standard output has left, as `head` does.
pub(super) fn unless_closed(result: anyhow::Result<()>) -> anyhow::Result<()> {
    match result {
        Err(error)
            if error.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == io::ErrorKind::BrokenPipe) =>
        {
            Ok(())
        }
        other => other,
    }
}

/// Collects the rows of a table on disk, as the lines of items.
pub(super) struct Rows {
    pub file: BufWriter<File>,
    count: u64,
}

impl Rows {
    pub(super) fn new() -> anyhow::Result<Self> {
        Ok(Self {
            file: BufWriter::new(tempfile::tempfile().context("cannot create a temporary file; set TMPDIR")?),
            count: 0,
        })
    }

    /// Adds a row that is no item to the `table` with this name.
    pub(super) fn push(&mut self, table: &'static str, cells: Vec<(&str, Value)>) -> anyhow::Result<()> {
        self.count += 1;
        write!(
            self.file,
            r#"{{"id":"{}","rule":"{table}","fetched_at":"1970-01-01T00:00:00Z","data":"#,
            self.count
        )?;
        serde_json::Serializer::new(&mut self.file).collect_map(cells)?;
        Ok(self.file.write_all(b"}\n")?)
    }

    pub(super) fn finish(self) -> anyhow::Result<CurrentItems> {
        let mut items =
            CurrentItems::read(vec![("the rows".to_owned(), self.file.into_inner()?)], &mut |_| {})?;
        items.is_bare = self.count > 0;
        Ok(items)
    }
}

/// Replaces the file at once, so that its readers never see a part of the table.
pub(super) fn replace(
    path: &Path,
    write: impl FnOnce(&mut File) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let old = path.metadata().ok();
    ensure!(
        old.as_ref().is_none_or(|old| old.is_file()),
        "it is not a regular file; leave out --file for standard output"
    );
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let dir = path.parent().unwrap_or(&path);
    let is_output = [FILE, GONE_FILE, "pages.jsonl", "skipped.jsonl"].iter().any(|name| path.ends_with(name));
    ensure!(
        !is_output || !dir.join("pages.jsonl").exists(),
        "that is a file of a crawl; choose another --file"
    );
    let permissions = old.map_or(Permissions::from_mode(0o666), |old| old.permissions());
    let mut staged = tempfile::Builder::new().permissions(permissions).tempfile_in(dir)?;
    write(staged.as_file_mut())?;
    staged.as_file().sync_all()?;
    staged.persist(&path)?;
    Ok(dolomedes_storage::file::sync(dir)?)
}

/// Refuses an output file that the command also reads.
pub(super) fn check_not_input(output: &Path, inputs: [&Option<std::path::PathBuf>; 2]) -> Result<(), Usage> {
    let Ok(output) = output.canonicalize() else { return Ok(()) };
    if inputs.into_iter().flatten().any(|input| input.canonicalize().is_ok_and(|input| input == output)) {
        return Err(Usage(anyhow!(
            "`{}` is an input of this command; choose another file for the result",
            output.display()
        )));
    }
    Ok(())
}
