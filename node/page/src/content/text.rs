//! Visible text: one line per block, tabs between table cells, and whitespace collapsed outside `pre`.

use ego_tree::iter::Edge;

use super::{View, formula, marks, tag, view::Ref};
use crate::budget::MAX_OUTPUT;

/// The separator before the next word. The largest pending one wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gap {
    None,
    Space,
    Cell,
    Line,
}

impl Gap {
    /// The same as [`Self::around`], and a space between a label and its figure, which a style sheet sets apart.
    pub(super) fn at(node: Ref<'_>) -> Self {
        let text = |span: Ref<'_>| Some(span.first_child()?.value().as_text()?.to_owned());
        let is_pair = |label: &Ref<'_>| {
            [*label, node].iter().all(|it| tag(it.value()) == "span")
                && label.prev_sibling().is_none()
                && node
                    .next_sibling()
                    .is_none_or(|it| it.value().as_text().is_some_and(|it| it.trim().is_empty()))
                && text(node).is_some_and(|it| it.starts_with(|c: char| c.is_ascii_digit()))
                && text(*label).is_some_and(|it| it.len() > 3 && it.ends_with(char::is_alphabetic))
                && !node.ancestors().any(|it| matches!(tag(it.value()), "pre" | "code"))
        };
        if node.prev_sibling().as_ref().is_some_and(is_pair) {
            Self::Space
        } else {
            Self::around(tag(node.value()))
        }
    }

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

/// Stops soon after the limit on a page's output, which the caller reports.
pub(super) fn render(view: &View<'_>) -> String {
    render_start(view, MAX_OUTPUT + 1)
}

/// Stops soon after so many bytes.
pub(super) fn render_start(view: &View<'_>, bytes: usize) -> String {
    let mut writer = Writer { out: String::new(), gap: Gap::None, tabs: 0, starts_row: false, open_pre: 0 };
    // The element whose content has been written in another form.
    let mut replaced = None;
    for edge in view.traverse(view.root) {
        if writer.out.len() >= bytes {
            break;
        }
        let (Edge::Open(node) | Edge::Close(node)) = edge;
        if replaced.is_some() {
            replaced.take_if(|id| *id == node.id());
            continue;
        }
        let name = tag(node.value());
        writer.separate(Gap::at(node));
        // An empty cell keeps its place.
        if matches!((edge, name), (Edge::Open(_), "td" | "th"))
            && node != view.root
            && node.prev_siblings().any(|it| it.value().is_element())
        {
            writer.tabs += 1;
        } else if name == "tr" {
            writer.tabs = 0;
            writer.starts_row = true;
        }
        if matches!(edge, Edge::Close(_)) {
            writer.open_pre -= usize::from(name == "pre");
        } else if let Some(text) = node.value().as_text() {
            writer.write(text);
        } else if writer.replace(node) {
            replaced = Some(node.id());
        } else {
            writer.open_pre += usize::from(name == "pre");
        }
    }
    writer.out
}

struct Writer {
    out: String,
    gap: Gap,
    /// The cells that have begun since the last word.
    tabs: usize,
    starts_row: bool,
    open_pre: usize,
}

impl Writer {
    fn separate(&mut self, gap: Gap) {
        self.gap = self.gap.max(gap);
    }

    fn write(&mut self, text: &str) {
        for c in text.chars() {
            if self.open_pre == 0 && c.is_ascii_whitespace() {
                self.separate(Gap::Space);
                continue;
            }
            match std::mem::replace(&mut self.gap, Gap::None) {
                Gap::None | Gap::Cell => {}
                _ if self.out.is_empty() || self.out.ends_with('\n') => {}
                Gap::Space => self.out.push(' '),
                Gap::Line => self.out.push('\n'),
            }
            if self.tabs > 0 && (!self.out.ends_with('\n') || self.starts_row) {
                self.out.extend(std::iter::repeat_n('\t', self.tabs));
            }
            self.tabs = 0;
            self.starts_row = false;
            self.out.push(c);
        }
    }

    /// Writes an element whose plain text would be wrong or empty. Returns whether it is one.
    fn replace(&mut self, node: Ref<'_>) -> bool {
        let follows_digit = self.gap == Gap::None && self.out.ends_with(|c: char| c.is_ascii_digit());
        if let Some(formula) = formula::of(node) {
            let gap = if formula.is_block { Gap::Line } else { Gap::None };
            self.separate(gap);
            self.write(&formula.delimited());
            self.separate(gap);
        } else if let Some(mark) = marks::of(node) {
            self.write(mark);
            self.separate(Gap::Space);
        } else if follows_digit && let Some(index) = index(node) {
            self.write(&index);
        } else {
            return false;
        }
        true
    }
}

/// The characters that Unicode has as both superscripts and subscripts.
const PLAIN: &str = "0123456789+-−";

/// The text of a `sup` or `sub` element in Unicode's superscripts or subscripts, if it has only digits and signs.
pub fn script_digits(tag: &str, text: &str) -> Option<String> {
    let digits = match tag {
        "sup" => "⁰¹²³⁴⁵⁶⁷⁸⁹⁺⁻⁻",
        "sub" => "₀₁₂₃₄₅₆₇₈₉₊₋₋",
        _ => return None,
    };
    text.chars().map(|c| digits.chars().nth(PLAIN.chars().position(|it| it == c)?)).collect()
}

/// A `sup` or `sub` in a form that cannot be read as further digits of the number before it.
fn index(node: Ref<'_>) -> Option<String> {
    let name = tag(node.value());
    let sign = match name {
        "sup" => '^',
        "sub" => '_',
        _ => return None,
    };
    if node.descendants().nth(8).is_some() {
        return None;
    }
    let text: String = node.descendants().filter_map(|it| it.value().as_text()).map(|it| &**it).collect();
    let text = text.trim();
    // Letters may be those of an ordinal number, and a bracket that of a footnote.
    let is_term =
        text.starts_with(|c| PLAIN.contains(c)) || text.starts_with(['n', 'k', 'x', 'i']) && text != "nd";
    script_digits(name, text).or_else(|| is_term.then(|| format!("{sign}({text})")))
}
