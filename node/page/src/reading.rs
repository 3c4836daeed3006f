//! An element's text as a reader sees it, on one line.

use std::ops::Range;

use ego_tree::NodeRef;
use ego_tree::iter::Edge;
use scraper::Node;

use super::budget::Budget;
use super::content::{Gap, tag};
use super::convert::{JOINT, SUPERSCRIPTS};

/// The text, and where its markup tells digits apart.
#[derive(Default)]
pub struct Reading {
    pub text: String,
    /// The offsets of the digits that a tag separates from the digit before them.
    joints: Vec<usize>,
    /// The offsets of the digits in `sup` elements.
    raised: Vec<usize>,
}

impl Reading {
    /// Leaves out the source of scripts, styles and templates below `root`, and separates blocks by a space.
    pub fn of(root: NodeRef<'_, Node>, work: &Budget) -> Result<Self, &'static str> {
        Self::without(&[], root, work)
    }

    /// Also leaves out the elements with these tags.
    pub fn without(tags: &[&str], root: NodeRef<'_, Node>, work: &Budget) -> Result<Self, &'static str> {
        let (mut reading, mut skipping, mut sups) = (Self::default(), None, 0_usize);
        let (mut has_space, mut has_tag) = (false, false);
        for edge in root.traverse() {
            let (Edge::Open(node) | Edge::Close(node)) = edge;
            work.spend(1)?;
            if skipping.is_some() || node.id() == root.id() {
                skipping.take_if(|id| *id == node.id());
                continue;
            }
            match (edge, node.value(), tag(node.value())) {
                (Edge::Open(_), Node::Text(text), _) => {
                    work.spend(text.len())?;
                    for (index, word) in text.split(|c: char| c.is_ascii_whitespace()).enumerate() {
                        has_space |= index > 0;
                        if !word.is_empty() {
                            reading.push(
                                word,
                                std::mem::take(&mut has_space),
                                std::mem::take(&mut has_tag),
                                sups > 0,
                            );
                        }
                    }
                }
                (Edge::Open(_), _, "script" | "style" | "template") => skipping = Some(node.id()),
                (Edge::Open(_), _, name) if tags.contains(&name) => skipping = Some(node.id()),
                // The tooltip of an icon.
                (Edge::Open(_), _, "title" | "desc")
                    if node.parent().is_some_and(|parent| tag(parent.value()) == "svg") =>
                {
                    skipping = Some(node.id())
                }
                (_, Node::Element(_), name) => {
                    (has_space, has_tag) = (has_space || Gap::around(name) != Gap::None, true);
                    if name == "sup" {
                        sups = if matches!(edge, Edge::Open(_)) { sups + 1 } else { sups.saturating_sub(1) };
                    }
                }
                _ => {}
            }
        }
        Ok(reading)
    }

    fn push(&mut self, word: &str, has_space: bool, has_tag: bool, is_raised: bool) {
        let follows_digit = has_tag
            && self.text.chars().rev().take(4).find(|c| !c.is_whitespace()).is_some_and(char::is_numeric);
        if has_space && !self.text.is_empty() {
            self.text.push(' ');
        }
        let start = self.text.len();
        if is_raised && word.starts_with(|c: char| c.is_ascii_digit()) {
            self.raised.extend(word.match_indices(|c: char| c.is_ascii_digit()).map(|(at, _)| start + at));
        } else if follows_digit && word.trim_start().starts_with(char::is_numeric) {
            self.joints.push(start);
        }
        self.text.push_str(word);
    }

    /// A part of the text for a converter, with [`JOINT`] and [`SUPERSCRIPTS`] where the markup matters.
    pub fn marked(&self, range: Range<usize>) -> String {
        let part = &self.text[range.clone()];
        let first_digit = part.find(char::is_numeric).map_or(range.end, |at| range.start + at);
        // A number that is raised as a whole is an ordinary one.
        let has_base = self.raised.binary_search(&first_digit).is_err();
        let mut marked = String::with_capacity(part.len());
        for (at, c) in part.char_indices().map(|(at, c)| (range.start + at, c)) {
            if at > first_digit && self.joints.binary_search(&at).is_ok() {
                marked.push(JOINT);
            }
            let is_raised = has_base && self.raised.binary_search(&at).is_ok();
            marked.push(c.to_digit(10).filter(|_| is_raised).map_or(c, |digit| SUPERSCRIPTS[digit as usize]));
        }
        marked
    }
}
