//! Lays a table's cells out on a grid, as the HTML table model does. A core.

use scraper::Node;

use crate::budget::Budget;
use crate::content::tag;
use crate::content::view::{Ref, View};
use crate::html::attribute;

/// The limit of `colspan` in HTML.
pub(super) const MAX_COLUMNS: usize = 1_000;
/// A span that reaches further than this past the start of every cell only means "to the end of the row", as `colspan=100` does.
const MAX_OVERHANG: usize = 8;

pub(super) struct Grid<'a> {
    pub cells: Vec<Ref<'a>>,
    /// For each row and column, the index of the cell that covers it.
    pub rows: Vec<Vec<Option<usize>>>,
    pub width: usize,
    /// The number of rows in `thead`.
    pub head_rows: usize,
}

/// The `colspan` or `rowspan` of a cell. HTML reads the leading digits, as of `2;` or `2px`.
pub fn span(cell: &Node, name: &str) -> usize {
    let text = attribute(cell, name).unwrap_or_default().trim_start();
    let text = text.trim_prefix('+');
    let digits = &text[..text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len())];
    if digits.is_empty() { 1 } else { digits.parse().unwrap_or(usize::MAX) }
}

/// Whether a table only arranges the page, or has content that no Markdown cell can hold.
fn is_layout(view: &View<'_>, table: Ref<'_>) -> bool {
    matches!(attribute(table.value(), "role"), Some("presentation" | "none"))
        || table
            .descendants()
            .skip(1)
            .any(|node| matches!(tag(node.value()), "table" | "h1" | "h2") && view.shows(node))
}

impl<'a> Grid<'a> {
    /// `None` for a layout table, and if [`Self::of`] has none.
    pub(super) fn of_data(view: &View<'a>, table: Ref<'a>, max_slots: usize, work: &Budget) -> Option<Self> {
        if is_layout(view, table) {
            return None;
        }
        Self::of(view, table, max_slots, work).filter(|grid| grid.cells.len() > 1)
    }

    /// Whether the first row names the columns.
    pub(super) fn has_header(&self) -> bool {
        let is_header =
            |cell: &usize| tag(self.cells[*cell].value()) == "th" || !self.cells[*cell].has_children();
        self.head_rows > 0 || self.rows.first().is_some_and(|row| row.iter().flatten().all(is_header))
    }

    /// `None` for a table with more than `max_slots` places, or when `work` is exhausted.
    pub(super) fn of(view: &View<'a>, table: Ref<'a>, max_slots: usize, work: &Budget) -> Option<Self> {
        let mut grid = Self { cells: Vec::new(), rows: Vec::new(), width: 0, head_rows: 0 };
        for kind in ["thead", "tbody", "tfoot"] {
            for section in view.children(table).filter(|child| tag(child.value()) == kind) {
                let rows: Vec<_> = view.children(section).filter(|row| tag(row.value()) == "tr").collect();
                let first = grid.rows.len();
                grid.rows.resize(first + rows.len(), Vec::new());
                for (row, at) in rows.into_iter().zip(first..) {
                    grid.add_row(view, row, at, max_slots, work)?;
                }
            }
            if kind == "thead" {
                grid.head_rows = grid.rows.iter().filter(|row| !row.is_empty()).count();
            }
        }
        grid.rows.retain(|row| !row.is_empty());
        grid.trim_overhang();
        (grid.rows.len().saturating_mul(grid.width) <= max_slots).then_some(grid)
    }

    fn trim_overhang(&mut self) {
        let last_start = |row: &Vec<Option<usize>>| {
            row.windows(2).rposition(|pair| pair[1].is_some() && pair[0] != pair[1])
        };
        let used = self.rows.iter().filter_map(last_start).max().map_or(1, |before| before + 2);
        if self.width > used + MAX_OVERHANG {
            self.width = used;
            self.rows.iter_mut().for_each(|row| row.truncate(used));
        }
    }

    /// A `rowspan` ends with its section, which is the last one so far.
    fn add_row(
        &mut self,
        view: &View<'a>,
        row: Ref<'a>,
        at: usize,
        max_slots: usize,
        work: &Budget,
    ) -> Option<()> {
        let mut column = 0;
        for cell in view.children(row).filter(|cell| matches!(tag(cell.value()), "td" | "th")) {
            while self.rows[at].get(column).is_some_and(Option::is_some) {
                column += 1;
            }
            let end = column + span(cell.value(), "colspan").clamp(1, MAX_COLUMNS);
            self.width = self.width.max(end);
            if self.rows.len().saturating_mul(self.width) > max_slots {
                return None;
            }
            let height = match span(cell.value(), "rowspan") {
                0 => usize::MAX,
                rows => rows,
            };
            for covered in self.rows[at..].iter_mut().take(height) {
                // Spans can overlap, so the number of places does not bound this.
                work.spend(end - column.min(covered.len())).ok()?;
                covered.resize(covered.len().max(end), None);
                covered[column..end].iter_mut().for_each(|slot| _ = slot.get_or_insert(self.cells.len()));
            }
            self.cells.push(cell);
            column = end;
        }
        Some(())
    }
}
