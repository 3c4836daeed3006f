//! A rule's `read` and `unzip`: turns a body into a format that selectors can read.

use std::{
    borrow::Cow,
    io::{Cursor, Read},
};

use dolomedes_document::scan::{CharsetHints, decode};
use flate2::read::MultiGzDecoder;
use serde_json::{Map, Value};

use crate::{
    document::{Format, Page},
    output::string_size,
    pattern::Regex,
    yaml::unknown,
};

/// Bytes of what is unpacked, and of the JSON that it becomes.
const MAX_BYTES: usize = 64 << 20;
const TOO_LARGE: &str = "the body has over 64 MiB when it is unpacked and converted; request it in parts, or save it with `download`";
/// Of one row of CSV. No table that fits into a rule file has more.
const MAX_CELLS: usize = 1 << 18;
/// Names of an archive's files in a message.
const NAMES_SHOWN: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Syntax {
    Html,
    Xml,
    Json,
    JsonLines,
    Csv,
    /// JavaScript, also JSONP.
    Script,
}

impl Syntax {
    pub(crate) fn parse(name: &str) -> Result<Self, String> {
        Ok(match name {
            "html" => Self::Html,
            "xml" => Self::Xml,
            "json" => Self::Json,
            "jsonl" => Self::JsonLines,
            "csv" => Self::Csv,
            "script" => Self::Script,
            _ => return Err(unknown("format", name, &["html", "xml", "json", "jsonl", "csv", "script"])),
        })
    }

