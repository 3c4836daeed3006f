//! The text in pictures, text boxes, diagrams and charts.

use std::collections::BTreeMap;

use super::{
    Writer, escape,
    xml::{Node, attribute, content, descendants, find, name},
};

impl Writer<'_> {
    /// Returns the descriptions of pictures. All other text follows the paragraph.
    pub(super) fn drawing(&mut self, parent: Node<'_>) -> String {
        let mut inline = String::new();
        let mut floating = std::mem::take(&mut self.floating);
        for node in content(parent) {
            let path = |reference| self.part.path_of(attribute(node, reference)?);
            match (name(node), path("dm").or_else(|| path("id"))) {
                ("txbxContent", _) => floating += &self.blocks(node, true),
                ("relIds", Some(path)) => floating += &self.with_part(path, |_, root| paragraphs(root)),
                ("chart", Some(path)) => {
                    floating += &self.with_part(path, |_, root| paragraphs(root) + &series(root))
                }
                ("docPr", _) => {
                    let description = attribute(node, "descr").filter(|it| !it.trim().is_empty());
                    inline.extend(description.map(|text| format!(" [{}] ", escape(text))));
                }
                ("OLEObject", _) => _ = self.missing.insert("embedded objects"),
                _ => {
                    inline += &self.drawing(node);
                    floating += &std::mem::take(&mut self.floating);
                }
            }
        }
        self.floating = floating;
        inline
    }
}

fn text_in(parent: Node<'_>, element: &str) -> String {
    descendants(parent, element).filter_map(|it| it.text()).map(escape).collect()
}

fn paragraphs(root: Node<'_>) -> String {
    descendants(root, "p").map(|it| format!("<p>{}</p>", text_in(it, "t"))).collect()
}

/// A table for each series of a chart.
fn series(chart: Node<'_>) -> String {
    let mut html = String::new();
    for series in descendants(chart, "ser") {
        let mut rows = BTreeMap::<u32, [Vec<String>; 2]>::new();
        for (axis, column) in [("cat", 0), ("xVal", 0), ("val", 1), ("yVal", 1)] {
            for point in find(series, axis).into_iter().flat_map(|it| descendants(it, "pt")) {
                let index = attribute(point, "idx").and_then(|it| it.parse().ok()).unwrap_or(0);
                rows.entry(index).or_default()[column].push(text_in(point, "v"));
            }
        }

        html += &format!("<table><tr><th><th>{}", find(series, "tx").map_or_default(|it| text_in(it, "v")));
        for [category, value] in rows.values() {
            html += &format!("<tr><td>{}<td>{}", category.join(" "), value.join(" "));
        }
        html += "</table>";
    }
    html
}
