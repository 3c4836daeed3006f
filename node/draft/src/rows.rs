//! Adapts a rule for the rows of a table to its header rows and dividers, and to cells that span several rows.

use std::collections::BTreeSet;

use dolomedes_page::{
    content::{grid, tag},
    document::Page,
};

use super::{
    blocks::is_header_row,
    css::{self, Element},
    outline::{Rule, quote, split_css},
    trial::with_root,
};

/// The classes of dividers that a selector names.
const MAX_DIVIDERS: usize = 4;

fn span(cell: Element<'_>) -> usize {
    grid::span(cell.value(), "rowspan")
}

/// Narrows an `each` so that it leaves out *dividers*: rows between the entries with at most one value, such as a date.
/// An entry may have one value too, so a divider must also have markup that no full row has.
pub(super) fn without_dividers(each: String, page: &Page<'_>) -> String {
    let Some((css, _)) = split_css(&each) else { return each };
    let narrowed = with_root(page, |document, root| {
        let rows = css::select(document, document.as_html(&root)?, css);
        let (full, sparse): (Vec<_>, Vec<_>) =
            rows.into_iter().filter(|row| tag(row.value()) == "tr").partition(|row| filled_cells(*row) > 1);
        let first = *full.first().filter(|_| full.len() >= sparse.len())?;

        let mut narrowed = css.to_owned();

        let is_one_cell = |row: &Element<'_>| {
            css::children(*row).count() == 1
                && css::children(*row).all(|cell| grid::span(cell.value(), "colspan") > 1)
        };
        // Below a cell that spans rows, the rest of an entry may be one wide cell.
        let has_spans = full.iter().flat_map(|row| css::children(*row)).any(|cell| span(cell) > 1);
        if !has_spans && sparse.iter().any(is_one_cell) {
            narrowed += ":not(:has(> [colspan]:only-child))";
        }

        let (known, counts) =
            (css::count_classes(full.iter().copied()), css::count_classes(sparse.iter().copied()));
        let cell_classes = |row| css::children(row).map(|cell| css::classes(cell).next());
        let mut excluded = BTreeSet::new();
        for row in sparse.iter().filter(|row| !is_one_cell(row)) {
            let Some(class) = css::classes(*row).find(|class| !known.contains_key(class)) else { continue };
            let is_blank = css::children(*row).all(|cell| !cell.has_children());
            if is_blank || counts.get(class) > Some(&1) && !cell_classes(*row).eq(cell_classes(first)) {
                excluded.insert(class);
            }
        }
        for class in excluded.into_iter().take(MAX_DIVIDERS) {
            narrowed += &format!(":not(.{})", css::identifier(class));
        }
        Some(narrowed)
    });
    narrowed.flatten().map_or(each.clone(), |css| format!("css: {}", quote(&css)))
}

fn filled_cells(row: Element<'_>) -> usize {
    let has_text = |node: Element<'_>| node.value().as_text().is_some_and(|text| !text.trim().is_empty());
    css::children(row).filter(|cell| cell.descendants().any(has_text)).count()
}

/// Leaves out the header rows and dividers. If the first columns span rows, it counts the cells from the end of each row, and takes those
/// that a row lacks from the last row that has them.
pub(super) fn follow_spans(rule: &mut Rule, page: &Page<'_>) {
    rule.each = rule.each.take().map(|each| without_dividers(each, page));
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
