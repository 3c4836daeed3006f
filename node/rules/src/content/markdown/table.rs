//! Lays a table's cells out on a grid, as the HTML table model does. A core.

use crate::budget::Budget;
use crate::content::tag;
use crate::content::view::{Ref, View};
use crate::html::attribute;

/// The limit of `colspan` in HTML.
const MAX_COLUMNS: usize = 1_000;

pub(super) struct Grid<'a> {
    pub cells: Vec<Ref<'a>>,
    /// For each row and column, the index of the cell that covers it.
    pub rows: Vec<Vec<Option<usize>>>,
    pub width: usize,
    /// Whether the first row names the columns.
    pub has_header: bool,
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
    /// `None` for a layout table, one with more than `max_slots` places, or when `work` is exhausted.
    pub(super) fn of(view: &View<'a>, table: Ref<'a>, max_slots: usize, work: &Budget) -> Option<Self> {
        if is_layout(view, table) {
            return None;
        }
        let mut grid = Self { cells: Vec::new(), rows: Vec::new(), width: 0, has_header: false };
        for kind in ["thead", "tbody", "tfoot"] {
            for section in view.children(table).filter(|child| tag(child.value()) == kind) {
                let rows: Vec<_> = view.children(section).filter(|row| tag(row.value()) == "tr").collect();
                let first = grid.rows.len();
                grid.rows.resize(first + rows.len(), Vec::new());
                for (row, at) in rows.into_iter().zip(first..) {
                    grid.add_row(view, row, at, max_slots, work)?;
                }
                grid.has_header |= kind == "thead" && !grid.rows.is_empty();
            }
        }
        grid.rows.retain(|row| !row.is_empty());
        let is_header =
            |cell: &usize| tag(grid.cells[*cell].value()) == "th" || !grid.cells[*cell].has_children();
        grid.has_header |= grid.rows.first()?.iter().flatten().all(is_header);
        (grid.cells.len() > 1 && grid.rows.len().saturating_mul(grid.width) <= max_slots).then_some(grid)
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
            let span =
                |name| attribute(cell.value(), name).and_then(|value| value.trim().parse::<usize>().ok());
            while self.rows[at].get(column).is_some_and(Option::is_some) {
                column += 1;
            }
            let end = column + span("colspan").unwrap_or(1).clamp(1, MAX_COLUMNS);
            self.width = self.width.max(end);
            if self.rows.len().saturating_mul(self.width) > max_slots {
                return None;
            }
            let height = span("rowspan").map_or(1, |rows| if rows == 0 { usize::MAX } else { rows });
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