    /// What the selectors get.
    pub(crate) fn format(self) -> Format {
        match self {
            Self::Html => Format::Html,
            Self::Xml => Format::Xml,
            Self::Json | Self::JsonLines | Self::Csv | Self::Script => Format::Json,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Reading {
    pub syntax: Syntax,
    /// Matches the names of the files to take from a ZIP archive.
    pub unzip: Option<Regex>,
}

/// A converted body. A script is left as it is.
#[derive(Default)]
pub(crate) struct Converted {
    pub text: String,
    /// Whether bytes were invalid in its charset.
    pub is_garbled: bool,
    /// What is missing.
    pub note: Option<String>,
}

impl Reading {
    pub(crate) fn convert(&self, page: &Page<'_>) -> Result<Converted, String> {
        let is_packed = self.unzip.is_some() || page.body.starts_with(b"\x1f\x8b");
        let files = match &self.unzip {
            Some(names) => unzip(page.body, names)?,
            None if is_packed => vec![read_within(MultiGzDecoder::new(page.body), MAX_BYTES)?.into()],
            None => vec![Cow::Borrowed(page.body)],
        };
        let is_table = matches!(self.syntax, Syntax::Csv | Syntax::JsonLines);
        if files.len() > 1 && !is_table {
            return Err(format!(
                "`unzip` matches {} files; only those in CSV or JSON Lines can be joined",
                files.len()
            ));
        }
        let mut converted = Converted::default();
        let mut rows = Rows::default();
        for file in &files {
            let hints = CharsetHints {
                header: page.content_type.and_then(|it| it.charset.as_deref()).filter(|_| !is_packed),
                tld: page.url.domain().and_then(|domain| domain.rsplit('.').next()),
                is_xml: !matches!(self.syntax, Syntax::Html | Syntax::Csv),
            };
            let decoded = decode(file, hints);
            converted.is_garbled |= decoded.replaced;
            match self.syntax {
                Syntax::Csv => read_csv(&decoded.text, |row| rows.push_cells(row))?,
                Syntax::JsonLines => converted.note = converted.note.or(rows.push_lines(&decoded.text)?),
                _ => converted.text = decoded.text.into_owned(),
            }
        }
        if is_table {
            converted.text = format!("[{}]", rows.0);
        }
        Ok(converted)
    }
}

/// The elements of a JSON array.
#[derive(Default)]
struct Rows(String);

impl Rows {
    fn push(&mut self, json: &str) -> Result<(), String> {
        if self.0.len() + json.len() > MAX_BYTES {
            return Err(TOO_LARGE.into());
        }
        if !self.0.is_empty() {
            self.0.push(',');
        }
        self.0.push_str(json);
        Ok(())
    }

    fn push_cells(&mut self, row: Map<String, Value>) -> Result<(), String> {
        // Escapes can make the JSON six times as long as its text.
        let mut bytes = self.0.len();
        for (name, cell) in &row {
            bytes += string_size(name) + cell.as_str().map_or(0, string_size);
        }
        if bytes > MAX_BYTES {
            return Err(TOO_LARGE.into());
        }
        self.push(&Value::Object(row).to_string())
    }

    /// Returns a note on the lines that are not JSON.
    fn push_lines(&mut self, text: &str) -> Result<Option<String>, String> {
        let mut first_broken = None;
        let mut broken = 0;
        for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
            if serde_json::from_str::<serde::de::IgnoredAny>(line).is_ok() {
                self.push(line)?;
            } else {
                first_broken.get_or_insert(number);
                broken += 1;
            }
        }
        Ok(first_broken.map(|number: usize| {
            format!("{broken} lines are not JSON and were skipped, the first being line {number}")
        }))
    }
}

fn read_within(reader: impl Read, limit: usize) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    reader
        .take(limit as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| format!("cannot unpack the body: {error}"))?;
    if bytes.len() > limit { Err(TOO_LARGE.into()) } else { Ok(bytes) }
}

fn unzip(body: &[u8], wanted: &Regex) -> Result<Vec<Cow<'static, [u8]>>, String> {
    let failed = |error: zip::result::ZipError| format!("cannot read the body as a ZIP archive: {error}");
    let mut archive = zip::ZipArchive::new(Cursor::new(body)).map_err(failed)?;
    let mut files = Vec::new();
    let mut others = Vec::new();
    let mut room = MAX_BYTES;
    let mut unread = body.len() as u64;
    for index in 0..archive.len() {
        let name =
            String::from_utf8_lossy(archive.by_index_raw(index).map_err(failed)?.name_raw()).into_owned();
        // macOS adds a file of attributes for each file.
        if name.ends_with('/') || name.starts_with("__MACOSX/") {
            continue;
        }
        if wanted.is_match(&name) {
            let packed = archive.by_index(index).map_err(failed)?;
            // Data that unpacks to nothing takes no room, however many files share it.
            unread = unread.checked_sub(packed.compressed_size()).ok_or("the ZIP archive is damaged, because its files are larger than it is; save it with `download` to examine it")?;
            let file = read_within(packed, room)?;
            room -= file.len();
            files.push(file.into());
        } else if others.len() < NAMES_SHOWN {
            others.push(name[..name.floor_char_boundary(100)].to_owned());
        }
    }
    if files.is_empty() {
        return Err(format!("`unzip` matches no file of the archive, which has: {}", others.join(", ")));
    }
    Ok(files)
}

/// Refuses a row that is too large, because the library builds each one whole. Quotation marks count as they do there.
fn check_rows(text: &str, separator: u8) -> Result<(), String> {
    let mut row_start = 0;
    let mut cells = 1;
    let mut is_quoted = false;
    // At the start of a cell, and directly after a closing mark.
    let mut can_open = true;
    for (at, byte) in text.bytes().enumerate() {
        if is_quoted {
            is_quoted = byte != b'"';
        } else if byte == b'"' && can_open {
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
    let commonest =
        [b'|', b'\t', b';', b','].into_iter().max_by_key(|it| unquoted.matches(char::from(*it)).count());
    let separator = stated.and_then(|it| it.bytes().next()).or(commonest).unwrap_or(b',');
    if stated.is_some() {
        text = &text[first.len()..];
    }
    check_rows(text, separator)?;
    let mut reader = csv::ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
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
        // The reader would take all further rows for one cell.
        let is_at_end = record.iter().next_back().is_some_and(|last| last.len() > 1 && text.ends_with(last));
        if record.iter().any(|cell| cell.trim_end().contains('\n'))
            && (record.len() != names.len() || is_at_end)
        {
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
