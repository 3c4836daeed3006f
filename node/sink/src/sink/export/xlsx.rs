//! Current items as a workbook, with a sheet for each rule. Text is stored as text, so no cell is a formula.

use std::{
    collections::HashSet,
    fs::File,
    io::{BufReader, Read as _, Write},
    path::Path,
};

use anyhow::{Context as _, ensure};
use quick_xml::events::Event;
use rust_xlsxwriter::{DocProperties, Format, Workbook};
use zip::{ZipArchive, result::ZipError};

use super::Export;
use crate::sink::table::{Cell, slug};

/// The limits of the format. A cell is measured in UTF-16 units.
const MAX_ROWS: u32 = 1_048_575;
const MAX_CELL: usize = 32_767;
/// Of the 31 characters of a sheet's name, some are left for a number.
const MAX_NAME: usize = 25;
/// A spreadsheet keeps 15 digits.
const MAX_NUMBER: f64 = 1e15;
/// With a sheet's name, the document property that marks the sheet as ours.
const MARK: &str = "Dolomedes replaces the sheet ";
/// How much is read of a part that lists sheets or properties.
const MAX_LIST_BYTES: u64 = 16 << 20;

impl Export<'_> {
    /// Writes them as XLSX, and returns how many cells were cut.
    pub(super) fn write_xlsx(&self, out: &mut (dyn Write + Send)) -> anyhow::Result<u64> {
        let mut workbook = Workbook::new();
        // Excel reserves this name.
        let mut names = HashSet::from(["history".to_owned()]);
        let mut cut = 0;
        let mut properties = DocProperties::new();
        let mut ours = HashSet::new();
        let bold = Format::new().set_bold();
        for (rule, schema) in self.schemas(false)? {
            let schema = schema.flat();
            let mut name: String = schema.rule.iter().flat_map(|slug| slug.chars()).take(MAX_NAME).collect();
            if !names.insert(name.to_lowercase()) {
                name += &format!(" {}", workbook.worksheets().len() + 1);
            }
            properties = properties.set_custom_property(format!("{MARK}{name}"), true);
            ours.insert(name.clone());
            let sheet =
                workbook.add_worksheet_with_constant_memory()?.set_name(name)?.set_freeze_panes(1, 0)?;
            for (at, column) in (0..).zip(&schema.columns) {
                sheet
                    .write_string_with_format(0, at, fit(&column.name, &mut cut), &bold)?
                    .set_column_width(at, 20)?;
            }

            let mut row = 0;
            self.in_groups(Some(&rule), &schema, |table| {
                for cells in table.rows() {
                    row += 1;
                    ensure!(
                        row <= MAX_ROWS,
                        "a sheet holds at most {MAX_ROWS} items; use SQLite, Parquet or CSV"
                    );
                    for (at, cell) in (0..).zip(cells) {
                        match cell {
                            Cell::Bool(value) => sheet.write_boolean(row, at, *value)?,
                            Cell::Number(value) if value.abs() < MAX_NUMBER => {
                                sheet.write_number(row, at, *value)?
                            }
                            Cell::Number(value) => sheet.write_string(row, at, value.to_string())?,
                            Cell::Integer(value) => sheet.write_string(row, at, value.to_string())?,
                            Cell::Text(range) => {
                                sheet.write_string(row, at, fit(table.text(range), &mut cut))?
                            }
                            Cell::Null | Cell::Time(_) | Cell::List(_) => continue,
                        };
                    }
                }
                Ok(())
            })?;
        }

        if workbook.worksheets().is_empty() {
            // The writer adds this one, because a workbook needs a sheet.
            properties = properties.set_custom_property(format!("{MARK}Sheet1"), true);
        }
        if let Some(path) = self.replaces {
            // Earlier releases did not mark their sheets, and a rule may have no items today.
            for rule in self.rules.into_iter().flat_map(|rules| rules.rules.item_types().into_keys()) {
                ours.insert(slug(&rule).chars().take(MAX_NAME).collect());
            }
            check_replaceable(path, &ours)?;
        }
        workbook.set_properties(&properties).save_to_writer(out)?;
        Ok(cut)
    }
}

/// Refuses a workbook with a sheet that is neither marked nor among `ours`.
fn check_replaceable(path: &Path, ours: &HashSet<String>) -> anyhow::Result<()> {
    if !path.metadata().is_ok_and(|file| file.len() > 0) {
        return Ok(());
    }
    let read = || {
        let mut archive = ZipArchive::new(File::open(path)?)?;
        let sheets = names_in(&mut archive, "xl/workbook.xml", "sheet")?;
        anyhow::Ok((sheets, names_in(&mut archive, "docProps/custom.xml", "property")?))
    };
    let (sheets, marks) =
        read().context("it is not a workbook that Dolomedes has written; choose another file")?;

    for sheet in sheets {
        ensure!(
            ours.contains(&sheet) || marks.contains(&format!("{MARK}{sheet}")),
            "replacing it would delete your sheet `{sheet}`; move that to a workbook of its own, or choose another file"
        );
    }
    Ok(())
}

/// The attribute `name` of each such element in a part of a workbook.
fn names_in(archive: &mut ZipArchive<File>, part: &str, element: &str) -> anyhow::Result<Vec<String>> {
    let part = match archive.by_name(part) {
        Err(ZipError::FileNotFound) => return Ok(Vec::new()),
        found => found?,
    };
    let mut reader = quick_xml::Reader::from_reader(BufReader::new(part.take(MAX_LIST_BYTES)));
    let (mut names, mut buffer) = (Vec::new(), Vec::new());
    loop {
        buffer.clear();
        match reader.read_event_into(&mut buffer)? {
            Event::Start(tag) | Event::Empty(tag) if tag.local_name().as_ref() == element => {
                names.extend(tag.try_get_attribute("name")?.map(|name| name.value.into_owned()));
            }
            Event::Eof => return Ok(names),
            _ => {}
        }
    }
}

fn fit<'t>(text: &'t str, cut: &mut u64) -> &'t str {
    let mut units = 0;
    for (at, character) in text.char_indices() {
        units += character.len_utf16();
        if units > MAX_CELL {
            *cut += 1;
            return &text[..at];
        }
    }
    text
}
