//! The tables of a page as rows of text. A cell that spans rows or columns is repeated in each.

use ego_tree::NodeRef;

use super::{tag, text, view::View};
use crate::{
    Page,
    document::{Document, Format, Storage},
    html::attribute,
};

const MAX_COLUMNS: usize = 1_000;
/// The memory for the cells of one table.
const MAX_BYTES: usize = 128 << 20;

type Element<'a> = NodeRef<'a, scraper::Node>;

/// One table.
#[derive(Debug, Default)]
pub struct Table {
    /// Distinct names, from the rows of headings.
    pub columns: Vec<String>,
    /// None is longer than `columns`.
    pub rows: Vec<Vec<String>>,
}

/// The table with this number, from 1, or why there is none. Needs the same stack as [`crate::extract`].
pub fn nth(page: &Page<'_>, number: usize) -> Result<Table, String> {
    let storage = Storage::default();
    let document = Document::new(*page, &storage);
    if document.format != Format::Html {
        return Err("it is not an HTML page".into());
    }
    let (html, limit) = crate::html::parse(&document.decoded().text, dolomedes_document::scan::Syntax::Html);
    if let Some(limit) = limit {
        return Err(format!("the page cannot be read whole: {limit}"));
    }

    let tables = Vec::from_iter(html.tree.root().descendants().filter(|it| tag(it.value()) == "table"));
    match number.checked_sub(1).and_then(|at| tables.get(at)) {
        Some(table) => read(*table),
        None if tables.is_empty() => {
            Err("the page has no table; if a script adds it, pass --render always".into())
        }
        None => Err(format!("the page's last table has the number {}", tables.len())),
    }
}

fn read(table: Element<'_>) -> Result<Table, String> {
    let mut headings = Vec::new();
    let mut rows = Vec::new();
    let mut bytes = 0;
    let mut sections = Vec::from_iter(table.children());
    sections.sort_by_key(|section| tag(section.value()) == "tfoot");
    for section in sections {
        // By column, a text and the rows that it still covers.
        let mut spans: Vec<(String, usize)> = Vec::new();
        for row in section.children().filter(|it| tag(it.value()) == "tr") {
            let mut column = 0;
            let mut has_data = false;
            let mut has_heading = false;
            for cell in row.children().filter(|it| matches!(tag(it.value()), "td" | "th")) {
                let content = text::render(&View::of(cell)).trim().to_owned();
                has_heading |= tag(cell.value()) == "th";
                has_data |= tag(cell.value()) == "td" && !content.is_empty();
                let span = |name| {
                    attribute(cell.value(), name).and_then(|it| it.trim().parse::<usize>().ok()).unwrap_or(1)
                };
                // 0 rows are the rest of the section.
                let height = Some(span("rowspan")).filter(|rows| *rows > 0).unwrap_or(usize::MAX);
                while spans.get(column).is_some_and(|(_, left)| *left > 0) {
                    column += 1;
                }
                let end = column + span("colspan").clamp(1, MAX_COLUMNS);
                charge(&mut bytes, end, (end - column) * content.len())?;
                spans.resize(end.max(spans.len()), Default::default());
                spans[column..end].fill((content, height));
                column = end;
            }

            let mut cells = Vec::new();
            for (content, left) in &mut spans {
                charge(&mut bytes, cells.len(), size_of::<String>() + content.len())?;
                cells.push(if *left > 1 { content.clone() } else { std::mem::take(content) });
                *left = left.saturating_sub(1);
            }
            // Below the headings, one cell across the table names a group of rows.
            let is_group = !headings.is_empty() && cells.windows(2).all(|pair| pair[0] == pair[1]);
            if rows.is_empty() && (tag(section.value()) == "thead" || has_heading && !has_data && !is_group) {
                headings.push(cells);
            } else if cells.iter().any(|cell| !cell.is_empty()) {
                rows.push(cells);
            }
        }
    }
    let width = headings.iter().chain(&rows).map(Vec::len).max().unwrap_or(0);
    Ok(Table { columns: names(&headings, width), rows })
}

fn charge(total: &mut usize, columns: usize, bytes: usize) -> Result<(), String> {
    *total += bytes;
    if columns > MAX_COLUMNS || *total > MAX_BYTES {
        return Err(format!(
            "the table has over {MAX_COLUMNS} columns or {} MiB; read it with --rules",
            MAX_BYTES >> 20
        ));
    }
    Ok(())
}

fn names(headings: &[Vec<String>], width: usize) -> Vec<String> {
    let mut names = Vec::new();
    let mut taken = std::collections::HashSet::new();
    for column in 0..width {
        let mut parts = Vec::from_iter(headings.iter().filter_map(|row| row.get(column)));
        parts.dedup();
        let words = Vec::from_iter(parts.iter().flat_map(|part| part.split_whitespace()));
        let mut name = if words.is_empty() { format!("column {}", column + 1) } else { words.join(" ") };
        while !taken.insert(name.to_lowercase()) {
            name += &format!(" {}", column + 1);
        }
        names.push(name);
    }
    names
}
