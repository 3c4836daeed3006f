//! Decides from its first lines whether a seed file is a table, and extracts the URL column of a row.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    io::{Cursor, SeekFrom},
};

use anyhow::{Context as _, ensure};
use url::Url;

use super::field;

const DELIMITERS: [u8; 4] = *b"\t;,|";
/// Names of the URL column, best first.
const URL_NAMES: [&str; 9] =
    ["url", "uri", "seed", "link", "website", "homepage", "origin", "domain", "hostname"];
/// Names that identify a header row, but whose column often holds something else.
const OTHER_NAMES: [&str; 8] = ["address", "site", "page", "host", "name", "title", "rank", "id"];

/// The structure of a seed file.
#[derive(Default)]
pub(super) struct Layout {
    /// The header row, which is skipped wherever it occurs.
    pub header: Option<String>,
    /// `None` for a plain list.
    pub table: Option<Table>,
}

impl Layout {
    /// Detects the layout from the first lines that are not blank or comments.
    pub(super) fn detect(sample: &[&str]) -> Self {
        let mut plain = Self::default();
        let mut best: Option<(usize, Self)> = None;
        for delimiter in DELIMITERS {
            let mut splitter = Splitter::new(delimiter);
            let rows: Vec<Row<'_>> = sample.iter().map(|line| Row::new(line, &mut splitter)).collect();
            let first_url = rows.iter().position(|row| !row.url_columns.is_empty() || row.is_url);
            let (titles, data) = rows.split_at(first_url.unwrap_or(rows.len()));
            let header = titles.iter().filter(|row| row.is_header()).max_by_key(|row| row.filled());
            let header_text = header.map(|row| field::trim(row.line).to_owned());
            if header.is_some_and(|row| row.fields.len() == 1) {
                plain.header.clone_from(&header_text);
            }
            let header = header.filter(|row| row.fields.len() > 1);
            let data: Vec<&Row<'_>> =
                data.iter().filter(|row| row.is_url || !row.url_columns.is_empty()).collect();
            let split = data.iter().filter(|row| row.is_split()).count();
            if split == 0 || (header.is_none() && !is_table(&data, delimiter)) {
                continue;
            }
            let named = header.and_then(|header| named_column(header, &data));
            let Some(column) = named.or_else(|| likeliest_column(&data)) else { continue };
            let usual_width = most_common(data.iter().map(|row| row.fields.len())).unwrap_or(1);
            let width = header.map_or(usual_width, |row| row.fields.len());
            if best.as_ref().is_none_or(|(rows, _)| split > *rows) {
                let table = Table { splitter, column, width, named: named.is_some() };
                best = Some((split, Self { header: header_text, table: Some(table) }));
            }
        }
        best.map_or(plain, |(_, layout)| layout)
    }
}

/// A sample line, split at a candidate delimiter.
struct Row<'a> {
    line: &'a str,
    fields: Vec<String>,
    url_columns: Vec<usize>,
    /// Whether the unsplit line is a valid seed.
    is_url: bool,
}

impl<'a> Row<'a> {
    fn new(line: &'a str, splitter: &mut Splitter) -> Self {
        let (fields, _) = splitter.split(line);
        let url_columns = (0..fields.len()).filter(|&at| field::parse(&fields[at]).is_ok()).collect();
        Self { line, fields, url_columns, is_url: field::parse(line).is_ok() }
    }

    fn filled(&self) -> usize {
        self.fields.iter().filter(|field| !field.is_empty()).count()
    }

    fn is_split(&self) -> bool {
        self.fields.len() > 1 && !self.url_columns.is_empty()
    }

    fn is_header(&self) -> bool {
        let is_name = |name: &String| match name_rank(name) {
            Some((is_part, _)) => !is_part || self.filled() > 1,
            None => OTHER_NAMES.contains(&name.to_lowercase().as_str()),
        };
        self.fields.iter().any(is_name)
    }
}

/// Ranks a column name, lowest first: exact names, then names such as `Page URL` that end in one.
fn name_rank(name: &str) -> Option<(bool, usize)> {
    let name = name.to_lowercase();
    let name = name.trim_end_matches([':', 's']);
    let rank = URL_NAMES.iter().position(|known| name.ends_with(known))?;
    Some((name != URL_NAMES[rank], rank))
}

fn named_column(header: &Row<'_>, data: &[&Row<'_>]) -> Option<usize> {
    let holds_urls = |at: &usize| data.iter().any(|row| row.url_columns.contains(at));
    let ranked = (0..header.fields.len()).filter(holds_urls);
    ranked.filter_map(|at| Some((name_rank(&header.fields[at])?, at))).min().map(|(_, at)| at)
}

