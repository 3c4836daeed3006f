//! Writes a presentation as HTML.

use undoc::model::{Block, Document, ListType, Paragraph, Table, TextRun};

use super::escape;

/// `main` leaves out headers and footers.
pub(super) fn to_html(document: &Document, main: bool) -> String {
    let mut writer = Writer { html: "<body>".into(), lists: Vec::new() };
    for section in &document.sections {
        if let Some(name) = &section.name {
            writer.html += &format!("<h2>{}</h2>", escape(name));
        }
        writer.paragraphs(section.header.iter().flatten().filter(|_| !main));
        for block in &section.content {
            match block {
                Block::Paragraph(paragraph) => writer.paragraph(paragraph),
                Block::Table(table) => writer.table(table),

                _ => {}
            }
        }
        writer.close_lists(0);
        writer.paragraphs(section.notes.iter().flatten());
        writer.paragraphs(section.footer.iter().flatten().filter(|_| !main));
    }
    writer.html
}

struct Writer {
    html: String,
    /// The tags of the open lists.
    lists: Vec<&'static str>,
}

impl Writer {
    fn close_lists(&mut self, depth: usize) {
        for tag in self.lists.drain(depth.min(self.lists.len())..).rev() {
            self.html += &format!("</{tag}>");
        }
    }

    fn paragraphs<'p>(&mut self, paragraphs: impl IntoIterator<Item = &'p Paragraph>) {
        for paragraph in paragraphs {
            self.paragraph(paragraph);
        }
        self.close_lists(0);
    }

    fn paragraph(&mut self, paragraph: &Paragraph) {
        let text = inline(paragraph);
        let heading = paragraph.heading.level();
        let Some((tag, level)) = list_of(paragraph).filter(|_| heading == 0) else {
            self.close_lists(0);
            let tag = if heading == 0 { "p".to_owned() } else { format!("h{}", heading.min(6)) };
            self.html += &format!("<{tag}>{text}</{tag}>");
            return;
        };
        self.close_lists(level + usize::from(self.lists.get(level) == Some(&tag)));
        if self.lists.len() <= level {
            let start = paragraph.list_info.as_ref().and_then(|list| list.number).unwrap_or(1);
            self.html += &format!("<{tag} start={start}>");
            self.lists.resize(level + 1, tag);
        }
        self.html += &format!("<li>{text}");
    }

    fn table(&mut self, table: &Table) {
        self.close_lists(0);
        self.html += "<table>";
        for (number, row) in table.rows.iter().enumerate() {
            self.html += "<tr>";
            for cell in &row.cells {
                let tag = if number == 0 { "th" } else { "td" };
                self.html +=
                    &format!("<{tag} colspan={} rowspan={}>", cell.col_span.max(1), cell.row_span.max(1));
                self.html += &cell.content.iter().map(inline).collect::<Vec<_>>().join("<br>");
                for nested in &cell.nested_tables {
                    self.table(nested);
                }
            }
        }
        self.html += "</table>";
    }
}

/// The tag and the level of the list that a paragraph is in.
fn list_of(paragraph: &Paragraph) -> Option<(&'static str, usize)> {
    let list = paragraph.list_info.as_ref().filter(|list| list.list_type != ListType::None)?;
    Some((if list.list_type == ListType::Numbered { "ol" } else { "ul" }, list.level.into()))
}

fn inline(paragraph: &Paragraph) -> String {
    paragraph.runs.iter().map(run).collect()
}

fn run(run: &TextRun) -> String {
    let style = &run.style;
    let mut html = escape(&run.text);
    for (applies, tag) in [
        (style.superscript, "sup"),
        (style.subscript, "sub"),
        (style.code, "code"),
        (style.italic, "i"),
        (style.bold, "b"),
        (style.strikethrough, "del"),
    ] {
        if applies {
            html = format!("<{tag}>{html}</{tag}>");
        }
    }
    if let Some(url) =
        run.hyperlink.as_ref().filter(|url| url.starts_with("http") || url.starts_with("mailto:"))
    {
        html = format!("<a href=\"{}\">{html}</a>", escape(url));
    }

    // An old price and the new one must not become one number.
    html.extend(style.strikethrough.then_some(" "));
    html.extend(run.line_break.then_some("<br>"));
    html
}
