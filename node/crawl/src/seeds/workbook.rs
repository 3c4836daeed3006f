//! Seeds in an XLSX file. Its sheet becomes CSV, with one line for each row.

use std::io::{self, Cursor, Read};

use anyhow::{Context as _, bail, ensure};
use calamine::{Data, DataRef, Reader as _, SheetType, Xlsx};

use super::field;

/// The size of the file, and that of its text.
const MAX_BYTES: usize = 256 << 20;
/// The unpacked size of the parts that the library reads, by the end of their names. It holds all but the sheets in memory.
const MAX_PARTS: [(&str, usize); 5] = [
    ("sharedstrings.xml", MAX_BYTES),
    ("styles.xml", 16 << 20),
    ("workbook.xml", 16 << 20),
    ("theme1.xml", 16 << 20),
    (".rels", 16 << 20),
];
const MAX_SHEET_BYTES: usize = 2 * MAX_BYTES;
const TOO_LARGE: &str = "the workbook is too large; save it as CSV";
const NO_WORKBOOK: &str = "it is a ZIP archive, but no XLSX workbook; convert it to plain text or CSV";
/// The size of a sheet.
const ROWS: u32 = 1 << 20;
const COLUMNS: u32 = 1 << 14;

type Workbook = Xlsx<Cursor<Vec<u8>>>;

#[derive(Default)]
struct Sheet {
    name: String,
    csv: String,
    cells: usize,
    /// The cells that name a host, as far as [`Self::lists_sites`] needs them counted.
    hosts: usize,
    has_urls: bool,
}

impl Sheet {
    /// A note may mention one name such as `readme.txt`.
    fn lists_sites(&self) -> bool {
        self.has_urls || self.hosts > 1 || self.hosts == 1 && self.cells <= 2
    }
}

pub(super) fn to_csv(input: impl Read) -> anyhow::Result<String> {
    let mut file = Vec::new();
    input.take(MAX_BYTES as u64 + 1).read_to_end(&mut file)?;
    ensure!(file.len() <= MAX_BYTES, TOO_LARGE);
    check_sizes(&file)?;
    let mut workbook = Xlsx::new(Cursor::new(file)).context(NO_WORKBOOK)?;

    let mut chosen = Sheet::default();
    for sheet in workbook.sheets_metadata().to_vec() {
        if sheet.typ != SheetType::WorkSheet {
            continue;
        }
        let sheet = read_sheet(&mut workbook, sheet.name)?;
        if sheet.lists_sites() && chosen.lists_sites() {
            bail!(
                "several of its sheets have URLs or host names (`{}` and `{}`); save the one that you want as a file of its own",
                chosen.name.escape_debug(),
                sheet.name.escape_debug()
            );
        }
        if sheet.lists_sites() || chosen.cells == 0 || chosen.hosts < sheet.hosts && !chosen.lists_sites() {
            chosen = sheet;
        }
    }
    Ok(chosen.csv)
}

/// The sizes that the archive states may be wrong, so the parts are unpacked.
fn check_sizes(file: &[u8]) -> anyhow::Result<()> {
    let mut archive = zip::ZipArchive::new(Cursor::new(file)).context(NO_WORKBOOK)?;
    for index in 0..archive.len() {
        let part = archive.by_index(index).context(NO_WORKBOOK)?;
        let name = String::from_utf8_lossy(part.name_raw()).to_ascii_lowercase();
        let limit = match MAX_PARTS.iter().find(|(end, _)| name.ends_with(end)) {
            Some((_, limit)) => *limit,
            None if name.contains("sheet") => MAX_SHEET_BYTES,
            None => continue,
        };
        let size = io::copy(&mut part.take(limit as u64 + 1), &mut io::sink())
            .context("the workbook is damaged; save it again")?;
        ensure!(size <= limit as u64, TOO_LARGE);
    }
    Ok(())
}

fn read_sheet(workbook: &mut Workbook, name: String) -> anyhow::Result<Sheet> {
    let mut cells = workbook.worksheet_cells_reader(&name)?;
    let mut sheet = Sheet { name, ..Sheet::default() };
    let mut at = (0, 0);
    // The place of a first cell that would make its row a comment. It is one only if the row has no other cells.
    let mut comment = None;
    while let Some(cell) = cells.next_cell_with_formula()? {
        let is_huge = matches!(&cell.value, DataRef::String(text) if text.len() > MAX_BYTES / 4);
        ensure!(!is_huge, TOO_LARGE);
        let value = match (&cell.value, &cell.formula) {
            // Libraries write formulas without their results. Where a URL is expected, this text gets a warning.
            (DataRef::Empty, Some(_)) => "a formula without a saved result".to_owned(),
            (value, _) => Data::from(value.clone()).to_string().replace(['\r', '\n'], " "),
        };
        if value.is_empty() {
            continue;
        }
        let (row, column) = cell.pos;
        ensure!(
            row < ROWS && column < COLUMNS && (row, column) >= at,
            "the sheet `{}` is damaged; save it as CSV",
            sheet.name.escape_debug()
        );
        sheet.cells += 1;
        sheet.has_urls |= value.contains("://");
        if !sheet.has_urls && sheet.hosts < 2 && field::parse(&value).is_ok() {
            sheet.hosts += 1;
        }

        let text = &mut sheet.csv;
        if let Some(start) = comment.take().filter(|_| row == at.0) {
            let first = text.split_off(start);
            *text += &quoted(&first);
        }
        if row > at.0 {
            *text += &"\n".repeat((row - at.0) as usize);
            at.1 = 0;
        }
        *text += &",".repeat((column - at.1) as usize);
        if value.contains([',', ';', '"', '\t'])
            || matches!(cell.value, DataRef::Error(_))
            || column > 0 && field::has_scheme(&value)
        {
            *text += &quoted(&value);
        } else {
            comment = (column == 0 && field::is_ignored(&value)).then_some(text.len());
            *text += &value;
        }
        at = (row, column);
        ensure!(text.len() <= MAX_BYTES, TOO_LARGE);
    }
    Ok(sheet)
}

fn quoted(value: &str) -> String {
    format!("\"{}\"", value.replace('"', "\"\""))
}
