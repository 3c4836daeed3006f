//! A rule's `read` and `unzip`: turns a body into a format that selectors can read.

mod csv;

use std::{
    borrow::Cow,
    io::{Cursor, Read},
};

use dolomedes_document::scan::{CharsetHints, decode};
use dolomedes_page::document::Converted;
use flate2::read::MultiGzDecoder;
use serde_json::{Map, Value};

pub(crate) use self::csv::{read_csv, tidy_csv};
use dolomedes_page::{
    document::{Format, Page},
    pattern::Regex,
    size::string_size,
    spelling::unknown,
};

/// Bytes of what is unpacked, and of the JSON that it becomes.
const MAX_BYTES: usize = 64 << 20;
const TOO_LARGE: &str = "the body has over 64 MiB when it is unpacked and converted; request it in parts, or save it with `download`";

/// Names of an archive's files in a message.
const NAMES_SHOWN: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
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
pub struct Reading {
    pub syntax: Syntax,
    /// Matches the names of the files to take from a ZIP archive.
    pub unzip: Option<Regex>,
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
