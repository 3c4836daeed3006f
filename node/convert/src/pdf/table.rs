//! Finds tables: lines whose cells leave the same vertical bands empty.

use super::lines::{Cell, Line};

/// Rows with several cells.
const MIN_ROWS: usize = 3;
/// In units of the font size.
const MAX_ROW_DISTANCE: f32 = 3.5;
/// Columns whose cells all average more characters are running text.
const MAX_CELL_CHARS: usize = 35;

#[derive(Clone, Copy)]
struct Column {
    left: f32,
    right: f32,
}

pub(super) struct Table<'a> {
    pub lines: &'a [Line],
    columns: Vec<Column>,
}

impl<'a> Table<'a> {
    /// The table that `lines` start with.
    pub(super) fn at_start(lines: &'a [Line]) -> Option<Self> {
        let mut columns = Vec::new();
        let mut table = None;
        let mut rows = 0;
        for (index, line) in lines.iter().enumerate() {
            let widened = with_cells(&columns, line);
            let is_close = index == 0
                || line.distance(&lines[index - 1]).is_some_and(|distance| distance < MAX_ROW_DISTANCE);
            let has_leader =
                line.cells.iter().any(|it| it.plain.contains(". . .") || it.plain.contains("...."));
            if !is_close || has_leader || widened.len() < columns.len().max(line.cells.len()).max(2) {
                break;
            }
            columns = widened;
            rows += usize::from(line.cells.len() > 1);
            // A line that has only the first column may be a paragraph, as between the entries of a reference.
            let continues_cell = line.left() > columns[0].right;
            if line.cells.len() == 1 && !continues_cell && columns.len() == 2 {
                break;
            }
            if rows >= MIN_ROWS && (line.cells.len() > 1 || continues_cell) {
                table = Some(Self { lines: &lines[..=index], columns: columns.clone() });
            }
        }
        table.filter(Self::is_plausible)
    }

    fn is_plausible(&self) -> bool {
        let rows = || self.lines.iter().filter(|line| line.cells.len() > 1);
        let is_list =
            self.columns.len() == 2 && rows().all(|row| super::blocks::is_marker(&row.cells[0].plain));
        !is_list && !self.lines.iter().all(|line| line.is_code)
    }

    /// The lines of each column, if these hold running text. The library finds only long columns.
    pub(super) fn text_columns(&self) -> Option<Vec<Vec<Line>>> {
        let rows = || self.lines.iter().filter(|line| line.cells.len() > 1);
        let shortest: usize = rows().filter_map(|row| row.cells.iter().map(|it| it.plain.len()).min()).sum();
        if shortest <= MAX_CELL_CHARS * rows().count() {
            return None;
        }
        let mut columns = vec![Vec::new(); self.columns.len()];
        for line in self.lines {
            for cell in &line.cells {
                columns[self.column_of(cell)].push(Line { cells: vec![cell.clone()], ..*line });
            }
        }
        Some(columns)
    }

    fn column_of(&self, cell: &Cell) -> usize {
        self.columns.iter().rposition(|column| column.left <= cell.left).unwrap_or(0)
    }

    pub(super) fn write(&self, markdown: bool) -> String {
        let mut rows: Vec<Vec<String>> = Vec::new();
        for line in self.lines {
            let mut row = vec![String::new(); self.columns.len()];
            for cell in &line.cells {
                let column = self.column_of(cell);
                let text = if markdown { cell.text.replace('|', "\\|") } else { cell.text.clone() };
                if !row[column].is_empty() {
                    row[column].push(' ');
                }
                row[column].push_str(&text);
            }
            rows.push(row);
        }
        if markdown {
            rows.insert(1, vec!["---".to_owned(); self.columns.len()]);
        }
        rows.iter().map(|row| format!("| {} |", row.join(" | "))).collect::<Vec<_>>().join("\n")
    }
}

/// The columns, widened and joined so that they cover the cells of `line`.
fn with_cells(columns: &[Column], line: &Line) -> Vec<Column> {
    let mut all = columns.to_vec();
    all.extend(line.cells.iter().map(|cell| Column { left: cell.left, right: cell.right }));
    all.sort_by(|a, b| a.left.total_cmp(&b.left));
    let mut joined: Vec<Column> = Vec::new();
    for column in all {
        match joined.last_mut() {
            Some(last) if column.left <= last.right + 1.0 => last.right = last.right.max(column.right),
            _ => joined.push(column),
        }
    }
    joined
}
