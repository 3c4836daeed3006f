//! Reads tables with separators, as programs export them and as people type them.

use serde_json::{Map, Value};

use super::{MAX_BYTES, TOO_LARGE};

/// Of one row of CSV. No table that fits into a rule file has more.
const MAX_CELLS: usize = 1 << 18;

/// Refuses a row that is too large, because the library builds each one whole. Quotation marks count as they do there.
fn check_rows(text: &str, separator: u8, has_quoting: bool) -> Result<(), String> {
    let mut row_start = 0;
    let mut cells = 1;
    let mut is_quoted = false;
    // At the start of a cell, and directly after a closing mark.
    let mut can_open = true;
    for (at, byte) in text.bytes().enumerate() {
        if is_quoted {
            is_quoted = byte != b'"';
        } else if byte == b'"' && can_open && has_quoting {
            is_quoted = true;
        } else if byte == separator {
            cells += 1;
            can_open = true;
        } else if matches!(byte, b'\r' | b'\n') {
            row_start = at;
            cells = 1;
            can_open = true;
        } else {
            can_open = false;
        }
        if cells > MAX_CELLS {
            return Err(
                "a row of the CSV has over 262,144 cells; check that the file is CSV and has its line breaks"
                    .into(),
            );
        }
        if at - row_start > MAX_BYTES {
            return Err(TOO_LARGE.into());
        }
    }
    Ok(())
}

/// Prepares a file that a person has typed. Blanks around a cell are dropped, and under a single heading each line is one value.
pub(crate) fn tidy_csv(text: &str) -> String {
    /// The ASCII unit separator.
    const UNUSED: char = '\u{1f}';
    let text = text.trim_start_matches(['\u{feff}', '\r', '\n']);
    let heading = text.split(['\r', '\n']).next().unwrap_or_default();
    if heading.starts_with("sep=") || heading.starts_with('<') {
        return text.to_owned();
    }
    let unquoted: String = heading.split('"').step_by(2).collect();
    let used = ['|', '\t', ';', ','].into_iter().filter(|it| unquoted.contains(*it));
    let separator = used.max_by_key(|it| unquoted.matches(*it).count()).unwrap_or(UNUSED);

    let mut tidy = format!("sep={separator}\n");
    let mut start = tidy.len();
    let mut is_quoted = false;
    for character in text.chars() {
        let is_end = !is_quoted && [separator, '\r', '\n'].contains(&character);
        if is_end {
            tidy.truncate(tidy.trim_end_matches(' ').len());
        }
        if character == ' ' && tidy.len() == start {
            continue;
        }
        tidy.push(character);
        is_quoted ^= character == '"' && tidy[start..].starts_with('"');
        if is_end {
            start = tidy.len();
        }
    }
    tidy.trim_end_matches(' ').to_owned()
}

/// Visits the rows of a table, each with its cells under the names in the first row.
pub(crate) fn read_csv(
    text: &str,
    mut visit: impl FnMut(Map<String, Value>) -> Result<(), String>,
) -> Result<(), String> {
    let mut text = text.trim_start_matches(['\u{feff}', '\r', '\n']);
    let first = text.lines().next().unwrap_or_default();
    if first.starts_with('<') && text.contains("</") {
        return Err("the body is markup, not CSV".into());
    }
    if text.contains('\0') {
        return Err("the body is not text; for a ZIP archive, add `unzip`".into());
    }
    // Excel's way to name the separator.
    let stated = first.trim_end_matches('\r').strip_prefix("sep=").filter(|rest| rest.len() == 1);
    let unquoted: String = first.split('"').step_by(2).collect();
    let commonest = (*b"|\t;,").into_iter().max_by_key(|it| unquoted.matches(char::from(*it)).count());
    let separator = stated.and_then(|it| it.bytes().next()).or(commonest).unwrap_or(b',');
    if stated.is_some() {
        text = &text[first.len()..];
    }
    let has_quoting = !has_literal_marks(text, separator.into());
    check_rows(text, separator, has_quoting)?;
    let mut reader = csv::ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .quoting(has_quoting)
        .from_reader(text.as_bytes());
    let mut names: Option<Vec<String>> = None;
    let mut record = csv::StringRecord::new();
    while reader.read_record(&mut record).map_err(|error| format!("cannot read the CSV: {error}"))? {
        if record.iter().all(|cell| cell.trim().is_empty()) {
            continue;
        }
        let Some(names) = &names else {
            names = Some(record.iter().map(|name| name.trim().to_owned()).collect());
            continue;
        };
        let start = record.position().map_or(0, csv::Position::byte);
        let written = text.get(start as usize..reader.position().byte() as usize).unwrap_or_default();
        if swallows_rows(&record, written, names.len(), separator.into()) {
            let line = record.position().map_or(0, csv::Position::line);
            return Err(format!("cannot read the CSV: a quotation mark in line {line} is not closed"));
        }
        let mut row = Map::new();
        for (position, cell) in record.iter().enumerate() {
            // A column whose name is missing or taken gets its number.
            let name = names.get(position).filter(|name| !name.is_empty() && !row.contains_key(*name));
            let name = name.cloned().unwrap_or_else(|| (position + 1).to_string());
            row.insert(name, if cell.is_empty() { Value::Null } else { cell.into() });
        }
        visit(row)?;
    }
    Ok(())
}

/// Whether the quotation marks of a table are part of its values, as ditto marks are.
fn has_literal_marks(text: &str, separator: char) -> bool {
    let lines = || text.split(['\r', '\n']).filter(|line| !line.is_empty());
    let width = |line: &str| line.split(separator).count();
    let columns = lines().next().map_or(0, width);
    // No row consists of ditto marks alone. Such a line is the end of one quoted cell and the start of the next.
    let is_only_marks = |line: &str| line.split(separator).all(|cell| cell == "\"");
    if columns < 2 || !text.contains('"') || separator != '\t' && lines().any(is_only_marks) {
        return false;
    }

    // A quoted cell hardly ever begins with a tab.
    let first = text.split_once('"');
    if separator == '\t'
        && first
            .is_some_and(|(before, after)| before.ends_with(['\t', '\r', '\n']) && after.starts_with('\t'))
    {
        return true;
    }

    // Otherwise every line must be a whole row, although a mark is not closed within its cell.
    let mut marked =
        lines().flat_map(|line| line.split(separator)).filter(|cell| cell.starts_with('"')).peekable();
    let has_stray_mark = match separator {
        '\t' => marked.any(|cell| !cell[1..].trim_end().ends_with('"')),
        _ => marked.peek().is_some() && marked.all(|cell| cell == "\""),
    };
    has_stray_mark && lines().all(|line| width(line) == columns)
}

/// Whether a quotation mark that is not closed has made further rows a part of this one, whose text is `written`.
fn swallows_rows(record: &csv::StringRecord, written: &str, columns: usize, separator: char) -> bool {
    let Some(cell) = record.iter().rev().find(|cell| cell.trim_end().contains('\n')) else { return false };
    let has_whole_rows =
        written.lines().filter(|line| !line.is_empty()).all(|line| line.split(separator).count() >= columns);
    let has_other_width = record.len() != columns;
    if written.contains(&format!("\"{}\"", cell.replace('"', "\"\""))) {
        return has_other_width && has_whole_rows;
    }
    has_other_width || has_whole_rows || written.ends_with(cell)
}
