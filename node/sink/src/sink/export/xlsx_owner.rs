//! Tells the sheets and columns that a save has written from those that the user has added. Document properties mark ours.

use std::{
    collections::HashMap,
    fs::File,
    io::{BufReader, Read as _},
    path::Path,
};

use anyhow::{Context as _, bail, ensure};
use calamine::{Data, DataRef, Xlsx};
use quick_xml::events::Event;
use rust_xlsxwriter::{DocProperties, utility::column_number_to_name};
use zip::{ZipArchive, result::ZipError};

const SHEET_MARK: &str = "Dolomedes replaces the sheet ";
const COLUMNS_MARK: &str = "Dolomedes wrote the columns ";
/// How much is read of a part that lists sheets or properties.
const MAX_LIST_BYTES: u64 = 16 << 20;
const NOT_OURS: &str = "it is not a workbook that Dolomedes has written; choose another file";

/// The headings of each sheet.
pub(super) type Sheets = HashMap<String, Vec<String>>;

pub(super) fn mark(properties: DocProperties, sheet: &str, headings: &[String]) -> DocProperties {
    properties
        .set_custom_property(format!("{SHEET_MARK}{sheet}"), true)
        .set_custom_property(columns_mark(sheet, headings), true)
}

/// A hash, because a property has at most 255 characters.
fn columns_mark(sheet: &str, headings: &[String]) -> String {
    let hash = blake3::hash(format!("{sheet}\0{}", headings.join("\0")).as_bytes());
    format!("{COLUMNS_MARK}{}", &hash.to_hex()[..16])
}

/// Refuses a workbook with a sheet or a column that is neither marked nor among `ours`.
pub(super) fn check_replaceable(path: &Path, ours: &Sheets) -> anyhow::Result<()> {
    if !path.metadata().is_ok_and(|file| file.len() > 0) {
        return Ok(());
    }
    let read = || {
        let mut archive = ZipArchive::new(File::open(path)?)?;
        let sheets = names_in(&mut archive, "xl/workbook.xml", "sheet")?;
        let marks = names_in(&mut archive, "docProps/custom.xml", "property")?;
        anyhow::Ok((sheets, marks, calamine::open_workbook::<Xlsx<_>, _>(path)?))
    };
    let (sheets, marks, mut workbook) = read().context(NOT_OURS)?;

    for sheet in sheets {
        ensure!(
            ours.contains_key(&sheet) || marks.contains(&format!("{SHEET_MARK}{sheet}")),
            "replacing it would delete your sheet `{sheet}`; move that to a workbook of its own, or choose another file"
        );

        let headings = headings_of(&mut workbook, &sheet).context(NOT_OURS)?;
        if marks.contains(&columns_mark(&sheet, &headings)) {
            continue;
        }
        let is_ours = |heading: &String| {
            heading.starts_with('_') || ours.get(&sheet).is_some_and(|it| it.contains(heading))
        };
        if let Some((at, heading)) = (0..).zip(&headings).find(|(_, heading)| !is_ours(heading)) {
            let column = if heading.is_empty() { column_number_to_name(at) } else { heading.clone() };
            bail!(
                "replacing it would delete your column `{column}` of the sheet `{sheet}`; move that to a workbook of its own, or choose another file"
            );
        }
    }
    Ok(())
}

/// The first row of a sheet, with an empty heading for each column that has only values.
fn headings_of(workbook: &mut Xlsx<BufReader<File>>, sheet: &str) -> anyhow::Result<Vec<String>> {
    const MAX_COLUMNS: usize = 16_384;
    let mut cells = workbook.worksheet_cells_reader(sheet)?;
    let width = cells.dimensions().end.1 as usize + 1;
    let mut headings = Vec::new();
    while let Some(cell) = cells.next_cell_with_formula()? {
        let (row, column) = (cell.pos.0, cell.pos.1 as usize);
        if row > 0 && headings.len() >= width {
            break;
        }
        if cell.value == DataRef::Empty && cell.formula.is_none() {
            continue;
        }

        ensure!(column < MAX_COLUMNS, "the sheet `{sheet}` is damaged");
        if column >= headings.len() {
            headings.resize(column + 1, String::new());
        }
        if row == 0 {
            headings[column] = Data::from(cell.value).to_string();
        }
    }
    Ok(headings)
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
