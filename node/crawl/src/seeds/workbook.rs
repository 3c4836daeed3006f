//! Seeds in an XLSX file. Its sheet becomes CSV, with one line for each row.

use std::io::{Cursor, Read};

use anyhow::{Context as _, ensure};
use calamine::{Data, Reader as _, SheetType, Xlsx};

/// The size of the file, and that of its text.
const MAX_BYTES: usize = 256 << 20;
const TOO_LARGE: &str = "the workbook is too large; save it as CSV";
/// The size of a sheet.
const ROWS: u32 = 1 << 20;
const COLUMNS: u32 = 1 << 14;

type Workbook = Xlsx<Cursor<Vec<u8>>>;

pub(super) fn to_csv(input: impl Read) -> anyhow::Result<String> {
    let mut file = Vec::new();
    input.take(MAX_BYTES as u64 + 1).read_to_end(&mut file)?;
    ensure!(file.len() <= MAX_BYTES, TOO_LARGE);
    let mut workbook = Xlsx::new(Cursor::new(file))
        .context("it is a ZIP archive, but no XLSX workbook; convert it to plain text or CSV")?;

    let mut chosen = String::new();
    for sheet in workbook.sheets_metadata().to_vec() {
        if sheet.typ != SheetType::WorkSheet {
            continue;
        }
        let text = read_sheet(&mut workbook, &sheet.name)?;
        let has_urls = text.contains("://");
        ensure!(
            !(has_urls && chosen.contains("://")),
            "several of its sheets have URLs; save the one that you want as a file of its own"
        );
        if has_urls || chosen.is_empty() {
            chosen = text;
        }
    }
    Ok(chosen)
}

fn read_sheet(workbook: &mut Workbook, name: &str) -> anyhow::Result<String> {
    let mut text = String::new();
    let mut at = (0, 0);
    let mut cells = workbook.worksheet_cells_reader(name)?;
    while let Some(cell) = cells.next_cell()? {
        let value = Data::from(cell.get_value().clone()).to_string().replace(['\r', '\n'], " ");
        if value.is_empty() {
            continue;
        }
        let (row, column) = cell.get_position();
        ensure!(
            row < ROWS && column < COLUMNS && (row, column) >= at,
            "the sheet `{name}` is damaged; save it as CSV"
        );
        if row > at.0 {
            text += &"\n".repeat((row - at.0) as usize);
            at.1 = 0;
        }
        text += &",".repeat((column - at.1) as usize);
        text += &if value.contains([',', ';', '"', '\t']) {
            format!("\"{}\"", value.replace('"', "\"\""))
        } else {
            value
        };
        at = (row, column);
        ensure!(text.len() <= MAX_BYTES, TOO_LARGE);
    }
    Ok(text)
}
