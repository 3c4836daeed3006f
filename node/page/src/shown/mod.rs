//! The text that a page shows, as one string that leads back to its nodes.

mod heading;
mod words;

use std::ops::Range;

use ego_tree::{NodeId, iter::Edge};
use rustc_hash::FxHashSet;
use scraper::Node;

pub(crate) use self::{
    heading::{Heading, without_site},
    words::{Words, letters},
};
use crate::content::{Gap, Ref, is_hidden, tag};
use crate::convert::JOINT;
use crate::html::attribute;

/// The visible text below one node.
#[derive(Default)]
pub(crate) struct Shown<'a> {
    /// One line per block, and a tab around each cell and each struck-out part. [`JOINT`] is between digits of different nodes.
    pub text: String,
    /// The text nodes, each with its offset.
    runs: Vec<(usize, Ref<'a>)>,
    /// Those with text, in the order of their ends.
    pub headings: Vec<Span<'a>>,
    pub links: Vec<Span<'a>>,
    /// Buttons, inputs and forms, each with the offset at which it begins.
    pub controls: Vec<(usize, Ref<'a>)>,
    /// The nodes that were visited.
    pub steps: usize,
}

/// An element and its part of the text.
#[derive(Clone)]
pub(crate) struct Span<'a> {
    pub node: Ref<'a>,
    pub range: Range<usize>,
}

impl<'a> Shown<'a> {
    pub(crate) fn of(root: Ref<'a>) -> Self {
        let mut shown = Self::default();
        let mut gap = Gap::None;
        let mut hidden = None;
        // For each open heading and link, the number of runs before it.
        let mut open = Vec::new();
        for edge in root.traverse() {
            let (Edge::Open(node) | Edge::Close(node)) = edge;
            shown.steps += 1;
            if hidden.is_some() {
                hidden.take_if(|id| *id == node.id());
                continue;
            }

            let name = tag(node.value());
            let has_span = name == "a" || heading_level(node).is_some();
            match (edge, node.value()) {
                (Edge::Open(_), Node::Text(text)) => shown.write(node, text, &mut gap),
                (Edge::Open(_), _) if node != root && (is_hidden(node) || is_control(name)) => {
                    hidden = Some(node.id());
                    continue;
                }
                (Edge::Open(_), _) if matches!(name, "button" | "input" | "form") => {
                    shown.controls.push((shown.text.len(), node));
                }
                (Edge::Open(_), _) if has_span => open.push(shown.runs.len()),
                (Edge::Close(_), _) if has_span => shown.end_span(node, open.pop().unwrap_or_default()),
                _ => {}
            }
            let is_struck = matches!(name, "del" | "s" | "strike");
            gap = gap.max(if is_struck { Gap::Cell } else { Gap::around(name) });
        }
        shown
    }

    fn write(&mut self, node: Ref<'a>, text: &str, gap: &mut Gap) {
        // Most nodes only indent the source.
        if !text.is_empty() && text.trim_ascii().is_empty() {
            return *gap = Gap::Space.max(*gap);
        }
        let mut is_first = true;
        for (index, word) in text.split(char::is_whitespace).enumerate() {
            if index > 0 {
                *gap = Gap::Space.max(*gap);
            }
            if word.is_empty() {
                continue;
            }
            let is_digit = |c: char| c.is_ascii_digit();
            match std::mem::replace(gap, Gap::None) {
                _ if self.text.is_empty() => {}
                Gap::None if self.text.ends_with(is_digit) && word.starts_with(is_digit) => {
                    self.text.push(JOINT)
                }
                Gap::None => {}
                Gap::Space => self.text.push(' '),
                Gap::Cell => self.text.push('\t'),
                Gap::Line => self.text.push('\n'),
            }
            if std::mem::take(&mut is_first) {
                self.runs.push((self.text.len(), node));
            }
            self.text.push_str(word);
        }
    }

    fn end_span(&mut self, node: Ref<'a>, first_run: usize) {
        let Some((start, _)) = self.runs.get(first_run) else { return };
        let spans = if tag(node.value()) == "a" { &mut self.links } else { &mut self.headings };
        spans.push(Span { node, range: *start..self.text.len() });
    }

    /// The text node that holds this offset.
    pub(crate) fn node_at(&self, offset: usize) -> Option<Ref<'a>> {
        let after = self.runs.partition_point(|(start, _)| *start <= offset);
        Some(self.runs.get(after.checked_sub(1)?)?.1)
    }

    /// Each text node with its text.
    pub(crate) fn runs(&self) -> impl Iterator<Item = (Ref<'a>, &str)> {
        let ends = self.runs.iter().skip(1).map(|(start, _)| *start).chain([self.text.len()]);
        self.runs.iter().zip(ends).map(|((start, node), end)| (*node, &self.text[*start..end]))
    }

    /// Each line with its offset.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text
            .split('\n')
            .scan(0, |next, line| Some((std::mem::replace(next, *next + line.len() + 1), line)))
    }

    /// The line around an offset, of which up to `reach` bytes are taken on each side.
    pub(crate) fn line_at(&self, offset: usize, reach: usize) -> Range<usize> {
        let Range { start, end } = self.around(offset..offset, reach, reach);
        let start = self.text[start..offset].rfind('\n').map_or(start, |at| start + at + 1);
        start..self.text[offset..end].find('\n').map_or(end, |at| offset + at)
    }

    /// A range with up to so many bytes before and after it.
    pub(crate) fn around(&self, range: Range<usize>, before: usize, after: usize) -> Range<usize> {
        self.text.floor_char_boundary(range.start.saturating_sub(before))
            ..self.text.floor_char_boundary(range.end + after)
    }

    /// A part of the text on one line.
    pub(crate) fn plain(&self, range: Range<usize>) -> String {
        self.text[range].replace(JOINT, "").replace(['\n', '\t'], " ")
    }
}

/// Its text is a choice or an input, not a statement of the page.
fn is_control(tag: &str) -> bool {
    matches!(tag, "select" | "textarea" | "datalist")
}

/// From 1 for `h1`.
pub(crate) fn heading_level(node: Ref<'_>) -> Option<u8> {
    match tag(node.value()).as_bytes() {
        [b'h', level @ b'1'..=b'6'] => Some(level - b'0'),
        _ => None,
    }
}

/// The `href` of a link that is neither a script nor a jump within the page.
pub(crate) fn link_target(node: Ref<'_>) -> Option<&str> {
    let href = attribute(node.value(), "href").filter(|_| tag(node.value()) == "a")?.trim();
    let is_inert = href.is_empty() || href.starts_with(['#', '?']) || href.starts_with("javascript:");
    (!is_inert).then_some(href)
}

/// The ids of a node and its ancestors.
pub(crate) fn path_of(node: Ref<'_>) -> FxHashSet<NodeId> {
    std::iter::once(node).chain(node.ancestors()).map(|it| it.id()).collect()
}
