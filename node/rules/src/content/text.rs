//! Visible text: one line per block, tabs between table cells, and whitespace collapsed outside `pre`.

use ego_tree::iter::Edge;

use super::{View, tag};

/// The separator before the next word. The largest pending one wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gap {
    None,
    Space,
    Cell,
    Line,
}

impl Gap {
    pub(crate) fn around(tag: &str) -> Self {
        match tag {
            "button" => Self::Space,
            "td" | "th" => Self::Cell,
            "address" | "article" | "aside" | "blockquote" | "br" | "caption" | "center" | "dd"
            | "details" | "dialog" | "div" | "dl" | "dt" | "fieldset" | "figcaption" | "figure"
            | "footer" | "form" | "h1" | "h2" | "h3" | "h4" | "h5" | "h6" | "header" | "hgroup" | "menu"
            | "search" | "hr" | "legend" | "li" | "main" | "nav" | "ol" | "option" | "p" | "pre"
            | "section" | "summary" | "table" | "textarea" | "tr" | "ul" => Self::Line,
            _ => Self::None,
        }
    }
}

pub(super) fn render(view: &View<'_>) -> String {
    let (mut out, mut gap, mut open_pre) = (String::new(), Gap::None, 0_usize);
    let (mut tabs, mut starts_row) = (0_usize, false);
    for edge in view.traverse(view.root) {
        let (Edge::Open(node) | Edge::Close(node)) = edge;
        let name = tag(node.value());
        gap = gap.max(Gap::around(name));
        // An empty cell keeps its place.
        if matches!((edge, name), (Edge::Open(_), "td" | "th"))
            && node.prev_siblings().any(|it| it.value().is_element())
        {
            tabs += 1;
        } else if name == "tr" {
            (tabs, starts_row) = (0, true);
        }
        if matches!(edge, Edge::Close(_)) {
            open_pre -= usize::from(name == "pre");
            continue;
        }
        open_pre += usize::from(name == "pre");
        for c in node.value().as_text().map_or("", |text| text).chars() {
            if open_pre == 0 && c.is_ascii_whitespace() {
                gap = gap.max(Gap::Space);
                continue;
            }
            match std::mem::replace(&mut gap, Gap::None) {
                Gap::None | Gap::Cell => {}
                _ if out.is_empty() || out.ends_with('\n') => {}
                Gap::Space => out.push(' '),
                Gap::Line => out.push('\n'),
            }
            if tabs > 0 && (!out.ends_with('\n') || starts_row) {
                out.extend(std::iter::repeat_n('\t', tabs));
            }
            (tabs, starts_row) = (0, false);
            out.push(c);
        }
    }
    out
}
