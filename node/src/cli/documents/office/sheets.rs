//! Writes the sheets of a workbook as HTML tables. Cells have their values, not their display formats.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Cursor,
};

use calamine::{Data, Reader as _, SheetType, Xlsx};
use chrono::NaiveTime;

use super::escape;

/// Rows times columns of one sheet.
const MAX_CELLS: usize = 450_000;
/// Bytes in the cells of all sheets. Any number of cells can name one shared string.
const MAX_TEXT: usize = 256 << 20;

pub(super) fn to_html(file: &[u8], notes: &mut Vec<String>) -> anyhow::Result<String> {
    let mut workbook = Xlsx::new(Cursor::new(file))?;
    let mut html = String::from("<body>");
    let mut bytes = 0;
    for sheet in workbook.sheets_metadata().to_vec() {
        if sheet.typ != SheetType::WorkSheet {
            continue;
        }
        // Cell by cell, because a range would reserve memory for all empty ones.
        let mut cells = BTreeMap::new();
        let mut reader = workbook.worksheet_cells_reader(&sheet.name)?;
        while let Some(cell) = reader.next_cell()? {
            let text = text_of(&cell.get_value().clone().into());
            bytes += text.len();
            anyhow::ensure!(bytes <= MAX_TEXT, "its cells have over 256 MiB of text; --warc keeps the file");
            if !text.is_empty() {
                cells.insert(cell.get_position(), text);
            }
        }
        drop(reader);
        let mut reader = workbook.worksheet_cells_reader(&sheet.name)?;
        let mut has_formulas = false;
        let mut has_results = false;
        while let Some(cell) = reader.next_formula()? {
            if !cell.get_value().is_empty() {
                has_formulas = true;
                has_results |= cells.contains_key(&cell.get_position());
            }
        }
        if has_formulas && !has_results {
            notes.push(format!(
                "the formulas in the sheet `{}` have no stored results, so their cells are empty",
                sheet.name
            ));
        }
        html += &format!("<h2>{}</h2>", escape(&sheet.name));
        if !write_table(&cells, &mut html) {
            notes.push(format!(
                "the sheet `{}` has over {MAX_CELLS} cells; its last rows are missing",
                sheet.name
            ));
        }
    }
    Ok(html)
}

/// Leaves out empty rows and columns. Returns whether it is complete.
fn write_table(cells: &BTreeMap<(u32, u32), String>, html: &mut String) -> bool {
    let rows: BTreeSet<u32> = cells.keys().map(|(row, _)| *row).collect();
    let columns: BTreeSet<u32> = cells.keys().map(|(_, column)| *column).collect();
    let max_rows = MAX_CELLS / columns.len().max(1);
    *html += "<table>";
    for (number, row) in rows.iter().take(max_rows).enumerate() {
        *html += "<tr>";
        for column in &columns {
            *html += if number == 0 { "<th>" } else { "<td>" };
            *html += &escape(cells.get(&(*row, *column)).map_or("", String::as_str));
        }
    }
    *html += "</table>";
    rows.len() <= max_rows
}

fn text_of(value: &Data) -> String {
    let Data::DateTime(time) = value else { return value.to_string() };
    if time.is_duration() || time.as_f64() < 1.0 {
        let seconds = (time.as_f64().abs() * 86_400.0).round() as u64;
        let sign = if time.as_f64() < 0.0 { "-" } else { "" };
        return format!("{sign}{:02}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60);
    }
    match time.as_datetime() {
        Some(moment) if moment.time() == NaiveTime::MIN => moment.date().to_string(),
        Some(moment) => format!("{}T{}", moment.date(), moment.time()),
        None => value.to_string(),
    }
}
