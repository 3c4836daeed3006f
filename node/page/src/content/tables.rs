//! The tables of a page as rows of text. A cell that spans rows or columns is repeated in each.

use super::{
    grid::{Grid, MAX_COLUMNS},
    main::boilerplate::is_unseen,
    tag, text,
    view::{Ref, View, is_hidden, is_undisplayed},
};
use crate::{
    budget::{Budget, MAX_WORK},
    document::{Document, Format, Page, Storage},
    html::attribute,
};

/// The memory for the cells of one table.
const MAX_BYTES: usize = 128 << 20;

/// One table.
#[derive(Debug, Default)]
pub struct Table {
    /// Distinct names, from the rows of headings.
    pub columns: Vec<String>,
    /// None is longer than `columns`.
    pub rows: Vec<Vec<String>>,
    /// The rows that are left out, because the page hides them.
    pub hidden_rows: usize,
}

/// The table with this number, from 1, or why there is none.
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

fn read(table: Ref<'_>) -> Result<Table, String> {
    let too_large = || {
        format!("the table has over {MAX_COLUMNS} columns or {} MiB; read it with --rules", MAX_BYTES >> 20)
    };
    let mut view = View::of(table);
    for node in table.descendants().skip(1) {
        // A cell that is only invisible keeps its place.
        if is_undisplayed(node.value()) {
            view.removed.insert(node.id());
        } else if is_unseen(node.value()) {
            view.removed.extend(node.descendants().filter(|it| it.value().is_text()).map(|it| it.id()));
        }
    }
    let grid = Grid::of(&view, table, MAX_BYTES / size_of::<String>(), &Budget::new(MAX_WORK, ""));
    let grid = grid.filter(|grid| grid.width <= MAX_COLUMNS).ok_or_else(too_large)?;
    let mut texts = Vec::new();
    for cell in &grid.cells {
        view.root = *cell;
        texts.push(text::render(&view).trim().to_owned());
    }

    let mut headings = Vec::new();
    let mut rows = Vec::new();
    let mut bytes = 0;
    for (number, row) in grid.rows.iter().enumerate() {
        let cells = row.iter().map(|cell| cell.map_or("", |cell| &texts[cell]));
        bytes += cells.clone().map(|text| size_of::<String>() + text.len()).sum::<usize>();
        if bytes > MAX_BYTES {
            return Err(too_large());
        }
        let cells = Vec::from_iter(cells.map(str::to_owned));
        if number < grid.head_rows
            || rows.is_empty() && names_columns(&grid, row, &texts, !headings.is_empty())
        {
            headings.push(cells);
        } else if cells.iter().any(|cell| !cell.is_empty()) {
            rows.push(cells);
        }
    }
    let width = headings.iter().chain(&rows).map(Vec::len).max().unwrap_or(0);
    Ok(Table { columns: names(&headings, width), rows, hidden_rows: hidden_rows(table) })
}

/// Whether a row at the top of the body is one of headings. `is_further`: it follows another.
fn names_columns(grid: &Grid<'_>, row: &[Option<usize>], texts: &[String], is_further: bool) -> bool {
    let mut has_heading = false;
    for &cell in row.iter().flatten() {
        let node = grid.cells[cell].value();
        if tag(node) == "td" && !texts[cell].is_empty() || attribute(node, "scope") == Some("row") {
            return false;
        }
        // Below the headings, one in the first column names its row, or a group of rows.
        has_heading |= tag(node) == "th" && !(is_further && row[0] == Some(cell));
    }
    has_heading
}

fn hidden_rows(table: Ref<'_>) -> usize {
    let hides = |node: Ref<'_>| is_hidden(node) || is_unseen(node.value());
    let mut count = 0;
    for section in table.children() {
        let rows = section.children().filter(|row| tag(row.value()) == "tr");
        count += rows.filter(|row| hides(section) || hides(*row)).count();
    }
    count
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_those_that_a_browser_shows() {
        for (html, expected, hidden_rows) in [
            ("<tr><th>A<th>B<tr><td rowspan='2;'>1<td>2<tr><td>3", "A,B 1,2 1,3", 0),
            ("<tr><th>A<th>B<th>C<tr><td colspan=' +2px'>1<td colspan=x>2", "A,B,C 1,1,2", 0),
            ("<tr><th>A<th colspan=100>B<tr><td>1<td>2", "A,B 1,2", 0),
            ("<tr><th>A<th>B<th>C<tr><td colspan=99>x<tr><td>1<td>2<td>3", "A,B,C x,x,x 1,2,3", 0),
            ("<thead><tr><th>A<th>B<tbody><tr><th>x<td><tr><th>y<td>1", "A,B x, y,1", 0),
            ("<tr><th scope=row>x<td><tr><th scope=row>y<td>1", "column 1,column 2 x, y,1", 0),
            ("<tr><th rowspan=2>A<th colspan=2>B<tr><th>c<th>d<tr><td>1<td>2<td>3", "A,B c,B d 1,2,3", 0),
            ("<tr><th>A<tr><td><b><i style='DISPLAY: none'>04</i></b>4", "A 4", 0),
            ("<tr><th hidden>A<th>B<tr><td style=display:none>1<td>2", "B 2", 0),
            ("<tr><th>A<th>B<tr><td style=visibility:hidden>1<td>2<tr style=display:none><td>3", "A,B ,2", 1),
        ] {
            let page = scraper::Html::parse_document(&format!("<table>{html}</table>"));
            let table = page.tree.root().descendants().find(|it| tag(it.value()) == "table").unwrap();
            let table = read(table).unwrap();
            let lines =
                Vec::from_iter([&table.columns].into_iter().chain(&table.rows).map(|row| row.join(",")));
            assert_eq!((&*lines.join(" "), table.hidden_rows), (expected, hidden_rows), "{html}");
        }
    }
}