/// The column that most often holds a full URL, or else a domain name.
fn likeliest_column(data: &[&Row<'_>]) -> Option<usize> {
    most_common(data.iter().filter_map(|row| {
        let full = row.url_columns.iter().find(|&&at| field::has_scheme(&row.fields[at]));
        full.or(row.url_columns.first()).copied()
    }))
}

fn most_common(values: impl Iterator<Item = usize>) -> Option<usize> {
    let mut counts = BTreeMap::<usize, usize>::new();
    values.for_each(|value| *counts.entry(value).or_default() += 1);
    counts.into_iter().min_by_key(|(_, count)| Reverse(*count)).map(|(value, _)| value)
}

/// Whether rows without a header form a table. URLs may contain commas and semicolons, so a delimiter alone is not
/// enough: the lines must also be unlikely URLs when they are left whole.
fn is_table(data: &[&Row<'_>], delimiter: u8) -> bool {
    let is_row = |row: &Row<'_>| {
        let line = field::clean(row.line);
        let after_slash = line.as_bytes().windows(2).any(|pair| pair == [b'/', delimiter]);
        !row.is_url || line.contains('"') || line.ends_with(char::from(delimiter)) || after_slash
    };
    let has_words = |row: &Row<'_>| {
        field::clean(row.line).split_once(char::from(delimiter)).is_some_and(|(_, rest)| rest.contains(' '))
    };
    let likely = data.iter().filter(|row| row.is_split() && (is_row(row) || has_words(row))).count();
    let same_width = data.windows(2).all(|pair| pair[0].fields.len() == pair[1].fields.len());
    2 * likely > data.len() || (same_width && data.iter().any(|row| is_row(row)))
}

/// A table with a known URL column.
pub(super) struct Table {
    pub splitter: Splitter,
    column: usize,
    width: usize,
    /// Whether the header names the column.
    named: bool,
}

impl Table {
    /// The URL of a row.
    pub(super) fn url(&self, fields: &[String]) -> anyhow::Result<Url> {
        let filled = fields.iter().rposition(|field| !field.is_empty()).map_or(0, |at| at + 1);
        ensure!(
            self.named || fields.iter().filter(|text| field::has_scheme(text)).count() <= 1,
            "the line has several URLs; put one on each line, or add a header row that names one column `url`"
        );
        let delimiter = char::from(self.splitter.delimiter);
        if filled > self.width {
            ensure!(
                self.column + 1 == self.width,
                "the row has {filled} columns instead of {}; quote values that contain {delimiter:?}",
                self.width
            );
            return field::parse(&fields[self.column..filled].join(&delimiter.to_string()));
        }
        let value = if fields.len() == 1 { fields.first() } else { fields.get(self.column) };
        field::parse(value.with_context(|| format!("the row has no URL in column {}", self.column + 1))?)
    }

    /// Whether `line` is a complete row with a URL, and so not the rest of a quoted value.
    pub(super) fn is_row(&mut self, line: &str) -> bool {
        let (fields, closed) = self.splitter.split(line);
        closed
            && line.matches('"').count().is_multiple_of(2)
            && fields.len() == self.width
            && self.url(&fields).is_ok()
    }
}

/// Splits one row at a time, so that a stray quote cannot consume the rest of the file.
pub(super) struct Splitter {
    delimiter: u8,
    /// Reused, because building a parser costs far more than parsing a row.
    parser: csv::Reader<Cursor<Vec<u8>>>,
}

impl Splitter {
    fn new(delimiter: u8) -> Self {
        let mut builder = csv::ReaderBuilder::new();
        builder.delimiter(delimiter).has_headers(false).flexible(true);
        Self { delimiter, parser: builder.from_reader(Cursor::default()) }
    }

    /// Returns the trimmed fields, and whether every quoted field was closed.
    pub(super) fn split(&mut self, row: &str) -> (Vec<String>, bool) {
        let owned = |text: &str| field::trim(text).to_owned();
        if !row.contains('"') {
            return (row.split(char::from(self.delimiter)).map(owned).collect(), true);
        }
        // Only an open quote makes the parser read past the first of these line ends.
        *self.parser.get_mut() = Cursor::new([row.as_bytes(), b"\n\n"].concat());
        let mut record = csv::StringRecord::new();
        let rewound = self.parser.seek_raw(SeekFrom::Start(0), csv::Position::new());
        let parsed = rewound.and_then(|()| self.parser.read_record(&mut record));
        let closed = parsed.is_ok() && self.parser.position().byte() <= row.len() as u64 + 1;
        (record.iter().map(owned).collect(), closed)
    }
}
