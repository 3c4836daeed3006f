//! Prints changes, or collects them for a table.

use std::{
    collections::BTreeMap,
    fmt,
    io::{self, BufWriter, Stdout, Write as _},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use dolomedes_results::{
    feed::{Difference, Entry},
    record::Change,
    timeline::Cursor,
};
use dolomedes_sink::sink::{self, Export, Rows};
use serde_json::{Map, Value, json};

use crate::cli::{presets::counted, table};

const OWN_COLUMNS: [&str; 8] =
    ["_published_at", "_round", "_change", "_id", "_previous_id", "_site", "_url", "_old"];

#[derive(clap::Args)]
pub(super) struct Format {
    /// Print one JSON object for each change
    #[arg(long, conflicts_with = "file")]
    json: bool,
    /// Write or replace this table: .csv, .json, .jsonl, .parquet, .xlsx or .sqlite
    #[arg(long, short = 'o', value_name = "FILE")]
    pub file: Option<PathBuf>,
}

/// By noun and change.
#[derive(Default)]
pub(super) struct Counts(BTreeMap<(&'static str, &'static str), u64>);

impl Counts {
    fn add(&mut self, difference: &Difference) {
        let noun = if difference.rule.is_some() { "item" } else { "page" };
        *self.0.entry((noun, difference.change.as_str())).or_default() += 1;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_changed_pages(&self) -> bool {
        self.0.contains_key(&("page", Change::Changed.as_str()))
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = Vec::from_iter(
            self.0.iter().map(|((noun, change), count)| format!("{} {change}", counted(*count, noun))),
        );
        f.write_str(&if parts.is_empty() { "no change".to_owned() } else { parts.join(", ") })
    }
}

/// Empty if there is no such file. One with any other content is refused, and so is never overwritten.
pub(super) fn read_cursor(path: &Path) -> anyhow::Result<String> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read?,
    };
    let cursor = text.trim_prefix('\u{feff}').trim();
    anyhow::ensure!(
        cursor.is_empty() || cursor.parse::<Cursor>().is_ok(),
        "it holds no cursor; choose another file"
    );
    Ok(cursor.to_owned())
}

pub(super) struct Output<'a> {
    format: &'a Format,
    stdout: BufWriter<Stdout>,
    table: Option<(sink::Format, Rows)>,
    /// The file of --cursor-file, and what this run has stored there.
    cursor_file: Option<(&'a Path, String)>,
    /// The time in the last heading. `None` if the text has no headings.
    heading: Option<String>,
    pub counts: Counts,
}

impl<'a> Output<'a> {
    pub(super) fn new(
        format: &'a Format,
        cursor_file: Option<&'a Path>,
        has_headings: bool,
    ) -> anyhow::Result<Self> {
        let mut table = None;
        if let Some(path) = &format.file {
            table = Some((table::format_of(path, None)?, Rows::new()?));
        }
        Ok(Self {
            format,
            stdout: BufWriter::new(io::stdout()),
            table,
            cursor_file: cursor_file.map(|path| (path, String::new())),
            heading: has_headings.then(String::new),
            counts: Counts::default(),
        })
    }

    /// Takes a change that is not in the log.
    pub(super) fn add_plain(&mut self, difference: &Difference) -> anyhow::Result<()> {
        self.counts.add(difference);
        let text = if self.format.json { serde_json::to_string(difference)? } else { difference.to_string() };
        Ok(writeln!(self.stdout, "{text}")?)
    }

    pub(super) fn add(&mut self, entry: Entry, cursor: &str) -> anyhow::Result<()> {
        #[derive(serde::Serialize)]
        struct Line<'l> {
            #[serde(flatten)]
            entry: &'l Entry,
            cursor: &'l str,
        }

        self.counts.add(&entry.difference);
        if let Some((_, rows)) = &mut self.table {
            return add_row(rows, &entry);
        }
        if self.format.json {
            // With its end, so that the buffer never writes a part of a short line.
            let line = serde_json::to_string(&Line { entry: &entry, cursor })? + "\n";
            return Ok(self.stdout.write_all(line.as_bytes())?);
        }

        if let Some(heading) = self.heading.as_mut().filter(|heading| **heading != entry.published_at) {
            writeln!(self.stdout, "round {}, published at {}", entry.round, entry.published_at)?;
            *heading = entry.published_at;
        }
        Ok(writeln!(self.stdout, "{}", entry.difference)?)
    }

    /// Stores the cursor once the changes before it have gone out.
    pub(super) fn commit(&mut self, cursor: &str) -> anyhow::Result<()> {
        self.stdout.flush()?;
        if let Some((path, stored)) = self.cursor_file.as_mut().filter(|(_, stored)| stored != cursor) {
            table::replace(path, |file| Ok(writeln!(file, "{cursor}")?))
                .with_context(|| format!("cannot write `{}`", path.display()))?;
            cursor.clone_into(stored);
        }
        Ok(())
    }

    pub(super) fn finish(mut self, cursor: &str) -> anyhow::Result<Counts> {
        if let Some((format, mut rows)) = self.table.take() {
            rows.describe("history", &OWN_COLUMNS)?;
            let rows = rows.finish()?;
            table::write(
                &Export { is_bare: true, ..Export::new(&rows, None) },
                format,
                self.format.file.as_deref(),
            )?;
        }
        self.commit(cursor)?;
        Ok(self.counts)
    }
}

/// A row has the item's fields after the change, or its last ones if it is gone.
fn add_row(
    rows: &mut Rows,
    Entry { difference, site, round, published_at, .. }: &Entry,
) -> anyhow::Result<()> {
    let old = Map::from_iter(difference.fields.iter().map(|(name, field)| (name.clone(), field.old.clone())));
    let old = (!old.is_empty()).then(|| Value::from(old).to_string());
    let Difference { change, id, previous_id, url, .. } = difference;
    let own = [
        json!(published_at),
        json!(round),
        json!(change),
        json!(id),
        json!(previous_id),
        json!(site),
        json!(url),
        json!(old),
    ];
    let mut cells = Vec::from_iter(OWN_COLUMNS.into_iter().zip(own));

    // A callback may give a field any name.
    let is_taken = |name: &str| OWN_COLUMNS.contains(&name);
    let names = Vec::from_iter(
        difference.data.keys().map(|name| if is_taken(name) { format!("field{name}") } else { name.clone() }),
    );
    cells.extend(names.iter().map(String::as_str).zip(difference.data.values().cloned()));
    rows.push(&format!("history_{}", difference.rule.as_deref().unwrap_or_default()), cells)
}
