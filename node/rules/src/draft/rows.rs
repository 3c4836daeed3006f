//! Adapts a rule for the rows of a table to its header rows, and to cells that span several rows.

use super::{
    blocks::is_header_row,
    css::{self, Element},
    outline::{Rule, quote, split_css},
    trial::with_root,
};
use crate::{
    Page,
    content::{grid, tag},
};

fn span(cell: Element<'_>) -> usize {
    grid::span(cell.value(), "rowspan")
}

/// Leaves out the header rows. If the first columns span rows, it counts the cells from the end of each row, and takes those
/// that a row lacks from the last row that has them.
pub(super) fn follow_spans(rule: &mut Rule, page: &Page<'_>) {
    let Some((each, _)) = rule.each.as_deref().and_then(split_css) else { return };
    let each = each.to_owned();
    with_root(page, |document, root| {
        let mut rows = css::select(document, document.as_html(&root)?, &each);
        if rows.iter().any(|row| is_header_row(*row)) {
            rule.each = Some(format!("css: {}", quote(&format!("{each}:has(td)"))));
        }
        rows.retain(|row| tag(row.value()) == "tr" && !is_header_row(*row));
        let cells = Vec::from_iter(css::children(*rows.first()?));
        if !rows.iter().flat_map(|row| css::children(*row)).any(|cell| span(cell) > 1) {
            return None;
        }

        let spans_first_columns =
            |row: &Element<'_>| css::children(*row).map(span).is_sorted_by(|a, b| a >= b);
        if !rows.iter().all(spans_first_columns) {
            rule.doubts.push("cells in the middle of the table span several rows, so later rows may have values in the wrong fields; `dolomedes scrape --table` reads such a table".into());
            return None;
        }
        for field in &mut rule.fields {
            let Some((css, options)) = split_css(&field.selector) else { continue };
            let Some(element) = css::select(document, rows[0], css).first().copied() else { continue };
            let Some(at) =
                cells.iter().position(|cell| element == *cell || element.ancestors().any(|it| it == *cell))
            else {
                continue;
            };
            let (needed, behind) = (cells.len() - at, cells.len() - at - 1);
            let inner =
                if element == cells[at] { String::new() } else { format!("//{}", css::step(element, None)) };
            let xpath = format!(
                "(preceding-sibling::tr[*[{needed}]][1] | self::tr[*[{needed}]])[last()]/*[last() - {behind}]{inner}"
            );
            field.selector = format!("xpath: {}{options}", quote(&xpath));
        }
        Some(())
    });
}
