//! Paragraphs, lists and tables.

use std::collections::HashMap;

use super::{
    Writer, escape,
    numbering::Item,
    xml::{Node, attribute, content, find, is_on, name, number},
};

/// Word allows 63 columns.
const MAX_SPAN: usize = 1_000;

/// HTML with the lists that are still open, each as its level and tag.
#[derive(Default)]
struct Flow {
    html: String,
    lists: Vec<(usize, &'static str)>,
}

impl Flow {
    fn block(&mut self, html: &str) {
        while let Some((_, tag)) = self.lists.pop() {
            self.html += &format!("</{tag}>");
        }
        self.html += html;
    }

    fn item(&mut self, level: usize, number: Option<u16>, html: &str) {
        let tag = if number.is_some() { "ol" } else { "ul" };
        while let Some((_, open)) =
            self.lists.pop_if(|(depth, open)| *depth > level || *depth == level && *open != tag)
        {
            self.html += &format!("</{open}>");
        }

        let number = number.unwrap_or(1);
        if self.lists.last() != Some(&(level, tag)) {
            self.lists.push((level, tag));
            self.html += &format!("<{tag} start={number}>");
        }
        self.html += &format!("<li value={number}>{html}");
    }
}

struct Cell {
    html: String,
    columns: usize,
    rows: usize,
}

impl Writer<'_> {
    /// `is_plain` leaves out the markup of headings and numbered lists, which a cell or a footnote cannot have.
    pub(super) fn blocks(&mut self, parent: Node<'_>, is_plain: bool) -> String {
        let mut flow = Flow::default();
        let mut text = String::new();
        for node in content(parent) {
            match name(node) {
                "p" => {
                    text += &self.inline(node);
                    // A paragraph whose mark is deleted becomes the start of the next one, and so does a drop cap.
                    let is_drop_cap = find(node, "pPr/framePr")
                        .and_then(|it| attribute(it, "dropCap"))
                        .is_some_and(|it| it != "none");
                    if find(node, "pPr/rPr/del").or_else(|| find(node, "pPr/rPr/moveFrom")).is_some() {
                        text.push(' ');
                    } else if !is_drop_cap {
                        self.paragraph(node, &std::mem::take(&mut text), is_plain, &mut flow);
                    }
                }
                "tbl" => {
                    flow.block(&std::mem::take(&mut text));
                    flow.block(&self.table(node));
                }
                "altChunk" => _ = self.missing.insert("imported files"),
                "oMath" | "oMathPara" => _ = self.missing.insert("equations"),
                _ => {}
            }
            if !self.floating.is_empty() {
                flow.block(&std::mem::take(&mut self.floating));
            }
        }
        flow.block(&text);
        flow.html
    }

    fn paragraph(&mut self, node: Node<'_>, text: &str, is_plain: bool, flow: &mut Flow) {
        // Word gives no number to a paragraph that only ends a section.
        if text.is_empty() && find(node, "pPr/sectPr").is_some() {
            return;
        }
        let item = self.numbering.count(node);
        let label = item.as_ref().map_or("", |item| item.label.trim());
        // A label has the format of its paragraph's mark. Word hides empty paragraphs to advance a counter.
        let mark = self
            .styles
            .chain(node)
            .find_map(|it| find(it, "pPr/rPr/vanish").or_else(|| find(it, "rPr/vanish")));
        if text.trim().is_empty() && (label.is_empty() || mark.is_some_and(is_on)) {
            return;
        }

        if label.is_empty() && self.styles.is_code(node) {
            return flow.block(&format!("<pre>{text}</pre>"));
        }

        let labelled = format!("{} {text}", escape(label));
        if !is_plain && let Some(level) = self.styles.heading_level(node) {
            return flow.block(&format!("<h{level}>{labelled}</h{level}>"));
        }
        let Some(Item { level, .. }) = item.as_ref().filter(|_| !is_plain || label.is_empty()) else {
            return flow.block(&format!("<p>{labelled}</p>"));
        };

        // Markdown has only labels such as `7.`, so any other is written as text.
        match label
            .strip_suffix('.')
            .filter(|it| self.is_markdown && !it.starts_with(['0', '+']))
            .map(str::parse)
        {
            Some(Ok(number)) => flow.item(*level, Some(number), text),
            _ => flow.item(*level, None, &labelled),
        }
    }

    fn table(&mut self, table: Node<'_>) -> String {
        let mut html = String::from("<table>");
        for (number, row) in self.rows(table).into_iter().enumerate() {
            let tag = if number == 0 { "th" } else { "td" };
            html += "<tr>";
            for cell in row {
                html += &format!("<{tag} colspan={} rowspan={}>{}", cell.columns, cell.rows, cell.html);
            }
        }
        html + "</table>"
    }

    fn rows(&mut self, table: Node<'_>) -> Vec<Vec<Cell>> {
        let mut rows: Vec<Vec<Cell>> = Vec::new();
        // By column, the row and the index of the cell that the next row may continue.
        let mut origins = HashMap::<usize, (usize, usize)>::new();
        for row in
            content(table).into_iter().filter(|it| name(*it) == "tr" && find(*it, "trPr/del").is_none())
        {
            let above = std::mem::take(&mut origins);
            let mut column = number(row, "trPr/gridBefore").unwrap_or(0).min(MAX_SPAN);
            let mut cells =
                Vec::from_iter((0..column).map(|_| Cell { html: String::new(), columns: 1, rows: 1 }));
            for cell in content(row).into_iter().filter(|it| name(*it) == "tc") {
                let columns = number(cell, "tcPr/gridSpan").unwrap_or(1).clamp(1, MAX_SPAN);
                let continues =
                    find(cell, "tcPr/vMerge").is_some_and(|it| attribute(it, "val") != Some("restart"));
                if continues
                    && let Some(&(first, index)) = above.get(&column)
                    && rows[first][index].columns == columns
                {
                    rows[first][index].rows += 1;
                    origins.insert(column, (first, index));
                } else {
                    origins.insert(column, (rows.len(), cells.len()));
                    // In plain text, a paragraph would end the row's line.
                    let html = self
                        .blocks(cell, true)
                        .replace("</p><p>", "<br>")
                        .replace("<p>", "")
                        .replace("</p>", "");
                    cells.push(Cell { html, columns, rows: 1 });
                }
                column += columns;
            }
            rows.push(cells);
        }
        rows
    }
}
