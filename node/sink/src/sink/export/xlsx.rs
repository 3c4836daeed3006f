//! Current items as a workbook, with a sheet for each rule. Text is stored as text, so no cell is a formula.

use std::{collections::HashSet, io::Write};

use anyhow::ensure;
use rust_xlsxwriter::{DocProperties, Format, Workbook};

use super::{
    Export,
    xlsx_owner::{self, Sheets},
};
use crate::sink::table::{Cell, slug};

/// The limits of the format. A cell is measured in UTF-16 units.
const MAX_ROWS: u32 = 1_048_575;
const MAX_CELL: usize = 32_767;
/// Of the 31 characters of a sheet's name, some are left for a number.
const MAX_NAME: usize = 25;
/// A spreadsheet keeps 15 digits.
const MAX_NUMBER: f64 = 1e15;

impl Export<'_> {
    /// Writes them as XLSX, and returns how many cells were cut.
    pub(super) fn write_xlsx(&self, out: &mut (dyn Write + Send)) -> anyhow::Result<u64> {
        let mut workbook = Workbook::new();
        // Excel reserves this name.
        let mut names = HashSet::from(["history".to_owned()]);
        let mut cut = 0;
        let mut properties = DocProperties::new();
        let mut ours = Sheets::new();
        let bold = Format::new().set_bold();
        for (rule, schema) in self.schemas(false)? {
            let schema = schema.flat();
            let mut name: String = schema.rule.iter().flat_map(|slug| slug.chars()).take(MAX_NAME).collect();
            if !names.insert(name.to_lowercase()) {
                name += &format!(" {}", workbook.worksheets().len() + 1);
            }
            let headings = Vec::from_iter(schema.columns.iter().map(|column| column.name.clone()));
            properties = xlsx_owner::mark(properties, &name, &headings);
            ours.insert(name.clone(), headings);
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
            properties = xlsx_owner::mark(properties, "Sheet1", &[]);
        }
        if let Some(path) = self.replaces {
            // Earlier releases did not mark their sheets, and a rule may have no items today.
            for (rule, fields) in self.rules.into_iter().flat_map(|rules| rules.rules.item_types()) {
                let headings = ours.entry(slug(&rule).chars().take(MAX_NAME).collect()).or_default();
                headings.extend(fields.into_iter().map(|field| field.name));
            }
            xlsx_owner::check_replaceable(path, &ours)?;
        }
        workbook.set_properties(&properties).save_to_writer(out)?;
        Ok(cut)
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
