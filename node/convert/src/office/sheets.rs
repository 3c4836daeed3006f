//! Writes the sheets of a workbook as HTML tables. Numbers are written as the sheet shows them, and dates in ISO 8601.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Cursor,
};

use calamine::{Data, Dimensions, Reader as _, SheetType, Style, Xlsx};
use chrono::NaiveTime;
use ssfmt::{FormatOptions, NumberFormat, ast::FormatPart};

use super::escape;

/// Rows times columns of one sheet.
const MAX_CELLS: usize = 450_000;
/// Bytes in the cells of all sheets. Any number of cells can name one shared string.
const MAX_TEXT: usize = 256 << 20;

pub(super) fn to_html(file: &[u8], notes: &mut Vec<String>) -> anyhow::Result<String> {
    let mut workbook = Xlsx::new(Cursor::new(file))?;
    let mut html = String::from("<body>");
    let mut bytes = 0;
    let mut formats = BTreeMap::new();
    for sheet in workbook.sheets_metadata().to_vec() {
        if sheet.typ != SheetType::WorkSheet {
            continue;
        }
        // Cell by cell, because a range would reserve memory for all empty ones.
        let mut cells = BTreeMap::new();
        let mut reader = workbook.worksheet_cells_reader(&sheet.name)?;
        while let Some((cell, style)) = reader.next_cell_with_style_id()? {
            let value = cell.get_value().clone().into();
            let format = formats.entry(style).or_insert_with(|| number_format(reader.styles().get(style)?));
            let text =
                format.as_ref().and_then(|format| shown(&value, format)).unwrap_or_else(|| text_of(&value));
            charge(&mut bytes, text.len())?;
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
        drop(reader);
        fill_merged(&mut cells, &workbook.merge_cells_by_sheet_name(&sheet.name)?, &mut bytes)?;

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
        let ms = (time.as_f64().abs() * 86_400_000.0).round() as u64;
        let seconds = ms / 1_000;
        let fraction = format!(".{:03}", ms % 1_000);
        let fraction = fraction.trim_end_matches(['0', '.']);
        let sign = if time.as_f64() < 0.0 { "-" } else { "" };
        return format!(
            "{sign}{:02}:{:02}:{:02}{fraction}",
            seconds / 3_600,
            seconds / 60 % 60,
            seconds % 60
        );
    }
    match time.as_datetime() {
        Some(moment) if moment.time() == NaiveTime::MIN => moment.date().to_string(),
        Some(moment) => format!("{}T{}", moment.date(), moment.time()),
        None => value.to_string(),
    }
}

/// `None` for the formats that show a number as it is.
fn number_format(style: &Style) -> Option<NumberFormat> {
    let code = &style.number_format.as_ref()?.format_code;
    if code.eq_ignore_ascii_case("general") || code == "@" {
        return None;
    }
    NumberFormat::parse(code).ok()
}

/// A number in its format, unless the format hides it.
fn shown(value: &Data, format: &NumberFormat) -> Option<String> {
    let Data::Float(number) = value else { return None };
    // When a format shows thousands, the library cuts off a whole number, but rounds any other.
    let is_scaled = format.sections().iter().any(|section| {
        section.parts.iter().rfind(|part| part.is_numeric_part()) == Some(&FormatPart::ThousandsSeparator)
    });
    let number = if is_scaled { number * (1.0 + f64::EPSILON) } else { *number };
    let text = format.try_format(number, &FormatOptions::default()).ok()?;
    // A format may mark a negative number only by its colour.
    let is_unsigned = number < 0.0
        && format.has_color()
        && format.try_format(-number, &FormatOptions::default()).ok()?.trim() == text.trim();
    let sign = if is_unsigned { "-" } else { "" };
    (!text.trim().is_empty()).then(|| format!("{sign}{}", text.trim()))
}

/// Repeats a merged cell in those of its rows and columns that are written.
fn fill_merged(
    cells: &mut BTreeMap<(u32, u32), String>,
    merged: &[Dimensions],
    bytes: &mut usize,
) -> anyhow::Result<()> {
    let (rows, columns): (BTreeSet<u32>, BTreeSet<u32>) = cells.keys().copied().unzip();
    for Dimensions { start, end } in merged {
        let Some(text) = cells.get(start).cloned() else { continue };
        for row in rows.range(start.0..=end.0.max(start.0)) {
            for column in columns.range(start.1..=end.1.max(start.1)) {
                charge(bytes, size_of::<String>() + text.len())?;
                cells.insert((*row, *column), text.clone());
            }
        }
    }
    Ok(())
}

fn charge(total: &mut usize, bytes: usize) -> anyhow::Result<()> {
    *total += bytes;
    anyhow::ensure!(*total <= MAX_TEXT, "its cells have over 256 MiB of text; --warc keeps the file");
    Ok(())
}
